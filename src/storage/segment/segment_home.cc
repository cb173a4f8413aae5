#include "storage/segment/segment_home.h"

#include <utility>

namespace tarry {
namespace {

/// A start names several files of every queue, which is too often for snprintf().
template <class Number>
void append_hex_digits(std::string& out, Number number) {
  for (int shift = 8 * sizeof number - 4; shift >= 0; shift -= 4)
    out += "0123456789abcdef"[number >> shift & 0xf];
}

std::string usual_end(uint64_t queue_id, uint8_t lane) {
  std::string end = "/";
  append_hex_digits(end, queue_id);
  return end.append("/").append(std::to_string(lane));
}

}  // namespace

std::string segment_base_name(const std::string& directory, uint32_t number) {
  std::string name;
  name.reserve(directory.size() + 1 + 2 * sizeof number);
  name.append(directory) += '/';
  append_hex_digits(name, number);
  return name;
}

std::string queue_directory_name(uint64_t queue_id) {
  std::string name;
  append_hex_digits(name, queue_id);
  return name;
}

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
