#include "storage/segment/segment_home.h"

#include <fmt/core.h>

#include <utility>

namespace tarry {
namespace {

std::string usual_end(uint64_t queue_id, uint8_t lane) {
  return fmt::format("/{:016x}/{}", queue_id, lane);
}

}  // namespace

std::string segment_base_name(const std::string& directory, uint32_t number) {
  return fmt::format("{}/{:08x}", directory, number);
}

std::string queue_directory_name(uint64_t queue_id) { return fmt::format("{:016x}", queue_id); }

std::string log_directory(const std::string& data_dir, const SegmentKey& segment) {
  return data_dir + "/queues" + usual_end(segment.queue_id, segment.lane);
}

LogPlace::LogPlace(std::string directory, uint64_t queue_id, uint8_t lane)
    : queue_id_(queue_id), lane_(lane) {
  const std::string end = usual_end(queue_id, lane);
  has_usual_end_ = directory.ends_with(end);
  if (has_usual_end_) directory.resize(directory.size() - end.size());
  root_ = SharedValue(std::move(directory));
}

std::string LogPlace::directory() const {
  return has_usual_end_ ? *root_ + usual_end(queue_id_, lane_) : *root_;
}

}  // namespace tarry
