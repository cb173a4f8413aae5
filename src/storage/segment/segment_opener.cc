#include "storage/segment/segment_opener.h"

#include <algorithm>
#include <array>
#include <tuple>
#include <utility>

#include "storage/format/salvage.h"
#include "storage/format/unknown_content.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

class SegmentOpener {
 public:
  using Outcome = Result<void, OpenFailure>;

  SegmentOpener(FileSystem& files, const JournalIndex* journal, const ListedSegment& listed,
                OpenFor purpose)
      : files_(files), journal_(journal), listed_(listed), purpose_(purpose) {}

  Outcome read_header(PartFile& part) const;
  /// `hint` is the incarnation that the journal or the other stream names, or 0.
  Outcome join(OpenedStream& stream, bool ack_log, uint64_t hint) const;

 private:
  using Finding = PartFile::Finding;
  Outcome rebuild_header(PartFile& part, const OpenedStream& stream, uint64_t hint) const;

  FileSystem& files_;
  const JournalIndex* const journal_;
  const ListedSegment& listed_;
  const OpenFor purpose_;
};

SegmentOpener::Outcome SegmentOpener::read_header(PartFile& part) const {
  const bool writes = purpose_ == OpenFor::writing;
  const auto file =
      files_.open(part.path, writes ? FileSystem::Open::write : FileSystem::Open::read);
  if (!file && writes)
    return OpenFailure{{file.error(), "cannot open " + part.path + ": " + file.error().message()}};
  const auto size = file ? (*file)->size() : file.error();
  std::array<std::byte, kFileHeaderBytes> bytes{};
  if (const FileError error = size ? (*file)->pread(bytes, 0).error() : size.error())
    return OpenFailure{read_failure(part.path, error)};
  part.size = *size;
  return judge_header(part, bytes);
}

/// Returns the offset of the file's first whole record or event, or 0 if it has none.
Result<uint64_t> first_whole_in(File& file, const PartFile& part, uint64_t incarnation) {
  // An ack log can be far larger than a segment. Its windows overlap by more than an event.
  constexpr uint64_t kAckStepBytes = 1 << 20, kAckOverlapBytes = 64 << 10;
  const bool ack_log = part.header.ack_log;
  const uint64_t step = ack_log ? kAckStepBytes : part.size;
  std::vector<std::byte> bytes;
  for (uint64_t at = 0; at < part.size; at += step) {
    bytes.resize(std::min(step + kAckOverlapBytes, part.size - at));
    if (const auto read = file.pread(bytes, at); !read) return read.error();
    if (const auto first = find_whole(bytes, kFileHeaderBytes, ack_log, checksum_seed(incarnation)))
      return at + *first;
  }
  return uint64_t{0};
}

/// Takes the incarnation from the hint, the trailer or another part, if it verifies anything in the
/// file.
SegmentOpener::Outcome SegmentOpener::rebuild_header(PartFile& part, const OpenedStream& stream,
                                                     uint64_t hint) const {
  const bool guesses =
      purpose_ == OpenFor::showing && part.index == 0 && part.finding == Finding::lost;
  if (guesses ? part.size < kFileHeaderBytes : !part.has_content()) return {};
  std::array<std::byte, kTrailerBytes> trailer{};
  const auto file = files_.open(part.path, FileSystem::Open::read);
  if (const FileError error =
          file ? (*file)->pread(trailer, part.size - kTrailerBytes).error() : file.error())
    return OpenFailure{read_failure(part.path, error)};
  const uint64_t named = trailer_incarnation(trailer).value_or(0);
  const auto other = std::ranges::find(stream.files, Finding::own, &PartFile::finding);
  const uint64_t shared = other == stream.files.end() ? 0 : other->header.incarnation;
  if (guesses) {
    // A guess is enough here, but for an ack log only the journal's is taken.
    if (!part.header.ack_log || listed_.journal.incarnation != 0)
      part.header.incarnation = named ? named : shared ? shared : hint;
    return {};
  }
  for (const uint64_t one : {hint, named, shared}) {
    if (one == 0) continue;
    const auto first = first_whole_in(**file, part, one);
    if (!first) return OpenFailure{read_failure(part.path, first.error())};
    if (*first == 0) continue;
    // A later part has a hole before its start, so it loses nothing if it begins here.
    if (part.index > 0) part.header.start = *first;
    for (const PartFile& later : stream.files) {
      if (later.index > part.index && later.finding == Finding::own)
        part.header.start = std::min(part.header.start, later.header.start);
    }
    part.header.incarnation = one;
    part.finding = Finding::own;
    part.damaged = true;
    break;
  }
  return {};
}

SegmentOpener::Outcome SegmentOpener::join(OpenedStream& stream, bool ack_log,
                                           uint64_t hint) const {
  const JournalIndex::Summary& held = listed_.journal;
  if (held.incarnation == hint && (ack_log ? held.has_acks : held.has_records))
    stream.journal = journal_->slice(listed_.key, ack_log);
  // The journal's records decide which segment this is, or else the first part of the records. An
  // ack log has to agree with them.
  uint64_t required = ack_log || !stream.journal.empty() ? hint : 0;
  if (!stream.journal.empty()) stream.incarnation = hint;
  for (PartFile& part : stream.files) {
    FileHeader& header = part.header;
    if (part.index == 0 && (part.damaged || part.finding == Finding::unused) &&
        stream.journal.begins_at(kFileHeaderBytes)) {
      part.finding = Finding::unfinished;
      header = (ack_log ? listed_.acks : listed_.records).front().header;
      header.incarnation = hint;
    } else if (part.finding == Finding::lost || part.finding == Finding::unused) {
      if (Outcome outcome = rebuild_header(part, stream, hint); !outcome) return outcome;
    }
    const bool agrees = required == 0 || header.incarnation == required;
    if (part.finding == Finding::own && !agrees) part.finding = Finding::foreign;
    part.counts = purpose_ == OpenFor::showing
                      ? header.incarnation != 0 && (agrees || stream.journal.empty())
                      : part.finding == Finding::own || part.finding == Finding::unfinished;
    if (!part.counts) continue;
    if (stream.incarnation == 0) required = stream.incarnation = header.incarnation;
    stream.size = stream.file_size = std::max<uint64_t>(part.size, kFileHeaderBytes);
    // A rewritten ack log replaces all earlier parts.
    if (ack_log && header.start == kFileHeaderBytes) stream.parts.clear();
    stream.parts.push_back({part.index, header.start});
  }
  if (stream.journal.empty()) return {};
  stream.stand_in_for_first_part();
  stream.size = std::max(stream.journal.sealed ? 0 : stream.size, stream.journal.end());
  return {};
}

}  // namespace

std::map<uint32_t, ListedSegment> list_segments(const std::string& directory, SegmentKey log,
                                                const std::vector<DirectoryEntry>& entries,
                                                const JournalIndex* journal) {
  std::map<uint32_t, ListedSegment> found;
  const auto segment_of = [&](uint32_t number) -> ListedSegment& {
    ListedSegment& segment = found[number];
    segment.key = {log.queue_id, log.lane, number};
    if (segment.base.empty()) segment.base = segment_base_name(directory, number);
    return segment;
  };
  if (journal != nullptr) {
    for (const JournalIndex::Summary& held : journal->segments_of(log.queue_id, log.lane))
      segment_of(held.number).journal = held;
  }
  for (const DirectoryEntry& entry : entries) {
    const auto name = SegmentFileName::parse(entry.name);
    if (!name || !name->known) continue;
    ListedSegment& segment = segment_of(name->number);
    segment.retired |= name->retired;
    if (name->retired) continue;
    std::vector<PartFile>& parts = name->ack_log ? segment.acks : segment.records;
    parts.insert(std::ranges::upper_bound(parts, name->part, {}, &PartFile::index),
                 {.path = LogStream::part_name(segment.base, name->ack_log, name->part),
                  .index = name->part,
                  .header = {.ack_log = name->ack_log,
                             .number = name->number,
                             .part = name->part,
                             .queue_id = log.queue_id,
                             .lane = log.lane}});
  }
  return found;
}

Result<void, OpenFailure> judge_header(PartFile& part, ByteSpan first_bytes) {
  std::array<std::byte, kFileHeaderBytes> bytes{};
  std::copy_n(first_bytes.begin(), std::min(first_bytes.size(), bytes.size()), bytes.begin());
  FileHeader found;
  HeaderCheck check = decode_file_header(bytes, found);
  part.damaged = check == HeaderCheck::bad;
  part.blank = !part.has_content() || check == HeaderCheck::unused || bytes == decltype(bytes){};
  const auto decodes = [&] {
    return (check = decode_file_header(bytes, found)) != HeaderCheck::bad;
  };
  if (part.damaged && (part.blank || !correct_one_byte(bytes, decodes))) return {};
  const FileError later = make_error_code(StoreError::wrong_format);
  if (check == HeaderCheck::other_version) {
    const auto version = load_le<uint32_t>(bytes.data() + 8);
    const std::string text = part.path + " has format version " + std::to_string(version) +
                             "; this program reads " + kReadableVersions;
    return OpenFailure{{later, text}, part.path, version};
  }
  if (const std::string unknown = unknown_in_header(bytes); !unknown.empty())
    return OpenFailure{{later, unknown_content_text(part.path, 0, unknown)}};
  if (check == HeaderCheck::unused) {
    if (!part.damaged) part.finding = PartFile::Finding::unused;
    return {};
  }
  const auto place = [](const FileHeader& h) {
    return std::tuple(h.queue_id, h.lane, h.number, h.ack_log, h.part);
  };
  const bool fits = place(found) == place(part.header) && found.start >= kFileHeaderBytes &&
                    (found.ack_log || found.start <= UINT32_MAX);
  part.finding = fits ? PartFile::Finding::own : PartFile::Finding::misplaced;
  part.header = found;
  return {};
}

Result<OpenedSegment, OpenFailure> open_segment(FileSystem& files, const JournalIndex* journal,
                                                const ListedSegment& listed, OpenFor purpose) {
  const SegmentOpener opener(files, journal, listed, purpose);
  OpenedSegment segment{{files, listed.base, false}, {files, listed.base, true}};
  segment.records.files = listed.records;
  segment.acks.files = listed.acks;
  uint64_t hint = listed.journal.incarnation;
  for (OpenedStream* stream : {&segment.acks, &segment.records}) {
    for (PartFile& part : stream->files) {
      if (const auto read = opener.read_header(part); !read) return read.error();
      if (hint == 0 && stream == &segment.acks) hint = part.header.incarnation;
    }
  }
  if (const auto joined = opener.join(segment.records, false, hint); !joined) return joined.error();
  hint = segment.records.parts.empty() ? listed.journal.incarnation : segment.records.incarnation;
  if (const auto joined = opener.join(segment.acks, true, hint); !joined) return joined.error();
  return segment;
}

void OpenedStream::stand_in_for_first_part() {
  if (parts.empty() ? !journal.empty() : parts.front().start > kFileHeaderBytes)
    parts.insert(parts.begin(), {.on_disk = false});
}

std::optional<SegmentSummary> OpenedStream::read_trailer() {
  if (size < kFileHeaderBytes + kHeadBytes + kTrailerBytes) return {};
  keep_last_piece();
  std::array<std::byte, kTrailerBytes> bytes{};
  if (!read(bytes, size - kTrailerBytes)) return {};
  const auto summary = decode_trailer(bytes, checksum_seed(incarnation));
  const bool ends_here = summary && size == uint64_t{summary->footer_offset} + kHeadBytes +
                                                summary->index_bytes + kTrailerBytes;
  return ends_here ? summary : std::nullopt;
}

}  // namespace tarry
