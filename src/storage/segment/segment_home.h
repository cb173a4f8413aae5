#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "storage/files/open_files.h"
#include "storage/format/journal_codec.h"
#include "tarrymq/runtime/shared_value.h"

namespace tarry {

class JournalIndex;

/// `directory/NNNNNNNN`, in hexadecimal digits.
std::string segment_base_name(const std::string& directory, uint32_t number);
/// The id in 16 hexadecimal digits.
std::string queue_directory_name(uint64_t queue_id);
/// The directory of a durable segment.
std::string log_directory(const std::string& data_dir, const SegmentKey& segment);

/// Says which log this is and where its files are. A directory usually ends with the queue's id and
/// the lane, and the logs then share what precedes them.
class LogPlace {
 public:
  LogPlace(std::string directory, uint64_t queue_id, uint8_t lane);

  std::string directory() const;
  SegmentKey key(uint32_t segment) const { return {queue_id_, lane_, segment}; }

 private:
  SharedValue<std::string> root_;
  uint64_t queue_id_;
  uint8_t lane_;
  bool has_usual_end_;
};

/// What the two streams of a segment have in common. It does not change, so any thread may read it.
struct SegmentHome {
  FileSystem& files;
  std::shared_ptr<OpenFiles> open_files;
  const JournalIndex& journal;
  LogPlace place;
  uint64_t incarnation = 0;
  uint32_t number = 0;
  bool body_files = false;  // Its records may refer to body files.

  SegmentKey key() const { return place.key(number); }
  std::string base_name() const { return segment_base_name(place.directory(), number); }
};

}  // namespace tarry
