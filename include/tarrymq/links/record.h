#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace tarry {

/// What the broker stores with the parameter of a shovel or an upstream.
struct LinkRecord {
  /// Local ends have the rights of this user. A link that was imported without one has all rights.
  std::string owner{};
  std::string id{};  // It is random, and stays when the parameter is replaced.
  bool paused = false;
  uint64_t started_ms = 0;              // the time of day at which it first ran, or 0
  std::optional<uint64_t> remaining{};  // messages, if it ends by itself
  bool held = false;      // It is paused because the data is a copy, whatever `paused` says.
  uint64_t revision = 0;  // It is not stored. It tells a parameter from the one that it replaced.
  bool imported = false;  // It is not stored, and says that the owner is not the one who asks.
};

}  // namespace tarry
