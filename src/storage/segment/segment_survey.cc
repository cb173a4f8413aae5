#include "storage/segment/segment_survey.h"

#include <algorithm>
#include <utility>

#include "storage/segment/record_scanner.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {

uint32_t end_of_intact(RecordScanner& scanner, uint32_t at, uint32_t end) {
  const auto head = scanner.whole_record(at);
  if (!head || head->kind == RecordKind::footer) return 0;
  return head->covered_bytes() <= end - at ? at + head->covered_bytes() : 0;
}

Result<std::vector<SurveyedSegment>, StoreFailure> SegmentSurvey::run() {
  Logs logs;
  for (const SegmentKey& key : journal_.segments())
    logs.try_emplace(logs.end(), {key.queue_id, key.lane, 0});
  const auto queues = files_.list(data_dir_ + "/queues");
  if (!queues) return read_failure(data_dir_ + "/queues", queues.error());
  for (const DirectoryEntry& entry : *queues) {
    const auto id = whole_number<uint64_t>(entry.name, 16);
    if (!entry.directory || !id || entry.name != queue_directory_name(*id)) continue;
    queue_directories_.insert(*id);
    if (const Outcome outcome = list_queue(*id, logs); !outcome) return outcome.error();
  }
  std::vector<SurveyedSegment> segments;
  segments.reserve(logs.size());
  for (const auto& [log, entries] : logs) {
    const std::string directory = log_directory(data_dir_, log);
    for (const auto& [number, listed] : list_segments(directory, log, entries, &journal_)) {
      SurveyedSegment& segment = segments.emplace_back();
      segment.key = listed.key;
      segment.directory = directory;
      if (const Outcome outcome = survey(segment, listed); !outcome) return outcome.error();
    }
  }
  return segments;
}

SegmentSurvey::Outcome SegmentSurvey::list_queue(uint64_t id, Logs& logs) {
  const std::string directory = data_dir_ + "/queues/" + queue_directory_name(id);
  const auto lanes = files_.list(directory);
  if (!lanes) return read_failure(directory, lanes.error());
  for (const DirectoryEntry& entry : *lanes) {
    const auto lane = whole_number<uint8_t>(entry.name);
    if (!entry.directory || !lane || entry.name != std::to_string(*lane)) continue;
    auto names = files_.list(directory + "/" + entry.name);
    if (!names) return read_failure(directory + "/" + entry.name, names.error());
    logs[{id, *lane, 0}] = std::move(*names);
  }
  return {};
}

SegmentSurvey::Outcome SegmentSurvey::survey(SurveyedSegment& segment,
                                             const ListedSegment& listed) const {
  const JournalIndex::Summary& held = listed.journal;
  segment.journaled = held.incarnation != 0;
  segment.retired = listed.retired;
  const auto keep_files = [&](const auto& records, const auto& acks) {
    segment.files = records;
    segment.files.insert(segment.files.end(), acks.begin(), acks.end());
  };
  if (segment.retired) {
    keep_files(listed.records, listed.acks);
    return {};
  }
  auto opened = open_segment(files_, &journal_, listed, OpenFor::reading);
  if (!opened) return StoreFailure{opened.error().code, opened.error().text};
  OpenedStream &records = opened->records, &acks = opened->acks;
  keep_files(records.files, acks.files);
  // An ack log counts without records, because a leader may send it first. If the files
  // disagree and the journal has no records to decide it, the leader sends the segment again.
  const uint64_t incarnation = (records.parts.empty() ? acks : records).incarnation;
  if (incarnation == 0 || (segment.journaled && held.incarnation != incarnation) ||
      (!held.has_records &&
       std::ranges::count(segment.files, PartFile::Finding::foreign, &PartFile::finding) > 0))
    return {};
  segment.extent.incarnation = incarnation;

  const auto describe = [](OpenedStream& stream) -> SurveyedStream {
    stream.stand_in_for_first_part();
    stream.size = std::clamp<uint64_t>(stream.end(), kFileHeaderBytes, UINT32_MAX);
    return {stream.parts, static_cast<uint32_t>(stream.size)};
  };
  segment.records = describe(records);
  segment.acks = describe(acks);
  segment.body_files = held.has_records;  // The journal does not say whether they refer to any.
  bool doubted = (held.has_file && !records.parts.empty() && !records.parts[0].on_disk) ||
                 held.damaged || (segment.journaled && doubts_journal_);
  for (PartFile& part : segment.files) {
    doubted |= !part.is_intact();
    if (!part.is_intact() && !part.header.ack_log) part.header.version = kFormatVersion;
    segment.body_files |= part.counts && part.header.version == kFormatVersion;
  }
  measure_records(segment, records, !doubted);
  segment.extent.acks_end = segment.acks.size;
  segment.extent.acks_digest = digest_of_acks(acks, segment.acks.size);
  const OpenedStream& last = records.error() ? records : acks;
  if (last.error()) return StoreFailure{last.error(), last.failure()};
  return {};
}

StreamReader SegmentSurvey::reader(const SurveyedSegment& segment, bool ack_log) const {
  StreamReader stream(files_, segment_base_name(segment.directory, segment.key.number), ack_log);
  stream.parts = (ack_log ? segment.acks : segment.records).parts;
  if (segment.journaled) stream.journal = journal_.slice(segment.key, ack_log);
  return stream;
}

void SegmentSurvey::measure_records(SurveyedSegment& segment, OpenedStream& stream,
                                    bool trusts_footer) {
  const uint32_t size = segment.records.size;
  const std::optional<SegmentSummary> summary = stream.read_trailer();
  RecordScanner scanner(stream, size, checksum_seed(stream.incarnation));
  const bool has_footer = summary && scanner.whole_record(summary->footer_offset);

  SegmentExtent& extent = segment.extent;
  segment.scanned = !has_footer || !trusts_footer;
  if (!segment.scanned) extent.records_end = summary->footer_offset;
  uint32_t last_start = 0;
  // A skipped range at the very end is the beginning of a write that was cut short.
  while (const uint32_t next = segment.scanned && extent.records_end < size
                                   ? end_of_intact(scanner, extent.records_end, size - 1)
                                   : 0)
    last_start = std::exchange(extent.records_end, next);
  if (segment.scanned && extent.records_end < size) {
    const auto last = scanner.whole_record(extent.records_end);
    segment.ends_with_record = last && last->kind == RecordKind::record;
    if (segment.ends_with_record) extent.records_end += last->length;
  }
  extent.sealed = has_footer && extent.records_end == summary->footer_offset;
  segment.damaged = !extent.sealed && extent.records_end < size &&
                    (summary || scanner.next_whole_record(extent.records_end, {0, UINT32_MAX}));
  if (last_start == 0 || extent.sealed || segment.damaged || segment.ends_with_record) return;
  // A skipped range goes with the torn record after it, or the next start would find less.
  const auto before_tear = scanner.whole_record(last_start);
  if (before_tear && before_tear->kind == RecordKind::skip) extent.records_end = last_start;
}

uint64_t digest_of_acks(StreamReader& log, uint32_t end) {
  constexpr uint64_t kPieceBytes = uint64_t{256} << 10;
  uint64_t digest = 0;
  std::vector<std::byte> bytes;
  for (uint64_t at = kFileHeaderBytes; at < end && !log.error(); at += bytes.size()) {
    bytes.resize(std::min(kPieceBytes, end - at));
    if (log.read(bytes, at)) digest = extend_digest(digest, bytes);
  }
  return digest;
}

}  // namespace tarry
