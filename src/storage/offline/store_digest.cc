#include "storage/offline/store_digest.h"

#include <fmt/core.h>

#include <array>

#include "storage/format/ack_events.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/segment/record_scanner.h"
#include "storage/segment/segment_survey.h"

namespace tarry {
namespace {

/// One node may have compacted or removed what is settled and another not, so only the records
/// that are not gone count.
class SegmentDigest {
 public:
  SegmentDigest(FileSystem& files, const std::string& data_dir, const SurveyedSegment& segment)
      : files_(files),
        data_dir_(data_dir),
        segment_(segment),
        seed_(checksum_seed(segment.extent.incarnation)),
        gone_(segment.extent.records_end / kHeadBytes) {}

  /// These two return "" or an error line.
  std::string read_acks(StreamReader acks);
  std::string read_records(StreamReader records);
  /// Returns "" if the segment has no message.
  std::string line() const;

 private:
  void add_record(StreamReader& records, uint32_t at, const RecordHead& head);

  FileSystem& files_;
  const std::string& data_dir_;
  const SurveyedSegment& segment_;
  const uint32_t seed_;
  std::vector<bool> gone_;
  uint64_t messages_ = 0, digest_ = 0, bad_bodies_ = 0;
  uint32_t damage_at_ = 0, kept_below_ = 0;
};

std::string SegmentDigest::read_acks(StreamReader acks) {
  std::vector<std::byte> bytes(segment_.acks.size);
  if (!acks.read(bytes, 0)) return acks.failure();
  for (size_t at = kFileHeaderBytes; at < bytes.size();) {
    const auto event = decode_event(ByteSpan(bytes).subspan(at), seed_);
    at += event ? event->bytes : 1;
    if (!event) continue;
    if (event->note == DeliveryNote::kept)
      kept_below_ = std::max(kept_below_, event->first + event->count);
    event->for_each_gone([this](uint64_t first, uint64_t count) {
      for (uint64_t i = first; i < std::min(first + count, gone_.size()); ++i) gone_[i] = true;
    });
  }
  return {};
}

void SegmentDigest::add_record(StreamReader& records, uint32_t at, const RecordHead& head) {
  std::array<std::byte, kBodyReferenceBytes> bytes{};  // The checksum is among the first of them.
  const uint32_t end = segment_.extent.records_end;
  if (!records.read_buffered(bytes, at, end)) return;
  ++messages_;
  digest_ = extend_digest(digest_, bytes);
  if (!head.has_body_file() || !records.read_buffered(bytes, at + head.length - bytes.size(), end))
    return;
  BodyReference body = BodyReference::load(bytes.data());
  if ((head.flags & kFlagPersistent) == 0) body = body.persistent_copy();
  if (!verify_body(files_, data_dir_, body, 0, body.size).failure.empty()) ++bad_bodies_;
}

std::string SegmentDigest::read_records(StreamReader records) {
  const uint32_t end = segment_.extent.records_end;
  RecordScanner scanner(records, end, seed_);
  if (segment_.damaged) damage_at_ = end;
  for (uint32_t at = kFileHeaderBytes; at < end;) {
    const auto head = scanner.whole_record(at);
    if (!head || head->kind == RecordKind::footer) {
      damage_at_ = at;
      break;
    }
    const bool lasts = (head->flags & kFlagPersistent) != 0 || head->ordinal < kept_below_;
    const bool is_message = head->kind == RecordKind::record && lasts &&
                            head->ordinal < gone_.size() && !gone_[head->ordinal];
    if (is_message) add_record(records, at, *head);
    at += std::min(end - at, head->covered_bytes());
  }
  return records.failure();
}

std::string SegmentDigest::line() const {
  if (messages_ == 0 && damage_at_ == 0) return {};
  const SegmentKey& key = segment_.key;
  const SegmentExtent& extent = segment_.extent;
  std::string text = fmt::format(
      "segment {:016x}/{}/{:08x} incarnation {:016x}: {} messages {:016x}, ack log of {} bytes "
      "{:016x}",
      key.queue_id, key.lane, key.number, extent.incarnation, messages_, digest_, extent.acks_end,
      extent.acks_digest);
  if (damage_at_ != 0) text += fmt::format(", DAMAGE at byte {}", damage_at_);
  if (bad_bodies_ != 0) text += fmt::format(", DAMAGE in {} bodies", bad_bodies_);
  return text;
}

}  // namespace

std::string digest_segments(FileSystem& files, const std::string& data_dir,
                            const std::function<void(const std::string&)>& print) {
  const JournalSnapshot journal(files, data_dir);
  if (!journal.error().empty()) return journal.error();
  SegmentSurvey survey(files, data_dir, journal.index(), false);
  const auto segments = survey.run();
  if (!segments) return segments.error().text;
  for (const SurveyedSegment& segment : *segments) {
    if (segment.extent.incarnation == 0) continue;
    SegmentDigest digest(files, data_dir, segment);
    std::string failure = digest.read_acks(survey.reader(segment, true));
    if (failure.empty()) failure = digest.read_records(survey.reader(segment, false));
    if (!failure.empty()) return failure;
    if (const std::string line = digest.line(); !line.empty()) print(line);
  }
  return {};
}

std::string digest_definitions(const std::string& data_dir,
                               const std::function<void(const std::string&)>& print) {
  const auto stored = read_definitions(RocksOptions{data_dir + "/" + kRocksDirectoryName});
  if (!stored) return stored.error().text;
  uint64_t digest = 0;
  for (const auto& [key, value] : stored->all) {
    digest = extend_digest(digest, as_bytes(fmt::format("{} {} ", key.size(), value.size())));
    digest = extend_digest(extend_digest(digest, as_bytes(key)), as_bytes(value));
  }
  print(fmt::format("definitions: {} keys {:016x}, queue ids below {}", stored->all.size(), digest,
                    stored->next_queue_id));
  return {};
}

}  // namespace tarry
