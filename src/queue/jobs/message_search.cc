#include "queue/jobs/message_search.h"

#include <map>
#include <utility>

#include "queue/failures/attempt_history.h"
#include "queue/jobs/message_match.h"
#include "queue/jobs/waiting_listing.h"
#include "queue/moving/recorded_state.h"
#include "queue/retries/verdict.h"

namespace tarry {
namespace {

/// Each scan looks at all entries that are in memory, so few large ones are cheaper.
constexpr size_t kSearchScanCount = 8192;

/// Goes through the states in the order of the list, and keeps the places of the first matches.
/// Then it reads those.
class MessageSearch final : public QueueJob, public RecordWalk::Visitor {
 public:
  MessageSearch(const QueueParts& parts, SearchQuery query, std::function<void(SearchResult)> done)
      : QueueJob(parts.queue, parts.lanes),
        parts_(parts),
        query_(std::move(query)),
        done_(std::move(done)) {}

  bool step() override {
    if (!scanning_ && query_.cancelled && query_.cancelled()) {
      result_.error = PeerError::soft(506, "the search was cancelled");
    } else if (!advance()) {
      result_.error = stalled_by_disk();
      if (!result_.error) return false;
    }
    queue_.schedule();  // Other jobs may wait for their turn to scan.
    result_.left = matcher_.left();
    result_.spared.large_bodies = matcher_.large_bodies();
    done_(std::move(result_));
    return true;
  }
  void queue_gone() override {
    result_.error = queue_.gone_error();
    done_(std::move(result_));
  }
  bool scans() const override { return stage_ == Stage::scan; }
  bool holds_scan() const override { return scanning_; }

 private:
  using Next = RecordWalk::Next;
  enum class Stage : uint8_t { dead, ready, barrier, sieve, scan, read };

  bool advance() {
    for (; stage_ <= Stage::ready; stage_ = stage_ == Stage::dead ? Stage::ready : Stage::barrier) {
      if (is_wanted(walked_state()) && !walk_.advance(parts_, *this)) {
        if (walk_.has_moved()) note_progress();
        return false;
      }
      walk_ = {};
    }
    if (stage_ == Stage::barrier && !begin_waiting()) return false;
    if (stage_ == Stage::sieve) {
      if (sieve_ && !sieve_->advance()) {
        if (sieve_->has_moved()) note_progress();
        return false;
      }
      const bool may_spare =
          query_.act == WaitingAct::redeliver && queue_.figures()[Figure::halted] > 0;
      counts_entries_ = query_.counts && (query_.counts_last_attempts || may_spare ||
                                          has_entry_conditions(query_.filter));
      if (query_.counts && !counts_entries_) {
        result_.counts.planned = sieve_ ? sieve_->planned() : 0;
        result_.counts.waiting =
            sieve_ ? sieve_->left() - sieve_->planned() : parts_.waiting.count();
      }
      // The next step comes only when no other job holds a scan.
      stage_ = Stage::scan;
      again();
      return false;
    }
    if (stage_ == Stage::scan && !scan_waiting()) return false;
    return read_page();
  }

  // -- The page

  /// One more than fits shows that there is a next page.
  bool is_full() const { return page_.size() > query_.limit || query_.limit == 0; }
  bool is_wanted(MessageState state) const {
    const MessageFilter& filter = query_.filter;
    const bool allowed = filter.allows(state) || (state == MessageState::ready && names_unacked_) ||
                         (state == MessageState::waiting && filter.allows(MessageState::planned));
    if (!allowed || (query_.after && query_.after->state > state)) return false;
    if (state != letter_state(queue_) && (queue_.is_trash() || filter.reason ||
                                          (filter.queue && *filter.queue != queue_.identity.name)))
      return false;
    return query_.counts || !is_full() || (!page_.empty() && page_.rbegin()->first.state >= state);
  }
  MessageKey key_of(MessageState state, uint64_t time_ms, uint8_t lane, const Position& at) const {
    return {state, time_ms, {queue_.id.value, lane, at.segment, at.ordinal}};
  }
  void keep(const MessageKey& key, const DueEntry& place) {
    if (query_.limit == 0 || (is_full() && page_.rbegin()->first < key)) return;
    page_.emplace(key, place);
    if (page_.size() > query_.limit + 1) page_.erase(std::prev(page_.end()));
  }

  // -- Dead letters and ready messages

  MessageState walked_state() const {
    return stage_ == Stage::dead ? letter_state(queue_) : MessageState::ready;
  }

  Next enter(const SegmentView& segment) override {
    if (stage_ == Stage::dead && (!segment.may_hold_letters() || !keeps_dead_letters(queue_)))
      return Next::segment;
    entered_ = true;
    return Next::record;
  }

  /// Returns true if the page has enough messages that are newer than any in this segment.
  bool has_newer(uint8_t lane, uint32_t segment) const {
    size_t newer = 0;
    for (const auto& [key, place] : page_)
      newer += key.state < walked_state() || (key.id.lane == lane && key.id.segment > segment);
    return query_.limit == 0 || newer > query_.limit;
  }

  Next visit(Lane& lane, const SegmentView& segment, const Position& position,
             Standing standing) override {
    if (std::exchange(entered_, false)) only_counts_ = has_newer(lane.number, position.segment);
    if (only_counts_ && !query_.counts) return Next::lane;
    const MessageState state = walked_state();
    if (standing == Standing::waiting || standing == Standing::planned ||
        (standing == Standing::dying && state == MessageState::dead))
      return Next::record;
    const bool is_out = standing == Standing::out;
    if (is_out ? !query_.with_unacked : state == MessageState::ready && !allows_ready_)
      return Next::record;
    if (lane.is_erased(position)) return Next::record;
    const Fetch fetch = matcher_.match(lane, segment, position, state, !only_counts_);
    if (fetch != Fetch::ok) return fetch == Fetch::pending ? Next::wait : Next::record;
    if (!only_counts_) {
      const Fetched& fetched = matcher_.facts().fetched;
      const MessageKey key = key_of(state, fetched.record.published_ms, lane.number, position);
      // The rest of the segment is newer still.
      if (query_.after && !(*query_.after < key)) return Next::segment;
      keep(key, {.position = fetched.position, .lane = lane.number});
    }
    count(lane.number, is_out);
    return Next::record;
  }

  void count(uint8_t lane, bool is_out) {
    const MessageState state = walked_state();
    if (query_.act == WaitingAct::redeliver && leaves_duplicates(queue_, lane, query_.filter)) {
      ++result_.spared.duplicates;
    } else if (state == MessageState::ready && is_out && (names_unacked_ || query_.act)) {
      ++result_.counts.unacked;
    } else if (state == MessageState::dead && is_out && query_.act) {
      ++result_.spared.letters_out;
    } else {
      ++result_.counts.of(state);
      if (state == MessageState::dead && query_.counts)
        count_target(result_.origins, std::string(matcher_.origin()));
    }
  }

  // -- Waiting messages

  bool begin_waiting() {
    if (!parts_.waiting.companion() || !is_wanted(MessageState::waiting)) {
      stage_ = Stage::read;
      return true;
    }
    if (!sees_latest_rejections(parts_.waiting)) return false;
    last_sequence_ = parts_.waiting.companion()->last_sequence();
    if (query_.after && query_.after->state == MessageState::waiting) {
      // To sieve them all again for each page would make a long export take for ever.
      from_.due_ms = query_.after->time_ms;
    } else if (!matcher_.entry_decides()) {
      sieve_.emplace(parts_, matcher_);
    }
    stage_ = Stage::sieve;
    return true;
  }

  /// Returns true if no entry from this due time on is needed.
  bool ends_before(uint64_t due_ms) const {
    if (sieve_ && sieve_->left() == 0) return true;
    return !counts_entries_ && is_full() &&
           (page_.empty() || page_.rbegin()->first < MessageKey{MessageState::waiting, due_ms, {}});
  }

  bool scan_waiting() {
    if (scanning_) return false;
    for (; next_ < found_.size() && !ends_before(found_[next_].entry.due_ms); ++next_) {
      if (!parts_.work.may_step() || see(found_[next_]) == Fetch::pending) return false;
      note_progress();
    }
    if (ended_ || next_ < found_.size() || ends_before(from_.due_ms)) {
      stage_ = Stage::read;
      return true;
    }
    scanning_ = true;
    const bool all_match = matcher_.entry_decides() && !has_entry_conditions(query_.filter);
    const size_t count = all_match && !counts_entries_ ? query_.limit + 2 : kSearchScanCount;
    parts_.waiting.companion()->scan(
        from_, 0, count,
        [this, alive = weak_from_this()](std::vector<DueFound> found, bool whole) {
          if (!alive.expired()) take_scan(std::move(found), whole);
        },
        sieve_ ? sieve_->choice() : nullptr);
    parts_.work.count_steps(kSearchScanCount);
    return false;
  }

  void take_scan(std::vector<DueFound> found, bool whole) {
    if (!whole) result_.error = unreadable_waiting_error();
    found_ = std::move(found);
    next_ = 0;
    scanning_ = false;
    ended_ = found_.empty() || !whole;
    if (!ended_) from_ = {found_.back().entry.due_ms, found_.back().sequence + 1};
    again();
  }

  Fetch see(const DueFound& found) {
    const DueEntry& entry = found.entry;
    const MessageKey key = key_of(MessageState::waiting, entry.due_ms, entry.lane, entry.position);
    if (found.sequence > last_sequence_ || (sieve_ && !sieve_->take(entry)) ||
        parts_.waiting.is_stale(entry) || !entry_matches(query_.filter, entry) ||
        (query_.after && !(*query_.after < key)))
      return Fetch::none;
    if (!sieve_ && (entry.planned || !matcher_.entry_decides())) {
      Lane& lane = lanes_.at(entry.lane);
      const auto segment = FailureLog(*lane.log).segment_of(entry.position);
      const MessageState state = entry.planned ? MessageState::planned : MessageState::waiting;
      const Fetch fetch = segment
                              ? matcher_.match(lane, *segment, entry.position, state, false, true)
                              : Fetch::none;
      if (fetch != Fetch::ok) return fetch;
    }
    if (query_.act == WaitingAct::redeliver && is_spared_by_retry(&query_.filter, entry)) {
      ++result_.spared.halted;
      return Fetch::none;
    }
    if (counts_entries_) {
      ++(entry.planned ? result_.counts.planned : result_.counts.waiting);
      result_.counts.last_attempt += is_last_attempt(entry) ? 1 : 0;
    }
    keep(key, entry);
    return Fetch::ok;
  }

  bool is_last_attempt(const DueEntry& entry) const {
    const Lane* lane = parts_.lanes.find(entry.lane);
    const uint32_t spared = lane ? lane->spared(entry.position, entry.counter) : 0;
    return !entry.planned &&
           is_at_limit(queue_.settings(), {.counter = entry.counter, .spared = spared});
  }

  // -- Reading the page

  bool read_page() {
    for (; !page_.empty(); page_.erase(page_.begin()), ++shown_) {
      if (shown_ == query_.limit || weight_ >= kFoundBytesMax) return true;
      const auto& [key, place] = *page_.begin();
      if (!parts_.work.may_step() || show(key, place) == Fetch::pending) return false;
      result_.next = key;
      note_progress();
    }
    result_.next.reset();
    return true;
  }

  /// Leaves out a message that has gone meanwhile.
  Fetch show(const MessageKey& key, const DueEntry& place) {
    Lane& lane = lanes_.at(place.lane);
    MessageFacts& facts = matcher_.facts();
    const auto segment = FailureLog(*lane.log).segment_of(place.position);
    Fetch fetch = segment ? facts.load(lane, *segment, place.position, true) : Fetch::none;
    if (fetch == Fetch::ok) fetch = read_attempts(lane, place.position, facts.attempts);
    if (fetch != Fetch::ok) return fetch;
    FoundMessage& message = result_.messages.emplace_back();
    if (key.state == MessageState::waiting && is_in_companion(facts.state)) {
      copy_wait(place, message);
      message.last_attempt = is_last_attempt(place);
    } else {
      message.delivery_count = static_cast<uint32_t>(facts.failed_attempts());
      message.rejected_ms = facts.failed_ms();
    }
    copy_content(facts.fetched.record, query_.payload_bytes, message);
    message.id = key.id.text();
    message.key = key;
    message.state = facts.state;
    message.vhost = queue_.identity.vhost;
    message.stored_in = queue_.identity.name;
    message.queue = facts.queue;
    message.reason = facts.reason;
    message.last_error = facts.error;
    message.snoozed = facts.is_snoozed();
    message.cause = facts.cause();
    message.cause_id = facts.cause_id();
    message.published_ms = facts.fetched.record.first_published_ms();
    const bool waits = key.state == MessageState::waiting && is_in_companion(facts.state);
    message.record = record_of(queue_, lane, facts.fetched, waits ? &place : nullptr, day_);
    message.attempts = attempts_of(facts.properties.headers, facts.attempts);
    if (segment->standing(place.position.ordinal) == Standing::out) {
      constexpr uint64_t kDeliveriesPerStep = 256;
      message.holder = parts_.consumers.holder_of(place.lane, place.position);
      parts_.work.count_steps((parts_.settlement.unacked() + 16 * parts_.consumers.count()) /
                              kDeliveriesPerStep);
    }
    weight_ += message.weight();
    parts_.work.count_steps(1, message.weight());
    return fetch;
  }

  const QueueParts parts_;
  const SearchQuery query_;
  const std::function<void(SearchResult)> done_;
  MessageMatcher matcher_{parts_, query_.filter, query_.act};
  const bool allows_ready_ = query_.filter.allows(MessageState::ready);
  const bool names_unacked_ = std::ranges::count(query_.filter.states, MessageState::unacked) > 0;
  const TimeOfDay day_ = TimeOfDayMeter().read(queue_.shard.clock());
  Stage stage_ = Stage::dead;
  SearchResult result_;
  std::map<MessageKey, DueEntry> page_;  // Only a waiting message has more than its place there.
  size_t shown_ = 0;
  uint64_t weight_ = 0;

  RecordWalk walk_;
  bool entered_ = false;
  bool only_counts_ = false;  // The page cannot get anything from this segment.

  std::optional<WaitingSieve> sieve_;
  uint64_t last_sequence_ = 0;  // Later entries may be of messages that were seen already.
  DueKey from_;
  std::vector<DueFound> found_;
  size_t next_ = 0;
  bool counts_entries_ = false;  // Otherwise the sieve or the companion knows the count.
  bool scanning_ = false, ended_ = false;
};

}  // namespace

void start_search(const QueueParts& parts, SearchQuery query,
                  std::function<void(SearchResult)> done) {
  parts.jobs.start(std::make_shared<MessageSearch>(parts, std::move(query), std::move(done)));
}

}  // namespace tarry
