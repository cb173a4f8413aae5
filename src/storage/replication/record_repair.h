#pragma once

#include <future>
#include <memory>
#include <string>
#include <vector>

#include "storage/log/read_request.h"
#include "storage/replication/follower_fetch.h"
#include "tarrymq/storage/store.h"

namespace tarry {

/// Replaces a leader's damaged records, from one offset on, with a follower's intact ones.
class RecordMending final : public LogReading {
 public:
  /// `end` is where the segment's written records end.
  RecordMending(Store::Impl& store, std::shared_ptr<SegmentFiles> files, uint32_t offset,
                uint32_t end);

  std::string run() override;
  void finish() override;

  uint32_t offset() const { return offset_; }
  bool finished() const { return finished_; }

 private:
  /// Returns how many of the fetched bytes are intact records, which a skip record may end.
  size_t intact_bytes() const;
  bool lacks_rest_of_first_record() const;
  std::string drop_what_is_intact_here();
  /// Returns false if the store is being closed.
  bool write();
  std::string await_write();

  Store::Impl& store_;
  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t offset_, end_;
  FollowerFetch fetch_;
  std::vector<std::byte> bytes_;
  std::future<void> readable_;
  bool is_intact_ = false;
  bool finished_ = false;  // It belongs to the shard.
};

}  // namespace tarry
