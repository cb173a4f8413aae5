#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <vector>

#include "queue/index/key_table.h"
#include "queue/index/keyed_hash.h"
#include "queue/index/message_cells.h"

namespace tarry {

/// Stands for an id of any length. Two ids agree in all 96 bits too rarely to matter.
struct IdHash {
  uint64_t check = 0;
  uint32_t place = 0;  // in the KeyTable
};

/// Finds the messages that have an id. It knows no rules, and does not learn when a message ends.
/// Each step touches a few scratch pages and may throw ScratchPages::Lost.
class IdIndex {
 public:
  struct Entry {
    uint64_t message = 0, arrived_ms = 0;
    uint32_t body_bytes = 0;
    bool persistent = false, is_imported = false;
  };
  enum class Verdict : uint8_t { keep, remove, stop };

  explicit IdIndex(ScratchPages& pages) : pages_(pages) {}

  uint64_t size() const { return counts_[0] + counts_[1]; }
  IdHash hash_of(std::string_view id) const {
    return {check_hash_(id), static_cast<uint32_t>(place_hash_(id))};
  }
  void add(const IdHash& id, const Entry& entry) { link({id.place, make_cell(id, entry)}); }
  /// Adds entries in batches, which visit the pages of a large table once and in order. No walk may
  /// follow until link_next(true) has returned false.
  void add_later(const IdHash& id, const Entry& entry) {
    batch_.push_back({id.place, make_cell(id, entry)});
  }
  /// Returns false if the batch is empty, or has room and is not the `last`.
  bool link_next(bool last);
  void clear();

  /// Asks `judge` about the persistent or the transient entries of an id. Returns true if it has
  /// stopped the walk.
  template <class Judge>
  bool walk(const IdHash& id, bool persistent, const Judge& judge) {
    for (Ref ref = first_of(id, persistent), next = 0; ref != 0; ref = next) {
      next = see(ref).next;
      if (obey(ref, judge(entry_at(ref)))) return true;
    }
    return false;
  }
  /// Does the same for the entries of one page, in the order of the log.
  template <class Judge>
  bool walk_page(uint64_t start, const Judge& judge) {
    for (uint64_t message = start; message < start + MessageCells::kPerPage; ++message) {
      const Ref ref = cells_.find(message);
      if (ref != 0 && see(ref).in_use && obey(ref, judge(entry_at(ref)))) return true;
    }
    return false;
  }
  std::vector<uint64_t> page_starts() const { return cells_.page_starts(); }

 private:
  /// The cells that agree in id and persistence form a list, whose first one is in the table.
  struct Cell {
    uint64_t check;
    uint32_t place, body_bytes;
    Ref next, previous;
    uint64_t arrived_ms : 56;
    bool persistent : 1, in_use : 1, is_imported : 1;
  };
  static_assert(sizeof(Cell) == kCellBytes);
  struct Unlinked {
    uint32_t place;
    Ref ref;
  };

  const Cell& see(Ref ref) { return read_cell<Cell>(pages_, ref); }
  Cell& edit(Ref ref) { return edit_cell<Cell>(pages_, ref); }
  Ref make_cell(const IdHash& id, const Entry& entry);
  void link(Unlinked one);
  Entry entry_at(Ref ref);
  Ref first_of(const IdHash& id, bool persistent);
  bool obey(Ref ref, Verdict verdict);
  void remove(Ref ref);

  ScratchPages& pages_;
  MessageCells cells_{pages_};
  KeyTable firsts_{pages_};
  std::array<uint64_t, 2> counts_{};  // by persistence
  std::vector<Unlinked> batch_;
  bool linking_ = false;
  const KeyedHash check_hash_, place_hash_;
};

}  // namespace tarry
