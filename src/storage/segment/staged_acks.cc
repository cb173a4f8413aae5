#include "storage/segment/staged_acks.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <utility>

#include "storage/files/data_directory.h"
#include "storage/segment/stream_reader.h"

namespace tarry {
namespace {

// A larger sync would hold up those of the barrier.
constexpr uint64_t kStagedSyncBytes = uint64_t{8} << 20;

std::string next_staged_name() {
  static std::atomic<uint64_t> serial = 0;
  return "/acks-" + std::to_string(++serial);
}

}  // namespace

StagedAcks::StagedAcks(FileSystem& files, const std::string& data_dir,
                       std::shared_ptr<SegmentFiles> segment, Replicator* replicator)
    : files_(files),
      segment_(std::move(segment)),
      replicator_(replicator),
      directory_(data_dir + kSpareDirectory),
      path_(directory_ + next_staged_name()) {}

StagedAcks::~StagedAcks() {
  if (exists_) (void)files_.unlink(path_);  // or else the next start does it
}

FileError StagedAcks::write(ByteSpan bytes, uint64_t offset) {
  if (!file_) {
    if (!exists_) (void)files_.make_directory(directory_);  // The open reports a failure.
    auto file = files_.open(path_, exists_ ? FileSystem::Open::write : FileSystem::Open::create);
    if (!file) return file.error();
    file_ = std::move(*file);
    // A start may have failed to remove an earlier file of this name.
    if (FileError error = std::exchange(exists_, true) ? FileError{} : file_->truncate(0))
      return error;
  }
  return file_->pwritev({&bytes, 1}, offset);
}

FileError StagedAcks::append(ByteSpan events, bool may_wait) {
  if (FileError error = write(events, end_)) return error;
  if (replicator_ != nullptr) replicator_->acks_staged(*segment_, end_, events, may_wait);
  digest_ = extend_digest(digest_, events);
  end_ += events.size();
  return end_ - synced_end_ >= kStagedSyncBytes ? sync() : FileError{};
}

FileError StagedAcks::sync() {
  synced_end_ = end_;
  return file_ ? std::exchange(file_, nullptr)->sync_data() : FileError{};
}

FileError StagedAcks::install(uint64_t offset) {
  LogStream& stream = segment_->acks();
  StreamReader old_log = stream.snapshot();
  for (std::vector<std::byte> piece; offset < stream.end(); offset += piece.size()) {
    piece.resize(std::min<uint64_t>(kPieceBytes, stream.end() - offset));
    if (!old_log.read(piece, offset)) return old_log.error();
    if (FileError error = append(piece)) return error;
  }
  FileHeader header = stream.header();
  header.part = old_log.parts.back().index;
  std::array<std::byte, kFileHeaderBytes> bytes{};
  encode_file_header(bytes.data(), header);
  if (FileError error = write(bytes, 0)) return error;
  if (FileError error = sync()) return error;
  if (FileError error = stream.replace_with(path_, end_)) return error;
  exists_ = false;
  return {};
}

}  // namespace tarry
