#pragma once

#include <future>
#include <memory>
#include <string>
#include <vector>

#include "storage/replication/follower_fetch.h"

namespace tarry {

/// Replaces a leader's damaged records, from one offset on, with a follower's intact ones.
class RecordRepair final : public DamageRepair {
 public:
  RecordRepair(ChangeLog& log, std::shared_ptr<SegmentFiles> files, uint32_t offset, uint32_t end)
      : store_(log.parts()), files_(std::move(files)), offset_(offset), end_(end), fetch_(log) {}
  std::string run(const std::string& damage) override;

 private:
  /// Returns how many of the fetched bytes are intact records, which a skip record may end.
  size_t intact_bytes() const;
  bool lacks_rest_of_first_record() const;
  std::string drop_what_is_intact_here();
  /// Returns false if the store is being closed.
  bool write();
  std::string await_write();

  const ChangeLog::Parts& store_;
  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t offset_, end_;
  FollowerFetch fetch_;
  std::vector<std::byte> bytes_;
  std::future<void> readable_;
};

}  // namespace tarry
