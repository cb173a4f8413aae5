#include "storage/offline/inspect.h"

#include <algorithm>
#include <map>
#include <optional>
#include <utility>

#include "storage/format/delivery_notes.h"
#include "storage/format/salvage.h"
#include "storage/format/unknown_content.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/segment/segment_opener.h"

namespace tarry {
namespace {

using RecordState = InspectedRecord::State;

constexpr const char* kOfAnotherSegment = ": belongs to another segment (its incarnation differs)";

using ListedLog = std::map<uint32_t, ListedSegment>;

/// The bytes of one stream at their offsets.
struct InspectedStream {
  std::vector<std::byte> bytes;
  std::string path;           // of the last part
  bool written_over = false;  // The bytes of the file's former use may follow.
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

const JournalIndex* index_of(const LogInJournal& journal) {
  return journal.snapshot != nullptr ? &journal.snapshot->index() : nullptr;
}

class SegmentInspector {
 public:
  explicit SegmentInspector(const ListedSegment& found) : found_(found) {
    out_.number = found.key.number;
  }

  InspectedSegment run(FileSystem& files, const JournalIndex* journal, Inspect depth) {
    auto opened = open_segment(files, journal, found_, OpenFor::showing);
    if (!opened) {
      const OpenFailure& failure = opened.error();
      out_.error = !failure.version
                       ? failure.text
                       : failure.path + ": format version " + std::to_string(*failure.version) +
                             ", but this program reads " + kReadableVersions;
      return std::move(out_);
    }
    const InspectedStream acks = read_stream(opened->acks, true);
    const InspectedStream records =
        depth == Inspect::events ? InspectedStream() : read_stream(opened->records, false);
    if (!out_.error.empty()) return std::move(out_);
    if (found_.records.empty()) report_missing_file();
    out_.has_files = !found_.records.empty() || !found_.acks.empty();
    out_.ack_bytes = acks.bytes.size();
    out_.file_bytes = records.bytes.size();
    out_.journal_bytes = records.journal_bytes;
    out_.journal_ack_bytes = acks.journal_bytes;
    if (opened->records.parts.empty()) return std::move(out_);
    out_.incarnation = opened->records.incarnation;
    seed_ = checksum_seed(out_.incarnation);
    walk_records(records);
    if (opened->acks.incarnation != out_.incarnation && opened->acks.incarnation != 0) {
      out_.damage.push_back(acks.path + kOfAnotherSegment);
    } else if (acks.bytes.size() > kFileHeaderBytes) {
      walk_acks(acks);
    }
    return std::move(out_);
  }

 private:
  InspectedStream read_stream(OpenedStream& opened, bool ack_log) {
    InspectedStream stream;
    stream.path = LogStream::part_name(found_.base, ack_log, 0) + " (in the journal)";
    for (const PartFile& part : opened.files) {
      const bool unfinished = part.finding == PartFile::Finding::unfinished;
      if (part.damaged && !unfinished) {
        out_.damage.push_back(part.size < kFileHeaderBytes
                                  ? part.path + ": " + std::to_string(part.size) +
                                        " bytes, shorter than a header"
                                  : at_byte(part.path, 0) + "the header is damaged");
      }
      if (!part.counts && part.header.incarnation != 0)
        out_.damage.push_back(part.path + kOfAnotherSegment);
      if (!part.counts) continue;
      stream.path = part.path;
      stream.written_over |= unfinished || part.header.written_over;
    }
    opened.stand_in_for_first_part();
    stream.bytes.resize(opened.end());
    if (!opened.read(stream.bytes, 0)) out_.error = opened.failure();
    for (const auto& piece : opened.journal.pieces) stream.journal_bytes += piece.bytes;
    return stream;
  }

  void report_missing_file() {
    if (!found_.acks.empty() && !found_.journal.has_records) {
      out_.damage.push_back(found_.base + ".seg is missing, but its ack log exists");
    } else if (found_.journal.has_file) {
      out_.damage.push_back(found_.base + ".seg is missing, but the journal refers to it");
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
        const size_t next = find_whole(bytes, at + 1, false, seed_).value_or(bytes.size());
        const bool inside = next < bytes.size();
        // What such a file holds behind its end is nothing's, until it is cut there.
        if (!inside && stream.written_over) return;
        out_.damage.push_back(
            at_byte(stream.path, at) +
            (inside
                 ? std::to_string(next - at) + " bytes are damaged"
                 : "no complete record from here to the end of the file (truncated or damaged)"));
        if (inside) out_.ordinals = load_head(bytes.data() + next).ordinal;
        at = next;
        continue;
      }
      out_.ordinals = head->ordinal + head->covered_ordinals();
      if (head->kind == RecordKind::skip) {
        out_.skipped += head->covered_ordinals();
      } else {
        add_record(bytes.subspan(at, head->length), *head, static_cast<uint32_t>(at));
      }
      at += head->covered_bytes();
    }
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
      r.kept = r.ordinal < notes_.kept_below;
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
      case AckKind::all_gone:
        return event.for_each_gone([&](uint32_t first, uint32_t count) { each(first, count, go); });
      case AckKind::park:
        return each(event.first, 1, [&](InspectedRecord& r) {
          if (r.state == RecordState::gone) return;
          r.state = RecordState::parked;
          r.due_ms = event.park.due_ms;
          r.counter = event.park.counter;
        });
      case AckKind::raise:
        if (event.note) {
          out_.has_kept |= event.note == DeliveryNote::kept;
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
      case AckKind::dying_run:
        return each(event.first, event.count, [](InspectedRecord& r) {
          if (r.state != RecordState::gone) r.state = RecordState::dying;
        });
      case AckKind::move_closed:
      case AckKind::error:
        return;
    }
  }

  const ListedSegment& found_;
  uint32_t seed_ = 0;
  std::map<uint32_t, size_t> by_ordinal_;
  DeliveryNotes notes_;
  InspectedSegment out_;
};

Result<ListedLog> find_segments(FileSystem& files, const std::string& directory,
                                const LogInJournal& journal) {
  const auto entries = list_if_present(files, directory);
  if (!entries) return entries.error();
  ListedLog found =
      list_segments(directory, {journal.queue_id, journal.lane, 0}, *entries, index_of(journal));
  // A start finishes a removal, and drops the events about records that never became durable.
  std::erase_if(found, [](const auto& numbered) {
    const ListedSegment& one = numbered.second;
    return one.retired || (one.records.empty() && one.acks.empty() && !one.journal.has_records &&
                           !one.journal.has_file);
  });
  return found;
}

/// A running broker moves bytes between the journal and the files, which can look like damage. So
/// after a finding, this looks again if the journal has changed. It returns nothing if the segment
/// is gone by then. `found` is renewed with the snapshot.
std::optional<InspectedSegment> inspect_segment(FileSystem& files, const std::string& directory,
                                                const LogInJournal& journal, uint32_t number,
                                                Inspect depth, ListedLog& found) {
  constexpr int kLooksMax = 4;
  std::optional<std::vector<std::string>> earlier;
  for (int look = 1; found.contains(number); ++look) {
    InspectedSegment segment = SegmentInspector(found[number]).run(files, index_of(journal), depth);
    if (earlier) keep_repeated(segment.damage, *earlier);
    if ((segment.damage.empty() && segment.error.empty()) || journal.snapshot == nullptr)
      return segment;
    if (!journal.snapshot->error().empty() && segment.error.empty())
      segment.error = "cannot verify " + found[number].base + " without the journal";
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

Result<LogNames, std::string> list_logs(FileSystem& files, const std::string& data_dir,
                                        const JournalIndex& journal) {
  LogNames logs;
  for (const SegmentKey& segment : journal.segments())
    logs[queue_directory_name(segment.queue_id)].lanes.insert(std::to_string(segment.lane));
  const std::string top = data_dir + "/queues";
  const auto queues = files.list(top);
  if (!queues) return read_failure_text(top, queues.error());
  for (const DirectoryEntry& queue : *queues) {
    if (!queue.directory) continue;
    ListedQueue& listed = logs[queue.name];
    const std::string directory = top + "/" + queue.name;
    const auto entries = list_if_present(files, directory);
    if (!entries) {
      listed.error = read_failure_text(directory, entries.error());
      continue;
    }
    for (const DirectoryEntry& lane : *entries) {
      if (lane.directory) listed.lanes.insert(lane.name);
    }
  }
  return logs;
}

std::vector<InspectedSegment> inspect_log(FileSystem& files, const std::string& directory,
                                          const LogInJournal& journal, Inspect depth) {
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
    if (auto segment = inspect_segment(files, directory, journal, number, depth, *found))
      out.push_back(std::move(*segment));
  }
  return out;
}

}  // namespace tarry
