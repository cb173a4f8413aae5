#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <unordered_map>
#include <vector>

#include "queue/failures/message_facts.h"
#include "tarrymq/queue/erasure.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// Gives each cause in a queue a number, which its messages get as their label in the log. Waiting
/// messages have other labels than dead letters, and those differ by origin and reason.
class CauseTable {
 public:
  /// Marks a message that was read and is no dead letter.
  static constexpr uint16_t kNoLetter = 1;

  explicit CauseTable(std::string_view vhost) { claim_.belong_to(vhost); }

  /// Returns the label of a waiting message or a dead letter, and notes when it was seen.
  uint16_t label_for(MessageFacts& facts, uint64_t failed_ms);
  /// Returns null for 0 and kNoLetter.
  const CauseCount* find(uint16_t label) const {
    return label > kNoLetter ? &causes_[label - kFirstLabel] : nullptr;
  }
  /// Returns the key under which a message is counted. Its label stays when it becomes due.
  static uint16_t count_key(uint16_t label, bool due) {
    return static_cast<uint16_t>(2 * label + (due ? 1 : 0));
  }
  /// Takes the number of messages for each count_key(), and forgets the causes that have none.
  CauseCensus close_count(const std::map<uint16_t, uint64_t>& counts);
  /// A cause that other messages share may have an erased message's error as its example.
  void forget_examples(const ErasedErrors& errors);

  bool is_being_counted = false;

 private:
  static constexpr uint16_t kFirstLabel = 2;
  const std::string& key_of(std::string_view queue, std::string_view reason, std::string_view id,
                            bool snoozed);
  uint16_t add(CauseCount cause);

  std::vector<CauseCount> causes_;
  std::vector<uint16_t> free_;
  std::unordered_map<std::string, uint16_t> by_key_;
  std::map<std::string, size_t, std::less<>> named_by_queue_;
  std::string key_;
  VhostClaim claim_{process_memory.causes};
};

}  // namespace tarry
