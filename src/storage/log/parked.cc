// Parked records that recovery only counted, read from the ack log when they are asked for.
#include "storage/log/parked.h"

#include <algorithm>
#include <array>

#include "storage/log/ack_replay.h"
#include "storage/log/log_state.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint32_t kOrdinalsMax = 1u << 22;  // more than a segment has

/// Reads the parked records of a segment whose waits end first.
class ParkedReading final : public LogReading {
 public:
  using Done = std::function<void(ParkedRead)>;
  ParkedReading(uint32_t number, ParkedKept kept, size_t at_most, std::vector<bool> chosen,
                Done done)
      : LogReading(Kind::parked, number),
        kept_(std::move(kept)),
        at_most_(at_most),
        chosen_(std::move(chosen)),
        done_(std::move(done)) {}

  static void begin(LogContext& log, uint32_t number, size_t at_most, std::vector<bool> chosen,
                    Done done) {
    Segment* found = log.find(number);
    ParkedKept* kept = found ? found->parked.get() : nullptr;  // null if it was purged meanwhile
    if (kept && kept->live) kept->ack_end = found->files->acks().durable_end();
    auto work = std::make_shared<ParkedReading>(number, kept ? *kept : ParkedKept{}, at_most,
                                                std::move(chosen), std::move(done));
    if (kept) work->ack_replacements = found->ack_replacements;
    log.readings.start(std::move(work), kept == nullptr);
  }

  std::string run() override {
    read_ = {};  // an earlier attempt may have failed halfway
    unreadable_ = 0;
    StreamReader ack_log = kept_.files->acks().snapshot();
    StreamReader records = kept_.files->records().snapshot();
    std::vector<Wanted> wanted;
    if (kept_.live) {
      wanted = list_live(find_places(ack_log));
    } else if (kept_.index) {
      wanted = list_indexed(*kept_.index, find_places(ack_log));
    } else {
      std::vector<std::byte> footer(kHeadBytes + kept_.index_bytes + kTrailerBytes);
      if (!records.read(footer, kept_.records_end)) return records.failure();
      if (!check_record(footer, kept_.files->seed()))
        return "the index in " + records.path() + " is damaged; a restart rebuilds it";
      wanted = list_indexed(ByteSpan(footer).subspan(kHeadBytes, kept_.index_bytes),
                            find_places(ack_log));
    }
    if (!ack_log.error()) take_earliest(std::move(wanted), ack_log, records);
    return ack_log.error() ? ack_log.failure() : records.failure();
  }

  void finish(LogContext& log, Segment* current) override {
    if (acks_replaced) return begin(log, segment, at_most_, chosen_, std::move(done_));
    if (!current || !current->parked) {
      read_ = {};
      unreadable_ = 0;  // the journal has forgotten a removed segment
    } else {
      for (const RecoveredPark& park : read_.records)
        current->parked->ordinals.reset(park.position.ordinal);
      current->parked->count = static_cast<uint32_t>(read_.left);
      if (read_.left == 0) {
        current->parked.reset();
        if (current->all_gone()) log.list_sweep();
        log.list_lazy();
      }
    }
    if (unreadable_ > 0) {
      ++log.damaged;
      log_for("storage")->error(
          "{}: the ack log of segment {:08x} of {} has become damaged; the due times of {} "
          "waiting messages are unknown",
          log.options.label(), segment, log.place.directory(), unreadable_);
    }
    done_(std::move(read_));
  }

 private:
  /// A record to describe. `place` is that of its park event, or 0 if the event is damaged.
  struct Wanted {
    uint64_t place;
    uint32_t ordinal, offset, body_bytes;
  };
  struct Found {
    uint64_t ends_ms;
    RecoveredPark park;
    bool operator<(const Found& other) const {
      return ends_ms != other.ends_ms ? ends_ms < other.ends_ms
                                      : park.position.ordinal < other.park.position.ordinal;
    }
  };

  /// The last park event of each record that is asked for. What ended a record's wait is no matter:
  /// recovery has looked.
  EventPlaces find_places(StreamReader& ack_log) const {
    EventPlaces places;
    AckScan scan;
    scan.on_event = [&](const AckEvent& event, uint64_t at) {
      if (event.kind == AckKind::park && kept_.ordinals.test(event.first))
        places.set(event.first, at);
    };
    (void)scan.run(ack_log, kept_.ack_end, kept_.files->seed());  // The reader keeps any error.
    return places;
  }

  RecoveredPark describe(const Wanted& wanted, StreamReader& ack_log, StreamReader& records) {
    const auto [place, ordinal, offset, body_bytes] = wanted;
    IndexRun run{};
    run.body_bytes = body_bytes;
    AckPark park;
    std::array<std::byte, kParkFixedBytes> event{};
    if (place != 0 && ack_log.read_buffered(event, place, kept_.ack_end)) {
      park = load_park(event.data());
      if (kept_.live) {
        RecoveredPark out = park_of(park, {segment, ordinal, park.offset}, run, UINT64_MAX,
                                    [](uint32_t, std::span<std::byte>) { return false; });
        out.body_bytes = park.body_bytes;
        return out;
      }
    } else {
      // Damaged since it was counted: when it is due is not known any more, but not later than
      // this.
      ++unreadable_;
      park.due_ms = kept_.last_due_ms;
      park.no_ttl = true;
    }
    return park_of(park, {segment, ordinal, offset}, run, kept_.queue_ttl_ms,
                   [&](uint32_t at, std::span<std::byte> out) {
                     return records.read_buffered(out, at, kept_.records_end);
                   });
  }

  std::vector<Wanted> list_indexed(ByteSpan index_bytes, const EventPlaces& places) const {
    std::vector<Wanted> wanted;
    wanted.reserve(kept_.count);
    IndexReader index(index_bytes);
    uint32_t ordinal = 0, offset = kFileHeaderBytes;
    while (auto run = index.next()) {
      const uint32_t end = ordinal + run->count;
      if (!run->skipped) {
        for (uint32_t i = kept_.ordinals.find(ordinal, end, true); i < end;
             i = kept_.ordinals.find(i + 1, end, true)) {
          wanted.push_back(
              {places.get(i), i, offset + (i - ordinal) * run->bytes, run->body_bytes});
        }
      }
      offset += run->skipped ? run->bytes : run->count * run->bytes;
      ordinal = end;
    }
    return wanted;
  }

  /// The segment may be open, so that there is no index: offsets are looked up when records are
  /// read.
  std::vector<Wanted> list_live(const EventPlaces& places) const {
    std::vector<Wanted> wanted;
    wanted.reserve(kept_.count);
    for (uint32_t i = kept_.ordinals.find(0, kOrdinalsMax, true); i < kOrdinalsMax;
         i = kept_.ordinals.find(i + 1, kOrdinalsMax, true)) {
      wanted.push_back({places.get(i), i, 0, 0});
    }
    return wanted;
  }

  void take_earliest(std::vector<Wanted> wanted, StreamReader& ack_log, StreamReader& records) {
    if (!std::ranges::is_sorted(wanted, {}, &Wanted::place))
      std::ranges::sort(wanted, {}, &Wanted::place);
    const size_t taken = std::min(at_most_, wanted.size());
    std::vector<Found> earliest;
    const size_t held_max = taken + taken / 2 + 1;
    earliest.reserve(held_max);
    std::optional<Found> next;  // the earliest chosen one that is left for a later read
    const auto drop_latest = [&] {
      const auto cut = earliest.begin() + static_cast<ptrdiff_t>(taken);
      std::nth_element(earliest.begin(), cut, earliest.end());
      next = *cut;
      earliest.erase(cut, earliest.end());
    };
    for (const Wanted& one : wanted) {
      const RecoveredPark park = describe(one, ack_log, records);
      const Found found{kept_.live ? park.due_ms : park.ends_ms(kept_.queue_ttl_ms), park};
      if (!chosen_.empty() && (one.ordinal >= chosen_.size() || !chosen_[one.ordinal])) {
        read_.next_ms = std::min(read_.next_ms, found.ends_ms);
        continue;
      }
      if (!next || found < *next) earliest.push_back(found);
      if (earliest.size() == held_max) drop_latest();
    }
    if (earliest.size() > taken) drop_latest();
    std::sort(earliest.begin(), earliest.end());
    read_.records.reserve(earliest.size());
    for (const Found& found : earliest) read_.records.push_back(found.park);
    if (next) read_.next_chosen_ms = next->ends_ms;
    read_.next_ms = std::min(read_.next_ms, read_.next_chosen_ms);
    read_.left = wanted.size() - earliest.size();
  }

  const ParkedKept kept_;
  const size_t at_most_;
  const std::vector<bool> chosen_;
  Done done_;
  ParkedRead read_;
  uint32_t unreadable_ = 0;  // their events are damaged by now
};

}  // namespace

bool MessageLog::keep_parked(uint32_t number, std::span<const uint32_t> ordinals,
                             uint64_t last_due_ms) {
  Segment* segment = state_->find(number);
  if (!segment || !state_->writes_events()) return false;
  if (segment->parked && !segment->parked->live) return false;
  // The event of a record that is gone may not have been written, or not have survived a rewrite.
  if (std::ranges::any_of(ordinals, [&](uint32_t i) { return segment->is_gone(i); })) return false;
  if (!segment->parked) {
    segment->parked = std::make_unique<ParkedKept>();
    segment->parked->live = true;
    segment->parked->files = segment->files;
  }
  ParkedKept& kept = *segment->parked;
  kept.last_due_ms = std::max(kept.last_due_ms, last_due_ms);
  for (const uint32_t ordinal : ordinals) kept.ordinals.set(ordinal);
  kept.count += static_cast<uint32_t>(ordinals.size());
  return true;
}

void MessageLog::read_parked(uint32_t segment, size_t at_most, std::function<void(ParkedRead)> done,
                             std::vector<bool> chosen) {
  ParkedReading::begin(*state_, segment, at_most, std::move(chosen), std::move(done));
}

}  // namespace tarry
