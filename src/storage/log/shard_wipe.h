#pragma once

#include <map>
#include <memory>
#include <string>

#include "storage/format/journal_codec.h"
#include "storage/log/store_shard_impl.h"

namespace tarry {

class Compaction;
struct LogState;
struct Segment;

/// A shard's part of a wipe (WIPE.md). It finds the segments that have gone records, and takes a
/// few of them at a time through their steps. It belongs to its shard.
class ShardWipe {
 public:
  explicit ShardWipe(StoreShard::Impl& shard);
  ~ShardWipe();

  void add(LogContext& log) { logs_.add(log); }
  void forget(LogContext& log);

 private:
  struct Job {
    LogState* log = nullptr;
    bool may_wait = false;  // It was there at an erasure, so what cannot be done now is done later.
    std::optional<Ticket> sealed = {};
    std::shared_ptr<Compaction> work = {};
    std::optional<uint32_t> ack_replacements = {};  // before the rewrite that it waits for
    SteadyTime next_attempt = {};
    std::optional<SteadyTime> failing_since = {};
  };
  /// A segment that a later run has to look at.
  struct Deferral {
    LogState* log = nullptr;
    uint32_t obstacles = 0;  // It is worth a run when there are fewer.
    std::string why;
    std::optional<SteadyTime> next_attempt;  // after a failure
  };
  enum class Stage : uint8_t { idle, finding, wiping, syncing };

  void tick();
  void work();
  void find_jobs(LogState& log);
  // These return true if the job is over.
  bool advance(const SegmentKey& key, Job& job);
  bool begin_records(const SegmentKey& key, Job& job, Segment& segment);
  bool take_result(const SegmentKey& key, Job& job, Segment& segment);
  bool rewrite_acks(const SegmentKey& key, Job& job, Segment& segment);
  bool fail(const SegmentKey& key, Job& job, const std::string& failure, int64_t pause_ms);
  bool defer(const SegmentKey& key, const Job& job, std::string why);

  bool has_ripe_deferral() const;
  std::string describe_deferrals() const;
  SteadyTime now() const { return shard_.shard().steady_now(); }

  StoreShard::Impl& shard_;
  const std::shared_ptr<ShardWipe*> alive_ = std::make_shared<ShardWipe*>(this);
  LogList logs_;  // all that are open
  Stage stage_ = Stage::idle;
  uint64_t run_ = 0, wiped_segments_ = 0;
  bool run_is_new_ = false;
  Ticket ticket_ = 0;
  std::map<SegmentKey, Job> jobs_;
  std::map<SegmentKey, Deferral> deferrals_, earlier_deferrals_;
  bool lost_deferral_ = false;  // Its log was closed.
  SteadyTime next_look_;
  Timer timer_{[this] { tick(); }};
};

}  // namespace tarry
