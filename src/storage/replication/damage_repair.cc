#include "storage/replication/follower_fetch.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "storage/files/out_of_room.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

bool FollowerFetch::ask(const Change& wanted, uint32_t bytes) {
  std::set<std::string> avoided = useless_;
  avoided.insert(silent_.begin(), silent_.end());
  asked_ = log_.fetch(wanted, std::min(bytes, kFetchedBytesMax), avoided);
  waits_ = 0;
  if (asked_.answer.valid()) return true;
  // A silent follower gets another chance as long as it is in sync.
  asked_.may_come |=
      std::erase_if(silent_, [this](const auto& name) { return log_.waits_for(name); }) > 0;
  return false;
}

FollowerFetch::Outcome FollowerFetch::get(const Change& wanted, uint32_t bytes,
                                          std::vector<std::byte>& out) {
  constexpr int kWaitsMax = 5;  // With the pauses between the calls, that is about two seconds.
  // Most answers come within this time, and then no alarm is raised.
  const std::chrono::milliseconds patience(log_.parts().manual ? 0 : 200);
  for (;;) {
    if (!asked_.answer.valid() && !ask(wanted, bytes))
      return asked_.may_come ? Outcome::waiting : Outcome::nobody_left;
    if (asked_.answer.wait_for(patience) != std::future_status::ready) {
      if (++waits_ == kWaitsMax) silent_.insert(std::exchange(asked_, {}).member);
      return Outcome::waiting;
    }
    const FetchedBytes answer = asked_.answer.get();
    if (!answer) continue;  // The connection has ended, which says nothing about that copy.
    if (!answer->empty() && answer->size() <= bytes) {
      out.insert(out.end(), answer->begin(), answer->end());
      return Outcome::arrived;
    }
    reject();
  }
}

BodyRepair::BodyRepair(ChangeLog& log, BodyReference body, uint32_t offset, uint32_t bytes)
    : store_(log.parts()),
      body_(body),
      fetch_(log),
      offset_(offset),
      size_(std::min(bytes, body.size - offset)) {}

/// A follower verifies the blocks of a body as it reads them.
std::string BodyRepair::run(const std::string& damage) {
  while (bytes_.size() < size_) {
    const auto got = static_cast<uint32_t>(bytes_.size());
    const auto outcome = fetch_.get(
        Change::about_body(ChangeKind::fetch_body, body_, offset_ + got), size_ - got, bytes_);
    if (outcome == FollowerFetch::Outcome::nobody_left) return {};
    if (outcome == FollowerFetch::Outcome::waiting) return FollowerFetch::waiting_text(damage);
  }
  const std::string path = store_.data_dir + body_.name();
  const FileError error = write(path);
  // On a full disk, the queue has to go on, because only its consumers can make room.
  if (error)
    return means_out_of_room(error) ? "" : "cannot repair " + path + ": " + error.message();
  is_intact = true;
  log_for("storage")->error("{}, and was repaired with a follower's copy", damage);
  return {};
}

FileError BodyRepair::write(const std::string& path) {
  FileSystem& files = store_.files;
  auto file = files.open(path, FileSystem::Open::create);
  if (!file) return file.error();
  if (FileError error = BodyEncoder(body_, offset_).append(**file, bytes_)) return error;
  if (FileError error = (*file)->sync_data()) return error;
  file->reset();
  return files.sync_directory(store_.data_dir + kBodiesDirectory);
}

}  // namespace tarry
