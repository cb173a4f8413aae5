#include "storage/follower_fetch.h"

#include <algorithm>
#include <chrono>

#include "tarrymq/runtime/log.h"

namespace tarry {

FollowerFetch::Outcome FollowerFetch::get(const Change& wanted, uint32_t bytes,
                                          std::vector<std::byte>& out) {
  // Most answers come within this time, and then no alarm is raised.
  const std::chrono::milliseconds patience(log_.is_manual() ? 0 : 200);
  for (;;) {
    if (!asked_.answer.valid())
      asked_ = log_.fetch(wanted, std::min(bytes, kFetchedBytesMax), useless_);
    if (!asked_.answer.valid()) return asked_.may_come ? Outcome::waiting : Outcome::nobody_left;
    if (asked_.answer.wait_for(patience) != std::future_status::ready) return Outcome::waiting;
    const FetchedBytes answer = asked_.answer.get();
    if (!answer) continue;  // The connection has ended, which says nothing about that copy.
    if (!answer->empty() && answer->size() <= bytes) {
      out.insert(out.end(), answer->begin(), answer->end());
      return Outcome::arrived;
    }
    reject();
  }
}

BodyMending::BodyMending(ChangeLog& log, BodyReference body, uint32_t offset, uint32_t bytes)
    : fetch_(log), body_(body), offset_(offset), size_(std::min(bytes, body.size - offset)) {}

/// A follower verifies the blocks of a body as it reads them.
FollowerFetch::Outcome BodyMending::run(FileSystem& files, const std::string& data_dir) {
  while (bytes_.size() < size_) {
    const auto got = static_cast<uint32_t>(bytes_.size());
    const auto outcome = fetch_.get(
        Change::about_body(ChangeKind::fetch_body, body_, offset_ + got), size_ - got, bytes_);
    if (outcome != FollowerFetch::Outcome::arrived) return outcome;
  }
  const std::string path = data_dir + body_.name();
  const auto file = files.open(path, FileSystem::Open::write);
  FileError error = file ? BodyEncoder(body_, offset_).append(**file, bytes_) : file.error();
  if (!error) error = (*file)->sync_data();
  if (error) {
    log_for("storage")->error("could not repair {}: {}", path, error.message());
  } else {
    log_for("storage")->error("{} was damaged, and was repaired with a follower's copy", path);
  }
  return FollowerFetch::Outcome::arrived;
}

}  // namespace tarry
