#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <utility>

#include "queue/core/answers.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// Remembers the latest jobs that have left the queue as letters, and which of them a cancel or a
/// replacement has *superseded* since (job-spec 28). A job is known by its id and its birthmark,
/// which no move changes. The broker stores the entries in pages, and the oldest page goes first.
class FailedJobs {
 public:
  static constexpr uint64_t kPerPage = 128, kPagesMax = 512;

  FailedJobs(QueueContext& queue, Answers& answers) : queue_(queue), answers_(answers) {}

  /// This hash is stored, so it must never change.
  static uint64_t key_of(std::string_view id);

  /// Takes what a start has found. The other functions do that themselves.
  void load();
  bool empty();
  void add(uint64_t key, uint64_t birthmark, bool persistent, bool superseded);
  /// Marks the transient jobs with this key, and with `persistent` all of them. The confirms of
  /// this turn wait until that is stored.
  void supersede(uint64_t key, bool persistent);
  bool is_superseded(uint64_t key, uint64_t birthmark);

  // -- Moves. A *word* is a cancel or a replacement while the queue moves in (job-spec 34).

  void add_word(uint64_t key, uint64_t time_ms);
  /// Returns 0 if there is none.
  uint64_t last_word_ms(uint64_t key);
  /// The confirms of this turn wait until all changes are stored.
  void await_store() { awaited_ = !changed_.empty(); }
  struct Job {
    uint64_t number, key, birthmark;
    bool is_superseded;
  };
  /// Returns the first job that has at least this number.
  std::optional<Job> job_from(uint64_t number);

  /// Forgets all jobs, also on the disk.
  void clear();
  /// Does that when the queue ends, after it has left them to the broker for its trash.
  void hand_over();

  /// Hands the changed pages to the broker. Unless `at_once` is set or a confirm needs them, they
  /// wait for the write before.
  void store(bool at_once);
  bool idle() const { return entries_.empty() && changed_.empty(); }

 private:
  using Entry = std::pair<uint64_t, uint64_t>;  // The key, and the birthmark with these flags.
  static constexpr uint64_t kPersistent = uint64_t{1} << 56, kSuperseded = uint64_t{1} << 57;
  static constexpr uint64_t kWord = uint64_t{1} << 58;  // It has a time in place of a birthmark.
  using Numbers = std::map<Entry, uint64_t>;

  Numbers::iterator find(uint64_t key, uint64_t birthmark);
  void mark(Numbers::iterator entry);
  void make_room();
  void forget_page();
  std::string encode_page(uint64_t page) const;

  QueueContext& queue_;
  Answers& answers_;
  std::deque<Entry> entries_;  // The first one begins a page.
  uint64_t first_number_ = 0;
  Numbers numbers_;
  std::set<uint64_t> changed_;  // pages
  VhostClaim claim_{process_memory.deduplication};
  const std::shared_ptr<int> writes_ = std::make_shared<int>(0);  // They may outlast this object.
  bool loaded_ = false, awaited_ = false;
};

}  // namespace tarry
