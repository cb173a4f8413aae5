#pragma once

#include <cstdint>
#include <memory>
#include <string>

namespace tarry::links {

/// A message between the two ends of a link.
struct Message {
  uint64_t tag = 0;  // of its delivery
  bool redelivered = false;
  std::string exchange, key;
  std::string header;  // the payload of its content header
  std::string body;    // It may be only the beginning, if the whole was not asked for.
  uint64_t body_bytes = 0;

  // The target keeps these.
  uint64_t number = 0;    // of its latest publish
  bool returned = false;  // Its latest publish was unroutable.
  bool was_held = false;  // An earlier publish has failed.
  bool suspect = false;   // It may have closed the channel or connection.
  uint8_t refusals = 0;
};
using MessagePtr = std::shared_ptr<Message>;

}  // namespace tarry::links
