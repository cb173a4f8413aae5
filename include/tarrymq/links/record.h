#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/links/status.h"

namespace tarry {

/// Where a shovel goes on in a stream.
struct StreamBookmark {
  uint64_t offset = 0;
  uint64_t time_ms = 0;    // If it is not 0, no offset is known yet, and this time of day counts.
  uint64_t stream_id = 0;  // of a stream of this broker, or else 0
  bool operator==(const StreamBookmark&) const = default;
};

struct LinkDefinition;
/// Reports whether a shovel reads the same queue from the same start as the one that it replaces.
bool inherits_bookmark(const LinkDefinition& shovel, const LinkDefinition& old);

/// What the broker stores with the parameter of a shovel or an upstream.
struct LinkRecord {
  /// Local ends have the rights of this user. A link that was imported without one has all rights.
  std::string owner{};
  std::string id{};  // It is random, and stays when the parameter is replaced.
  bool paused = false;
  uint64_t started_ms = 0;              // the broker time at which it first ran, or 0
  std::optional<uint64_t> remaining{};  // messages, if it ends by itself
  bool held = false;      // It is paused because the data is a copy, whatever `paused` says.
  uint64_t revision = 0;  // It is not stored. It tells a parameter from the one that it replaced.
  bool imported = false;  // It is not stored, and says that the owner is not the one who asks.
  std::optional<StreamBookmark> bookmark{};
  /// What the queue of a shovel from an exchange may still be bound to, for earlier definitions.
  std::vector<LinkPlace> old_bindings{};
};

}  // namespace tarry
