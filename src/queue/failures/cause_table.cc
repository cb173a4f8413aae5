#include "queue/failures/cause_table.h"

#include <algorithm>

#include "tarrymq/runtime/error_text.h"

namespace tarry {
namespace {

// Beyond the first limit the errors of an origin are counted together, and beyond the second one
// those of all further origins.
constexpr size_t kCausesOfQueueMax = 100, kCausesMax = 10'000;
constexpr size_t kExampleBytesMax = 200, kCauseClaimBytes = 768;

}  // namespace

const std::string& CauseTable::key_of(std::string_view queue, std::string_view reason,
                                      std::string_view id, bool snoozed) {
  return key_.assign(id).append(1, snoozed ? '+' : ' ').append(reason).append(1, ' ').append(queue);
}

uint16_t CauseTable::label_for(MessageFacts& facts, uint64_t failed_ms) {
  const bool snoozed = facts.is_snoozed();
  const auto known = by_key_.find(key_of(facts.queue, facts.reason, facts.cause_id(), snoozed));
  uint16_t label = 0;
  if (known != by_key_.end()) {
    label = known->second;
  } else {
    const auto named = named_by_queue_.find(facts.queue);
    const bool full = by_key_.size() >= kCausesMax || (claim_.excessive() && by_key_.size() > 1);
    CauseCount cause{std::string(facts.queue), std::string(facts.reason), "Other errors", "", ""};
    if (full) {
      if (!cause.reason.empty() &&
          !by_key_.contains(key_of(cause.queue, cause.reason, "", snoozed)))
        cause.queue.clear();
    } else if (named == named_by_queue_.end() || named->second < kCausesOfQueueMax) {
      cause.cause = facts.cause();
      cause.id = facts.cause_id();
    }
    cause.example = shortened_line(facts.error_line(), kExampleBytesMax);
    cause.snoozed = snoozed;
    label = add(std::move(cause));
  }
  CauseCount& cause = causes_[label - kFirstLabel];
  if (failed_ms == 0) return label;
  cause.first_ms = cause.first_ms == 0 ? failed_ms : std::min(cause.first_ms, failed_ms);
  cause.last_ms = std::max(cause.last_ms, failed_ms);
  return label;
}

uint16_t CauseTable::add(CauseCount cause) {
  const auto [entry, is_new] =
      by_key_.try_emplace(key_of(cause.queue, cause.reason, cause.id, cause.snoozed));
  if (!is_new) return entry->second;
  if (free_.empty()) {
    free_.push_back(static_cast<uint16_t>(kFirstLabel + causes_.size()));
    causes_.emplace_back();
    claim_.set(causes_.size() * kCauseClaimBytes);
  }
  entry->second = free_.back();
  free_.pop_back();
  if (!cause.id.empty()) ++named_by_queue_[cause.queue];
  causes_[entry->second - kFirstLabel] = std::move(cause);
  return entry->second;
}

void CauseTable::forget_examples(const ErasedErrors& errors) {
  for (CauseCount& cause : causes_) {
    if (cause.id.empty()) {
      cause.example.clear();
    } else if (errors.has_cause(cause.id) || errors.has_part_of(cause.example)) {
      cause.example = cause.cause;
    }
  }
}

CauseCensus CauseTable::close_count(const std::map<uint16_t, uint64_t>& counts) {
  CauseCensus present;
  for (auto entry = by_key_.begin(); entry != by_key_.end();) {
    CauseCount& cause = causes_[entry->second - kFirstLabel];
    const auto counted = [&](bool due) {
      const auto found = counts.find(count_key(entry->second, due));
      return found == counts.end() ? 0 : found->second;
    };
    cause.due = counted(true);
    cause.count = cause.due + counted(false);
    if (cause.count > 0) {
      if (cause.snoozed) present.snoozed += cause.count - cause.due;
      if (!cause.snoozed || !cause.id.empty()) present.counts.push_back(cause);
      ++entry;
      continue;
    }
    if (!cause.id.empty() && --named_by_queue_[cause.queue] == 0)
      named_by_queue_.erase(cause.queue);
    cause = {};
    free_.push_back(entry->second);
    entry = by_key_.erase(entry);
  }
  return present;
}

}  // namespace tarry
