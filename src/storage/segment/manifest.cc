#include "storage/segment/manifest.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/format/record_codec.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

// The file is a list of 64-bit words. FORMAT.md describes them.
constexpr uint64_t kManifestVersion = 1;
constexpr size_t kManifestHeadWords = 6, kManifestEntryWords = 3;

uint64_t manifest_checksum(std::span<const uint64_t> words) {
  const ByteSpan bytes = std::as_bytes(words.subspan(1));
  return checksum(bytes.data(), bytes.size(), 0);
}

uint64_t join_halves(uint32_t high, uint32_t low) { return uint64_t{high} << 32 | low; }
uint32_t high_half(uint64_t word) { return static_cast<uint32_t>(word >> 32); }

void move_ends(Manifest::Ends& from, Manifest::Ends& to) {
  for (const auto& [stream, end] : std::exchange(from, {})) to[stream] = end;
}

}  // namespace

FileError Manifest::read(FileSystem& files, const std::string& data_dir) {
  const std::string path = data_dir + "/" + kManifestName;
  const auto bytes = read_whole_file(files, path);
  if (!bytes) return is_absent(bytes.error()) ? FileError{} : bytes.error();
  std::vector<uint64_t> words(std::max(bytes->size() / sizeof(uint64_t), kManifestHeadWords));
  const auto stored = std::as_writable_bytes(std::span(words));
  std::copy_n(bytes->begin(), std::min(bytes->size(), stored.size()), stored.begin());
  if (words[0] != manifest_checksum(words) || words[1] != kManifestVersion) {
    log_for("storage")->error("{} is damaged, so this node cannot say how far its data goes", path);
    return {};
  }
  reset({{words[2], words[3]}, words[4]}, {});
  place_ = {high_half(words[5]), static_cast<uint32_t>(words[5])};
  for (size_t at = kManifestHeadWords; at + kManifestEntryWords <= words.size();
       at += kManifestEntryWords) {
    const SegmentKey key{words[at], static_cast<uint8_t>(words[at + 1]), high_half(words[at + 1])};
    settled_[{key, high_half(words[at + 2]) != 0}] = static_cast<uint32_t>(words[at + 2]);
  }
  return {};
}

FileError Manifest::write(FileSystem& files, const std::string& data_dir, JournalPosition place) {
  move_ends(last_round_, settled_);
  move_ends(unstamped_, settled_);
  const Stamp& stamp = progress_.stamp;
  std::vector<uint64_t> words{0, kManifestVersion, stamp.epoch, stamp.position};
  words.insert(words.end(), {progress_.definitions, join_halves(place.file, place.offset)});
  for (const auto& [stream, end] : settled_) {
    const SegmentKey& key = stream.segment;
    words.insert(words.end(), {key.queue_id, join_halves(key.number, key.lane),
                               join_halves(stream.ack_log ? 1 : 0, end)});
  }
  words[0] = manifest_checksum(words);
  const FileError error =
      replace_file(files, data_dir + "/" + kManifestName, std::as_bytes(std::span(words)));
  if (!error) place_ = place;
  return error;
}

FileError Manifest::remove(FileSystem& files, const std::string& data_dir) {
  const FileError error = files.unlink(data_dir + "/" + kManifestName);
  if (error && !is_absent(error)) return error;
  place_.reset();
  return {};
}

void Manifest::reset(const Progress& progress, Ends ends) {
  *this = {};
  settled_ = std::move(ends);
  progress_ = progress;
  stamp_before_ = progress.stamp;
}

void Manifest::forget(const SegmentKey& first, const SegmentKey& last) {
  for (Ends* ends : {&settled_, &last_round_, &unstamped_})
    ends->erase(ends->lower_bound({first, false}), ends->upper_bound({last, true}));
}

void Manifest::apply(const JournalRecord& record, ByteSpan payload, JournalPosition place) {
  if (place_ && (place.file == place_->file ? place.offset < place_->offset
                                            : sequence_precedes(place.file, place_->file)))
    return;
  const SegmentKey& key = record.segment;
  if (record.kind == JournalKind::remove_segment) forget(key, key);
  if (record.kind != JournalKind::in_file) return;
  if (key.queue_id == 0 && payload.size() == sizeof progress_) {
    stamp_before_ = progress_.stamp;
    std::memcpy(static_cast<void*>(&progress_), payload.data(), sizeof progress_);
    move_ends(last_round_, settled_);
    last_round_.swap(unstamped_);
  } else if (payload.empty() && record.seals) {
    forget({key.queue_id, 0, 0}, {key.queue_id, UINT8_MAX, UINT32_MAX});
  } else if (payload.empty()) {
    const Stream stream{key, record.ack_log};
    const bool is_empty = record.offset <= kFileHeaderBytes;
    for (Ends* ends : {&settled_, &last_round_, &unstamped_}) {
      if (is_empty) ends->erase(stream);
      if (const auto one = ends->find(stream); one != ends->end())
        one->second = std::min(one->second, record.offset);
    }
    if (!is_empty) (record.has_file ? settled_ : unstamped_)[stream] = record.offset;
  }
}

uint32_t Manifest::end_of(const Stream& stream) const {
  uint32_t end = 0;
  for (const Ends* ends : {&settled_, &last_round_, &unstamped_}) {
    if (const auto one = ends->find(stream); one != ends->end()) end = std::max(end, one->second);
  }
  return end;
}

bool Manifest::has_files_of(uint64_t queue_id) const {
  return std::ranges::any_of(std::array{&settled_, &last_round_, &unstamped_}, [&](auto* ends) {
    const auto first = ends->lower_bound({{queue_id, 0, 0}, false});
    return first != ends->end() && first->first.segment.queue_id == queue_id;
  });
}

Manifest::Verdict Manifest::check(const std::string& data_dir, const JournalIndex& journal,
                                  const Ends& found, uint64_t definitions) const {
  if (!place_) return {};
  // The file is out of date if an older release has retired records without writing it again.
  if (!journal.files().empty() &&
      sequence_precedes(place_->file, journal.files().front()->name().sequence))
    return {};
  Verdict verdict{progress_.stamp, {}};
  if (definitions < progress_.definitions)
    verdict.losses.push_back("the definitions in " + data_dir + " have lost their last changes");
  for (const Ends* ends : {&settled_, &last_round_}) {
    for (const auto& [stream, end] : *ends) {
      const auto there = found.find(stream);
      if (there != found.end() && there->second >= end) continue;
      if (ends == &last_round_ && stamp_before_ < progress_.stamp) {
        verdict.stamp = stamp_before_;
        continue;
      }
      const SegmentKey& key = stream.segment;
      verdict.losses.push_back(
          fmt::format("{}.{} is damaged or missing; it should have {} bytes",
                      segment_base_name(log_directory(data_dir, key), key.number),
                      stream.ack_log ? "ack" : "seg", end));
    }
  }
  return verdict;
}

}  // namespace tarry
