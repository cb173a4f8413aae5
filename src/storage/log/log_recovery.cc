#include "storage/log/log_recovery.h"

#include <algorithm>

#include "storage/format/unknown_content.h"
#include "storage/segment/record_scanner.h"
#include "storage/segment/segment_survey.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {

void StoreContext::repair(Repairs wanted) {
  if (wanted.empty()) return;
  if (writing) {
    auto steps = wanted.take_journal_steps();
    if (!wanted.apply(files).empty()) barrier->finish_repairs(std::move(wanted));
    if (!steps.empty()) barrier->repair_in_journal(std::move(steps));
    return;
  }
  std::lock_guard guard(start_mutex);
  repairs.take_over(std::move(wanted));
}

LogRecovery::LogRecovery(LogState& log, const MessageLog::Options& options)
    : log_(log),
      options_(options),
      shard_(log.shard),
      files_(log.store().files),
      journal_(log.store().barrier->journal().index()),
      inventory_(log.store().inventory.of(options.directory)) {}

FileError LogState::recover(const MessageLog::Options& given, std::string& why) {
  set_window(given.window_ms);
  LogRecovery recovery(*this, given);
  const FileError error = recovery.run();
  if (!error) store().repair(std::move(recovery.repairs));
  if (damaged > 0) store().bodies->doubt_references();
  if (damaged > 0 && store().replicator) store().replicator->found_damage(given.queue_id);
  why = recovery.failure;
  return error;
}

FileError LogRecovery::fail(const StoreFailure& why) {
  failure = why.text;
  return why.code;
}

FileError LogRecovery::refuse(const std::string& path, uint64_t offset,
                              const std::string& unknown) {
  return fail({StoreError::wrong_format, unknown_content_text(path, offset, unknown)});
}

FileError LogRecovery::run() {
  const auto found = list();
  if (!found) return found.error();
  for (const auto& [number, listed] : *found) {
    if (listed.retired) {
      finish_removal(listed);
    } else if (FileError error = recover_segment(listed)) {
      return error;
    }
  }
  report_lost_ends();
  if (std::ranges::any_of(log_.segments, &Segment::done_with)) shard_.list_sweep(log_);
  if (std::ranges::any_of(
          log_.segments, [this](const auto& one) { return log_.compactor.has_work_at_rest(*one); }))
    shard_.list_lazy(log_);
  shard_.list_resting(log_);
  return {};
}

FileError LogRecovery::recover_segment(const ListedSegment& found) {
  auto opened = open_segment(files_, &journal_, found, OpenFor::writing);
  if (!opened) return fail(opened.error());
  act_on_findings(opened->records, false, was_unsynced(found.key.number, false, 0));
  if (opened->records.parts.empty()) {
    found.records.empty() ? put_aside_acks(found, opened->acks) : quarantine(found, *opened);
    return {};
  }
  Opening opening(std::move(*opened));
  // The journal does not say whether its records refer to body files.
  opening.segment =
      log_.new_segment(found.key.number, opening.records.incarnation, found.journal.has_records);
  if (FileError error = read_trailer(opening)) return error;
  // The scan would take a damaged last message for a torn one, and say nothing.
  if (found.journal.damaged)
    report_file(opening.records.path(),
                "has damaged bytes in the journal; a message may be lost or delivered again");
  const bool vanished = found.journal.has_file && found.records.empty();
  if (vanished && !size_at_stop(opening.records.path()))
    report_file(opening.records.path(),
                "is missing; the messages that the journal still holds are kept");
  // A power cut may keep a footer and lose records that were written together with it.
  const uint64_t file_size = opening.records.file_size;
  const bool may_be_torn = file_size > 0 && was_unsynced(found.key.number, false, file_size - 1);
  // Seals reach the journal and the files at different times, so only files show their order.
  if (opening.sealed && opening.records.journal.empty()) report_open_ends();
  if (!opening.sealed || vanished || may_be_torn) {
    if (FileError error = scan(opening)) return error;
  }
  Segment& segment = *opening.segment;
  segment.count = segment.handed_ordinal = opening.summary.count;
  segment.end = segment.handed_offset = segment.published_offset = opening.summary.footer_offset;
  segment.sealed = segment.seal_handed = segment.has_files = true;
  segment.files->records().restore(opening.records.parts, segment.end, false);
  if (FileError error = read_acks(opening)) return error;
  // A longer index would make a start pay for each message of a backlog.
  constexpr uint32_t kSampledIndexBytesMax = 16 << 10;
  const bool samples = options_.is_letter != nullptr && !segment.all_gone();
  if (samples && opening.summary.index_bytes <= kSampledIndexBytesMax) {
    if (FileError error = load_index(opening)) return error;
  }
  const bool had_fresh = log_.fresh_count > 0;
  if (FileError error = take_stock(opening)) return error;
  const bool has_first_fresh = !had_fresh && log_.fresh_count > 0;
  if (has_first_fresh && segment.count == 1) {  // The summary has its time, which saves a read.
    log_.reader.note_first_fresh({segment.number, 0, 0}, opening.summary.last_published_ms);
  } else if (has_first_fresh) {
    std::array<std::byte, kHeadBytes> bytes{};
    const bool whole = read_at(opening, segment.first_offset, bytes);
    if (opening.records.error()) return error_of(opening.records);
    const RecordHead head = load_head(bytes.data());
    if (whole && head_makes_sense(head))
      log_.reader.note_first_fresh({segment.number, head.ordinal, 0}, head.published_ms);
  }
  if (found.journal.incarnation == opening.records.incarnation) {
    segment.files->journaled = true;
    journal_.adopt(segment.files);
  } else if (found.journal.incarnation != 0) {
    forget_in_journal(found.key);  // these events are about another segment with the same number
  }
  segment.keep_found_notes();
  const bool has_kept = segment.notes.kept_below > 0;  // The summary says nothing about those.
  if (opening.summary.persistent > 0 || has_kept)
    segment.persistent_ms = opening.summary.last_published_ms;
  segment.found_ttl = opening.summary.may_have_ttl || has_kept;
  segment.may_hold_letters = opening.summary.origins > 0 || opening.summary.refused_letters ||
                             (samples && sample_has_letter(opening));
  if (opening.records.error()) return error_of(opening.records);
  if (segment.failures) {
    segment.failures->attempts_claim.belong_to(log_.options.vhost);
    if (segment.failures->attempts_claim.excessive()) segment.forget_attempts();
  }
  log_.writer.publish_from(opening.summary.last_published_ms);
  if (options_.see_segment && !segment.all_gone()) {
    if (FileError error = show_segment(opening)) return error;
  }
  return shard_.context().replicator && segment.count > 0 ? tell_followers(opening) : FileError{};
}

/// Looks at the first fresh record and, if the index is at hand, at the one with the longest
/// header, because a letter's header has a stack trace.
bool LogRecovery::sample_has_letter(Opening& opening) {
  const Segment& segment = *opening.segment;
  const auto is_letter = [&](uint32_t at) {
    std::vector<std::byte> bytes(kHeadBytes);
    if (!read_at(opening, at, bytes)) return false;
    const RecordHead head = load_head(bytes.data());
    at += head.fixed_bytes() + head.route_bytes;
    if (head.kind != RecordKind::record || uint64_t{at} + head.header_bytes > segment.end)
      return false;
    bytes.resize(head.header_bytes);
    return read_at(opening, at, bytes) && options_.is_letter(bytes);
  };
  uint32_t at = kFileHeaderBytes, longest_at = 0, longest = 0;
  IndexReader index(opening.index);
  while (const auto run = index.next()) {
    const uint32_t bytes = run->bytes - (run->body_file ? 0 : run->body_bytes);
    if (!run->skipped && at > segment.first_offset && bytes > longest) {
      longest = bytes;
      longest_at = at;
    }
    at += run->skipped ? run->bytes : run->count * run->bytes;
  }
  return is_letter(segment.first_offset) || (longest > 0 && is_letter(longest_at));
}

FileError LogRecovery::show_segment(Opening& opening) {
  const Segment& segment = *opening.segment;
  FoundSegment found{segment.number, segment.count, segment.end, opening.summary.body_bytes,
                     opening.summary.last_published_ms};
  std::vector<std::byte> front(kHeadBytes);
  for (size_t at = kFileHeaderBytes; at < segment.end && opening.records.read(front, at);) {
    // A scanner reads ahead up to its end, and the first record is nearly always whole.
    const size_t end = std::min<size_t>(segment.end, at + load_head(front.data()).length);
    const auto head = RecordScanner(opening.records, end, segment.files->seed()).whole_record(at);
    if (head && head->kind == RecordKind::record) {
      front.resize(head->length - head->body_bytes());
      if (!opening.records.read(front, at)) break;
      found.first_ordinal = head->ordinal;
      found.first_ms = head->published_ms;
      found.first_header = ByteSpan(front).last(head->header_bytes);
      break;
    }
    const auto next = RecordScanner(opening.records, segment.end, segment.files->seed())
                          .next_whole_record(at, {0, segment.count});
    at = next ? next->at : segment.end;
  }
  if (!opening.records.error()) options_.see_segment(found);
  return error_of(opening.records);
}

FileError LogRecovery::tell_followers(Opening& opening) {
  const Segment& segment = *opening.segment;
  SegmentExtent extent{
      .incarnation = segment.files->incarnation(), .records_end = segment.end, .sealed = true};
  extent.acks_end = static_cast<uint32_t>(std::min<uint64_t>(segment.events_offset, UINT32_MAX));
  extent.acks_digest = digest_of_acks(opening.acks, extent.acks_end);
  if (opening.acks.error()) return error_of(opening.acks);
  shard_.context().replicator->found_segment(
      segment.files, extent, kHeadBytes + opening.summary.index_bytes + kTrailerBytes);
  return {};
}

/// Sets `opening.sealed` if the segment ends with a whole trailer.
FileError LogRecovery::read_trailer(Opening& opening) {
  OpenedStream& stream = opening.records;
  auto summary = stream.read_trailer();
  if (!summary || summary->footer_offset < stream.parts.back().start) return error_of(stream);
  std::byte head[kHeadBytes];
  if (!stream.read(head, summary->footer_offset)) return error_of(stream);
  const RecordHead footer = load_head(head);
  summary->may_have_ttl = footer.kind != RecordKind::footer || footer.ttl_ms != kNoTtl;
  summary->refused_letters = footer.hops > 0;
  opening.summary = *summary;
  opening.sealed = true;
  return {};
}

FileError LogRecovery::scan(Opening& opening) {
  // What a whole trailer says of count and end stands: ordinals are in use by it.
  const uint32_t count_max = opening.sealed ? opening.summary.count : UINT32_MAX;
  const size_t end = opening.sealed ? opening.summary.footer_offset : opening.records.end();
  RecordScanner scanner(opening.records, end, opening.segment->files->seed());
  SegmentIndex index;
  size_t at = kFileHeaderBytes;
  for (;;) {
    uint32_t expected = index.summary().count;
    if (expected == count_max) break;
    if (const std::string unknown = scanner.unknown_record(at); !unknown.empty())
      return refuse(opening.records.path(at), at, unknown);
    auto head = scanner.whole_record(at);
    if (head && head->kind == RecordKind::footer && head->ordinal == expected)
      break;  // written again below
    if (head && head->ordinal == expected && head->kind == RecordKind::record) {
      index.add(*head, scanner.message_bytes(at, *head));
      at += head->length;
      continue;
    }
    const size_t skip_end_max = opening.sealed ? end : end - 1;
    if (head && head->ordinal == expected && head->kind == RecordKind::skip &&
        head->ttl_ms <= count_max - expected && at + head->header_bytes <= skip_end_max) {
      index.add_skip(head->ttl_ms, head->header_bytes);
      at += head->header_bytes;
      continue;
    }
    // The segment ends here unless a whole record follows.
    const auto next = scanner.next_whole_record(at, {expected + 1, count_max - expected - 1});
    if (opening.records.error()) break;
    if (!next) {
      if (!opening.sealed) note_open_end(opening, at, end);
      break;
    }
    skip_hole(opening, index, next->ordinal - expected, at, next->at);
    at = next->at;
  }
  if (FileError error = error_of(opening.records)) return error;
  if (opening.sealed) {
    if (const uint32_t lost = count_max - index.summary().count; lost > 0)
      skip_hole(opening, index, lost, at, end);
    at = end;
  }
  // Only a torn tail may go without a copy, and a clean stop leaves none.
  const std::string last = opening.records.path();
  if (scanner.was_hasty() ||
      (at < std::min<uint64_t>(end, opening.records.file_size) && size_at_stop(last)))
    repairs.keep_original(shard_.store().options().data_dir, last);
  seal(opening, index, static_cast<uint32_t>(at));
  return {};
}

/// The records behind a torn write stay, because the last marks may be lost too. They may then have
/// been confirmed.
void LogRecovery::skip_hole(Opening& opening, SegmentIndex& index, uint32_t records, size_t from,
                            size_t to) {
  const Segment& segment = *opening.segment;
  const auto bytes = static_cast<uint32_t>(to - from);
  if (bytes / kHeadBytes >= records && was_unsynced(segment.number, false, from)) {
    const std::string path = opening.records.path(from);
    warn_of_tear(path, from);
    std::vector<std::byte> skip(kHeadBytes);
    encode_skip(skip.data(), index.summary().count, records, bytes, segment.files->seed());
    repairs.overwrite(path, from, std::move(skip));
  } else {
    log_.report_damage(segment, static_cast<uint32_t>(from), records);
  }
  index.add_skip(records, bytes);
}

void LogRecovery::note_open_end(const Opening& opening, size_t from, size_t to) {
  if (from == to && !opening.records.journal.empty()) return;
  const std::string path = opening.records.path();
  if (!size_at_stop(path)) {
    if (opening.records.journal.empty() && !was_unsynced(opening.segment->number, false, from))
      open_ends_.push_back(path);
  } else if (from < to) {
    report_file(
        path, "is damaged from byte " + std::to_string(from) + " to its end; that part is cut off");
  }
}

void LogRecovery::report_open_ends() {
  for (const std::string& path : open_ends_) {
    report_file(path,
                "is truncated, although later segments are complete; its intact records are kept");
  }
  open_ends_.clear();
}

/// Has the tail cut off and the footer written: a recovered segment is never appended to.
void LogRecovery::seal(Opening& opening, SegmentIndex& index, uint32_t end) {
  std::vector<std::byte> footer = index.footer(end, opening.segment->files->incarnation());
  opening.summary = index.summary();
  opening.index.assign(index.encoded().begin(), index.encoded().end());
  opening.index_known = true;
  if (opening.summary.count == 0) return;  // nothing in it: its files go
  const OpenedStream& records = opening.records;
  if (records.journal.empty())
    return repairs.seal({records.path(), end, records.size != end, std::move(footer)});
  if (records.file_size > end) repairs.truncate(records.path(), end);
  repairs.in_journal(
      [files = opening.segment->files, end, footer = std::move(footer)](Journal& journal) mutable {
        if (files->dropped()) return;
        LogStream& stream = files->records();
        stream.add_owned(end, std::move(footer));
        stream.end_here();
        stream.write_to(journal, stream.has_durable_file());
      });
}

FileError LogRecovery::load_index(Opening& opening) {
  if (opening.index_known) return {};
  std::vector<std::byte> footer(kHeadBytes + opening.summary.index_bytes + kTrailerBytes);
  const uint32_t at = opening.summary.footer_offset, seed = opening.segment->files->seed();
  if (!opening.records.read(footer, at)) return error_of(opening.records);
  if (const std::string unknown = unknown_in_record(footer, seed); !unknown.empty())
    return refuse(opening.records.path(), at, unknown);
  if (check_record(footer, seed)) {
    opening.index.assign(footer.begin() + kHeadBytes, footer.end() - kTrailerBytes);
    opening.index_known = opening.index_written = true;
    return {};
  }
  log_for("storage")->error("{}: the index of segment {:08x} of {} is damaged and will be rebuilt",
                            options_.label(), opening.segment->number, options_.directory);
  ++log_.damaged;
  return scan(opening);
}

}  // namespace tarry
