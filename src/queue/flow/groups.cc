#include "queue/flow/groups.h"

#include <algorithm>
#include <array>
#include <utility>

#include "queue/core/json_field.h"
#include "queue/flow/group_key.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/body.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {
namespace {

constexpr size_t kRunsPrefetched = 32;
constexpr uint64_t kBacklogBeyondCache = 2048;  // messages

}  // namespace

/// Reads the JSON fields of a group's key from a body that is in a file, one piece in each turn.
/// It belongs to the queue's shard, and a read that is under way keeps it alive.
class FileFields : public std::enable_shared_from_this<FileFields> {
 public:
  FileFields(std::shared_ptr<const FlowSettings> settings, uint64_t message, BodyFile& file);

  uint64_t message() const { return message_; }
  enum class Progress : uint8_t {
    reading,  ///< A turn follows when the next piece is there.
    failed,   ///< The next call tries again.
    done,
  };
  Progress advance(QueueContext& queue);
  /// Has one entry for each source of the kind `json`.
  std::span<const JsonField> fields() const { return fields_; }

 private:
  void take(BodyFile::Read read);

  const std::shared_ptr<const FlowSettings> settings_;  // The fields point to its paths.
  const uint64_t message_;
  const std::shared_ptr<BodyFile> file_;
  std::vector<JsonField> fields_;
  std::string failure_;
  size_t offset_ = 0;
  bool reading_ = false;
};

FileFields::FileFields(std::shared_ptr<const FlowSettings> settings, uint64_t message,
                       BodyFile& file)
    : settings_(std::move(settings)), message_(message), file_(file.shared_from_this()) {
  for (const KeySource& source : *settings_->group_by) {
    if (source.kind == KeySource::Kind::json) fields_.emplace_back(source.path);
  }
}

FileFields::Progress FileFields::advance(QueueContext& queue) {
  constexpr size_t kPieceBytes = size_t{64} << 10;
  if (reading_) return Progress::reading;
  if (!failure_.empty()) {
    thread_local ThrottledLog log("queue");
    log.warn(queue.label(" cannot read the key of a message, and tries again: ") +
                 std::exchange(failure_, {}),
             queue.identity.vhost);
    return Progress::failed;
  }
  if (offset_ == file_->size() || std::ranges::all_of(fields_, &JsonField::done))
    return Progress::done;
  reading_ = true;
  file_->read(queue.shard, offset_, std::min(kPieceBytes, file_->size() - offset_),
              [self = shared_from_this(),
               wake = queue.while_alive([&queue] { queue.schedule(); })](BodyFile::Read read) {
                self->take(std::move(read));
                wake();
              });
  return Progress::reading;
}

void FileFields::take(BodyFile::Read read) {
  reading_ = false;
  if (read.damaged) {
    offset_ = file_->size();  // The message cannot be delivered, so its key does not matter.
  } else if (!read.failure.empty()) {
    failure_ = std::move(read.failure);
  } else {
    offset_ += read.bytes.size();
    for (JsonField& field : fields_) field.read(read.bytes);
  }
}

Groups::Groups(QueueContext& queue, Lanes& lanes, WorkShare& work, const Breaker& queue_breaker)
    : queue_(queue),
      lanes_(lanes),
      work_(work),
      pages_(queue.home.impl().scratch),
      turns_(queue, work, pages_, index_, queue_breaker),
      unsorted_ends_(queue.store.ticket()) {}

// -- Sorting

/// A first round visits only the records that are out, and the second one all.
void Groups::sort() {
  all_sorted_ = false;
  for (size_t i = lanes_.all().size(); i-- > 0;) {
    if (!sort_lane(*lanes_.all()[i])) return;
  }
  file_fields_.reset();  // Its message may have ended.
  all_sorted_ = std::exchange(deliveries_counted_, true);
  if (all_sorted_) return;
  sorted_.clear();
  sort();
}

bool Groups::sort_lane(Lane& lane) {
  if (sorted_.size() <= lane.number) sorted_.resize(size_t{lane.number} + 1);
  Position& from = sorted_[lane.number];
  stalled_ = false;
  for (const Position end = lane.log->end_position(); from < end;) {
    // Deliveries that are not counted yet would stop all others, and their number is bounded.
    stalled_ = !pages_.trim() && deliveries_counted_;
    if (stalled_) queue_.watch_disk();
    if (stalled_ || !work_.may_step()) return false;
    Fetched fetched;
    const Position before = from;
    const Fetch fetch = lane.log->next_live(from, !deliveries_counted_, fetched);
    if (fetch != Fetch::ok) return fetch == Fetch::none;
    if (fetched.record.body.in_file() && !has_read_file(lane, fetched)) [[unlikely]] {
      from = before;
      return false;
    }
    const uint64_t loads = pages_.loads();
    add(lane, fetched);
    work_.count_steps(1 + (pages_.loads() - loads) * kStepsPerScratchLoad,
                      fetched.record.header.size() + fetched.record.body.bytes().size());
  }
  return true;
}

/// The messages behind this one wait while its key is being read, because they may have the same.
[[gnu::noinline]] bool Groups::has_read_file(const Lane& lane, const Fetched& fetched) {
  const uint64_t message = message_id(lane.number, fetched.position);
  const auto& settings = queue_.settings().flow;
  if (!reads_body(*settings->group_by) || index_.find_member(message) != 0) return true;
  if (!file_fields_ || file_fields_->message() != message)
    file_fields_ = std::make_shared<FileFields>(settings, message, fetched.record.body.file());
  const FileFields::Progress progress = file_fields_->advance(queue_);
  stalled_ = progress == FileFields::Progress::failed;
  if (stalled_) queue_.watch_disk();
  return progress == FileFields::Progress::done;
}

/// If add() were flattened with the JSON parser in it, compiling it would take minutes.
[[gnu::noinline]] Ref Groups::group_of(const RecordView& record) {
  const FlowSettings& settings = *queue_.settings().flow;
  const bool from_file = record.body.in_file() && file_fields_;
  const GroupKey key(settings, record,
                     from_file ? file_fields_->fields() : std::span<const JsonField>());
  if (from_file) file_fields_.reset();
  if (settings.group_order != GroupOrder::none) {
    if (key.is_unreadable()) {
      queue_.figures().set(Figure::unreadable_key_ms, queue_.now_ms());
    } else if (key.text().empty()) {
      queue_.figures().set(Figure::missing_key_ms, queue_.now_ms());
    }
  }
  return turns_.group_for(key.text(), unsorted_ends_);
}

[[gnu::flatten]] void Groups::add(Lane& lane, const Fetched& fetched) {
  const uint64_t message = message_id(lane.number, fetched.position);
  Ref ref = index_.find_member(message);
  if (ref == 0) {
    const Ref group = group_of(fetched.record);
    ref = index_.add_member(message);
    ++member_count_;
    Member& added = index_.member(ref);
    added.group = group;
    added.offset = fetched.position.offset;
    added.body_bytes = static_cast<uint32_t>(fetched.record.body.size());
    added.persistent = fetched.record.persistent;
    added.is_new = !fetched.redelivered;
    if (lane.log->is_fresh(fetched.position)) {
      Group& its = index_.group(group);
      const bool ordered = turns_.is_ordered(its);
      turns_.set_state(its, added, Member::ready);
      index_.link(ref, ordered ? 0 : rank_of(lane, fetched.position, added, false), ordered);
      return turns_.review(group, its);
    }
  }
  const bool ordered = turns_.is_ordered(index_.see_group(index_.see_member(ref).group));
  if (ordered && deliveries_counted_) index_.link(ref, 0, true);
  update(lane, fetched.position, ref);
}

std::optional<std::string> Groups::key_of(uint64_t message) {
  const Ref ref = index_.find_member(message);
  if (ref == 0) return std::nullopt;
  return index_.key_of(index_.see_group(index_.see_member(ref).group));
}

// -- Following the lanes

/// Asks for the memory of several runs at once, so that the waits overlap.
void Groups::prefetch_members(const Lane& lane, std::span<const Run> runs) {
  std::array<Ref, kRunsPrefetched> refs{};
  for (size_t i = 0; i < runs.size(); ++i) {
    refs[i] = index_.place_of(message_id(lane.number, runs[i].first));
    if (refs[i] != 0) index_.prefetch_member(refs[i]);
  }
  for (Ref& ref : refs) {
    if (ref != 0) ref = index_.see_member(ref).group;
    if (ref != 0) index_.prefetch_group(ref);
  }
  for (const Ref ref : refs) {
    if (const Ref first = ref == 0 ? 0 : index_.see_group(ref).first)
      __builtin_prefetch(&index_.see_member(first));
  }
}

[[gnu::flatten]] void Groups::follow(Lane& lane, std::span<const Run> runs) {
  while (!runs.empty()) {
    const auto some = runs.first(std::min(runs.size(), kRunsPrefetched));
    if (some.size() > 1 && member_count_ > kBacklogBeyondCache && pages_.all_in_memory())
      prefetch_members(lane, some);
    for (const Run& run : some) follow(lane, run);
    runs = runs.subspan(some.size());
  }
}

void Groups::follow(Lane& lane, const Run& run) {
  for (uint32_t i = 0; i < run.count; ++i) {
    const Position position = nth_of(run, i);
    const Ref ref = index_.find_member(message_id(lane.number, position));
    const bool ended = lane.log->state_of(position) == RecordState::ended;
    if (ref != 0) {
      ended ? remove(ref) : update(lane, position, ref);
      pages_.trim();
    } else if (ended && (!deliveries_counted_ || lane.number >= sorted_.size() ||
                         position >= sorted_[lane.number])) {
      unsorted_ends_ = queue_.store.ticket();
    }
  }
}

void Groups::advance_cursor(Lane& lane) {
  lane.log->advance_cursor([&](const Position& position) {
    const Ref ref = index_.find_member(message_id(lane.number, position));
    return ref == 0 ? 0 : index_.see_member(ref).offset;
  });
}

[[gnu::noinline]] void Groups::update(Lane& lane, const Position& position, Ref ref) {
  const RecordState found = lane.log->state_of(position);
  if (found == RecordState::ended) return remove(ref);
  Member& member = index_.member(ref);
  // A crash may still bring a replaced message back, so the successors in an ordered group wait.
  if (lane.withdrawal_of(position) == Lane::kUnstored && member.state != Member::absent &&
      !turns_.is_ordered(index_.see_group(member.group)))
    return remove(ref);
  const bool held = found == RecordState::held;
  const auto ready = held ? lane.came_back().find(position) : std::nullopt;
  const bool returned = ready && ready->place == Place::due;
  Member::State state = found == RecordState::halted ? Member::halted : Member::waiting;
  if (held && FailureLog(*lane.log).was_planned(position)) state = Member::planned;
  if (found == RecordState::fresh || ready) state = Member::ready;
  if (found == RecordState::out) {
    if (member.state != Member::absent) return;  // It is reported again when it comes back or ends.
    state = Member::unacked;
  }
  if (found != RecordState::fresh) member.is_new = ready && ready->past == Past::none;
  member.paced = ready && ready->place == Place::paced;
  member.away = false;
  turns_.set_state(index_.group(member.group), member, state);
  if (!turns_.is_ordered(index_.see_group(member.group))) {
    const uint16_t rank = state == Member::ready ? rank_of(lane, position, member, returned) : 0;
    if (rank != member.rank) index_.unlink(ref);
    // Due retries stay in the order in which they came due, as in any queue (retry-spec 24).
    if (state == Member::ready && member.next == 0) index_.link(ref, rank, returned);
  }
  turns_.review(member.group);
}

uint16_t Groups::rank_of(const Lane& lane, const Position& position, const Member& member,
                         bool returned) const {
  if (member.paced) return kPacedRank;
  const bool urgent = queue_.identity.type == QueueType::quorum && lane.log->is_urgent(position) &&
                      queue_.settings().flow->group_order == GroupOrder::none;
  return rank_for(urgent ? UINT8_MAX : lane.priority, returned, member.is_new);
}

void Groups::remove(Ref ref) {
  Member& member = index_.member(ref);
  const Ref group = member.group;
  Group& its = index_.group(group);
  const bool must_be_durable =
      turns_.is_ordered(its) &&
      (member.persistent || queue_.stores_every_message() || !queue_.store.passed(unsorted_ends_));
  turns_.set_state(its, member, Member::absent);
  index_.remove_member(ref);
  --member_count_;
  if (must_be_durable) turns_.wait_for_sync(group);
  turns_.review(group, its);
}

// -- Delivering

Position Groups::position_of_member(Ref ref) {
  Position position = position_of_message(index_.message_of(ref));
  position.offset = index_.see_member(ref).offset;
  return position;
}

Fetch Groups::next(Want want, Pick& pick) {
  while (const Ref ref = deliveries_counted_ ? turns_.next(want) : 0) {
    Lane& lane = *(pick.lane = &lanes_.at(lane_of_message(index_.message_of(ref))));
    const Position position = position_of_member(ref);
    Member& member = index_.member(ref);
    // Only this group has to wait until the message's raised counter is durable.
    const auto requeued = member.is_new ? std::nullopt : lane.came_back().find(position);
    if (requeued && !queue_.store.passed(requeued->ticket) && turns_.wait_for_sync(member.group)) {
      turns_.review(member.group);
      continue;
    }
    const Fetch fetch = lane.head_at(position, pick.head);
    if (fetch != Fetch::none) return fetch;
    member.away = true;  // If it is damaged instead, its log reports that as a change.
    turns_.review(member.group);
  }
  return Fetch::none;
}

/// In a long backlog, each turn needs memory that no cache has. Each of the three turns before it
/// asks for a part: the group, then its member, then the record.
void Groups::prefetch_turns(const Lane& lane, Ref group) {
  const Group& next = index_.see_group(index_.see_group(group).next);
  const Group& later = index_.see_group(next.next);
  if (next.first == 0 || later.first == 0) return;
  index_.prefetch_group(later.next);
  index_.prefetch_member(later.first);
  const Member& member = index_.see_member(next.first);
  __builtin_prefetch(&index_.see_member(member.next));
  __builtin_prefetch(&index_.see_member(member.previous));
  lane.log->prefetch(position_of_member(next.first), member.body_bytes);
}

[[gnu::flatten]] Ref Groups::next_fresh(Lane& lane, Head& head) {
  const Ref ref = deliveries_counted_ ? turns_.next(Want::usual) : 0;
  if (ref == 0) return 0;
  MessageLog& log = *lane.log;
  const Member& member = index_.see_member(ref);
  const Position position = position_of_member(ref);
  if (!member.is_new || lane_of_message(index_.message_of(ref)) != lane.number ||
      !log.is_fresh(position))
    return 0;
  // The cursor reads far ahead, which pays only if the turns follow the log.
  const bool long_backlog = log.fresh_count() > kBacklogBeyondCache;
  const bool in_order = std::exchange(was_at_cursor_, log.cursor_is_at(position)) || !long_backlog;
  head.at_cursor = in_order && was_at_cursor_;
  if (!in_order && pages_.all_in_memory()) prefetch_turns(lane, member.group);
  const Fetch fetch = head.at_cursor ? log.peek(head.fetched) : log.read(position, head.fetched);
  return fetch == Fetch::ok && head.fetched.position == position && !head.fetched.redelivered ? ref
                                                                                              : 0;
}

[[gnu::flatten]] void Groups::note_handed_out(Ref ref, uint64_t message) {
  Member& member = index_.member(ref);
  Group& group = index_.group(member.group);
  turns_.set_state(group, member, Member::unacked);
  if (!turns_.is_ordered(group)) index_.unlink(ref);
  turns_.note_delivery(group, member, message);
}

uint64_t Groups::take_ready(std::string_view key, uint64_t most,
                            const std::function<void(Lane&, const Run&)>& end) {
  const Ref group = most == 0 ? 0 : index_.find_group(key, index_.hash_of(key));
  uint64_t dropped = 0;
  // The index follows later, so its lists do not change during this walk.
  for (Ref list = group ? index_.group(group).first : 0; list;
       list = index_.member(list).next_list) {
    Ref ref = list;
    do {
      Lane& lane = lanes_.at(lane_of_message(index_.message_of(ref)));
      const Member& member = index_.member(ref);
      const auto taken = lane.take(position_of_member(ref), member.body_bytes);
      if (taken) end(lane, taken->run);
      dropped += taken.has_value();
      ref = member.next;
    } while (ref != list && dropped < most);
    if (dropped == most) break;
  }
  return dropped;
}

}  // namespace tarry
