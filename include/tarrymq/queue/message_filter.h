#pragma once

#include <atomic>
#include <compare>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/time_of_day.h"

// The one filter for listing, counting and acting on stored messages (retry-spec 48).
namespace tarry {

enum class MessageState : uint8_t {
  dead,
  ready,
  unacked,
  moving,
  waiting,
  dropped,
  planned,
  discarded
};
const char* message_state_name(MessageState state);

inline bool is_in_companion(MessageState state) {
  return state == MessageState::waiting || state == MessageState::planned;
}

/// Names a message for as long as it stays in its queue.
struct MessageId {
  uint64_t queue = 0;
  uint8_t lane = 0;
  uint32_t segment = 0, ordinal = 0;
  std::string text() const;
  static std::optional<MessageId> parse(std::string_view text);
  friend auto operator<=>(const MessageId&, const MessageId&) = default;
};

/// A filter as keys and values, which is how requests and definitions have it.
using FilterTerms = std::vector<std::pair<std::string, std::string>>;

/// Somebody who may have only some messages of a dead-letter queue. Any thread may use it.
struct LetterReader {
  std::string user, subject;
  /// It gets the queue in which a message has failed, or else the one that holds it.
  std::function<bool(std::string_view queue)> may_read;
  mutable std::atomic<bool> was_refused{false};  // for a message that met all other conditions
};

/// A message matches if it meets every condition that is set, and any one value of a list.
/// Instants are in broker time.
struct MessageFilter {
  /// Those that it names. `ready` includes `unacked` and `moving`, and none stands for all.
  std::vector<MessageState> states{};
  std::vector<MessageId> ids{};        // in ascending order
  std::vector<std::string> cause_ids{};
  /// A dead letter's `queue` is the one in which it died.
  std::optional<std::string> reason{}, queue{}, stored_in{};
  std::optional<std::string> header{}, value{};
  std::optional<std::string> exchange{}, routing_key{}, message_id{}, correlation_id{}, group{};
  std::optional<std::string> error{}, body{}, text{};  // These three match a part.
  std::optional<uint64_t> count_min{}, count_max{};    // attempts that have failed
  std::optional<uint64_t> failed_before_ms{}, failed_after_ms{}, due_before_ms{}, due_after_ms{};
  std::optional<bool> halted{};
  bool any_state = false;     // It allows every state, and names none.
  bool dropped_only = false;  // Otherwise `dropped` alone also allows `discarded`.
  std::shared_ptr<const LetterReader> reader{};  // It has no term, so it is not stored.

  bool allows(MessageState state) const;
  /// Returns true if it asks for such messages by their state, or may do so by an id.
  bool names(MessageState state) const;
  /// Refuses whatever it does not understand, and empty values, so that no mistake makes a filter
  /// match more. An age is counted back from `now_ms`, which is a time of day like the instants.
  static Result<MessageFilter, std::string> parse(const FilterTerms& terms, TimeOfDay day = {},
                                                  uint64_t now_ms = 0);
  static bool is_key(const std::string& name);
  FilterTerms terms(TimeOfDay day = {}) const;
};

}  // namespace tarry
