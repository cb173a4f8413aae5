#include "tarrymq/storage/data_survey.h"

#include <cstdlib>

#include "storage/files/data_directory.h"
#include "storage/offline/inspect.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/rocksdb/rocks_stores.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {

Result<DataSurvey, std::string> survey_data(const std::string& data_dir) {
  FileSystem& files = posix_file_system();
  const auto found = files.status(data_dir + "/" + kRocksDirectoryName);
  if (is_absent(found.error()) || found.error() == boost::system::errc::not_a_directory)
    return data_dir + " holds no data of a broker; name the right directory with --data-dir";
  DataSurvey survey;
  std::string error;
  survey.definitions = inspect_definitions(data_dir, error);
  if (!error.empty()) return error;
  JournalSnapshot journal(files, data_dir);
  if (!journal.error().empty()) return journal.error();
  const auto queues = list_logs(files, data_dir, journal.index());
  if (!queues) return queues.error();
  for (const auto& [name, queue] : *queues) {
    if (!queue.error.empty()) return queue.error;
    LogInJournal log{&journal, std::strtoull(name.c_str(), nullptr, 16)};
    if (is_trash_id(QueueId{log.queue_id})) continue;
    const std::string prefix = data_dir + "/queues/" + name + "/";
    for (const std::string& lane : queue.lanes) {
      log.lane = static_cast<uint8_t>(std::strtoul(lane.c_str(), nullptr, 10));
      for (const InspectedSegment& one : inspect_log(files, prefix + lane, log, Inspect::events)) {
        if (!one.error.empty()) return one.error;
        if (one.has_kept) survey.with_transient_backlog.insert(log.queue_id);
      }
    }
  }
  return survey;
}

}  // namespace tarry
