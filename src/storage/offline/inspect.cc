#include "storage/offline/inspect.h"

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <optional>

#include "storage/format/delivery_notes.h"
#include "storage/format/segment_index.h"
#include "storage/format/unknown_content.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/segment/log_stream.h"
#include "storage/segment/segment_files.h"
#include "storage/segment/stream_reader.h"

namespace tarry {
namespace {

using RecordState = InspectedRecord::State;

constexpr const char* kOfAnotherSegment = ": belongs to another segment (its incarnation differs)";

struct FoundParts {
  std::vector<uint32_t> records, acks;
  JournalIndex::Summary journal;  // its incarnation is 0 if the journal holds nothing of it
};

/// The bytes of one stream at their offsets, and what was wrong with its headers.
struct InspectedStream {
  std::vector<std::byte> bytes;
  FileHeader header;  // of the first part that could be read
  bool readable = false;
  std::string path;  // of the last part
  uint64_t journal_bytes = 0;
};

std::string at_byte(const std::string& path, size_t at) {
  return path + ", byte " + std::to_string(at) + ": ";
}

bool refuse_unknown(const std::string& what, const std::string& path, size_t at,
                    InspectedSegment& out) {
  if (!what.empty()) out.error = unknown_content_text(path, at, what);
  return !what.empty();
}

/// Believes a header as recovery does, but writes nothing.
std::optional<FileHeader> believed_header(std::vector<std::byte>& bytes, const std::string& path,
                                          uint64_t incarnation, InspectedSegment& out) {
  if (bytes.size() < kFileHeaderBytes) {
    out.damage.push_back(path + ": " + std::to_string(bytes.size()) +
                         " bytes, shorter than a header");
    return {};
  }
  FileHeader header;
  HeaderCheck check = decode_file_header(bytes, header);
  if (check == HeaderCheck::good) {
    if (refuse_unknown(unknown_in_header(bytes), path, 0, out)) return {};
    return header;
  }
  if (check == HeaderCheck::unused) return {};  // taken to be written over, and not begun
  if (check == HeaderCheck::other_version) {
    out.error = path + ": format version " + std::to_string(load_le<uint32_t>(bytes.data() + 8)) +
                ", but this program reads " + kReadableVersions;
    return {};
  }
  out.damage.push_back(at_byte(path, 0) + "the header is damaged");
  std::byte copy[kFileHeaderBytes];
  std::copy_n(bytes.begin(), kFileHeaderBytes, copy);
  if (repair_file_header(copy) && decode_file_header(copy, header) == HeaderCheck::good)
    return header;
  header = {};
  header.incarnation = incarnation;
  if (bytes.size() > kTrailerBytes) {
    if (auto named = trailer_incarnation(ByteSpan(bytes).last(kTrailerBytes)))
      header.incarnation = *named;
  }
  if (header.incarnation == 0) return {};
  return header;
}

/// Says where the bytes of a stream are.
struct StreamSources {
  bool ack_log = false;
  std::vector<uint32_t> parts;
  uint64_t incarnation = 0;  // 0 if it is not known
  JournalSlice journal;
};

/// Reports whether a crash came before the file's first sync, which is no damage if the journal has
/// the stream's first bytes.
bool creation_was_interrupted(ByteSpan file, const JournalSlice& journal) {
  if (!journal.begins_at(kFileHeaderBytes)) return false;
  if (file.size() < kFileHeaderBytes) return true;
  FileHeader header;
  const HeaderCheck check = decode_file_header(file, header);
  return check == HeaderCheck::bad || check == HeaderCheck::unused;
}

void lay_journal_over(InspectedStream& stream, const StreamSources& sources,
                      InspectedSegment& out) {
  const JournalSlice& journal = sources.journal;
  if (journal.sealed || stream.bytes.size() < journal.end()) stream.bytes.resize(journal.end());
  std::string path;
  if (const FileError error = journal.overlay(stream.bytes, 0, Blocking::yes, &path))
    out.error = read_failure_text(path, error);
  for (const JournalSlice::Piece& piece : journal.pieces) stream.journal_bytes += piece.bytes;
  stream.header.incarnation = sources.incarnation;
  stream.readable = true;
}

InspectedStream read_stream(FileSystem& files, const std::string& base,
                            const StreamSources& sources, InspectedSegment& out) {
  InspectedStream stream;
  stream.path = LogStream::part_name(base, sources.ack_log, 0) + " (in the journal)";
  for (uint32_t part : sources.parts) {
    const std::string path = LogStream::part_name(base, sources.ack_log, part);
    auto read = read_whole_file(files, path);
    if (!read) {
      out.error = read_failure_text(path, read.error());
      return {};
    }
    std::vector<std::byte>& bytes = *read;
    const auto header = part == 0 && creation_was_interrupted(bytes, sources.journal)
                            ? FileHeader{.incarnation = sources.incarnation, .written_over = true}
                            : believed_header(bytes, path, sources.incarnation, out);
    if (!header) continue;
    if (!sources.journal.empty() && header->incarnation != sources.incarnation) {
      out.damage.push_back(path + kOfAnotherSegment);
      continue;
    }
    if (!stream.readable) stream.header = *header;
    stream.readable = true;
    stream.path = path;
    const size_t from = std::min<size_t>(header->start, bytes.size());
    stream.bytes.resize(std::max<size_t>(header->start, bytes.size()));
    std::copy(bytes.begin() + static_cast<ptrdiff_t>(from), bytes.end(),
              stream.bytes.begin() + static_cast<ptrdiff_t>(from));
  }
  if (!sources.journal.empty()) lay_journal_over(stream, sources, out);
  return stream;
}

class SegmentInspector {
 public:
  SegmentInspector(FileSystem& files, const std::string& directory, uint32_t number,
                   const LogInJournal& journal)
      : files_(files), journal_(journal) {
    base_ = segment_base_name(directory, number);
    out_.number = number;
  }

  InspectedSegment run(const FoundParts& found) {
    const uint64_t journaled = found.journal.incarnation;
    InspectedStream acks =
        read_stream(files_, base_, {true, found.acks, journaled, slice(true)}, out_);
    const uint64_t expected = journaled != 0 ? journaled : acks.header.incarnation;
    const InspectedStream records =
        read_stream(files_, base_, {false, found.records, expected, slice(false)}, out_);
    if (records.readable && acks.journal_bytes > 0 && records.header.incarnation != journaled) {
      // The journal's events are about another segment with the same number, and a start drops
      // them.
      acks = read_stream(files_, base_, {true, found.acks, records.header.incarnation, {}}, out_);
    }
    if (!out_.error.empty()) return std::move(out_);
    if (found.records.empty()) report_missing_file(found);
    out_.has_files = !found.records.empty() || !found.acks.empty();
    out_.ack_bytes = acks.bytes.size();
    out_.file_bytes = records.bytes.size();
    out_.journal_bytes = records.journal_bytes;
    out_.journal_ack_bytes = acks.journal_bytes;
    if (!records.readable) return std::move(out_);
    out_.incarnation = records.header.incarnation;
    seed_ = checksum_seed(out_.incarnation);
    walk_records(records);
    if (acks.readable && acks.header.incarnation != out_.incarnation &&
        acks.header.incarnation != 0) {
      out_.damage.push_back(acks.path + kOfAnotherSegment);
    } else if (acks.bytes.size() > kFileHeaderBytes) {
      walk_acks(acks);
    }
    return std::move(out_);
  }

 private:
  JournalSlice slice(bool ack_log) const {
    if (journal_.snapshot == nullptr) return {};
    return journal_.snapshot->index().slice({journal_.queue_id, journal_.lane, out_.number},
                                            ack_log);
  }

  void report_missing_file(const FoundParts& found) {
    if (!found.acks.empty() && !found.journal.has_records) {
      out_.damage.push_back(base_ + ".seg is missing, but its ack log exists");
    } else if (found.journal.has_file) {
      out_.damage.push_back(base_ + ".seg is missing, but the journal refers to it");
    }
  }

  void walk_records(const InspectedStream& stream) {
    const ByteSpan bytes(stream.bytes);
    size_t at = kFileHeaderBytes;
    while (at < bytes.size()) {
      if (refuse_unknown(unknown_in_record(bytes.subspan(at), seed_), stream.path, at, out_))
        return;
      auto head = check_record(bytes.subspan(at), seed_);
      if (head && head->kind == RecordKind::footer) {
        out_.sealed = true;
        return;
      }
      if (!head) {
        const size_t next = next_record(bytes, at + 1);
        const bool inside = next < bytes.size();
        // What such a file holds behind its end is nothing's, until it is cut there.
        if (!inside && stream.header.written_over) return;
        out_.damage.push_back(
            at_byte(stream.path, at) +
            (inside
                 ? std::to_string(next - at) + " bytes are damaged"
                 : "no complete record from here to the end of the file (truncated or damaged)"));
        if (inside) out_.ordinals = load_head(bytes.data() + next).ordinal;
        at = next;
        continue;
      }
      out_.ordinals = head->ordinal + 1;
      if (head->kind == RecordKind::skip) {
        out_.skipped += head->ttl_ms;
        out_.ordinals = head->ordinal + head->ttl_ms;
        at += head->header_bytes;
        continue;
      }
      add_record(bytes.subspan(at, head->length), *head, static_cast<uint32_t>(at));
      at += head->length;
    }
  }

  size_t next_record(ByteSpan bytes, size_t from) const {
    for (size_t at = from; at + kHeadBytes <= bytes.size(); ++at) {
      if (head_makes_sense(load_head(bytes.data() + at)) && check_record(bytes.subspan(at), seed_))
        return at;
    }
    return bytes.size();
  }

  void add_record(ByteSpan bytes, const RecordHead& head, uint32_t offset) {
    InspectedRecord record;
    record.ordinal = head.ordinal;
    record.offset = offset;
    record.head = head;
    record.counter = decode_record(bytes.data(), head).counter;
    record.has_origin = head.flags & kFlagOrigin;
    if (record.has_origin) record.origin = decode_origin(bytes.data());
    record.bytes.assign(bytes.begin(), bytes.end());
    by_ordinal_[head.ordinal] = out_.records.size();
    out_.records.push_back(std::move(record));
  }

  void walk_acks(const InspectedStream& stream) {
    const ByteSpan bytes(stream.bytes);
    size_t at = kFileHeaderBytes;
    for (size_t look = at; look < bytes.size();) {
      auto event = decode_event(bytes.subspan(look), seed_);
      if (!event) {
        if (look == at &&
            refuse_unknown(unknown_in_event(bytes.subspan(at), seed_), stream.path, at, out_))
          return;
        ++look;
        continue;
      }
      if (look > at)
        out_.damage.push_back(at_byte(stream.path, at) + std::to_string(look - at) +
                              " bytes are damaged");
      apply(*event, bytes.subspan(look, event->bytes));
      ++out_.ack_events;
      at = look += event->bytes;
    }
    for (InspectedRecord& r : out_.records) {
      r.delivered |= notes_.urgent.test(r.ordinal) && notes_.shown.test(r.ordinal);
      r.delivered &= !notes_.undelivered.test(r.ordinal);
    }
    if (at < bytes.size()) {
      out_.damage.push_back(
          at_byte(stream.path, at) +
          "no complete event from here to the end of the file (truncated or damaged)");
    }
  }

  template <class Do>
  void each(uint32_t first, uint32_t count, Do what) {
    const uint64_t end = uint64_t{first} + count;
    for (auto it = by_ordinal_.lower_bound(first); it != by_ordinal_.end() && it->first < end;
         ++it) {
      what(out_.records[it->second]);
    }
  }

  void apply(const AckEvent& event, ByteSpan bytes) {
    const auto go = [](InspectedRecord& r) { r.state = RecordState::gone; };
    if (event.error_bytes > 0) {
      each(event.first, 1, [&](InspectedRecord& r) {
        r.error = std::string(as_text(bytes.subspan(event.error_at, event.error_bytes)));
      });
    }
    switch (event.kind) {
      case AckKind::gone:
        return each(event.first, event.count, go);
      case AckKind::park:
        return each(event.first, 1, [&](InspectedRecord& r) {
          if (r.state == RecordState::gone) return;
          r.state = RecordState::parked;
          r.due_ms = event.park.due_ms;
          r.counter = event.park.counter;
        });
      case AckKind::raise:
        if (event.note) {
          return each(event.first, event.count,
                      [&](const InspectedRecord& r) { notes_.apply(*event.note, r.ordinal); });
        }
        return each(event.first, event.count, [&](InspectedRecord& r) {
          r.counter = event.counter;
          if (r.state == RecordState::parked) r.state = InspectedRecord().state;
        });
      case AckKind::delivered:
        return each(0, event.first, [](InspectedRecord& r) { r.delivered = true; });
      case AckKind::dying:
        return each(event.first, 1, [](InspectedRecord& r) {
          if (r.state != RecordState::gone) r.state = RecordState::dying;
        });
      case AckKind::all_gone: {
        uint32_t from = 0;
        for (const OrdinalRun& spared : event.spared) {
          if (spared.first > from) each(from, spared.first - from, go);
          from = spared.first + spared.count;
        }
        if (event.first > from) each(from, event.first - from, go);
        return;
      }
      case AckKind::move_closed:
      case AckKind::error:
        return;
    }
  }

  FileSystem& files_;
  const LogInJournal journal_;
  std::string base_;
  uint32_t seed_ = 0;
  std::map<uint32_t, size_t> by_ordinal_;
  DeliveryNotes notes_;
  InspectedSegment out_;
};

Result<std::map<uint32_t, FoundParts>> find_segments(FileSystem& files,
                                                     const std::string& directory,
                                                     const LogInJournal& journal) {
  auto entries = files.list(directory);
  if (entries.error() == boost::system::errc::no_such_file_or_directory) entries = {};
  if (!entries) return entries.error();
  std::map<uint32_t, FoundParts> found;
  for (const DirectoryEntry& entry : *entries) {
    const bool ack_log = entry.name.ends_with(".ack");
    if (entry.name.size() < 12 || !(ack_log || entry.name.ends_with(".seg"))) continue;
    const auto number =
        static_cast<uint32_t>(std::strtoul(entry.name.substr(0, 8).c_str(), nullptr, 16));
    const auto part = static_cast<uint32_t>(std::strtoul(entry.name.c_str() + 9, nullptr, 10));
    std::vector<uint32_t>& parts = ack_log ? found[number].acks : found[number].records;
    parts.insert(std::upper_bound(parts.begin(), parts.end(), part), part);
  }
  if (journal.snapshot != nullptr) {
    for (const auto& held : journal.snapshot->index().segments_of(journal.queue_id, journal.lane)) {
      // A start drops the events about records that never became durable.
      if (held.has_records || held.has_file || found.contains(held.number))
        found[held.number].journal = held;
    }
  }
  // Everything in such a segment was settled, and the next start removes what is left of it.
  for (const DirectoryEntry& entry : *entries) {
    if (entry.name.ends_with(".gone"))
      found.erase(static_cast<uint32_t>(std::strtoul(entry.name.c_str(), nullptr, 16)));
  }
  return found;
}

/// A running broker moves bytes between the journal and the files, which can look like damage. So
/// after a finding, this looks again if the journal has changed. It returns nothing if the segment
/// is gone by then. `found` is renewed with the snapshot.
std::optional<InspectedSegment> inspect_segment(FileSystem& files, const std::string& directory,
                                                const LogInJournal& journal, uint32_t number,
                                                std::map<uint32_t, FoundParts>& found) {
  constexpr int kLooksMax = 4;
  std::optional<std::vector<std::string>> earlier;
  for (int look = 1; found.contains(number); ++look) {
    InspectedSegment segment =
        SegmentInspector(files, directory, number, journal).run(found[number]);
    if (earlier) keep_repeated(segment.damage, *earlier);
    if ((segment.damage.empty() && segment.error.empty()) || journal.snapshot == nullptr)
      return segment;
    if (!journal.snapshot->error().empty() && segment.error.empty())
      segment.error =
          "cannot verify " + segment_base_name(directory, number) + " without the journal";
    if (look == kLooksMax || !journal.snapshot->refresh()) return segment;
    if (segment.error.empty()) earlier = std::move(segment.damage);
    auto renewed = find_segments(files, directory, journal);
    if (!renewed) {
      segment.error = read_failure_text(directory, renewed.error());
      return segment;
    }
    found = std::move(*renewed);
  }
  return {};
}

}  // namespace

Result<std::vector<std::byte>> read_whole_file(FileSystem& files, const std::string& path) {
  auto file = files.open(path, FileSystem::Open::read);
  if (!file) return file.error();
  const auto size = (*file)->size();
  if (!size) return size.error();
  std::vector<std::byte> bytes(*size);
  const auto read = (*file)->pread(bytes, 0);
  if (!read) return read.error();
  bytes.resize(*read);
  return bytes;
}

std::vector<InspectedSegment> inspect_log(FileSystem& files, const std::string& directory,
                                          const LogInJournal& journal) {
  std::vector<InspectedSegment> out;
  auto found = find_segments(files, directory, journal);
  if (!found) {
    out.emplace_back().error = read_failure_text(directory, found.error());
    return out;
  }
  // Later segments are left out, so that the call ends however fast a broker makes them.
  std::vector<uint32_t> numbers;
  for (const auto& segment : *found) numbers.push_back(segment.first);
  for (const uint32_t number : numbers) {
    if (auto segment = inspect_segment(files, directory, journal, number, *found))
      out.push_back(std::move(*segment));
  }
  return out;
}

}  // namespace tarry
