#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "queue/flow/breaker.h"
#include "queue/flow/rate_bucket.h"
#include "queue/flow/terms.h"
#include "queue/index/key_table.h"
#include "queue/index/keyed_hash.h"

namespace tarry {

/// A message in the index. Its address follows from its position.
struct Member {
  enum State : uint8_t { absent, ready, unacked, waiting, halted, planned };

  Ref group;
  uint32_t offset, body_bytes;  // of its record
  Ref next, previous;           // Each list is a ring. These are 0 while it is in none.
  Ref next_list;                // Only the first member of a list has this.
  uint32_t streak;              // the latest streak of its group in which it has failed
  uint16_t rank;                // of its list; a group's lists are in ascending order
  State state;
  bool persistent : 1, is_new : 1;
  bool paced : 1;  // It came back while the disk refused writes.
  bool away : 1;   // A peek or a redrive has it, and may put it back.
};

/// The lines in which groups stand. The queue's open breaker moves the groups that have failed
/// from `fresh` to `failed` (flow-spec 23).
enum class Line : uint8_t { none, fresh, failed, again, paced, gated };

struct Group {
  uint64_t hash;
  uint64_t wake_ms;  // of the earliest wake-up that it has asked for; 0 if none
  RateBucket bucket;
  Breaker breaker;
  std::array<uint32_t, 5> counts;  // of its members, by state
  Ref first;                       // the first member of its first list
  Ref next, previous;              // in its line
  uint32_t streak;                 // names the present streak; 0 if there is none
  uint16_t allowance;              // how many deliveries it may have now; UINT16_MAX for any number
  Line line;
  uint8_t failures;                // the different messages in that streak
  uint8_t fresh_failures;          // those of them that had not failed before the last success
  uint8_t in_a_row;                // all failures of that streak
  uint8_t gate_rounds : 3;         // how many syncs it has waited for in a row
  bool gate_again : 1, in_use : 1;
  bool has_failed : 1;     // since its last success, or it is being tried under the breaker
  bool has_succeeded : 1;  // since its breaker was last open
  bool behind_plan : 1;    // It counts among the groups that a planned job holds up.
  uint8_t key_bytes;  // 0 for the messages without a key
  std::array<char, 40> key;
  Ref key_rest;

  uint32_t& count(Member::State state) { return counts[state - 1]; }
  uint32_t count(Member::State state) const { return counts[state - 1]; }
  uint32_t delayed() const {
    return count(Member::waiting) + count(Member::halted) + count(Member::planned);
  }
  uint32_t messages() const { return count(Member::ready) + count(Member::unacked) + delayed(); }
  uint32_t deliverable() const {
    const uint32_t ready = count(Member::ready);
    return allowance == UINT16_MAX || ready < allowance ? ready : allowance;
  }
};

/// Stores the groups of one queue, their members and their lines in scratch pages, so that only
/// about two bits for each message have to be in memory. It knows no rules. Each step touches a few
/// pages and may throw ScratchPages::Lost. References stay valid until ScratchPages::trim().
class GroupIndex {
 public:
  explicit GroupIndex(ScratchPages& pages) : pages_(pages) {}
  ~GroupIndex() { clear(); }
  GroupIndex(const GroupIndex&) = delete;
  GroupIndex& operator=(const GroupIndex&) = delete;

  Member& member(Ref ref) { return edit<Member>(ref); }
  Group& group(Ref ref) { return edit<Group>(ref); }
  /// These two save writing the page again.
  const Member& see_member(Ref ref) { return read<Member>(ref); }
  const Group& see_group(Ref ref) { return read<Group>(ref); }
  /// These only warm the processor's cache.
  void prefetch_member(Ref ref) {
    __builtin_prefetch(&see_member(ref));
    __builtin_prefetch(&see_member(ref) - ref % kPageCells);  // the head of its page
  }
  void prefetch_group(Ref ref) {
    const Group& one = see_group(ref);
    __builtin_prefetch(&one.breaker);
    __builtin_prefetch(&one.first);
    __builtin_prefetch(&one.key_bytes);
  }

  // -- Members

  /// Returns 0 if the message is not in the index.
  Ref find_member(uint64_t message);
  /// Returns where the member is or would be, or 0.
  Ref place_of(uint64_t message) const { return members_.find(message); }
  /// The caller must give the member a state.
  Ref add_member(uint64_t message) { return members_.add(message); }
  void remove_member(Ref ref);
  uint64_t message_of(Ref ref) { return members_.message_of(ref); }
  /// Adds a member to its group's list of this rank, at the end or else in the order of the log.
  void link(Ref ref, uint16_t rank, bool at_end);
  void unlink(Ref ref);

  // -- Groups

  uint64_t hash_of(std::string_view key) const { return hash_(key); }
  Ref find_group(std::string_view key, uint64_t hash);
  Ref add_group(std::string_view key, uint64_t hash);
  /// The group must have no members and stand in no line. The last one frees all pages.
  void remove_group(Ref ref);
  std::string key_of(const Group& group);
  /// A walk over all groups visits these slots, some of which are not in use.
  size_t slot_count() const { return group_cells_.pages.size() * kGroupsPerPage; }
  Ref slot(size_t n) const {
    return group_cells_.pages[n / kGroupsPerPage] * kPageCells +
           static_cast<Ref>(n % kGroupsPerPage * (sizeof(Group) / kCellBytes));
  }

  // -- Lines

  Ref first_in(Line line) const { return firsts_[static_cast<size_t>(line)]; }
  Ref last_in(Line line) { return first_in(line) ? group(first_in(line)).previous : 0; }
  /// A group that is in this line keeps its place. Any other leaves its line and joins at the back.
  void stand_in(Ref ref, Line line) {
    if (see_group(ref).line != line) move(ref, line);
  }
  /// The group loses its place, so that the next stand_in() leaves it at the back of its line.
  void send_to_back(Ref ref);

 private:
  static constexpr uint32_t kGroupsPerPage = ScratchPages::kPageBytes / sizeof(Group);
  static_assert(sizeof(Member) == kCellBytes && sizeof(Group) % kCellBytes == 0);
  struct KeyPart {
    Ref next;
    std::array<char, kCellBytes - sizeof(Ref)> text;
  };
  /// Hands out records of one size. A free one begins with the address of the next.
  struct Cells {
    std::vector<ScratchPages::Id> pages;
    Ref free = 0;
    uint32_t taken = 0;  // from the last page
  };

  template <class T>
  T& edit(Ref ref) {
    return edit_cell<T>(pages_, ref);
  }
  template <class T>
  const T& read(Ref ref) {
    return read_cell<T>(pages_, ref);
  }
  Ref allocate(Cells& cells, uint32_t bytes);
  void release(Cells& cells, Ref ref);
  Ref& list_of(const Member& member);
  void move(Ref ref, Line line);
  void clear();

  ScratchPages& pages_;
  MessageCells members_{pages_};
  Cells group_cells_, key_cells_;
  KeyTable keys_{pages_};
  uint64_t group_count_ = 0;
  std::array<Ref, 6> firsts_{};  // by Line
  const KeyedHash hash_;
};

}  // namespace tarry
