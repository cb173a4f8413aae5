#include "tarrymq/storage/stream_log.h"

#include <algorithm>
#include <utility>

#include "storage/log/log_state.h"

namespace tarry {
namespace {

// The store's thread also writes the definitions, which must not wait behind a fleet of readers.
constexpr ptrdiff_t kSeeksAtOnce = 4;

}  // namespace

// -- Seeking

/// Finds the first record of a segment that has at least a given ordinal and time. It bisects the
/// segment's bytes, so it needs no index and reads a few hundred KiB of any segment.
class StreamSeek final : public LogReading {
 public:
  static constexpr uint32_t kProbeBytes = 16 << 10;

  StreamSeek(const Segment& in, uint32_t ordinal, uint64_t from_ms)
      : LogReading(Kind::seek, in.number, kFileHeaderBytes, in.published_offset - kFileHeaderBytes),
        files_(in.files),
        ordinal_(ordinal),
        from_ms_(from_ms) {}

  std::string run() override;
  void finish(LogContext& log, Segment* current) override;

  bool finished = false;  // The shard may look at `found` once this is set.
  /// The wanted record starts here, or an earlier one if damage lies between them.
  LookUps::Place found{0, kFileHeaderBytes};

 private:
  bool is_before(const RecordHead& head) const {
    return head.ordinal < ordinal_ || head.published_ms < from_ms_;
  }
  std::string read_from(uint32_t offset, std::vector<std::byte>& out) const;
  std::string bisect(std::vector<std::byte>& probe);

  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t ordinal_;
  const uint64_t from_ms_;
};

std::string StreamSeek::read_from(uint32_t offset, std::vector<std::byte>& out) const {
  out.assign(std::min<uint64_t>(kProbeBytes, start + bytes - offset), std::byte{});
  return read_records(*files_, offset, out);
}

/// Only a real record has the right checksum, because no client knows the segment's seed. A probe
/// that finds none, as within a long record, counts as too far.
std::string StreamSeek::bisect(std::vector<std::byte>& probe) {
  for (auto end = static_cast<uint32_t>(start + bytes); found.offset + kProbeBytes < end;) {
    const uint32_t middle = found.offset + (end - found.offset) / 2;
    if (std::string failure = read_from(middle, probe); !failure.empty()) return failure;
    std::optional<RecordHead> head;
    uint32_t at = 0;
    for (; at + kHeadBytes <= probe.size(); ++at) {
      if (probe[at + 12] != static_cast<std::byte>(RecordKind::record)) continue;
      head = check_record(ByteSpan(probe).subspan(at), files_->seed());
      if (head) break;
    }
    if (head && is_before(*head)) {
      found = {head->ordinal, middle + at};
    } else {
      end = middle;
    }
  }
  return {};
}

/// The last steps go from head to head. A head counts once the next one has the next ordinal, and
/// the reader verifies what it is given.
std::string StreamSeek::run() {
  std::vector<std::byte> probe;
  if (std::string failure = bisect(probe); !failure.empty()) return failure;
  probe.clear();
  uint32_t probe_start = 0;
  for (LookUps::Place next = found; next.offset + uint64_t{kHeadBytes} <= start + bytes;) {
    if (next.offset + kHeadBytes > probe_start + probe.size()) {
      probe_start = next.offset;
      if (std::string failure = read_from(probe_start, probe); !failure.empty()) return failure;
    }
    const RecordHead head = load_head(probe.data() + (next.offset - probe_start));
    if (head.kind != RecordKind::record || head.ordinal != next.ordinal || !head_makes_sense(head))
      break;
    found = next;
    if (!is_before(head) || head.length > start + bytes - next.offset) break;
    next = {next.ordinal + 1, next.offset + head.length};
  }
  return {};
}

void StreamSeek::finish(LogContext& log, Segment*) {
  finished = true;
  log.wake();
}

// -- Opening

Result<void> StreamLog::open(StoreShard& shard, MessageLog::Options options, OffsetOf offset_of) {
  options.see_segment = [this, offset_of](const FoundSegment& one) { add_found(one, offset_of); };
  auto opened = MessageLog::open(shard, options);
  if (!opened) {
    stretches_.clear();
    return opened.error();
  }
  log_ = std::move(*opened);
  LogState& log = *log_->state_;
  log.stream_segment_bytes = log.store().options.segment_bytes_min;
  may_have_lost_ = log.damaged > 0 || log.store().has_lost_unknown_records;
  number_stretches();
  return {};
}

void StreamLog::add_found(const FoundSegment& found, OffsetOf offset_of) {
  const auto offset = offset_of(found.first_header);
  const uint64_t follows = stretches_.empty() ? 0 : stretches_.back().end();
  stretches_.push_back(
      {.segment = found.number,
       .count = found.count,
       .first_offset = offset >= found.first_ordinal ? *offset - found.first_ordinal : follows,
       .first_ms = offset ? found.first_ms : found.last_ms,
       .last_ms = found.last_ms,
       .bytes = std::max(found.bytes, found.body_bytes),
       .body_bytes = found.body_bytes});
}

/// A node of a cluster may have kept records that its next leader never had, and whose offsets that
/// leader gave again. Nobody has seen those records, so the later segment has the offsets.
void StreamLog::number_stretches() {
  for (size_t i = stretches_.size(); i-- > 1;) {
    Stretch& earlier = stretches_[i - 1];
    const uint64_t end = std::min(earlier.end(), stretches_[i].first_offset);
    earlier.first_offset = std::min(earlier.first_offset, end);
    earlier.count = static_cast<uint32_t>(end - earlier.first_offset);
  }
  uint64_t before = 0;
  for (Stretch& stretch : stretches_) {
    stretch.before = std::exchange(before, before + stretch.count);
    bytes_ += stretch.bytes;
    body_bytes_ += stretch.body_bytes;
    skip_to(stretch.end());
  }
}

std::unique_ptr<MessageLog> StreamLog::release() {
  stretches_.clear();
  bytes_ = body_bytes_ = 0;
  return std::move(log_);
}

// -- Offsets

/// Returns the stretch that has this offset, or else the next one.
const StreamLog::Stretch* StreamLog::stretch_from(uint64_t offset) const {
  if (stretches_.empty() || offset >= stretches_.back().end()) return nullptr;
  if (offset >= stretches_.back().first_offset) return &stretches_.back();
  return &*std::ranges::upper_bound(stretches_, offset, {}, &Stretch::end);
}

uint64_t StreamLog::count_from(uint64_t offset) const {
  const Stretch* stretch = stretch_from(offset);
  if (!stretch) return 0;
  const uint64_t passed = stretch->before + offset - std::min(offset, stretch->first_offset);
  return stretches_.back().before + stretches_.back().count - passed;
}

uint64_t StreamLog::offset_of_last(uint64_t count) const {
  if (count == 0) return next_offset_;
  if (count >= count_from(0)) return first_offset();
  const uint64_t index = stretches_.back().before + stretches_.back().count - count;
  const Stretch& stretch = *--std::ranges::upper_bound(stretches_, index, {}, &Stretch::before);
  return stretch.first_offset + (index - stretch.before);
}

uint64_t StreamLog::offset_near(uint64_t time_ms) const {
  const auto stretch = std::ranges::lower_bound(stretches_, time_ms, {}, &Stretch::last_ms);
  return stretch == stretches_.end() ? next_offset_ : stretch->first_offset;
}

// -- Appending and dropping

Result<Position> StreamLog::append(const RecordParts& parts, uint32_t segment_bytes) {
  LogState& log = *log_->state_;
  log.stream_segment_bytes = segment_bytes;
  auto position = log.writer.append(parts);
  if (!position) return position;
  log.active = true;
  Stretch* last = stretches_.empty() ? nullptr : &stretches_.back();
  const uint64_t time_ms = std::max(parts.published_ms, last ? last->last_ms : 0);
  if (position->ordinal == 0) {
    last = &stretches_.emplace_back(Stretch{.segment = position->segment,
                                            .first_offset = next_offset_,
                                            .before = last ? last->before + last->count : 0,
                                            .first_ms = time_ms});
  }
  const uint64_t bytes =
      log.segments.back()->end - position->offset + (parts.body.in_file() ? parts.body.size() : 0);
  ++last->count;
  ++next_offset_;
  last->last_ms = time_ms;
  last->bytes += bytes;
  bytes_ += bytes;
  last->body_bytes += parts.body.size();
  body_bytes_ += parts.body.size();
  return position;
}

void StreamLog::close_segment() { log_->state_->writer.seal_last(); }

void StreamLog::drop(size_t count) {
  LogState& log = *log_->state_;
  for (size_t i = 0; i < count; ++i, stretches_.pop_front()) {
    const Stretch& oldest = stretches_.front();
    bytes_ -= oldest.bytes;
    body_bytes_ -= oldest.body_bytes;
    const Segment* segment = log.find(oldest.segment);
    if (!segment) continue;
    log.fresh_count -= std::min<uint64_t>(log.fresh_count, segment->count - segment->gone_count);
    log.fresh_bytes -= std::min(log.fresh_bytes, oldest.body_bytes);
    log.settle({{segment->number, 0, 0}, segment->count});
  }
  if (count > 1) log.writer.defer_removals();
  log.list_lazy();
}

// -- Reading

Fetch StreamLog::next(StreamCursor& cursor, uint64_t end, StreamRecord& out) {
  while (cursor.offset < end) {
    const Stretch* stretch = stretch_from(cursor.offset);
    cursor.offset = std::max(cursor.offset, std::min(end, stretch ? stretch->first_offset : end));
    if (cursor.offset == end) break;
    LogState& log = *log_->state_;
    Segment* segment = log.find(stretch->segment);
    const auto ordinal = static_cast<uint32_t>(cursor.offset - stretch->first_offset);
    Fetch fetch = Fetch::none;
    if (segment && cursor.from_ms <= stretch->last_ms) {
      fetch = cursor.place.segment == segment->number ? Fetch::ok
                                                      : find_place(cursor, *segment, ordinal);
    }
    if (fetch == Fetch::ok) fetch = log.reader.read_on(*segment, cursor, ordinal, out);
    if (fetch == Fetch::pending) return fetch;
    out.offset = stretch->first_offset + out.position.ordinal;
    const uint64_t stop = std::min(stretch->end(), end);
    if (fetch == Fetch::ok && out.offset < stop) {
      cursor.offset = out.offset + 1;
      return fetch;
    }
    if (fetch == Fetch::ok) cursor.place = out.position;  // It comes again once it is below `end`.
    cursor.offset = stop;
  }
  return Fetch::none;
}

/// Sets the cursor's place to the start of a record at or shortly before the wanted one.
Fetch StreamLog::find_place(StreamCursor& cursor, Segment& segment, uint32_t ordinal) {
  const auto go_to = [&](uint32_t first, uint32_t offset) {
    cursor.place = {segment.number, first, offset};
    cursor.seek.reset();
    return Fetch::ok;
  };
  const auto behind = std::ranges::partition_point(segment.chunks, [&](const Chunk* chunk) {
    return chunk->first_ordinal <= ordinal || load_head(chunk->data).published_ms < cursor.from_ms;
  });
  if (behind != segment.chunks.begin()) return go_to(behind[-1]->first_ordinal, behind[-1]->start);
  const bool wants_first = ordinal == 0 && cursor.from_ms <= stretch_from(cursor.offset)->first_ms;
  if (wants_first || segment.published_offset <= StreamSeek::kProbeBytes)
    return go_to(0, kFileHeaderBytes);
  if (cursor.seek && cursor.seek->segment == segment.number) {
    if (!cursor.seek->finished) return Fetch::pending;
    return go_to(cursor.seek->found.ordinal, cursor.seek->found.offset);
  }
  LogReadings& readings = segment.log->readings;
  const auto is_seek = [](const auto& one) { return one->kind == LogReading::Kind::seek; };
  if (std::ranges::count_if(readings.pending(), is_seek) < kSeeksAtOnce) {
    cursor.seek = std::make_shared<StreamSeek>(segment, ordinal, cursor.from_ms);
    readings.start(cursor.seek);
  }
  return Fetch::pending;
}

Fetch LogReader::read_on(Segment& segment, StreamCursor& cursor, uint32_t ordinal, Fetched& out) {
  log_.active = true;
  windows_.expect((cursor.expected + uint64_t{1}) * (segment.end / segment.count));
  for (Position& at = cursor.place; at.ordinal < segment.count;) {
    const Position here = at;
    LocatedRecord found;
    Fetch fetch = windows_.locate(segment, at.ordinal, at.offset, Use::onward, found);
    if (fetch == Fetch::pending || (fetch == Fetch::none && segment.compaction))
      return Fetch::pending;
    if (fetch == Fetch::none) {
      if (at.offset >= segment.published_offset) break;
      if (pass_gap(segment, at.ordinal, at.offset) == Fetch::pending) return Fetch::pending;
      if (const uint32_t lost = lose_fresh(segment, here.ordinal, at.ordinal); lost > 0)
        log_.report_damage(segment, here.offset, lost);
      continue;
    }
    const RecordHead& head = found.head;
    const bool is_wanted = head.kind != RecordKind::skip && at.ordinal >= ordinal &&
                           head.published_ms >= cursor.from_ms && !segment.is_gone(at.ordinal);
    if (is_wanted) {
      fill(segment, at.ordinal, at.offset, found, out);
      if (out.record.body.in_file()) [[unlikely]]
        fetch = log_.bodies->check(here);
      if (fetch == Fetch::pending) return fetch;
      if (fetch == Fetch::none && take_fresh(here, 0)) log_.settle({here, 1});
    }
    at.ordinal += head.covered_ordinals();
    at.offset += head.covered_bytes();
    if (is_wanted && fetch == Fetch::ok) return fetch;
  }
  return Fetch::none;
}

}  // namespace tarry
