#pragma once

#include <gtest/gtest.h>

#include <deque>
#include <random>
#include <string>
#include <vector>

#include "fault/storage/storage_world.h"

namespace tarry {

inline std::vector<std::string> files_ending_with(const FaultyFileSystem& fs, const char* suffix) {
  std::vector<std::string> paths = fs.all_files();
  std::erase_if(paths, [suffix](const std::string& path) { return !path.ends_with(suffix); });
  return paths;
}

inline const JournalIndex& journal_of(StorageWorld& world) {
  return world.store().impl().barrier->journal().index();
}

/// Returns the sequence number of the oldest file that is not retired. The first file has 1.
inline uint32_t oldest_journal_file(StorageWorld& world) {
  const JournalIndex& index = journal_of(world);
  return index.files().empty() ? index.end().file + 1 : index.files().front()->name().sequence;
}

/// Publishes, delivers, settles, delays and requeues at random on log 0. Short and long batches
/// alternate, so that a stream changes between the journal and its file.
class RandomTraffic {
 public:
  RandomTraffic(StorageWorld& world, uint32_t seed) : world_(world), random_(seed) {}

  /// Returns false if the world has stopped.
  bool step() {
    constexpr uint32_t kLongBatch = 7;
    for (uint32_t n = below(4) == 0 ? kLongBatch : below(3); n > 0; --n) {
      if (world_.append(next_id_)) ++next_id_;
    }
    for (uint32_t n = below(5); n > 0 && !world_.crashed(); --n) {
      if (const StorageWorld::Out out = world_.deliver(); out.there) held_.push_back(out);
    }
    for (; held_.size() > 1; held_.pop_front()) answer(held_.front());
    if (below(3) == 0) world_.pass_time(250);
    return world_.commit();
  }

 private:
  uint32_t below(uint32_t limit) { return static_cast<uint32_t>(random_() % limit); }
  void answer(const StorageWorld::Out& out) {
    const uint32_t choice = below(10);
    if (choice == 0) {
      world_.park(out, 5000 + out.id, out.counter + 1);
    } else if (choice == 1) {
      world_.requeue(out, out.counter + 1);
    } else {
      world_.settle(out);
    }
  }

  StorageWorld& world_;
  std::mt19937 random_;
  uint32_t next_id_ = world_.promises.empty() ? 1 : world_.promises.rbegin()->first + 1;
  std::deque<StorageWorld::Out> held_;
};

/// Starts another world on `disk` that remembers the promises of `before`.
class Reopened : public StorageWorld {
 public:
  Reopened(FaultyFileSystem& disk, const StorageWorld& before) : StorageWorld(disk) {
    promises = before.promises;
    journal = before.journal;
    segment_bytes = before.segment_bytes;
    body_bytes = before.body_bytes;
    durability = before.durability;
  }
};

}  // namespace tarry
