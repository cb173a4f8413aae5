#include "storage/replication/loss_mark.h"

#include <algorithm>

#include "storage/format/record_codec.h"
#include "storage/segment/segment_files.h"
#include "storage/segment/stream_reader.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

std::string loss_mark_path(const std::string& data_dir) { return data_dir + "/" + kLossMarkName; }

}  // namespace

Result<bool, std::string> mark_losses(FileSystem& files, const std::string& data_dir,
                                      const Inventory& inventory,
                                      const std::vector<SurveyedSegment>& found, bool lost) {
  for (const auto& [key, end] : inventory.held()) {
    const auto segment = std::ranges::lower_bound(found, key, {}, &SurveyedSegment::key);
    if (segment != found.end() && segment->key == key && segment->extent.records_end >= end)
      continue;
    lost = true;
    log_for("storage")->error(
        "{}.seg is damaged, because at the last stop its records ended at byte {}; this node will "
        "repair it from the leader",
        segment_base_name(log_directory(data_dir, key), key.number), end);
  }
  for (const auto& [directory, sizes] : inventory.by_directory()) {
    if (!directory.starts_with(data_dir + "/queues/")) continue;  // The journal checks its own.
    for (const auto& [name, bytes] : sizes) {
      std::string path = directory;
      path.append("/").append(name);
      const auto status = files.status(path);
      if (!status && !is_absent(status.error()))
        return {kAsError, read_failure_text(path, status.error())};
      if (bytes <= kFileHeaderBytes || (status && status->size_bytes >= bytes)) continue;
      lost = true;
      log_for("storage")->error(
          "{} had {} bytes at the last stop, but is {}; this node will repair it from the leader",
          path, bytes, status ? "shorter now" : "missing");
    }
  }
  if (!lost) return {kAsValue, has_loss_mark(files, data_dir)};
  if (const FileError error = set_loss_mark(files, data_dir)) {
    return {kAsError, "cannot write " + loss_mark_path(data_dir) + ": " + error.message()};
  }
  return {kAsValue, true};
}

FileError set_loss_mark(FileSystem& files, const std::string& data_dir) {
  return replace_file(files, loss_mark_path(data_dir), {});
}

bool has_loss_mark(FileSystem& files, const std::string& data_dir) {
  return files.status(loss_mark_path(data_dir)).has_value();
}

void clear_loss_mark(FileSystem& files, const std::string& data_dir) {
  (void)files.unlink(loss_mark_path(data_dir));  // A mark that stays only makes the node careful.
}

}  // namespace tarry
