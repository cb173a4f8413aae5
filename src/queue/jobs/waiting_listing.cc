#include "queue/jobs/waiting_listing.h"

#include <algorithm>

#include "queue/failures/frameworks.h"
#include "queue/jobs/waiting_action.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/route.h"

namespace tarry {
namespace {

constexpr size_t kListedPerTurn = 256;
constexpr uint64_t kListedBytesPerTurn = 1 << 20;
constexpr uint64_t kListedPerPart = 1000;
constexpr size_t kHistogramRows = 60;
constexpr size_t kSearchedAtOnce = 8192;
constexpr size_t kPickedFrom = 256;  // Few entries share a millisecond.

}  // namespace

void copy_wait(const DueEntry& entry, WaitingMessage& message) {
  message.due_ms = entry.due_ms;
  message.expires = kind_of(entry) == DueKind::expire_waiting;
  message.halted = is_halted(entry);
  message.planned = entry.planned;
  message.rejected_ms = delay_start_ms(entry);
  message.delivery_count = entry.counter;
}

void copy_content(const RecordView& record, uint64_t payload_bytes, WaitingMessage& message) {
  const RouteParts names = split_route(record.route);
  message.exchange = names.exchange;
  message.routing_key = names.routing_key;
  message.header = as_text(without_hidden_headers(record.header));
  message.task = task_name(record);
  message.body_bytes = record.body.size();
  const uint64_t shown = std::min<uint64_t>(payload_bytes, record.body.size());
  message.body = as_text(record.body.bytes()).substr(0, shown);
  if (!record.body.in_file() || shown == 0) return;
  message.body.resize(shown);
  message.body_file = record.body.file().shared_from_this();
}

PeerError unreadable_waiting_error() {
  return PeerError::soft(506, "some waiting messages could not be read from the disk; try again");
}

WaitingListing::WaitingListing(const QueueParts& parts, WaitingQuery query,
                               std::function<void(WaitingPage)> done)
    : QueueJob(parts.queue, parts.lanes),
      parts_(parts),
      query_(query),
      done_(std::move(done)),
      payload_bytes_(query.from ? query.from->payload_bytes : 0) {}

bool WaitingListing::step() {
  if (advance()) return true;
  WaitingPage refusal;
  refusal.error = stalled_by_disk();
  if (!refusal.error) return false;
  done_(std::move(refusal));
  return true;
}

bool WaitingListing::advance() {
  Companion* companion = parts_.waiting.companion();
  for (;;) {
    switch (state_) {
      case State::start:
        if (query_.from) {
          state_ = State::read;
          if (companion) scan_part({query_.from->due_ms, query_.from->sequence}, 0, query_.count);
          break;
        }
        state_ = State::barrier;
        if (companion && companion->stale() > 0 && !query_.id && !lanes_.disk_error()) tidy();
        break;
      case State::barrier:
        if (!sees_latest_rejections(parts_.waiting)) return false;
        state_ = companion && query_.due_before_ms ? State::count : State::place;
        break;
      case State::count: {
        // The bound lies inside a bucket of the histogram, so that bucket is scanned.
        const auto below = companion->histogram().below(*query_.due_before_ms);
        page_.matching = below.before;
        after_scan_ = State::place;
        scan({below.start_ms, 0}, 0, below.count);
        break;
      }
      case State::tidy:
      case State::scanning:
        return false;
      case State::place: {
        for (const DueFound& found : found_)
          page_.matching += found.entry.due_ms < *query_.due_before_ms ? 1 : 0;
        found_.clear();
        const uint64_t total = companion ? companion->histogram().count() : 0;
        page_.total = total;
        page_.matching = query_.due_before_ms ? std::min(page_.matching, total) : total;
        if (query_.id && total > 0) {
          after_scan_ = State::pick;
          scan({asks_by_message_id() ? 0 : query_.id->due_ms, 0}, 0, kPickedFrom);
          break;
        }
        after_scan_ = state_ = State::read;
        if (query_.id || query_.offset >= page_.matching || query_.count == 0) break;
        const auto place = companion->histogram().find(query_.offset);
        scan_part({place.due_ms, 0}, place.skip,
                  std::min({query_.count, kWaitingPageMax, page_.matching - query_.offset}));
        break;
      }
      case State::pick:
        pick();
        break;
      case State::read:
        if (!read_some()) return false;
        finish();
        return true;
    }
  }
}

/// The histogram counts the entries of withdrawn messages, which would leave gaps in the pages.
void WaitingListing::tidy() {
  state_ = State::tidy;
  const auto done = [this, alive = weak_from_this()](const WaitingOutcome&) {
    if (alive.expired()) return;
    state_ = State::barrier;
    again();
  };
  parts_.jobs.start(std::make_shared<WaitingAction>(parts_, WaitingOrder{WaitingAct::tidy}, done));
}

void WaitingListing::scan_part(DueKey from, uint64_t skip, uint64_t count) {
  wanted_ = count;
  // The entry after the part tells where the next one begins.
  scan(from, skip, query_.part_bytes ? std::min(count, kListedPerPart + 1) : count);
}

void WaitingListing::scan(DueKey from, uint64_t skip, uint64_t count) {
  state_ = State::scanning;
  parts_.waiting.companion()->scan(
      from, skip, count, [this, alive = weak_from_this()](std::vector<DueFound> found, bool whole) {
        if (alive.expired()) return;
        found_ = std::move(found);
        whole_ = whole_ && whole;
        state_ = after_scan_;
        again();
      });
}

/// Finds the requested message among those that are due in its millisecond, or among all if its id
/// does not tell that.
void WaitingListing::pick() {
  const auto is_it = [&](const DueFound& one) {
    return waiting_id_of(one.entry) == *query_.id ||
           message_id_of(one.entry, queue_.id) == *query_.id;
  };
  const auto it = std::find_if(found_.begin(), found_.end(), is_it);
  if (it != found_.end()) {
    found_ = {*it};
    state_ = State::read;
  } else if (found_.size() >= kPickedFrom &&
             (asks_by_message_id() || found_.back().entry.due_ms == query_.id->due_ms)) {
    DueKey next = found_.back().key();
    ++next.sequence;
    scan(next, 0, asks_by_message_id() ? kSearchedAtOnce : kPickedFrom);
  } else {
    found_.clear();
    state_ = State::read;
  }
}

bool WaitingListing::read_some() {
  uint64_t bytes = 0;
  for (size_t n = 0; next_ < found_.size(); ++n) {
    if (n == kListedPerTurn || bytes >= kListedBytesPerTurn) {
      again();
      return false;
    }
    const DueFound& found = found_[next_];
    if (query_.from && query_.due_before_ms && found.entry.due_ms >= *query_.due_before_ms) break;
    if (query_.part_bytes && (part_bytes_ > *query_.part_bytes || next_ == kListedPerPart)) {
      page_.rest = query_;
      page_.rest->count = wanted_ - next_;
      page_.rest->from = {found.entry.due_ms, found.sequence, payload_bytes_};
      break;
    }
    Lane* lane = lanes_.find_live(found.entry.lane, found.entry.position);
    Fetched fetched;
    const Fetch fetch = lane ? lane->log->read(found.entry.position, fetched) : Fetch::none;
    if (fetch == Fetch::pending) return false;
    if (fetch == Fetch::ok) {
      bytes += fetched.record.body.size() + fetched.record.header.size();
      show(found, fetched, *lane);
    }
    ++next_;
  }
  return true;
}

void WaitingListing::show(const DueFound& found, const Fetched& fetched, Lane& lane) {
  const DueEntry& entry = found.entry;
  const RecordView& record = fetched.record;
  WaitingMessage message;
  message.id = waiting_id_of(entry).text();
  copy_wait(entry, message);
  const uint64_t shown = std::min<uint64_t>(query_.payload_bytes, record.body.size());
  copy_content(record, payload_bytes_ + shown <= kWaitingPayloadBytesMax ? shown : 0, message);
  payload_bytes_ += message.body.size();
  message.last_error = lane.log->park_error(entry.position);
  part_bytes_ += sizeof message + record.route.size() + message.header.size() +
                 message.body.size() + message.last_error.size();
  page_.messages.push_back(std::move(message));
}

void WaitingListing::finish() {
  if (!whole_) page_.error = unreadable_waiting_error();
  if (parts_.waiting.companion() && !query_.from) {
    page_.next_due_ms = parts_.waiting.companion()->next_due_ms();
    page_.last_due_ms = parts_.waiting.companion()->last_due_ms();
    page_.histogram = parts_.waiting.companion()->histogram().rows(kHistogramRows);
  }
  done_(std::move(page_));
}

void WaitingListing::queue_gone() {
  page_ = {};
  page_.error = queue_.gone_error();
  done_(std::move(page_));
}

}  // namespace tarry
