#include "queue/consumers/deliveries.h"

#include <algorithm>
#include <utility>

#include "queue/consumers/passes.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/keep_backlog.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {
namespace {

// Consumers of one priority get one message each while few are ready. With a large backlog they get
// bursts, because neighbouring messages can be settled as one run.
constexpr uint64_t kLargeBacklog = 1000;
constexpr uint32_t kBurst = 16;
constexpr uint64_t kGatedWhenShort = 1024;
// One message must not make thousands of channels grant credit and take it back.
constexpr uint64_t kCreditNotesMin = 32, kCreditNotesMax = 256;
constexpr int64_t kCreditWaitMs = 2;  // A channel that is full does not answer.
constexpr uint64_t kLookAgainMs = 5;

}  // namespace

// -- Consumers

std::optional<PeerError> Deliveries::add_consumer(ConsumeRequest request) {
  // Beside a single active consumer, RabbitMQ's classic queues refuse the flag, with this text.
  if (queue_.identity.single_active_consumer && queue_.identity.type == QueueType::quorum)
    request.exclusive = false;
  const bool taken = consumers_.count() > 0 || queue_.identity.single_active_consumer;
  if (consumers_.exclusive() || (request.exclusive && taken))
    return PeerError::access_refused(queue_.label(" in exclusive use"));
  if (queue_.gone() || queue_.ending()) return queue_.gone_error();
  auto_deletion_.note_use();
  consumers_.add(std::move(request));
  return std::nullopt;
}

void Deliveries::remove_consumer(ConsumerId id) {
  Consumer* consumer = consumers_.find(id);
  if (!consumer) return;
  if (!consumer->batch.empty()) settlement_.take_back(id, consumer->batch);
  const bool keeps_queue = queue_.identity.auto_delete &&
                           lanes_.ready() + waiting_.count() + settlement_.unacked() > 0 &&
                           find_field(as_bytes(consumer->request.arguments), kKeepBacklogArgument);
  consumers_.remove(id);
  if (keeps_queue) {
    auto_deletion_.note_use();
    auto_deletion_.watch();
  } else {
    auto_deletion_.note_consumer_left();
  }
  queue_.schedule();
}

void Deliveries::set_paused(ConsumerId id, bool paused) {
  Consumer* consumer = consumers_.find(id);
  if (!consumer || consumer->paused == paused) return;
  consumer->paused = paused;
  consumers_.refresh(*consumer);
  queue_.schedule();
}

void Deliveries::set_channel_limited(ConsumerId id, bool limited) {
  Consumer* consumer = consumers_.find(id);
  if (!consumer) return;
  consumers_.set_channel_limited(*consumer, limited);
  queue_.schedule();
}

void Deliveries::grant(ConsumerId id, uint32_t credits) {
  Consumer* consumer = consumers_.find(id);
  if (!consumer || !consumer->request.channel_limited) return;
  consumer->credit += std::min(credits, UINT32_MAX - consumer->credit);
  consumer->credit_wanted = false;
  consumers_.refresh(*consumer);
  queue_.schedule();
}

void Deliveries::expect_acks(std::span<const SettleRun> runs) {
  // Without a limit, the room would only hasten the backlog.
  const QueueSettings& settings = queue_.settings();
  if (!settings.max_length && !settings.max_length_bytes && lanes_.ready() > 0) return;
  for (const SettleRun& acks : runs) {
    Consumer* consumer = consumers_.find(acks.consumer);
    if (!consumer || consumer->overdue.count > 0) continue;  // Its runs may be settled already.
    consumer->committing += std::min(consumer->held(), acks.run.count);
    consumers_.refresh(*consumer);
  }
}

void Deliveries::note_arrived(ConsumerId id, uint64_t bytes) {
  Consumer* consumer = consumers_.find(id);
  if (!consumer) return;
  const Consumer* next_before = consumers_.next();
  consumer->travelling_bytes -= bytes;
  consumer->update_charge();
  consumers_.refresh(*consumer);
  if (consumers_.next() != next_before || has_deliverable()) queue_.schedule();
}

void Deliveries::end() {
  served_.clear();
  cancel_in_slices(queue_.home, consumers_.take_all());
}

// -- A pass

void Deliveries::deliver() {
  if (queue_.flow) [[unlikely]] {
    queue_.flow->prepare();
    if (round_ends_ms_ == 0) syncs_ = 0;
  }
  if (in_line_ && !expiry_.has_ttl_zero()) return;
  run_pass();
  if (consumers_.channel_limited_count() > 0) tend_credit();
}

void Deliveries::run_pass() {
  pass_bytes_ = connection_memory.output.tight() ? kTightPassBytes : kPassBytes;
  const uint64_t allowed = connection_memory.output.left() / kShareOfFreeMemory;
  uint64_t dealt = 0;
  blocked_ = dead_letters_.is_overloaded();
  while (!blocked_) {
    Consumer* consumer = consumers_.next();
    if (!consumer || !has_deliverable() || dealt >= allowed) break;
    if (pass_bytes_ == kTightPassBytes && consumer->travelling_bytes >= kTightPassBytes) {
      consumers_.set_aside(*consumer);  // note_arrived() brings it back.
      continue;
    }
    if (served_.size() >= kConsumersPerPass && !expiry_.has_ttl_zero()) [[unlikely]] {
      wait_in_line();
      break;
    }
    blocked_ = rejections_outrun_disk();
    if (blocked_) break;
    const uint64_t before = consumer->batch_bytes;
    serve(*consumer);
    dealt += consumer->batch_bytes - before;
  }
  send_batches();
  if (blocked_ || in_line_ || !consumers_.next() || !has_deliverable()) return;
  if (allowed > 0) return queue_.schedule();
  if (!memory_timer_.scheduled())
    queue_.schedule_at(memory_timer_, queue_.now_ms() + kMemoryRetryMs);
}

/// A round lasts until as many messages have left as were ready at its beginning. Its limit keeps
/// consumers that always have room, and never catch up, from suspending the limits for good.
bool Deliveries::come_first(bool before_pass) {
  const Flow* flow = queue_.flow && !queue_.flow->lets_all_pass() ? queue_.flow : nullptr;
  const bool offers =
      before_pass || (lanes_.unpaced() > 0 &&
                      (!flow || flow->may_deliver() || flow->delivers_soon(awaited_, syncs_)));
  if (!offers || !consumers_.any_has_room()) {
    if (std::exchange(round_ends_ms_, 0) != 0) first_timer_.cancel();
    return false;
  }
  const uint64_t now_ms = queue_.now_ms(), published = queue_.counts[Figure::published];
  if (round_ends_ms_ == 0 || lanes_.unpaced() <= published - published_before_round_) {
    round_ends_ms_ = now_ms + kServedFirstMsMax;
    published_before_round_ = published;
    syncs_ = 0;
  }
  if (now_ms >= round_ends_ms_) return false;
  // Nobody tells this queue if another one fills the channel.
  if (!first_timer_.scheduled()) queue_.schedule_at(first_timer_, now_ms + kLookAgainMs);
  return true;
}

void Deliveries::wait_in_line() {
  in_line_ = true;
  queue_.shard.spend(Slice::kSteps);
  queue_.shard.post_slice(queue_.while_alive([this] {
    // The pass runs at the end of this turn, so the line has to pay for it now.
    queue_.shard.spend(Slice::kSteps);
    in_line_ = false;
    queue_.schedule();
  }));
}

/// Rejections stay in memory until they are durable, and consumers can be faster than the disk.
bool Deliveries::rejections_outrun_disk() {
  if (waiting_.gated_count() < kGatedWhenShort || !process_memory.reached(MemoryLevel::shedding) ||
      queue_.disk_refuses() || queue_.store.passed(queue_.store.ticket()))
    return false;
  queue_.schedule_after_barrier();
  queue_.watch_disk();
  return true;
}

void Deliveries::serve(Consumer& consumer) {
  const bool chooses = queue_.flow && (queue_.flow->goes_by_groups() || !queue_.flow->is_calm());
  uint32_t most = consumer.capacity();
  if (!consumers_.alone(consumer))
    most = std::min(most, lanes_.ready() > kLargeBacklog && !chooses ? kBurst : 1);
  if (consumer.batch.empty() && most > 0) served_.push_back(consumer.id());

  uint32_t count = 0;
  while (count < most && !blocked_ && consumer.batch_bytes < pass_bytes_) {
    if (chooses) [[unlikely]] {
      const uint32_t taken = take_in_turns(consumer, most - count);
      count += taken > 0 ? taken : take_chosen(consumer);
      continue;
    }
    Lane* lane = lanes_.highest_ready();
    if (!lane) break;
    if (lane->has_only_fresh()) {
      count += take_fresh(*lane, consumer, most - count);
    } else if (const uint32_t taken = take_returns(*lane, consumer, most - count)) {
      count += taken;
    } else if (take_one(*lane, consumer)) {
      ++count;
    }
  }
  if (queue_.settings().is_protected || consumer.request.wants_receipts)
    settlement_.mark_last_attempts(std::span(consumer.batch).last(count));
  if (queue_.flow && !chooses)
    queue_.flow->note_calm_deliveries(std::span(consumer.batch).last(count));
  if (consumer.allowance == 1 && count > 0) [[unlikely]]
    queue_.flow->note_probe_of(consumer);
  consumer.outstanding += std::min(count, UINT32_MAX - consumer.outstanding);
  if (consumer.request.channel_limited) consumer.credit -= count;
  consumers_.refresh(consumer);
  if (consumer.batch_bytes >= pass_bytes_) {
    consumers_.set_aside(consumer);
  } else if (consumers_.next() == &consumer) {
    consumers_.rotate(consumer);
  }
}

/// This is the hot path. It handles a lane that has nothing but fresh, normal messages.
uint32_t Deliveries::take_fresh(Lane& lane, Consumer& consumer, uint32_t most) {
  MessageLog& log = *lane.log;
  const bool check_expiry = expiry_.applies_to(lane);
  const bool show_counter = queue_.counts_deliveries();
  uint32_t count = 0;
  uint64_t bytes = 0, redelivered = 0;
  Fetched fetched;
  while (count < most && consumer.batch_bytes < pass_bytes_ && log.fresh_count() > 0) {
    if (log.peek(fetched) != Fetch::ok) {
      blocked_ = true;
      break;
    }
    if (check_expiry && expiry_.has_expired(fetched, false)) {
      Head head{true, fetched, fetched.counter, fetched.redelivered};
      kill_expired(lane, head);
      if (blocked_) break;
      continue;
    }
    if (may_have_due_time(queue_, fetched.record.header)) [[unlikely]] {
      Head head{true, fetched, fetched.counter, fetched.redelivered};
      if (is_early(lane, head)) {
        if (blocked_) break;
        continue;
      }
    }
    log.take();
    consumer.batch.push_back({fetched.record,
                              fetched.position,
                              lane.number,
                              fetched.counter,
                              fetched.redelivered,
                              show_counter,
                              {}});
    if (fetched.has_error) [[unlikely]]
      consumer.batch.back().last_error = error_of(lane, fetched);
    consumer.batch_bytes += cost_of(fetched.record) + consumer.batch.back().last_error.size();
    bytes += fetched.record.body.size();
    redelivered += fetched.redelivered;
    ++count;
  }
  const auto taken = std::span(consumer.batch).last(count);
  if (redelivered > 0 || (count > 0 && log.wants_notes_from(taken[0].position))) [[unlikely]] {
    for (const Delivery& one : taken) lane.note_delivery(one.position, one.counter);
  }
  count_delivered(consumer, count, bytes, redelivered);
  return count;
}

/// Takes neighbours that came back together. It leaves all that is unusual to take_one().
uint32_t Deliveries::take_returns(Lane& lane, Consumer& consumer, uint32_t most) {
  const auto ready = lane.next_back();
  if (!ready || ready->counter == 0 || ready->place == Place::paced ||
      (ready->place == Place::requeued &&
       (has_due_times(queue_) || !queue_.store.passed(ready->ticket))))
    return 0;
  most = std::min(most, ready->run.count);
  if (const ReadyRun* next = lane.came_back().second_due())
    lane.log->prefetch(next->run.first, static_cast<uint32_t>(next->body_bytes));
  const bool show_counter = queue_.counts_deliveries();
  uint32_t count = 0;
  uint64_t bytes = 0;
  for (Fetched fetched; count < most && consumer.batch_bytes < pass_bytes_; ++count) {
    if (lane.log->read(nth_of(ready->run, count), fetched) != Fetch::ok ||
        expiry_.has_expired(fetched, true) || waiting_.may_lack_caller(fetched.record))
      break;
    consumer.batch.push_back({fetched.record, fetched.position, lane.number, ready->counter, true,
                              show_counter, error_of(lane, fetched)});
    consumer.batch_bytes += cost_of(fetched.record) + consumer.batch.back().last_error.size();
    bytes += fetched.record.body.size();
  }
  if (count == 0) return 0;
  lane.hand_out(*ready, count, bytes);
  count_delivered(consumer, count, bytes, count);
  return count;
}

bool Deliveries::take_one(Lane& lane, Consumer& consumer) {
  Head head;
  if (lane.head(head) != Fetch::ok) {
    // A lane has no head if its last records were damaged. The other lanes go on in the next turn.
    blocked_ = true;
    return false;
  }
  return take_head(lane, head, consumer);
}

/// This is the hot path of groups. It stops at the first turn that is not for a new, fresh message
/// of the highest lane, which take_chosen() then handles.
uint32_t Deliveries::take_in_turns(Consumer& consumer, uint32_t most) {
  Flow& flow = *queue_.flow;
  flow.follow_changes();
  Lane* lane = flow.is_calm() && !has_due_times(queue_) ? lanes_.highest_ready() : nullptr;
  if (!lane || !lane->reports_changes()) return 0;
  MessageLog& log = *lane->log;
  const bool check_expiry = expiry_.applies_to(*lane);
  ScratchPages& pages = queue_.home.impl().scratch;
  uint32_t count = 0, in_a_row = 0;
  uint64_t bytes = 0, next_key = 0, last_key = 0;
  flow.with_groups([&](Groups& groups) {
    Head head;
    const Fetched& fetched = head.fetched;
    while (count < most && consumer.batch_bytes < pass_bytes_ && !lane->has_changes() &&
           !flow.has_read_enough()) {
      const Ref member = groups.next_fresh(*lane, head);
      if (member == 0 || (check_expiry && expiry_.has_expired(fetched, false)) ||
          may_have_delivery_time(queue_, fetched.record.header))
        break;
      const uint64_t key = position_key(fetched.position), size = fetched.record.body.size();
      if (std::exchange(next_key, key + 1) != key && in_a_row > 0)
        count_delivered(consumer, std::exchange(in_a_row, 0), std::exchange(bytes, 0), 0);
      head.at_cursor ? log.take()
                     : void(log.take_fresh(fetched.position, static_cast<uint32_t>(size)));
      consumer.batch.push_back({fetched.record, fetched.position, lane->number, 0, false,
                                queue_.counts_deliveries(), error_of(*lane, fetched)});
      consumer.batch_bytes += cost_of(fetched.record) + consumer.batch.back().last_error.size();
      bytes += size;
      ++count;
      ++in_a_row;
      last_key = std::max(last_key, key);
      groups.note_handed_out(member, message_id(lane->number, fetched.position));
      pages.trim();
    }
    if (count > 1) groups.advance_cursor(*lane);  // What it passes needs no note.
  });
  if (count == 0) return 0;
  count_delivered(consumer, in_a_row, bytes, 0);
  const auto taken = std::span(consumer.batch).last(count);
  const bool all_passed = log.cursor_has_passed(position_of(last_key));
  for (const Delivery& one : taken) {
    if (!all_passed || log.wants_notes_from(one.position)) lane->note_delivery(one.position, 0);
  }
  flow.note_calm_deliveries(taken);
  return count;
}

bool Deliveries::take_chosen(Consumer& consumer) {
  Pick pick;
  blocked_ = queue_.flow->next(pick) != Fetch::ok;
  if (blocked_ || !take_head(*pick.lane, pick.head, consumer)) return false;
  queue_.flow->note_handed_out(pick);
  return true;
}

bool Deliveries::take_head(Lane& lane, Head& head, Consumer& consumer) {
  const RecordView& record = head.fetched.record;
  if (expiry_.has_expired(head.fetched, head.redelivered)) {
    kill_expired(lane, head);
    return false;
  }
  if (is_early(lane, head)) [[unlikely]]
    return false;
  lane.hand_out(head, false);
  consumer.batch.push_back({record, head.fetched.position, lane.number, head.counter,
                            head.redelivered, queue_.counts_deliveries(),
                            error_of(lane, head.fetched)});
  consumer.batch_bytes += cost_of(record) + consumer.batch.back().last_error.size();
  count_delivered(consumer, 1, record.body.size(), head.redelivered);
  return true;
}

/// An early message is planned (job-spec 6). If that has to wait, the pass is blocked.
inline bool Deliveries::is_early(Lane& lane, Head& head) {
  using Timing = WaitingMessages::Timing;
  const Timing timing = waiting_.check_timing(lane, head);
  if (timing == Timing::blocked) blocked_ = true;
  return timing != Timing::due;
}

void Deliveries::kill_expired(Lane& lane, Head& head) {
  blocked_ = expiry_.kill_head(lane, head) != Expiry::Attempt::killed;
}

[[gnu::always_inline]] inline void Deliveries::count_delivered(Consumer& consumer, uint32_t count,
                                                               uint64_t bytes,
                                                               uint64_t redelivered) {
  settlement_.note_delivered(count, bytes);
  settlement_.looks().note_deliveries(std::span(consumer.batch).last(count));
  if (consumer.request.no_ack) {
    queue_.counts.add(Figure::delivered_no_ack, count);
  } else if (count > 0) {
    queue_.counts.add(Figure::delivered, count);
    consumer.workload.add(std::span(consumer.batch).last(count), consumer.request.from.connection,
                          queue_.now_ms(), has_due_times(queue_));
  }
  queue_.counts.add(Figure::redelivered, redelivered);
  if (redelivered > 0) settlement_.note_redelivered(std::span(consumer.batch).last(count));
}

/// The result is valid until the batches of this pass have been sent.
std::string_view Deliveries::error_of(Lane& lane, const Fetched& fetched) {
  if (!fetched.has_error) [[likely]]
    return {};
  return error_texts_.emplace_back(lane.log->park_error(fetched.position));
}

/// A sink may call any command while it takes a batch, so nothing is held across that call. The
/// vectors are swapped back afterwards to keep their capacity.
void Deliveries::send_batches() {
  std::vector<ConsumerId> served;
  served.swap(served_);
  std::vector<Delivery> batch;
  for (ConsumerId id : served) {
    Consumer* consumer = consumers_.find(id);
    if (!consumer) continue;  // It has left meanwhile, and its batch was taken back.
    const Requester to = consumer->request.from;
    RemoteBatch* remote = queue_.home.impl().addresses.batch_for(to);
    batch.clear();
    batch.swap(consumer->batch);
    const uint64_t bytes = std::exchange(consumer->batch_bytes, 0);
    const uint64_t counted = remote && bytes > 0 ? count_travelling(*consumer, bytes) : 0;
    consumers_.refresh(*consumer);
    if (batch.empty()) {
      batch.swap(consumer->batch);
      continue;
    }
    if (remote) {
      remote->deliver(queue_.shared_actor(), to.connection, id, batch, counted);
    } else if (DeliverySink* sink = queue_.home.find_sink(to.connection)) {
      sink->on_deliver(id, batch);
    } else {
      settlement_.take_back(id, batch);
      remove_consumer(id);
    }
    if (Consumer* still = consumers_.find(id); still && still->batch.empty()) {
      batch.clear();
      if (connection_memory.output.ample()) still->batch.swap(batch);
      still->update_charge();
    }
  }
  if (served_.empty()) {
    served.clear();
    served_.swap(served);
    error_texts_.clear();
  }
}

void Deliveries::tend_credit() {
  const bool has_ready = has_deliverable();
  // A sink may grant, pause or even leave while it is told, so each consumer is looked up anew.
  uint64_t left = kCreditNotesMax;
  while (Consumer* consumer = consumers_.next_with_spare_credit(has_ready)) {
    if (left-- == 0) return queue_.schedule();
    const uint32_t unused = std::exchange(consumer->credit, 0);
    consumers_.refresh(*consumer);
    answers_.note(consumer->request.from, RemoteBatch::Note::credit_returned, consumer->id(),
                  unused);
  }
  if (has_ready) return ask_for_credit();
  credit_timer_.cancel();
  asks_all_ = false;
}

/// At first it asks only one consumer for each message. If it asked all, the quickest channel would
/// get every message of a quiet queue, and every probe.
void Deliveries::ask_for_credit() {
  const uint64_t ready = queue_.flow && queue_.flow->probes() ? 1 : lanes_.ready();
  const bool all = asks_all_ || ready >= kCreditNotesMin;
  uint64_t left = all ? std::clamp(ready, kCreditNotesMin, kCreditNotesMax) : ready;
  while (Consumer* consumer = consumers_.next_in_need_of_credit()) {
    if (left-- == 0) {
      if (all) return queue_.schedule();
      if (credit_timer_.scheduled()) return;
      Timer& timer = credit_timer_.get([this] {
        asks_all_ = true;
        queue_.schedule();
      });
      return queue_.shard.timers().schedule(timer,
                                            queue_.shard.steady_now().plus_ms(kCreditWaitMs));
    }
    consumer->credit_wanted = true;
    consumers_.refresh(*consumer);
    answers_.note(consumer->request.from, RemoteBatch::Note::credit_wanted, consumer->id());
  }
}

}  // namespace tarry
