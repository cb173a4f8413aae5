#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/broker/setting_values.h"
#include "tarrymq/queue/queue_settings.h"

namespace tarry {

/// The result of a queue's declaration. Its settings follow from the arguments alone, without
/// policies and without the default delivery limit.
struct CheckedQueue {
  QueueIdentity identity;
  QueueSettings settings;
  FlowValues flow{};
};

inline constexpr std::string_view kStreamSource = "x-stream-source";

/// The values that an argument may have.
struct ArgumentValues {
  /// A name is a string that a definitions file may also give as a number.
  enum class Type : uint8_t { integer, boolean, word, name, text, age, any } type;
  int64_t min = 0, max = INT64_MAX;
  std::span<const std::string_view> words = {};

  bool include(const FieldValue& value) const;
  /// Returns a text such as "expected an integer of at least 1".
  std::string expected() const;
};

/// A row of the table from which declarations, policies and definitions files are checked.
struct QueueArgument {
  enum Use : unsigned {
    // The types of queue that may be declared with it. With none, declarations ignore the row.
    kClassic = 1,
    kQuorum = 2,
    kStream = 4,
    kQueues = kClassic | kQuorum,
    kAllTypes = kQueues | kStream,
    kPolicy = 8,
    kPolicies = kPolicy | 16,  // Operator policies may have it too.
    kSetting = 32,             // A row of queue/setting_table.h checks the argument.
    kNoEffect = 64,            // It is accepted only because RabbitMQ accepts it.
    kFeed = 256,               // It counts only beside x-stream-source. ReaderOptions checks it.
    kStreamPolicy = kPolicy | 512,  // A policy with any other key does not apply to streams.
  };

  std::string_view name;
  ArgumentValues values;
  unsigned uses;
  /// Stores a value that has been checked. Of two numbers, the lower one stays.
  void (*store)(const FieldValue& value, CheckedQueue& queue) = nullptr;

  /// The policy's key is the name without "x-".
  std::string_view key() const { return name.substr(2); }
  bool has(unsigned use) const { return (uses & use) == use; }
  bool is_argument() const { return (uses & kAllTypes) != 0; }
  bool is_only_for_streams() const { return (uses & kAllTypes) == kStream; }
  bool is_argument_of(QueueType type) const {
    return has(type == QueueType::stream   ? kStream
               : type == QueueType::quorum ? kQuorum
                                           : kClassic);
  }
  bool has_effect_on(QueueType type) const {
    // A stream's consumer holds nothing back, so it has a timeout only if it asks for one.
    if (type == QueueType::stream && name == "x-consumer-timeout") return false;
    return is_argument_of(type) && !has(kNoEffect);
  }
  bool is_policy_key(bool of_operator) const { return has(of_operator ? kPolicies : kPolicy); }
};

/// Returns all rows, in the order in which the faults of a declaration are reported.
std::span<const QueueArgument> queue_arguments();
/// These two return null for a name that has no such row.
const QueueArgument* find_queue_argument(std::string_view name);
const QueueArgument* find_policy_key(std::string_view key, bool of_operator);

/// Turns a stream's age such as 7d into 7D in arguments or a policy, before they are compared or
/// stored. RabbitMQ reads only the capital.
void respell_stream_age(FieldTable& table, std::string_view key);

}  // namespace tarry
