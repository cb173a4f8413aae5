// Lists the files of a log at a start, and reports, repairs or sets aside what the opener finds.
#include <algorithm>
#include <utility>

#include "storage/log/log_recovery.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// Segment numbers start above the clock, so that a number whose files are long gone, or never
/// were, is not given again (docs/internals/crash-safety.md): half seconds since 2025.
uint32_t number_from_clock(WallTime now) {
  constexpr int64_t k2025 = 1'735'689'600;
  int64_t halves = now.ns / 500'000'000 - 2 * k2025;
  return halves < 1 ? 1 : static_cast<uint32_t>(std::min<int64_t>(halves, UINT32_MAX / 2));
}

std::vector<std::string> paths_of(const std::vector<PartFile>& parts) {
  std::vector<std::string> paths(parts.size());
  std::ranges::transform(parts, paths.begin(), &PartFile::path);
  return paths;
}

}  // namespace

void LogRecovery::report_file(const std::string& path, const std::string& what) {
  ++log_.damaged;
  log_for("storage")->error("{}: {} {}", options_.label(), path, what);
}

void LogRecovery::report_unless_new(bool is_new, const std::string& path, const std::string& what) {
  is_new ? warn_of_tear(path, 0) : report_file(path, what);
}

bool LogRecovery::was_unsynced(uint32_t segment, bool ack_log, uint64_t offset) const {
  if (shard_.context().writing) return false;
  const auto synced_end = shard_.context().synced_ends.of(key_of(segment), ack_log);
  return synced_end && offset >= *synced_end;
}

void LogRecovery::warn_of_tear(const std::string& path, uint64_t offset) const {
  log_for("storage")->warn("{}: {} has a write at byte {} that was interrupted before its sync",
                           options_.label(), path, offset);
}

std::optional<uint64_t> LogRecovery::size_at_stop(const std::string& path) const {
  if (!inventory_) return {};
  auto it = inventory_->find(path.substr(path.rfind('/') + 1));
  return it == inventory_->end() ? std::optional<uint64_t>() : it->second;
}

void LogRecovery::report_vanished(const std::vector<DirectoryEntry>& entries) {
  if (!inventory_ || !options_.durable) return;
  for (const auto& [name, bytes] : *inventory_) {
    const bool there = std::ranges::find(entries, name, &DirectoryEntry::name) != entries.end();
    if (there || bytes <= kFileHeaderBytes) continue;
    report_file(options_.directory + "/" + name,
                "existed at the last stop (" + std::to_string(bytes) + " bytes) but is missing");
  }
}

/// Without the inventory of a follower, a lost end would look like a torn tail.
void LogRecovery::report_lost_ends() {
  const auto& held = shard_.context().inventory.held();
  if (!options_.durable || shard_.context().writing) return;
  for (auto one = held.lower_bound(key_of(0)), last = held.upper_bound(key_of(UINT32_MAX));
       one != last; ++one) {
    const Segment* segment = log_.find(one->first.number);
    if (segment != nullptr && segment->end >= one->second) continue;
    const std::string base = segment_base_name(options_.directory, one->first.number);
    report_file(
        LogStream::part_name(base, false, 0),
        "is damaged; at the last stop its records ended at byte " + std::to_string(one->second));
  }
}

Result<std::map<uint32_t, ListedSegment>> LogRecovery::list() {
  // An earlier leader may have used numbers of which this node has never heard.
  constexpr uint32_t kNumbersBetweenLeaders = 1000;
  const Clock& clock = shard_.shard().clock();
  const bool leads = shard_.context().replicator != nullptr;
  const uint32_t gap = leads ? kNumbersBetweenLeaders : 0;
  const WallTime now = leads ? std::max(clock.system_now(), clock.wall_now()) : clock.system_now();
  log_.writer.number_from(
      std::max(number_from_clock(now) + gap, shard_.context().segment_floor.load()));
  // Most small queues are only in the journal, and need no call to the file system.
  const auto& directories = shard_.context().found_directories;
  const bool has_none = options_.durable && !shard_.context().writing && directories &&
                        !std::ranges::binary_search(*directories, options_.queue_id);
  const auto entries =
      has_none ? std::vector<DirectoryEntry>() : list_if_present(files_, options_.directory);
  if (!entries) return fail(read_failure(options_.directory, entries.error()));
  report_vanished(*entries);
  for (const DirectoryEntry& entry : *entries) {
    auto name = SegmentFileName::parse(entry.name);
    if (!name) continue;
    log_.writer.number_from(uint64_t{name->number} + 1 + gap);
    if (entry.name.ends_with(".damaged"))
      shard_.context().bodies->note_set_aside(options_.directory);
    if (entry.name.ends_with(".damaged") && !shard_.context().writing) {
      log_for("storage")->warn(
          "{}: {}/{} was set aside earlier; tarrymq-dump --recover may restore it",
          options_.label(), options_.directory, entry.name);
    }
    if (name->known && !options_.durable) repairs.unlink(options_.directory + "/" + entry.name);
  }
  if (!options_.durable) return {};
  auto found = list_segments(options_.directory, key_of(0), *entries, &journal_);
  if (!found.empty()) log_.writer.number_from(uint64_t{found.rbegin()->first} + 1 + gap);
  return found;
}

/// Its removal was cut short: everything in it was settled. The ack log goes when the records are
/// gone for good.
void LogRecovery::finish_removal(const ListedSegment& found) {
  const std::string& base = found.base;
  const std::vector<std::string> records = paths_of(found.records), acks = paths_of(found.acks);
  if (found.journal.incarnation == 0)
    return repairs.unlink_in_order(options_.directory,
                                   {records, acks, {LogStream::retired_name(base)}});
  // Until the journal has forgotten the segment, only the mark keeps it from coming back. The other
  // files go at once, because the journal may need their space.
  repairs.unlink_in_order(options_.directory, {records, acks});
  Repairs last;
  last.unlink_in_order(options_.directory, {records, acks, {LogStream::retired_name(base)}});
  repairs.in_journal([key = found.key, last, &files = files_](Journal& journal) {
    journal.append({.kind = JournalKind::remove_segment, .segment = key});
    journal.when_committed([last = last, &files]() mutable { (void)last.apply(files); });
  });
}

/// An ack log alone: its segment vanished.
void LogRecovery::put_aside_acks(const ListedSegment& found, const OpenedStream& acks) {
  const std::string records = LogStream::part_name(found.base, false, 0);
  bool reported = size_at_stop(records).has_value();  // by report_vanished()
  for (const PartFile& part : acks.files) {
    discard(part.path, !part.has_content());
    if (part.has_content() && !std::exchange(reported, true))
      report_unless_new(was_unsynced(found.key.number, false, 0), records,
                        "is missing, but its ack log exists");
  }
  if (!found.journal.has_acks) return;
  if (!found.journal.has_file) return forget_in_journal(found.key);  // No record became durable.
  // The events stay in the journal, where they apply again if the file is put back.
  if (!reported) report_file(records, "is missing, but the journal has events about its messages");
}

void LogRecovery::forget_in_journal(const SegmentKey& key) {
  repairs.in_journal([key](Journal& journal) {
    journal.append({.kind = JournalKind::remove_segment, .segment = key});
  });
}

void LogRecovery::discard(const std::string& path, bool empty) {
  discarded_.insert(path);
  if (empty) return repairs.unlink(path);
  repairs.put_aside(path);
  shard_.context().bodies->note_set_aside(options_.directory);
}

void LogRecovery::act_on_findings(const OpenedStream& stream, bool ack_log, bool is_new) {
  for (const PartFile& part : stream.files) {
    shard_.context().pool->forget_end(part.path);  // of an earlier opening by this process
    // Its header is written again when the journal's bytes are written back.
    if (part.finding == PartFile::Finding::unfinished) continue;
    // After a clean stop, no file is one whose first sync never returned.
    const auto before = size_at_stop(part.path);
    const bool may_be_torn = part.blank && !(before && part.has_content());
    if (part.finding == PartFile::Finding::unused && may_be_torn) {
      discard(part.path, true);
      continue;
    }
    if (before && *before != part.size) {
      report_file(part.path, "has " + std::to_string(part.size) +
                                 " bytes, but at the last stop it had " + std::to_string(*before));
    }
    if (part.counts && part.damaged) {
      repairs.write_header(part.path, part.header);
      if (may_be_torn && part.index > 0)
        log_for("storage")->warn("{}: {} had no header, so it was given one", options_.label(),
                                 part.path);
      else
        report_unless_new(is_new, part.path, "had a damaged header, which was rebuilt");
    }
    if (part.counts) continue;
    if (part.index == 0 && stream.journal.empty() && (ack_log ? part.blank : stream.parts.empty()))
      continue;  // a segment: quarantine()
    if (!may_be_torn)
      report_unless_new(
          is_new, part.path,
          "has a header that is damaged or belongs to another file; the file is kept as " +
              part.path + ".damaged");
    discard(part.path, !part.has_content());
  }
}

/// No header is readable, nor to be made anew. What is there is kept aside, never served.
void LogRecovery::quarantine(const ListedSegment& found, const OpenedSegment& opened) {
  bool lost = !found.acks.empty();
  for (const OpenedStream* stream : {&opened.records, &opened.acks}) {
    for (const PartFile& part : stream->files) {
      if (discarded_.contains(part.path)) continue;
      lost |= part.has_content();
      discard(part.path, !part.has_content());
    }
  }
  if (lost) {
    report_unless_new(
        was_unsynced(found.key.number, false, 0), LogStream::part_name(found.base, false, 0),
        "is empty or has no readable header; what remains of it is kept as *.damaged (see "
        "tarrymq-dump --recover)");
  }
}

}  // namespace tarry
