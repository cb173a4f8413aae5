// Parked records that recovery only counted, read from the ack log when they are asked for.
#include "storage/parked.h"

#include <algorithm>

#include "storage/log_state.h"
#include "storage/read_request.h"
#include "storage/store_impl.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint32_t kOrdinalsMax = 1u << 22;  // more than a segment has

}  // namespace

void ParkPlaces::set(uint32_t ordinal, uint32_t offset) {
  if (ordinal >= at_.size()) at_.resize(size_t{ordinal} + 1 + ordinal / 2);
  if (at_[ordinal] == 0) ++count_;
  at_[ordinal] = offset;
}

void ParkPlaces::erase(OrdinalRun run) {
  if (count_ == 0) return;
  const size_t end = std::min<size_t>(at_.size(), size_t{run.first} + run.count);
  for (size_t i = run.first; i < end; ++i) {
    if (at_[i] == 0) continue;
    at_[i] = 0;
    --count_;
  }
}

// -- Store's thread

std::string ParkedReading::run() {
  read = {};  // an earlier attempt may have failed halfway
  unreadable = 0;
  all_.clear();
  StreamReader ack_log(files_, kept_.base, true, kept_.ack_parts);
  StreamReader records(files_, kept_.base, false, kept_.record_parts);
  std::vector<std::byte> acks(kept_.ack_end);
  if (!ack_log.read(acks, 0)) return ack_log.failure();
  find_places(acks);
  if (kept_.live) {
    gather_live(acks, records);
  } else if (kept_.index) {
    gather(*kept_.index, acks, records);
  } else {
    std::vector<std::byte> footer(kHeadBytes + kept_.index_bytes + kTrailerBytes);
    if (!records.read(footer, kept_.records_end)) return records.failure();
    if (!check_record(footer, kept_.seed))
      return "the index in " + records.path() + " is damaged; a restart rebuilds it";
    gather(ByteSpan(footer).subspan(kHeadBytes, kept_.index_bytes), acks, records);
  }
  return records.failure();
}

/// The last park event of each record that is asked for. What ended a record's wait is no matter:
/// recovery has looked.
void ParkedReading::find_places(ByteSpan acks) {
  for (size_t i = 0; i < kept_.ack_parts.size(); ++i) {
    const bool last = i + 1 == kept_.ack_parts.size();
    const size_t end = std::min(acks.size(), last ? SIZE_MAX : kept_.ack_parts[i + 1].start);
    for (size_t at = kept_.ack_parts[i].start; at < end;) {
      const auto event = decode_event(acks.subspan(at, end - at), kept_.seed);
      if (!event) {
        ++at;  // damage: recovery has reported it
        continue;
      }
      if (event->kind == AckKind::park && kept_.ordinals.test(event->first))
        places_.set(event->first, static_cast<uint32_t>(at));
      at += event->bytes;
    }
  }
}

RecoveredPark ParkedReading::describe(uint32_t ordinal, uint32_t offset, const IndexRun& run,
                                      ByteSpan acks, StreamReader& records) {
  AckPark park;
  if (const uint32_t place = places_.get(ordinal)) {
    park = load_park(acks.data() + place);
    if (kept_.live) {
      RecoveredPark out = park_of(park, {segment, ordinal, park.offset}, run, UINT64_MAX,
                                  [](uint32_t, std::span<std::byte>) { return false; });
      out.body_bytes = park.body_bytes;
      return out;
    }
  } else {
    // Damaged since it was counted: when it is due is not known any more, but not later than this.
    ++unreadable;
    park.due_ms = kept_.last_due_ms;
    park.no_ttl = true;
  }
  return park_of(park, {segment, ordinal, offset}, run, kept_.queue_ttl_ms,
                 [&](uint32_t at, std::span<std::byte> out) {
                   return records.read_buffered(out, at, kept_.records_end);
                 });
}

void ParkedReading::gather(ByteSpan index_bytes, ByteSpan acks, StreamReader& records) {
  all_.reserve(kept_.count);
  IndexReader index(index_bytes);
  uint32_t ordinal = 0, offset = kFileHeaderBytes;
  while (auto run = index.next()) {
    const uint32_t end = ordinal + run->count;
    if (!run->skipped) {
      for (uint32_t i = kept_.ordinals.find(ordinal, end, true); i < end;
           i = kept_.ordinals.find(i + 1, end, true)) {
        const RecoveredPark park =
            describe(i, offset + (i - ordinal) * run->bytes, *run, acks, records);
        all_.push_back({park.ends_ms(kept_.queue_ttl_ms), park});
      }
    }
    offset += run->skipped ? run->bytes : run->count * run->bytes;
    ordinal = end;
  }
  take_first();
}

/// The segment may be open, so that there is no index: offsets are looked up when records are read.
void ParkedReading::gather_live(ByteSpan acks, StreamReader& records) {
  all_.reserve(kept_.count);
  for (uint32_t i = kept_.ordinals.find(0, kOrdinalsMax, true); i < kOrdinalsMax;
       i = kept_.ordinals.find(i + 1, kOrdinalsMax, true)) {
    const RecoveredPark park = describe(i, 0, {}, acks, records);
    all_.push_back({park.due_ms, park});
  }
  take_first();
}

void ParkedReading::take_first() {
  const size_t taken = std::min(at_most_, all_.size());
  const auto middle = all_.begin() + static_cast<ptrdiff_t>(taken);
  if (middle != all_.end()) {
    std::nth_element(all_.begin(), middle, all_.end());
    read.next_ms = middle->ends_ms;
  }
  std::sort(all_.begin(), middle);
  read.records.reserve(taken);
  for (auto one = all_.begin(); one != middle; ++one) read.records.push_back(one->park);
  read.left = all_.size() - taken;
}

// -- Shard

void ParkedReading::finish() { log->parked_read(*this); }

bool LogState::keep_parked(uint32_t number, std::span<const uint32_t> ordinals,
                           uint64_t last_due_ms) {
  Segment* segment = find(number);
  if (!segment || !writes_events() || destroyed) return false;
  if (segment->parked && !segment->parked->live) return false;
  if (!segment->parked) {
    segment->parked = std::make_unique<ParkedKept>();
    segment->parked->live = true;
    segment->parked->base = segment_base_name(options.directory, number);
    segment->parked->seed = segment->files->seed();
  }
  ParkedKept& kept = *segment->parked;
  kept.last_due_ms = std::max(kept.last_due_ms, last_due_ms);
  for (const uint32_t ordinal : ordinals) kept.ordinals.set(ordinal);
  kept.count += static_cast<uint32_t>(ordinals.size());
  return true;
}

void LogState::read_parked(uint32_t number, size_t at_most, std::function<void(ParkedRead)> done) {
  Segment* segment = find(number);
  if (segment && segment->parked && segment->parked->live) {
    // The end comes first: a part that begins afterwards holds nothing below it.
    segment->parked->ack_end = static_cast<uint32_t>(segment->files->acks().durable_end());
    segment->parked->ack_parts = segment->files->acks().parts();
  }
  auto work = std::make_shared<ParkedReading>(
      shard_.impl().files, segment && segment->parked ? *segment->parked : ParkedKept{}, at_most);
  work->log = this;
  work->segment = number;
  work->done = std::move(done);
  parked_readings_.push_back(work);
  if (segment && segment->parked) return start_reading(work);
  shard_.shard().post([work] {  // purged meanwhile
    if (work->log) work->finish();
  });
}

void LogState::parked_read(ParkedReading& work) {
  std::erase_if(parked_readings_, [&](const auto& one) { return one.get() == &work; });
  Segment* segment = find(work.segment);
  ParkedRead read = std::move(work.read);
  if (!segment || !segment->parked || work.outdated) {
    read = {};
  } else {
    for (RecoveredPark& park : read.records) {
      segment->parked->ordinals.reset(park.position.ordinal);
      park.counter = std::max(park.counter, segment->counters.get(park.position.ordinal));
    }
    segment->parked->count = static_cast<uint32_t>(read.left);
    if (read.left == 0) {
      segment->parked.reset();
      if (segment->all_gone()) shard_.list_sweep(*this);
    }
  }
  if (work.unreadable > 0) {
    ++damaged;
    log_for("storage")->error(
        "{}: the ack log of segment {:08x} of {} is damaged by now: when {} waiting messages are "
        "due is not known",
        options.label, work.segment, options.directory, work.unreadable);
  }
  work.done(std::move(read));
}

bool MessageLog::keep_parked(uint32_t segment, std::span<const uint32_t> ordinals,
                             uint64_t last_due_ms) {
  return state_->keep_parked(segment, ordinals, last_due_ms);
}
void MessageLog::read_parked(uint32_t segment, size_t at_most,
                             std::function<void(ParkedRead)> done) {
  state_->read_parked(segment, at_most, std::move(done));
}

}  // namespace tarry
