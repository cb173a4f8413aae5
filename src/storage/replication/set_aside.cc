#include "storage/replication/set_aside.h"

#include <algorithm>
#include <array>
#include <set>

#include "storage/files/data_directory.h"
#include "storage/files/file_calls.h"
#include "storage/replication/loss_mark.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/segment/manifest.h"
#include "storage/segment/stream_reader.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/replace_file.h"
#include "tarrymq/storage/replication.h"

namespace tarry {
namespace {

std::string originals_directory(const std::string& data_dir) {
  return data_dir + kSetAsideDirectory + "/originals";
}

FileError sync_directories(FileSystem& files, const std::set<std::string>& directories) {
  for (const std::string& directory : directories) {
    if (FileError error = files.sync_directory(directory)) return error;
  }
  return {};
}

FileError copy_stream_to(FileSystem& files, LogStream& stream, uint32_t size,
                         const std::string& path) {
  constexpr uint32_t kPieceBytes = uint32_t{256} << 10;
  if (size <= kFileHeaderBytes || files.status(path)) return {};
  return replace_file(files, path, path + ".new", [&](File& file) {
    StreamReader reader = stream.snapshot();
    std::vector<std::byte> bytes;
    for (uint64_t at = kFileHeaderBytes; at < size; at += bytes.size()) {
      bytes.resize(std::min<uint64_t>(kPieceBytes, size - at));
      if (!reader.read(bytes, at)) return reader.error();
      if (FileError error = write_at(file, bytes, at)) return error;
    }
    return write_file_header(file, stream.header());
  });
}

/// Returns where a segment's copy goes. Another leader's segment of that number may be there.
std::string directory_for_original(FileSystem& files, const std::string& data_dir,
                                   const SegmentFiles& segment) {
  const std::string root = originals_directory(data_dir);
  std::string usual = log_directory(root, segment.key());
  const std::string base = segment_base_name(usual, segment.key().number);
  const auto file = files.open(LogStream::part_name(base, false, 0), FileSystem::Open::read);
  std::array<std::byte, kFileHeaderBytes> bytes{};
  FileHeader header;
  if (!file || !(*file)->pread(bytes, 0) ||
      decode_file_header(bytes, header) != HeaderCheck::good ||
      header.incarnation == segment.incarnation())
    return usual;
  return log_directory(fmt::format("{}-{:016x}", root, segment.incarnation()), segment.key());
}

/// Returns the names that hold a broker's data in a directory. The definitions come last, so that
/// an interrupted move leaves a directory that still has data.
Result<std::vector<std::string>> data_names_in(FileSystem& files, const std::string& directory) {
  std::vector<std::string> names;
  for (const char* name : {"inventory", kManifestName, kLossMarkName, kCopyMarkName, "queues",
                           "journal", "bodies", "clock", kRocksDirectoryName}) {
    const std::string path = directory + "/" + name;
    const auto status = files.status(path);
    if (!status && is_absent(status.error())) continue;
    if (!status) return status.error();
    if (std::string_view(name) == "queues") {  // Whoever locks a data directory creates it.
      const auto queues = files.list(path);
      if (queues && queues->empty()) continue;
    }
    names.emplace_back(name);
  }
  return names;
}

FileError move_durably(FileSystem& files, const std::string& name, const std::string& from,
                       const std::string& to) {
  const std::string target = to + "/" + name;
  // A power cut may have left a file under both names, and rename() would then keep both.
  if (files.status(target)) (void)files.unlink(target);
  FileError error = files.rename(from + "/" + name, target);
  if (!error) error = files.sync_directory(to);
  return error ? error : files.sync_directory(from);
}

std::string numbered_directory(const std::string& data_dir, int number) {
  return data_dir + kSetAsideDirectory + "/" + std::to_string(number);
}

/// Returns 0 if the first number is free.
int last_number_set_aside(FileSystem& files, const std::string& data_dir) {
  int last = 0;
  while (files.status(numbered_directory(data_dir, last + 1))) ++last;
  return last;
}

/// Gives a directory below `set-aside` the first free number, and returns its new path.
Result<std::string> finish_directory(FileSystem& files, const std::string& data_dir,
                                     const std::string& partial) {
  const std::string target =
      numbered_directory(data_dir, last_number_set_aside(files, data_dir) + 1);
  FileError error = set_copy_mark(files, partial);
  if (!error) error = files.rename(partial, target);
  if (!error) error = files.sync_directory(data_dir + kSetAsideDirectory);
  if (error) return {kAsError, error};
  return {kAsValue, target};
}

}  // namespace

std::string set_segment_aside(FileSystem& files, const std::string& data_dir, SegmentFiles& segment,
                              uint32_t records_bytes, uint32_t acks_bytes) {
  const std::string directory = directory_for_original(files, data_dir, segment);
  const std::string base = segment_base_name(directory, segment.key().number);
  std::set<std::string> changed{directory};
  FileError error = make_directories(files, data_dir, directory, changed);
  for (const bool ack_log : {false, true}) {
    if (error) break;
    error = copy_stream_to(files, ack_log ? segment.acks() : segment.records(),
                           ack_log ? acks_bytes : records_bytes,
                           LogStream::part_name(base, ack_log, 0));
  }
  if (!error) error = sync_directories(files, changed);
  if (error) return "could not copy a segment to " + directory + ": " + error.message();
  log_for("storage")->warn(
      "the leader may have lost a part of a segment, so this node keeps its copy as {}",
      LogStream::part_name(base, false, 0));
  return {};
}

std::string set_body_aside(FileSystem& files, const std::string& data_dir, BodyReference body) {
  const std::string root = originals_directory(data_dir);
  std::set<std::string> changed{root + kBodiesDirectory};
  FileError error = make_directories(files, data_dir, root + kBodiesDirectory, changed);
  if (!error) error = files.rename(data_dir + body.name(), root + body.name());
  if (!error) error = sync_directories(files, changed);
  if (!error || is_absent(error)) return {};
  return "could not move " + data_dir + body.name() + " to " + root + ": " + error.message();
}

std::string set_definitions_aside(FileSystem& files, const std::string& data_dir,
                                  const std::function<std::string(const std::string&)>& copy) {
  const std::string root = originals_directory(data_dir), usual = root + "/" + kRocksDirectoryName;
  std::string path = usual;
  for (int n = 2; files.status(path); ++n) path = usual + "-" + std::to_string(n);
  std::set<std::string> changed{root};
  FileError error = make_directories(files, data_dir, root, changed);
  if (std::string failure = error ? "" : copy(path); !failure.empty()) return failure;
  if (!error) error = sync_directories(files, changed);
  if (error) return "could not copy the definitions to " + root + ": " + error.message();
  log_for("storage")->warn("this node's definitions differ from the leader's; a copy is in {}",
                           path);
  return {};
}

Result<bool> holds_broker_data(FileSystem& files, const std::string& data_dir) {
  const auto queues = list_if_present(files, data_dir + "/queues");
  if (!queues) return {kAsError, queues.error()};
  if (!queues->empty()) return true;
  // Definitions that cannot be read are somebody's too.
  const auto stored = read_definitions(RocksOptions{data_dir + "/" + kRocksDirectoryName});
  return !stored || stored->ever_written;
}

Result<std::string, ReplicaFailure> set_data_aside(FileSystem& files, const std::string& data_dir) {
  const auto failed = [&](const FileError& error) {
    return ReplicaFailure{error,
                          "cannot set the data of " + data_dir + " aside: " + error.message()};
  };
  const auto lock = take_data_directory(data_dir, files, nullptr);
  if (!lock) return failed(lock.error());
  const std::string partial = data_dir + kSetAsideDirectory + "/partial";
  const auto present = data_names_in(files, data_dir), moved = data_names_in(files, partial);
  if (!present || !moved) return failed(present ? moved.error() : present.error());
  const int last = last_number_set_aside(files, data_dir);
  if (present->empty() && moved->empty() && last != 0) {  // An earlier call has done the work.
    if (const FileError error = files.sync_directory(data_dir + kSetAsideDirectory))
      return failed(error);
    return numbered_directory(data_dir, last);
  }
  // If the directory has been used since a call was interrupted, the two sets must not be mixed.
  const auto is_directory_in_both = [&](const std::string& name) {
    const auto status = files.status(partial + "/" + name);
    return status && status->directory;
  };
  if (std::ranges::any_of(*present, is_directory_in_both)) {
    if (const auto finished = finish_directory(files, data_dir, partial); !finished)
      return failed(finished.error());
  }
  std::set<std::string> changed;
  FileError error = make_directories(files, data_dir, partial, changed);
  if (!error) error = sync_directories(files, changed);
  for (const std::string& name : *present) {
    if (!error) error = move_durably(files, name, data_dir, partial);
  }
  if (error) return failed(error);
  const auto target = finish_directory(files, data_dir, partial);
  if (!target) return failed(target.error());
  return *target;
}

}  // namespace tarry
