#include "storage/replication/replica_bodies.h"

#include <utility>

#include "storage/files/data_directory.h"
#include "storage/files/file_calls.h"
#include "storage/replication/set_aside.h"

namespace tarry {

std::string ReplicaBodies::load() {
  const std::string directory = disk_.options().data_dir + kBodiesDirectory;
  const auto entries = list_if_present(disk_.files(), directory);
  if (!entries) return read_failure_text(directory, entries.error());
  for (const DirectoryEntry& entry : *entries) {
    const auto id = parse_body_name(entry.name);
    if (!id) continue;
    const auto status = disk_.files().status(directory + "/" + entry.name);
    if (!status) return read_failure_text(directory + "/" + entry.name, status.error());
    sizes_[*id] = body_size_in_file(status->size_bytes);
  }
  return {};
}

std::string ReplicaBodies::unfinished_path(uint64_t id) const {
  return disk_.options().data_dir + kSpareDirectory + "/body-" + std::to_string(id);
}

void ReplicaBodies::discard(const std::string& path) {
  // A file that stays is only surplus, and the next comparison or start removes it.
  if (!disk_.pool()->discard(path)) (void)disk_.files().unlink(path);
}

void ReplicaBodies::begin_comparison(ChangeFrameWriter& holdings) {
  open_.clear();
  for (const auto& entry : std::exchange(unfinished_, {})) discard(unfinished_path(entry.first));
  for (const auto& [id, size] : sizes_)
    holdings.add(Change::about_body(ChangeKind::holds_body, {id, size}));
}

Applied ReplicaBodies::write(const Change& change, ByteSpan bytes) {
  const BodyReference body = change.body();
  if (change.offset == 0) unfinished_.try_emplace(body.id, body);
  const auto found = unfinished_.find(body.id);
  if (found == unfinished_.end() || found->second.written() != change.offset ||
      bytes.size() > body.size - std::min(body.size, change.offset))
    return malformed_change("a piece of a body out of order");
  FileError error = append(body, found->second, bytes);
  if (!error && found->second.written() == body.size) error = finish(body);
  if (!error) return {};
  return disk_problem("could not write " + disk_.options().data_dir + body.name() + ": " +
                      error.message());
}

FileError ReplicaBodies::close_file(uint64_t id) {
  const auto entry = open_.extract(id);
  return entry && syncs() ? entry.mapped()->sync_data() : FileError{};
}

FileError ReplicaBodies::append(BodyReference body, BodyEncoder& encoder, ByteSpan bytes) {
  constexpr size_t kOpenBodiesMax = 16;
  FileSystem& files = disk_.files();
  if (!open_.contains(body.id)) {
    if (FileError error =
            open_.size() < kOpenBodiesMax ? FileError{} : close_file(open_.begin()->first))
      return error;
    (void)files.make_directory(disk_.options().data_dir + kSpareDirectory);  // The open will tell.
    auto opened = files.open(unfinished_path(body.id), FileSystem::Open::create);
    if (!opened) return opened.error();
    open_[body.id] = std::move(*opened);
  }
  File& file = *open_[body.id];
  if (FileError error = encoder.append(file, bytes)) return error;
  // One long sync at the end would hold up the acknowledgements of all queues.
  if (syncs()) file.start_sync();
  disk_.barrier().check_free_space_soon();
  return {};
}

FileError ReplicaBodies::finish(BodyReference body) {
  FileSystem& files = disk_.files();
  const std::string& data_dir = disk_.options().data_dir;
  if (FileError error = close_file(body.id)) return error;
  FileError error = files.make_directory(data_dir + kBodiesDirectory);
  if (error == boost::system::errc::file_exists && !sizes_.empty()) {
    error = {};
  } else if (!error || error == boost::system::errc::file_exists) {
    error = files.sync_directory(data_dir);
  }
  if (!error) error = files.rename(unfinished_path(body.id), data_dir + body.name());
  if (!error && syncs()) error = files.sync_directory(data_dir + kBodiesDirectory);
  if (error) return error;
  unfinished_.erase(body.id);
  sizes_[body.id] = body.size;
  return {};
}

std::vector<std::byte> ReplicaBodies::fetch(const Change& change, uint32_t bytes) {
  const BodyReference body = change.body();
  if (change.offset >= body.size) return {};
  const BodyFile::Read read =
      read_body(disk_.files(), disk_.options().data_dir, body, change.offset, bytes);
  const ByteSpan verified = as_bytes(read.bytes);
  return {verified.begin(), verified.end()};
}

Applied ReplicaBodies::remove(const Change& change) {
  const BodyReference body = change.body();
  const std::string& data_dir = disk_.options().data_dir;
  if (unfinished_.erase(body.id) > 0) {
    open_.erase(body.id);
    discard(unfinished_path(body.id));
  }
  if (!change.has(Change::kKeepOriginal)) {
    discard(data_dir + body.name());
  } else if (Applied problem = disk_problem(set_body_aside(disk_.files(), data_dir, body))) {
    return problem;
  }
  sizes_.erase(body.id);
  return {};
}

}  // namespace tarry
