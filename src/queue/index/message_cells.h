#pragma once

#include <boost/unordered/unordered_flat_map.hpp>
#include <cstdint>
#include <vector>

#include "queue/ready/lane.h"
#include "tarrymq/storage/scratch_pages.h"

namespace tarry {

/// Reading a scratch page from its file counts as this much background work.
inline constexpr uint64_t kStepsPerScratchLoad = 16;

/// The address of a record in the scratch pages: its page and its cell. 0 is none.
using Ref = uint32_t;
inline constexpr uint32_t kCellBytes = 32, kPageCells = ScratchPages::kPageBytes / kCellBytes;

template <class T>
[[gnu::always_inline]] inline T& edit_cell(ScratchPages& pages, Ref ref) {
  return *reinterpret_cast<T*>(pages.edit(ref / kPageCells) +
                               size_t{ref % kPageCells} * kCellBytes);
}
/// This saves writing the page again.
template <class T>
[[gnu::always_inline]] inline const T& read_cell(ScratchPages& pages, Ref ref) {
  return *reinterpret_cast<const T*>(pages.read(ref / kPageCells) +
                                     size_t{ref % kPageCells} * kCellBytes);
}

/// Gives messages one cell each. Its address follows from the position, so neighbours in a log
/// share a page, and only about two bits for each message have to be in memory. An unused cell has
/// zeros.
class MessageCells {
 public:
  static constexpr uint32_t kPerPage = kPageCells - 1;

  explicit MessageCells(ScratchPages& pages) : pages_(pages) {}
  ~MessageCells() { clear(); }
  MessageCells(const MessageCells&) = delete;
  MessageCells& operator=(const MessageCells&) = delete;

  /// Returns the message's cell, which may be unused, or 0 if it has no page.
  Ref find(uint64_t message) const {
    if (recent_page_ == 0 || message - recent_first_ >= kPerPage) return look_up(message);
    return recent_page_ * kPageCells + static_cast<Ref>(message - recent_first_) + 1;
  }
  /// The message's cell must be unused.
  Ref add(uint64_t message);
  void remove(Ref ref);
  uint64_t message_of(Ref ref) const {
    return read_cell<PageHead>(pages_, ref - ref % kPageCells).first + ref % kPageCells - 1;
  }
  /// Lists the message of the first cell of each page, in no order.
  std::vector<uint64_t> page_starts() const;
  void clear();

 private:
  /// The first cell of a page. The others are for consecutive messages.
  struct PageHead {
    uint64_t first;
    uint32_t count;
  };
  static uint32_t cell_of(uint64_t message) { return (message & 0xffffff) % kPerPage + 1; }
  Ref look_up(uint64_t message) const;
  Ref add_page(uint64_t message);
  void remove_page(uint64_t first, ScratchPages::Id page);

  ScratchPages& pages_;
  boost::unordered_flat_map<uint64_t, ScratchPages::Id> by_first_;
  mutable uint64_t recent_first_ = 0;  // These repeat the entry that was found last.
  mutable ScratchPages::Id recent_page_ = 0;
};

}  // namespace tarry
