#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/bitmap.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/storage/failure_log.h"

// What a segment keeps in memory about its records that have failed.
namespace tarry {

/// Where a text begins in the ack log. Its length is also in the 4 bytes before it.
struct ErrorPlace {
  uint64_t offset = 0;
  uint32_t bytes = 0;  // 0 if there is no text
};

/// Knows one text for each record. A million may wait with one, so it holds only their places in
/// the ack log, in 8 bytes each. Logs without ack events keep the texts themselves.
class ErrorPlaces {
 public:
  /// The texts of `count` neighbours are equally long, and begin `stride` bytes apart.
  void set(uint32_t ordinal, ErrorPlace place, uint32_t count = 1, uint64_t stride = 0);
  void keep(uint32_t ordinal, std::string text);
  void erase(OrdinalRun run);
  bool empty() const { return text_bytes_ == 0 && texts_.empty(); }
  bool has(uint32_t ordinal) const {
    return place(ordinal).bytes != 0 || (!texts_.empty() && texts_.contains(ordinal));
  }
  [[gnu::always_inline]] ErrorPlace place(uint32_t ordinal) const {
    const size_t page = ordinal / kPageRecords;
    const Page* found = page < pages_.size() ? pages_.view()[page].get() : nullptr;
    const uint64_t packed = found != nullptr ? found->at[ordinal % kPageRecords] : 0;
    return {packed / kLengths, static_cast<uint32_t>(packed % kLengths)};
  }
  /// Returns the sum of the lengths of the texts in the ack log.
  uint64_t text_bytes() const { return text_bytes_; }
  const std::string* text(uint32_t ordinal) const;
  size_t memory_bytes() const { return pages_.view().capacity() * sizeof(void*) + held_bytes_; }

 private:
  static constexpr uint64_t kLengths = 2 * kErrorTextBytesMax;
  static constexpr size_t kPageRecords = 64, kKeptTextBytes = 96;
  struct Page {
    std::array<uint64_t, kPageRecords> at{};  // offset * kLengths + bytes
    uint32_t used = 0;
  };

  LazyContainer<std::vector<std::unique_ptr<Page>>> pages_;  // null where no record has a text
  uint64_t text_bytes_ = 0, held_bytes_ = 0;
  LazyContainer<std::unordered_map<uint32_t, std::string>> texts_;
};

/// FailureLog and SegmentView describe these.
struct FailureNotes {
  Bitmap waiting;  // A bit counts only while its record is held.
  ErrorPlaces attempts;
  std::vector<uint16_t> labels;  // by ordinal
  SegmentTally tally;
  VhostClaim attempts_claim{process_memory.attempts}, labels_claim{process_memory.causes};

  void claim_attempts() { attempts_claim.set_whole_kib(attempts.memory_bytes()); }
  void forget_label(uint32_t ordinal, uint32_t count = 1) {
    for (; count > 0 && ordinal < labels.size(); --count) labels[ordinal++] = 0;
  }
  size_t memory_bytes() const {
    return sizeof *this + waiting.memory_bytes() + attempts.memory_bytes() +
           labels.capacity() * sizeof labels[0];
  }
};

}  // namespace tarry
