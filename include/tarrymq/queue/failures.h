#pragma once

#include <compare>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "tarrymq/queue/message_filter.h"
#include "tarrymq/queue/message_record.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/queue/waiting.h"

// What an operator asks a queue about its failed messages (retry-spec 46 to 49). These are values,
// because they cross threads. Instants are in broker time unless stated.
namespace tarry {

/// The cause of a plain rejection. Any other cause is a better lead.
inline constexpr std::string_view kNoErrorText = "No error text";

/// One delivery that has come back.
struct Attempt {
  uint32_t number = 0;
  uint64_t time_of_day_ms = 0;
  std::string kind, consumer, error;
};

/// Counts the waiting messages of a queue, or its dead letters of one origin and reason, that have
/// one cause.
struct CauseCount {
  std::string queue;   // in which they failed
  std::string reason;  // "" for waiting messages
  std::string cause, example;
  std::string id;  // "" for the errors beyond the limit of distinct causes
  uint64_t count = 0;
  uint64_t first_ms = 0, last_ms = 0;  // 0 if unknown
  uint64_t due = 0;               // of the count, those whose delay is over while a breaker is open
  uint64_t breaker_since_ms = 0;  // is set in the one that explains the queue's open breakers
  bool snoozed = false;
};

struct CauseCensus {
  std::vector<CauseCount> counts;
  std::optional<PeerError> error;
  uint64_t snoozed = 0;  // whose delay is running, including those without a cause
};

/// The place of a message in a list. Dead letters come first and then ready messages, each newest
/// first, then waiting messages by their due time, and then dropped and discarded ones,
/// newest first.
struct MessageKey {
  MessageState state = MessageState::dead;  // `waiting` also stands for `planned`.
  uint64_t time_ms = 0;
  MessageId id;

  std::string text() const;
  static std::optional<MessageKey> parse(std::string_view text);
  friend bool operator==(const MessageKey&, const MessageKey&) = default;
  friend bool operator<(const MessageKey& a, const MessageKey& b) {
    if (a.state != b.state) return a.state < b.state;
    const auto of_a = std::tie(a.time_ms, a.id), of_b = std::tie(b.time_ms, b.id);
    return a.state == MessageState::waiting ? of_a < of_b : of_b < of_a;
  }
};

/// Who has an unacknowledged message.
struct MessageHolder {
  std::string name;          // as in Attempt::consumer
  std::string consumer_tag;  // "" for basic.get
  ConnectionId connection;
  uint16_t channel = 0;  // 0 if unknown
  uint64_t delivered_ms = 0;
};

/// `delivery_count` is the number of failed attempts. `due_ms` means something only while it waits,
/// and `rejected_ms` is 0 if no failure is known.
struct FoundMessage : WaitingMessage {
  MessageKey key;
  MessageState state = MessageState::ready;
  std::string vhost, stored_in, queue, reason;
  std::string cause, cause_id;  // "" if it has not failed
  bool last_attempt = false, snoozed = false;
  uint64_t published_ms = 0;
  std::vector<Attempt> attempts;  // oldest first
  std::optional<MessageHolder> holder;
  MessageRecord record;  // without its error and its history

  /// Returns about the memory that it takes.
  uint64_t weight() const {
    return sizeof *this + header.size() + body.size() + last_error.size() +
           attempts.size() * 2 * sizeof(Attempt);
  }
};

/// A page ends early once its messages weigh this much.
inline constexpr uint64_t kFoundBytesMax = 2 << 20;

struct SearchQuery {
  MessageFilter filter{};
  std::optional<MessageKey> after{};
  bool counts = true;  // Without it, the search ends as soon as the page is full.
  bool counts_last_attempts = false;  // It takes a look at the entry of each waiting message.
  bool with_unacked = true;
  size_t limit = 0;
  uint32_t payload_bytes = 0;  // how much of each body
  /// The search ends without a result once this is true. The queue's shard calls it.
  std::function<bool()> cancelled{};
  /// With it, the counts leave out what this action spares, and have `unacked` apart from `ready`.
  std::optional<WaitingAct> act{};
  /// The filter's `queue` also matches what that queue holds. FailureOperations sees to that.
  bool or_held = false;
};

struct MatchCounts {
  uint64_t dead = 0, ready = 0, waiting = 0, dropped = 0;
  uint64_t last_attempt = 0;  // of the waiting ones, those whose next failure ends them
  uint64_t planned = 0;
  uint64_t unacked = 0;  // They count as ready, unless the filter names their state.
  uint64_t discarded = 0;

  uint64_t sum() const { return waiting + planned + dead + dropped + discarded + ready + unacked; }
  uint64_t& of(MessageState state);
  MatchCounts& operator+=(const MatchCounts& more);
};

struct SearchResult {
  std::vector<FoundMessage> messages;  // in the order of their keys
  /// It is set if there may be more matches. None of those comes before it.
  std::optional<MessageKey> next;
  MatchCounts counts;
  RedriveTargets origins;  // of the dead letters that were counted
  std::optional<PeerError> error;
  FaultsLeft left{};
  Spared spared{};
};

}  // namespace tarry
