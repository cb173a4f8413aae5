#pragma once

#include <deque>
#include <mutex>
#include <optional>

#include "storage/replication/replica_definitions.h"
#include "storage/replication/replica_scrub.h"
#include "storage/replication/replica_wipe.h"

namespace tarry {

/// A follower's store. It speaks the follower's side of the protocol, and decides when to sync.
class ReplicaStore final : public Replica {
 public:
  /// A manual replica is for tests. It has no thread and no definitions.
  static Result<std::unique_ptr<Replica>, ReplicaFailure> open(const StoreOptions& options,
                                                               FileSystem& files,
                                                               const Clock& clock, bool manual);
  ~ReplicaStore() override;

  std::shared_ptr<void> close() override;
  void follow(std::shared_ptr<ChangeChannel> leader, uint64_t epoch, bool keeps_originals) override;
  void leave() override;
  std::string receive(ByteSpan frame) override;
  int64_t work() override;
  Status status() const override;
  void set_comparison_for_test(uint32_t number) { comparison_ = number; }

 private:
  struct Mark {
    uint64_t batch = 0, position = 0;
  };
  ReplicaStore(const StoreOptions& options, FileSystem& files, const Clock& clock,
               std::unique_ptr<FileLock> lock, bool manual);
  Result<void, ReplicaFailure> load(bool with_definitions);
  Result<void, ReplicaFailure> check_definitions(const Inventory& inventory);
  /// Compares the survey with the last manifest, and begins the next. Returns true after a loss.
  bool renew_manifest(const std::vector<SurveyedSegment>& found);
  void write_inventory();

  /// With `failure`, the follower is in trouble whatever its disk says now.
  void begin_comparison(std::string failure = {});
  HeldFrame hold(ByteSpan frame);
  Applied apply(const Change& change, ByteSpan payload, const HeldFrame& frame);
  Applied apply_whole(const Change& change, ByteSpan payload, const HeldFrame& frame);
  Applied answer_fetch(const Change& change, ByteSpan payload);
  void acknowledge();
  bool write(SteadyTime now);
  void watch_disk(SteadyTime now);
  void scrub(SteadyTime now);
  void wipe(SteadyTime now);

  const Clock& clock_;
  const std::unique_ptr<FileLock> lock_;
  std::unique_ptr<ReplicaDisk> disk_;
  ReplicaSegments segments_;
  ReplicaBodies bodies_;
  std::optional<ReplicaDefinitions> definitions_;
  ReplicaScrub scrub_;
  ReplicaWipe wipe_;

  std::shared_ptr<ChangeChannel> leader_;
  std::optional<ChangeFrameWriter> writer_;
  uint32_t comparison_ = 0;
  std::vector<std::byte> continued_;     // the payload of a change that has more to come
  std::vector<HeldFrame> large_frames_;  // Their memory is used again.
  uint64_t epoch_ = 0, received_position_ = 0, marked_position_ = 0;
  std::deque<Mark> marks_;
  bool keeps_originals_ = false, has_unstamped_ = false, urgent_ = false, loaded_ = false;

  std::optional<SteadyTime> unsynced_since_, refusing_since_;
  SteadyTime next_second_, next_attempt_, next_comparison_, next_scrub_, next_scrub_pass_;

  mutable std::mutex status_mutex_;  // guards changes of the status, and reads by other threads
  Status status_;
};

}  // namespace tarry
