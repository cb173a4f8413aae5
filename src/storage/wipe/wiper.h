#pragma once

#include <condition_variable>
#include <map>
#include <mutex>
#include <optional>
#include <vector>

#include "storage/wipe/file_wipe.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {

/// Decides when a store is wiped, and puts the steps in order (WIPE.md). It has no thread: each
/// shard calls advance() while there is something to do. Any thread may call it.
class Wiper {
 public:
  struct Parts {
    FileWipe::Parts files;
    FileWipe::Work rest;  // for FileWipe::finish()
    const std::atomic<bool>& backup_running;
    Replicator* const& replicator;
  };
  /// What a shard has to do.
  struct Order {
    uint64_t run = 0;     // It wipes its logs once for each number.
    bool is_new = false;  // Something was erased since the last run.
    bool is_running = false;
    std::optional<int64_t> pause_ms;  // until its next call, or else it waits to be woken
  };

  explicit Wiper(Parts parts) : parts_(std::move(parts)), files_(parts_.files) {}

  // -- As in tarrymq/storage/wipe.h

  void request(uint64_t note);
  void restore(uint64_t note);
  void resume();
  std::shared_ptr<void> hold(QueueId id);
  WipeStatus status() const;

  // -- For the shards

  /// `wake` is called under a lock, so it may only post work.
  void attach(const void* shard, std::function<void()> wake);
  void detach(const void* shard);
  Order advance(SteadyTime now);
  /// Ends a shard's part of a run. `waits_for` describes what it has left for later, or is "".
  void logs_wiped(uint64_t segments, const std::string& waits_for);
  /// Says that something which was left for later can be wiped now.
  void follow_up();

  /// Blocks until all is wiped that can be wiped now. Returns "" or an error line.
  std::string await(const std::atomic<bool>& cancel);

 private:
  enum class Stage : uint8_t { idle, pool, ending_queues, logs, ended_queues, backup, files };

  // These need the mutex.
  void wake_shards() const;
  void begin(SteadyTime now);
  bool stage_is_over(SteadyTime now);
  void next_stage(SteadyTime now);
  void end(SteadyTime now);

  const Parts parts_;
  mutable std::mutex mutex_;  // guards the rest
  std::condition_variable run_ended_;
  FileWipe files_;
  std::map<const void*, std::function<void()>> shards_;
  std::map<uint64_t, std::weak_ptr<void>> holds_;  // by queue id
  size_t holds_kept_ = 0;                          // when the expired ones were last removed

  uint64_t note_ = 0;
  bool is_clean_ = true;  // All that was erased has been wiped.
  bool has_request_ = false, has_follow_up_ = false, hurries_ = false;
  uint32_t follow_ups_ = 0;  // since the last request
  SteadyTime ended_at_;
  int64_t last_run_ms_ = 0;
  std::string waits_for_;  // after the last run

  Stage stage_ = Stage::idle;
  uint64_t begun_runs_ = 0, ended_runs_ = 0;
  struct Run {
    uint64_t note = 0;
    bool is_new = false;
    SteadyTime began;
    size_t shards_left = 0;
    uint64_t segments = 0;
    std::string waits_for;
    std::vector<std::weak_ptr<void>> holds;
  } run_;
};

}  // namespace tarry
