// Which files a log has at start, whether their headers can be believed, and what is kept aside.
#include <algorithm>
#include <array>
#include <utility>

#include "storage/format/unknown_content.h"
#include "storage/log/log_recovery.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

bool not_there(const FileError& error) {
  return error == boost::system::errc::no_such_file_or_directory;
}

/// Segment numbers start above the clock, so that a number whose files are long gone, or never
/// were, is not given again (docs/internals/crash-safety.md): half seconds since 2025.
uint32_t number_from_clock(WallTime now) {
  constexpr int64_t k2025 = 1'735'689'600;
  int64_t halves = now.ns / 500'000'000 - 2 * k2025;
  return halves < 1 ? 1 : static_cast<uint32_t>(std::min<int64_t>(halves, UINT32_MAX / 2));
}

bool all_zero(ByteSpan bytes) {
  return std::all_of(bytes.begin(), bytes.end(), [](std::byte b) { return b == std::byte{0}; });
}

/// Whether there is anything in it that `seed` makes whole.
bool holds_something(ByteSpan bytes, bool ack_log, uint32_t seed) {
  for (size_t at = kFileHeaderBytes; at < bytes.size(); ++at) {
    const ByteSpan rest = bytes.subspan(at);
    if (ack_log ? decode_event(rest, seed).has_value() : check_record(rest, seed).has_value())
      return true;
  }
  return false;
}

}  // namespace

void LogRecovery::report_file(const std::string& path, const std::string& what) {
  ++log_.damaged;
  log_for("storage")->error("{}: {} {}", log_.options.label, path, what);
}

std::optional<uint64_t> LogRecovery::size_at_stop(const std::string& path) const {
  if (!inventory_) return {};
  auto it = inventory_->find(path.substr(path.rfind('/') + 1));
  return it == inventory_->end() ? std::optional<uint64_t>() : it->second;
}

void LogRecovery::report_vanished(const std::vector<DirectoryEntry>& entries) {
  if (!inventory_ || !log_.options.durable) return;
  for (const auto& [name, bytes] : *inventory_) {
    const std::string& wanted = name;  // C++20, but not Clang 14, lets a lambda capture a binding
    const bool there = std::any_of(entries.begin(), entries.end(),
                                   [&wanted](const auto& e) { return e.name == wanted; });
    if (there || bytes <= kFileHeaderBytes) continue;
    report_file(log_.options.directory + "/" + name,
                "existed at the last stop (" + std::to_string(bytes) + " bytes) but is missing");
  }
}

/// Without the inventory of a follower, a lost end would look like a torn tail.
void LogRecovery::report_lost_ends() {
  const auto& held = shard_.context().inventory.held();
  if (!log_.options.durable || shard_.context().writing) return;
  for (auto one = held.lower_bound(key_of(0)), last = held.upper_bound(key_of(UINT32_MAX));
       one != last; ++one) {
    const Segment* segment = log_.find(one->first.number);
    if (segment != nullptr && segment->end >= one->second) continue;
    const std::string base = segment_base_name(log_.options.directory, one->first.number);
    report_file(
        LogStream::part_name(base, false, 0),
        "is damaged; at the last stop its records ended at byte " + std::to_string(one->second));
  }
}

FileError LogRecovery::list(std::map<uint32_t, Found>& found) {
  // An earlier leader may have used numbers of which this node has never heard.
  constexpr uint32_t kNumbersBetweenLeaders = 1000;
  const Clock& clock = shard_.shard().clock();
  const bool leads = shard_.context().replicator != nullptr;
  const uint32_t gap = leads ? kNumbersBetweenLeaders : 0;
  const WallTime now = leads ? std::max(clock.system_now(), clock.wall_now()) : clock.system_now();
  log_.writer.number_from(
      std::max(number_from_clock(now) + gap, shard_.context().segment_floor.load()));
  if (log_.options.durable) {
    for (auto& segment : journal_.segments_of(log_.options.queue_id, log_.options.lane)) {
      log_.writer.number_from(uint64_t{segment.number} + 1 + gap);
      found[segment.number].journal = std::move(segment);
    }
  }
  // Most small queues are only in the journal, and need no call to the file system.
  const auto& directories = shard_.context().found_directories;
  const bool has_none = log_.options.durable && !shard_.context().writing && directories &&
                        !std::ranges::binary_search(*directories, log_.options.queue_id);
  const auto entries =
      has_none ? std::vector<DirectoryEntry>() : files_.list(log_.options.directory);
  if (!entries && not_there(entries.error())) {
    report_vanished({});
    return {};
  }
  if (!entries) return cannot_read(log_.options.directory, entries.error());
  report_vanished(*entries);
  for (const DirectoryEntry& entry : *entries) {
    auto name = SegmentFileName::parse(entry.name);
    if (!name) continue;
    log_.writer.number_from(uint64_t{name->number} + 1 + gap);
    if (entry.name.ends_with(".damaged")) shard_.context().bodies->doubt_references();
    if (entry.name.ends_with(".damaged") && !shard_.context().writing) {
      log_for("storage")->warn(
          "{}: {}/{} was set aside earlier; tarrymq-dump --recover may restore it",
          log_.options.label, log_.options.directory, entry.name);
    }
    if (!name->known) continue;
    if (!log_.options.durable) {
      repairs.unlink(log_.options.directory + "/" + entry.name);
      continue;
    }
    Found& files = found[name->number];
    files.retired |= name->retired;
    if (!name->retired)
      (name->ack_log ? files.ack_parts : files.record_parts).push_back(name->part);
  }
  return {};
}

/// Its removal was cut short: everything in it was settled. The ack log goes when the records are
/// gone for good.
void LogRecovery::finish_removal(uint32_t number, const Found& found) {
  const std::string base = segment_base_name(log_.options.directory, number);
  std::vector<std::string> records, acks;
  for (uint32_t part : found.record_parts)
    records.push_back(LogStream::part_name(base, false, part));
  for (uint32_t part : found.ack_parts) acks.push_back(LogStream::part_name(base, true, part));
  if (found.journal.incarnation == 0)
    return repairs.unlink_in_order(log_.options.directory,
                                   {records, acks, {LogStream::retired_name(base)}});
  // Until the journal has forgotten the segment, only the mark keeps it from coming back. The other
  // files go at once, because the journal may need their space.
  repairs.unlink_in_order(log_.options.directory, {records, acks});
  Repairs last;
  last.unlink_in_order(log_.options.directory, {records, acks, {LogStream::retired_name(base)}});
  repairs.in_journal([key = key_of(number), last, &files = files_](Journal& journal) {
    journal.append({.kind = JournalKind::remove_segment, .segment = key});
    journal.when_committed([last = last, &files]() mutable { (void)last.apply(files); });
  });
}

/// Opens the file for writing, so that wrong permissions refuse the start, and reads its header.
FileError LogRecovery::open_part(const std::string& path, PartFile& part) {
  part.path = path;
  auto file = files_.open(path, FileSystem::Open::write);
  if (!file) {
    failure = "cannot open " + path + ": " + file.error().message();
    return file.error();
  }
  part.file = std::move(*file);
  const auto size = part.file->size();
  if (!size) return cannot_read(path, size.error());
  part.size = *size;
  if (auto read = part.file->pread(part.header_bytes, 0); !read)
    return cannot_read(path, read.error());
  part.check = decode_file_header(part.header_bytes, part.header);
  if (part.check == HeaderCheck::bad) return {};
  if (part.check == HeaderCheck::other_version) {
    failure = path + " has format version " +
              std::to_string(load_le<uint32_t>(part.header_bytes + 8)) + "; this program reads " +
              kReadableVersions;
    return make_error_code(StoreError::wrong_format);
  }
  const std::string unknown = unknown_in_header(part.header_bytes);
  return unknown.empty() ? FileError{} : refuse(path, 0, unknown);
}

/// An ack log alone: its segment vanished.
FileError LogRecovery::put_aside_acks(uint32_t number, const Found& found) {
  const std::string base = segment_base_name(log_.options.directory, number);
  bool reported =
      size_at_stop(LogStream::part_name(base, false, 0)).has_value();  // by report_vanished()
  for (uint32_t index : found.ack_parts) {
    PartFile part;
    if (FileError error = open_part(LogStream::part_name(base, true, index), part)) return error;
    const bool empty = part.size <= kFileHeaderBytes;
    discard(part.path, empty);
    if (!empty && !std::exchange(reported, true))
      report_file(LogStream::part_name(base, false, 0), "is missing, but its ack log exists");
  }
  if (!found.journal.has_acks) return {};
  if (found.journal.has_file) {
    // The events stay in the journal, where they apply again if the file is put back.
    if (!reported)
      report_file(LogStream::part_name(base, false, 0),
                  "is missing, but the journal has events about its messages");
  } else {
    forget_in_journal(number);  // the records never became durable
  }
  return {};
}

void LogRecovery::forget_in_journal(uint32_t number) {
  repairs.in_journal([key = key_of(number)](Journal& journal) {
    journal.append({.kind = JournalKind::remove_segment, .segment = key});
  });
}

void LogRecovery::discard(const std::string& path, bool empty) {
  discarded_.insert(path);
  if (empty)
    repairs.unlink(path);
  else
    repairs.put_aside(path);
}

/// What the header of a segment's ack log says, in case that the segment's own cannot be read. 0:
/// nothing.
Result<uint64_t> LogRecovery::incarnation_of_acks(uint32_t number, const Found& found) {
  const std::string base = segment_base_name(log_.options.directory, number);
  for (uint32_t index : found.ack_parts) {
    PartFile part;
    if (FileError error = open_part(LogStream::part_name(base, true, index), part)) return error;
    if (part.check == HeaderCheck::good && part.header.ack_log && part.header.number == number)
      return part.header.incarnation;
  }
  return uint64_t{0};
}

/// Makes the header from what must be in it, if the bytes behind it bear that out.
Result<LogRecovery::Fit> LogRecovery::rebuild_header(PartFile& part, const FileHeader& expected) {
  if (expected.part > 0) return Fit::no;  // where it begins to rule is not known
  constexpr uint64_t kAckBytesMax = 1 << 20;
  std::vector<std::byte> bytes(expected.ack_log ? std::min(part.size, kAckBytesMax) : part.size);
  if (auto read = part.file->pread(bytes, 0); !read) return cannot_read(part.path, read.error());
  std::vector<uint64_t> candidates;
  if (expected.incarnation) candidates.push_back(expected.incarnation);
  if (!expected.ack_log && bytes.size() > kTrailerBytes) {
    if (auto named = trailer_incarnation(ByteSpan(bytes).last(kTrailerBytes)))
      candidates.push_back(*named);
  }
  for (uint64_t incarnation : candidates) {
    if (!holds_something(bytes, expected.ack_log, checksum_seed(incarnation))) continue;
    part.header = expected;
    part.header.incarnation = incarnation;
    return Fit::made_new;
  }
  return Fit::no;
}

Result<LogRecovery::Fit> LogRecovery::judge_header(PartFile& part, const FileHeader& expected) {
  const auto fits = [&](const FileHeader& h) {
    return h.ack_log == expected.ack_log && h.number == expected.number &&
           h.part == expected.part && h.queue_id == expected.queue_id && h.lane == expected.lane &&
           (expected.incarnation == 0 || h.incarnation == expected.incarnation);
  };
  if (part.check == HeaderCheck::good) return fits(part.header) ? Fit::good : Fit::no;
  if (part.size <= kFileHeaderBytes) return Fit::no;
  auto bytes = std::to_array(part.header_bytes);
  const bool one_byte = repair_file_header(bytes) &&
                        decode_file_header(bytes, part.header) == HeaderCheck::good &&
                        fits(part.header);
  if (!one_byte) {
    auto rebuilt = rebuild_header(part, expected);
    if (!rebuilt || *rebuilt == Fit::no) return rebuilt;
  }
  encode_file_header(bytes.data(), part.header);
  repairs.write_header(part.path, {bytes.begin(), bytes.end()});
  return Fit::made_new;
}

FileError LogRecovery::open_stream(uint32_t number, bool ack_log, const Found& found,
                                   uint64_t incarnation, Stream& out) {
  if (found.journal.incarnation == incarnation &&
      (ack_log ? found.journal.has_acks : found.journal.has_records))
    out.journal = journal_.slice(key_of(number), ack_log);
  if (!out.journal.empty()) out.incarnation = incarnation;
  for (uint32_t index : ack_log ? found.ack_parts : found.record_parts) {
    const std::string base = segment_base_name(log_.options.directory, number);
    PartFile part;
    if (FileError error = open_part(LogStream::part_name(base, ack_log, index), part)) return error;
    shard_.context().pool->forget_end(part.path);  // of an earlier opening by this process
    const HeaderCheck check = part.check;
    if (index == 0 && check != HeaderCheck::good && out.journal.begins_at(kFileHeaderBytes)) {
      // A crash came before the file's first sync. The header is written again with those bytes.
      out.size = out.file_size = std::max<uint64_t>(part.size, kFileHeaderBytes);
      out.parts.push_back({});
      continue;
    }
    if (check == HeaderCheck::unused) {
      // It was taken to be written over, and nothing in it was durable yet.
      discard(part.path, true);
      continue;
    }
    if (auto before = size_at_stop(part.path); before && *before != part.size) {
      report_file(part.path, "has " + std::to_string(part.size) +
                                 " bytes, but at the last stop it had " + std::to_string(*before));
    }
    FileHeader expected;
    expected.ack_log = ack_log;
    expected.number = number;
    expected.part = index;
    // Its own first part rules over what the other log says.
    expected.incarnation = out.incarnation ? out.incarnation : incarnation;
    expected.queue_id = log_.options.queue_id;
    expected.lane = log_.options.lane;
    if (!ack_log && check == HeaderCheck::good && out.incarnation == 0) expected.incarnation = 0;
    const auto fit = judge_header(part, expected);
    if (!fit) return fit.error();
    if (*fit == Fit::no) {
      // Made, but its first sync never returned: nothing in it was confirmed. Else damage.
      const bool empty = part.size <= kFileHeaderBytes ||
                         (check == HeaderCheck::bad && all_zero(part.header_bytes));
      if (index == 0 && out.journal.empty() && (!ack_log || empty))
        continue;  // a segment: quarantine()
      if (!empty)
        report_file(
            part.path,
            "has a header that is damaged or belongs to another file; the file is kept as " +
                part.path + ".damaged");
      discard(part.path, empty);
      continue;
    }
    if (*fit == Fit::made_new) report_file(part.path, "had a damaged header, which was rebuilt");
    out.incarnation = part.header.incarnation;
    out.size = out.file_size = std::max<uint64_t>(part.size, kFileHeaderBytes);
    // A rewritten ack log replaces all earlier parts.
    if (ack_log && part.header.start == kFileHeaderBytes) out.parts.clear();
    out.parts.push_back({index, part.header.start});
  }
  if (!out.journal.empty()) add_journal(out);
  return {};
}

void LogRecovery::add_journal(Stream& stream) {
  if (stream.parts.empty() || stream.parts.front().start > kFileHeaderBytes)
    stream.parts.insert(stream.parts.begin(), {.on_disk = false});
  stream.size =
      stream.journal.sealed ? stream.journal.end() : std::max(stream.size, stream.journal.end());
}

/// No header is readable, nor to be made anew. What is there is kept aside, never served.
FileError LogRecovery::quarantine(uint32_t number, const Found& found) {
  const std::string base = segment_base_name(log_.options.directory, number);
  bool lost = !found.ack_parts.empty();
  for (bool ack_log : {false, true}) {
    for (uint32_t part : ack_log ? found.ack_parts : found.record_parts) {
      const std::string path = LogStream::part_name(base, ack_log, part);
      if (discarded_.contains(path)) continue;
      PartFile file;
      if (FileError error = open_part(path, file)) return error;
      lost |= file.size > kFileHeaderBytes;
      discard(path, file.size <= kFileHeaderBytes);
    }
  }
  if (lost) {
    report_file(LogStream::part_name(base, false, 0),
                "is empty or has no readable header; what remains of it is kept as *.damaged (see "
                "tarrymq-dump --recover)");
  }
  return {};
}

}  // namespace tarry
