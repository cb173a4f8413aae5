#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <vector>

#include "session/consume/queue_refs.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {

/// Deliveries with consecutive tags that are consecutive records of one queue, with one counter, to
/// one consumer (or by basic.get): what a client acknowledges at once costs one entry, however many
/// messages it is.
struct UnackedRun {
  uint64_t first_tag = 0;
  QueueRef* queue = nullptr;
  SettleRun settle;
  SteadyTime since;  // when its first was delivered

  uint32_t count() const { return settle.run.count; }
  uint64_t end_tag() const { return first_tag + settle.run.count; }
};

/// The part of a run: `skip` deliveries left out at the front, `count` taken. Where a part behind
/// the front lies in its segment is not known (offset 0: the log looks it up); its bytes are an
/// even share.
inline UnackedRun part_of(const UnackedRun& run, uint32_t skip, uint32_t count) {
  UnackedRun part = run;
  part.first_tag += skip;
  part.settle.run.first.ordinal += skip;
  if (skip > 0) part.settle.run.first.offset = 0;
  part.settle.run.count = count;
  part.settle.body_bytes = run.count() == 0 ? 0 : run.settle.body_bytes * count / run.count();
  return part;
}

/// What a channel has delivered and not heard of, in the order of delivery tags. O(1) at both ends,
/// O(log n) to find a tag; a single tag out of the middle of a run splits it. Runs hold no use of
/// their queue by themselves.
class Unacked {
 public:
  /// Deliveries that are further apart are not joined, so that `since` is right for all of a run
  /// within this.
  static constexpr int64_t kSameTimeNs = 1'000'000'000;

  uint64_t count() const { return count_; }
  size_t run_count() const { return runs_.size() - head_ - dead_ + apart_.size(); }

  void belong_to(std::string_view vhost) { claim_.belong_to(vhost); }
  /// Notes deliveries of a queue with retries. Each costs memory when it is rejected.
  void count_retriable(uint64_t count) { retriable_ += count; }
  /// Updates the channel's claim and reports whether it should get no more deliveries for now.
  bool takes_too_much_memory() {
    // A run costs most when it is requeued.
    constexpr uint64_t kRunBytes = 256, kRetryBytes = 256;
    claim_.set_roughly(run_count() * kRunBytes + std::min(retriable_, count_) * kRetryBytes);
    return claim_.excessive();
  }

  /// `one`: a run of a single delivery, its tag above all others. True if it became a run of its
  /// own.
  bool push(const UnackedRun& one) {
    ++count_;
    if (head_ < runs_.size() && join(runs_.back(), one)) return false;
    runs_.push_back(one);
    return true;
  }

  /// Extends `last` by `next` if that continues it.
  static bool join(UnackedRun& last, const UnackedRun& next) {
    return last.count() > 0 && last.end_tag() == next.first_tag && last.queue == next.queue &&
           next.since.ns - last.since.ns < kSameTimeNs &&
           last.settle.join(next.settle, next.queue && next.queue->limits_bytes);
  }

  bool contains(uint64_t tag) const { return find_run(tag) != nullptr; }

  /// Returns how many deliveries follow this one in its run, or 0 if it may not be the oldest.
  uint32_t count_behind_oldest(uint64_t tag) const {
    const bool oldest = head_ < runs_.size() && runs_[head_].first_tag == tag && apart_.empty();
    return oldest ? std::max(runs_[head_].count(), 1U) - 1 : 0;
  }

  /// The run that holds the tag; null if it is not outstanding. Until the next change.
  const UnackedRun* find_run(uint64_t tag) const {
    const size_t i = find(tag);
    return i < runs_.size() && tag < runs_[i].end_tag() ? &runs_[i] : find_apart(tag);
  }

  /// Returns the lowest tag above `tag` that went to a consumer, or UINT64_MAX.
  uint64_t first_consumed_after(uint64_t tag) const {
    uint64_t first = UINT64_MAX;
    each_while([&](const UnackedRun& run) {
      if (run.end_tag() <= tag + 1 || run.settle.consumer == ConsumerId{}) return true;
      first = std::max(run.first_tag, tag + 1);
      return false;
    });
    return first;
  }

  /// Everything up to and including `tag`, oldest first. `taken(run, whole)`: `whole` says that the
  /// entry is gone.
  template <class F>
  void take_through(uint64_t tag, F&& taken) {
    while (true) {
      const bool last = apart_.empty() || apart_.begin()->first > tag;
      take_listed_through(last ? tag : apart_.begin()->first - 1, taken);
      if (last) break;
      const UnackedRun run = apart_.begin()->second;
      apart_.erase(apart_.begin());
      const auto n = static_cast<uint32_t>(std::min(tag, run.end_tag() - 1) + 1 - run.first_tag);
      if (n < run.count()) keep_apart(part_of(run, n, run.count() - n));
      count_ -= n;
      taken(part_of(run, 0, n), n == run.count());
    }
    tidy();
  }

  /// Returns how far towards `tag` deliveries can be settled within `slice`, and
  /// spends the cost. A queue handles acknowledgements by the run, and most other outcomes by
  /// the message.
  uint64_t reach(uint64_t tag, bool by_the_message, Slice& slice) const {
    constexpr int64_t kMessagesPerStep = 4, kMessagesPerRun = 4, kMessagesPerQueue = 16;
    int64_t left = slice.left() * kMessagesPerStep;
    const QueueRef* last_queue = nullptr;
    each_while([&](const UnackedRun& run) {
      if (run.first_tag > tag) return false;
      if (left <= 0) {
        tag = run.first_tag - 1;
        return false;
      }
      if (by_the_message) {
        const int64_t count = std::min<int64_t>(run.count(), left);
        if (count < run.count()) tag = std::min(tag, run.first_tag + count - 1);
        left -= static_cast<int64_t>(std::min<uint64_t>(count, tag - run.first_tag + 1));
      }
      left -= kMessagesPerRun + (run.queue == last_queue ? 0 : kMessagesPerQueue);
      last_queue = run.queue;
      return true;
    });
    slice.spend(slice.left() - left / kMessagesPerStep);
    return tag;
  }

  /// One delivery. False if the tag is not outstanding. `taken(run, entries)`: by how many the
  /// entries changed.
  template <class F>
  bool take_one(uint64_t tag, F&& taken) {
    const size_t i = find(tag);
    if (i >= runs_.size() || tag >= runs_[i].end_tag()) [[unlikely]] {
      UnackedRun apart;
      int change = 0;
      if (!take_apart(tag, apart, change)) return false;
      taken(apart, change);
      return true;
    }
    UnackedRun& run = runs_[i];
    const auto skip = static_cast<uint32_t>(tag - run.first_tag);
    const UnackedRun one = part_of(run, skip, 1);
    const uint32_t behind = run.count() - skip - 1;
    --count_;
    int entries = 0;
    if (run.count() == 1) {
      entries = -1;
      run.settle.run.count = 0;
      ++dead_;
    } else if (skip == 0) {
      run = part_of(run, 1, behind);
    } else if (behind == 0) {
      run = part_of(run, 0, skip);
    } else {
      entries = 1;
      const UnackedRun tail = part_of(run, skip + 1, behind);
      run = part_of(run, 0, skip);
      if (runs_.size() - i > kRunsMovedMax) {
        keep_apart(tail);
      } else {
        runs_.insert(runs_.begin() + static_cast<std::ptrdiff_t>(i) + 1, tail);
      }
    }
    tidy();
    taken(one, entries);
    return true;
  }

  template <class F>
  void each(F&& f) const {
    each_while([&f](const UnackedRun& run) {
      f(run);
      return true;
    });
  }

  /// Takes back what take_* gave, at its old place (tx.rollback). Always an entry of its own.
  void put_back(const UnackedRun& run) {
    keep_apart(run);
    count_ += run.count();
  }

 private:
  static constexpr size_t kRunsKept = 1024, kRunsMovedMax = 64;

  /// Calls `f` for each run, oldest first, until it returns false.
  template <class F>
  void each_while(F&& f) const {
    auto apart = apart_.begin();
    for (size_t i = head_; i < runs_.size(); ++i) {
      if (runs_[i].count() == 0) continue;
      for (; apart != apart_.end() && apart->first < runs_[i].first_tag; ++apart) {
        if (!f(apart->second)) return;
      }
      if (!f(runs_[i])) return;
    }
    while (apart != apart_.end() && f(apart->second)) ++apart;
  }

  template <class F>
  void take_listed_through(uint64_t tag, F& taken) {
    while (head_ < runs_.size()) {
      UnackedRun& run = runs_[head_];
      if (run.count() == 0) {
        --dead_;
        ++head_;
        continue;
      }
      if (run.first_tag > tag) break;
      if (run.end_tag() - 1 <= tag) {
        count_ -= run.count();
        const UnackedRun whole = run;
        ++head_;
        taken(whole, true);
        continue;
      }
      const auto n = static_cast<uint32_t>(tag + 1 - run.first_tag);
      const UnackedRun front = part_of(run, 0, n);
      run = part_of(run, n, run.count() - n);
      count_ -= n;
      taken(front, false);
      break;
    }
  }

  void keep_apart(const UnackedRun& run) { apart_.emplace(run.first_tag, run); }
  const UnackedRun* find_apart(uint64_t tag) const {
    auto at = apart_.upper_bound(tag);
    if (at == apart_.begin()) return nullptr;
    --at;
    return tag < at->second.end_tag() ? &at->second : nullptr;
  }
  bool take_apart(uint64_t tag, UnackedRun& one, int& entries) {
    const UnackedRun* found = find_apart(tag);
    if (!found) return false;
    const UnackedRun run = *found;
    apart_.erase(run.first_tag);
    const auto skip = static_cast<uint32_t>(tag - run.first_tag);
    const uint32_t behind = run.count() - skip - 1;
    if (skip > 0) keep_apart(part_of(run, 0, skip));
    if (behind > 0) keep_apart(part_of(run, skip + 1, behind));
    one = part_of(run, skip, 1);
    entries = (skip > 0 ? 1 : 0) + (behind > 0 ? 1 : 0) - 1;
    --count_;
    tidy();
    return true;
  }

  /// The last entry that begins at or before `tag`; size() if there is none. Dead entries keep
  /// their first tag.
  size_t find(uint64_t tag) const {
    auto begin = runs_.begin() + static_cast<std::ptrdiff_t>(head_);
    auto at = std::upper_bound(begin, runs_.end(), tag,
                               [](uint64_t t, const UnackedRun& run) { return t < run.first_tag; });
    return at == begin ? runs_.size() : static_cast<size_t>(at - 1 - runs_.begin());
  }

  void tidy() {
    while (head_ < runs_.size() && runs_[head_].count() == 0) {
      --dead_;
      ++head_;
    }
    while (runs_.size() > head_ && runs_.back().count() == 0) {
      --dead_;
      runs_.pop_back();
    }
    if (head_ == runs_.size()) {
      runs_.clear();
      if (runs_.capacity() > kRunsKept) runs_.shrink_to_fit();
      head_ = 0;
      if (!apart_.empty()) return;
      retriable_ = 0;
      claim_.set(0);
      return;
    }
    const size_t left = runs_.size() - head_;
    const bool many_dead = dead_ > 64 && dead_ > left / 2;
    if (many_dead || (head_ > 64 && head_ > left)) {
      runs_.erase(runs_.begin(), runs_.begin() + static_cast<std::ptrdiff_t>(head_));
      head_ = 0;
    }
    if (many_dead) {
      std::erase_if(runs_, [](const UnackedRun& run) { return run.count() == 0; });
      dead_ = 0;
    }
  }

  std::vector<UnackedRun> runs_;  // from head_ on; sorted by first_tag; count 0: dead
  /// Runs that belong far from the end of `runs_`, where inserting them would move many others.
  std::map<uint64_t, UnackedRun> apart_;  // by first tag
  size_t head_ = 0;
  size_t dead_ = 0;  // from head_ on
  uint64_t count_ = 0;
  uint64_t retriable_ = 0;  // since it was last empty
  VhostClaim claim_{process_memory.unacknowledged};
};

}  // namespace tarry
