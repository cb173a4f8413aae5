#include "storage/segment/segment_survey.h"

#include <algorithm>
#include <array>
#include <charconv>

#include "storage/format/segment_index.h"
#include "storage/segment/record_scanner.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

SurveyFailure survey_cannot_read(const std::string& path, const FileError& error) {
  return {error, read_failure_text(path, error)};
}

template <class Number>
std::optional<Number> directory_number(const DirectoryEntry& entry, int base) {
  Number number = 0;
  const char* end = entry.name.data() + entry.name.size();
  const auto parsed = std::from_chars(entry.name.data(), end, number, base);
  if (!entry.directory || parsed.ptr != end || parsed.ec != std::errc{}) return {};
  return number;
}

}  // namespace

uint32_t end_of_intact(RecordScanner& scanner, uint32_t at, uint32_t end) {
  const auto head = scanner.whole_record(at);
  if (!head || head->kind == RecordKind::footer) return 0;
  const uint32_t bytes = head->kind == RecordKind::skip ? head->header_bytes : head->length;
  return bytes <= end - at ? at + bytes : 0;
}

Result<std::vector<SurveyedSegment>, SurveyFailure> SegmentSurvey::run() {
  std::map<SegmentKey, Listed> listed;
  for (const SegmentKey& key : journal_.segments()) listed.try_emplace(listed.end(), key);
  const auto queues = files_.list(data_dir_ + "/queues");
  if (!queues) return survey_cannot_read(data_dir_ + "/queues", queues.error());
  for (const DirectoryEntry& entry : *queues) {
    const auto id = directory_number<uint64_t>(entry, 16);
    if (!id || entry.name != queue_directory_name(*id)) continue;
    queue_directories_.insert(*id);
    if (const Outcome outcome = list_queue(*id, listed); !outcome) return outcome.error();
  }
  std::vector<SurveyedSegment> segments;
  segments.reserve(listed.size());
  for (auto& [key, files] : listed) {
    SurveyedSegment& segment = segments.emplace_back();
    segment.key = key;
    segment.directory = log_directory(data_dir_, key);
    if (const Outcome outcome = survey(segment, files); !outcome) return outcome.error();
  }
  return segments;
}

SegmentSurvey::Outcome SegmentSurvey::list_queue(uint64_t id,
                                                 std::map<SegmentKey, Listed>& listed) {
  const std::string directory = data_dir_ + "/queues/" + queue_directory_name(id);
  const auto lanes = files_.list(directory);
  if (!lanes) return survey_cannot_read(directory, lanes.error());
  for (const DirectoryEntry& entry : *lanes) {
    const auto lane = directory_number<uint8_t>(entry, 10);
    if (!lane || entry.name != std::to_string(*lane)) continue;
    const auto names = files_.list(directory + "/" + entry.name);
    if (!names) return survey_cannot_read(directory + "/" + entry.name, names.error());
    for (const DirectoryEntry& file : *names) {
      const auto name = SegmentFileName::parse(file.name);
      if (!name || !name->known) continue;
      Listed& files = listed[{id, *lane, name->number}];
      files.retired |= name->retired;
      if (!name->retired)
        (name->ack_log ? files.ack_parts : files.record_parts).push_back(name->part);
    }
  }
  return {};
}

SegmentSurvey::Outcome SegmentSurvey::survey(SurveyedSegment& segment, Listed& listed) {
  const auto journaled = journal_.summary(segment.key);
  segment.journaled = journaled.has_value();
  segment.retired = listed.retired;
  std::vector<PartFile> parts;
  for (const bool ack_log : {false, true}) {
    std::vector<uint32_t>& indexes = ack_log ? listed.ack_parts : listed.record_parts;
    std::ranges::sort(indexes);
    for (const uint32_t index : indexes) {
      const std::string base = segment_base_name(segment.directory, segment.key.number);
      PartFile& part = parts.emplace_back();
      part.path = segment.paths.emplace_back(LogStream::part_name(base, ack_log, index));
      part.ack_log = ack_log;
      part.index = index;
    }
  }
  if (segment.retired) return {};

  std::set<uint64_t> incarnations;
  if (journaled) incarnations.insert(journaled->incarnation);
  for (PartFile& part : parts) {
    if (Outcome outcome = read_header(segment.key, part); !outcome) return outcome;
    if (part.check == HeaderCheck::good) incarnations.insert(part.header.incarnation);
  }
  if (incarnations.empty() && !parts.empty() && parts[0].trailer_incarnation != 0)
    incarnations.insert(parts[0].trailer_incarnation);
  if (incarnations.size() != 1) return {};
  segment.extent.incarnation = *incarnations.begin();

  for (const PartFile& part : parts) add_part(segment, part);
  if (journaled && journaled->has_records) add_journal(segment, false);
  if (journaled && journaled->has_acks) add_journal(segment, true);
  // The journal does not say whether its records refer to body files.
  segment.body_files |= journaled && journaled->has_records;
  const bool lacks_file = journaled && journaled->has_file && !segment.records.parts.empty() &&
                          !segment.records.parts[0].on_disk;
  const bool doubted = lacks_file || !segment.void_paths.empty() || !segment.lost_headers.empty() ||
                       (journaled && (journaled->damaged || doubts_journal_));
  if (Outcome outcome = measure_records(segment, !doubted); !outcome) return outcome;
  return measure_acks(segment);
}

SegmentSurvey::Outcome SegmentSurvey::read_header(const SegmentKey& key, PartFile& part) {
  const auto file = files_.open(part.path, FileSystem::Open::read);
  if (!file) return survey_cannot_read(part.path, file.error());
  const auto size = (*file)->size();
  if (!size) return survey_cannot_read(part.path, size.error());
  part.size = std::min<uint64_t>(*size, UINT32_MAX);
  std::array<std::byte, kFileHeaderBytes> bytes{};
  if (const auto read = (*file)->pread(bytes, 0); !read)
    return survey_cannot_read(part.path, read.error());
  part.check = decode_file_header(bytes, part.header);
  if (part.check == HeaderCheck::other_version) {
    return SurveyFailure{
        make_error_code(StoreError::wrong_format),
        part.path + " has another format version; this program reads " + kReadableVersions};
  }
  part.corrected =
      part.check == HeaderCheck::bad && part.size > kFileHeaderBytes && repair_file_header(bytes);
  if (part.corrected) part.check = decode_file_header(bytes, part.header);
  const FileHeader& h = part.header;
  if (part.check == HeaderCheck::good &&
      (h.ack_log != part.ack_log || h.part != part.index || h.start > UINT32_MAX ||
       SegmentKey{h.queue_id, h.lane, h.number} != key))
    part.check = HeaderCheck::bad;
  if (part.check != HeaderCheck::bad || part.ack_log || part.size <= 2 * kTrailerBytes) return {};
  if (const auto read = (*file)->pread(bytes, part.size - kTrailerBytes); !read)
    return survey_cannot_read(part.path, read.error());
  part.trailer_incarnation = trailer_incarnation(bytes).value_or(0);
  return {};
}

void SegmentSurvey::add_part(SurveyedSegment& segment, const PartFile& part) const {
  FileHeader header = part.header;
  if (part.check != HeaderCheck::good) {
    // Only the header says where a later part begins to rule.
    if (part.index > 0 || part.check == HeaderCheck::unused || part.size <= kFileHeaderBytes)
      return segment.void_paths.push_back(part.path);
    header = {.ack_log = part.ack_log,
              .number = segment.key.number,
              .incarnation = segment.extent.incarnation,
              .queue_id = segment.key.queue_id,
              .lane = segment.key.lane,
              .version = part.ack_log ? kFirstFormatVersion : kFormatVersion};
  }
  if (part.check != HeaderCheck::good || part.corrected)
    segment.lost_headers.emplace_back(part.path, header);
  SurveyedStream& stream = part.ack_log ? segment.acks : segment.records;
  const bool is_rewritten = part.ack_log && header.start == kFileHeaderBytes;
  if (is_rewritten) stream.parts.clear();
  if (stream.parts.empty() && part.index > 0 && !is_rewritten)
    stream.parts.push_back({.on_disk = false});
  stream.parts.push_back({part.index, header.start});
  stream.size = static_cast<uint32_t>(std::max(part.size, header.start));
  segment.body_files |= header.version == kFormatVersion;
}

void SegmentSurvey::add_journal(SurveyedSegment& segment, bool ack_log) const {
  const JournalSlice slice = journal_.slice(segment.key, ack_log);
  if (slice.empty()) return;
  SurveyedStream& stream = ack_log ? segment.acks : segment.records;
  if (stream.parts.empty()) stream.parts.push_back({.on_disk = false});
  const auto end = static_cast<uint32_t>(slice.end());
  stream.size = slice.sealed ? end : std::max(stream.size, end);
}

StreamReader SegmentSurvey::reader(const SurveyedSegment& segment, bool ack_log) const {
  StreamReader stream(files_, segment_base_name(segment.directory, segment.key.number), ack_log);
  stream.parts = (ack_log ? segment.acks : segment.records).parts;
  if (segment.journaled) stream.journal = journal_.slice(segment.key, ack_log);
  return stream;
}

SegmentSurvey::Outcome SegmentSurvey::measure_records(SurveyedSegment& segment,
                                                      bool trusts_footer) const {
  const uint32_t size = segment.records.size, seed = checksum_seed(segment.extent.incarnation);
  StreamReader stream = reader(segment, false);
  stream.keep_last_piece();
  std::optional<SegmentSummary> summary;
  std::array<std::byte, kTrailerBytes> trailer{};
  if (size >= kFileHeaderBytes + kHeadBytes + kTrailerBytes &&
      stream.read(trailer, size - kTrailerBytes))
    summary = decode_trailer(trailer, seed);
  if (summary &&
      uint64_t{summary->footer_offset} + kHeadBytes + summary->index_bytes + kTrailerBytes != size)
    summary.reset();
  RecordScanner scanner(stream, size, seed);
  const bool has_footer = summary && scanner.whole_record(summary->footer_offset);

  SegmentExtent& extent = segment.extent;
  segment.scanned = !has_footer || !trusts_footer;
  if (!segment.scanned) extent.records_end = summary->footer_offset;
  // A skipped range at the very end is the beginning of a write that was cut short.
  while (const uint32_t next = segment.scanned && extent.records_end < size
                                   ? end_of_intact(scanner, extent.records_end, size - 1)
                                   : 0)
    extent.records_end = next;
  if (segment.scanned && extent.records_end < size) {
    const auto last = scanner.whole_record(extent.records_end);
    segment.ends_with_record = last && last->kind == RecordKind::record;
    if (segment.ends_with_record) extent.records_end += last->length;
  }
  extent.sealed = has_footer && extent.records_end == summary->footer_offset;
  segment.damaged = !extent.sealed && extent.records_end < size &&
                    (summary || scanner.next_whole_record(extent.records_end, {0, UINT32_MAX}));
  if (stream.error()) return SurveyFailure{stream.error(), stream.failure()};
  return {};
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

SegmentSurvey::Outcome SegmentSurvey::measure_acks(SurveyedSegment& segment) const {
  segment.extent.acks_end = segment.acks.size;
  if (segment.acks.parts.empty()) return {};
  StreamReader stream = reader(segment, true);
  segment.extent.acks_digest = digest_of_acks(stream, segment.acks.size);
  if (stream.error()) return SurveyFailure{stream.error(), stream.failure()};
  return {};
}

}  // namespace tarry
