// The order of a queue's turn, and of its end.
#include <utility>

#include "queue/awake_queue.h"
#include "queue/dead_letters/trash_trim.h"
#include "queue/jobs/waiting_action.h"
#include "queue/ready/length_limits.h"
#include "queue/retries/delayed_exchange.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

/// A queue whose messages all wait looks empty, so nobody expects its end to lose any.
[[gnu::cold]] void warn_of_waiting_messages(const QueueContext& queue, uint64_t count) {
  if (count == 0) return;
  queue.home.impl().log->warn(
      "{} is deleted by {}, which discards its planned jobs, waiting retries and held dead letters "
      "({} in all)",
      queue.label(), queue.identity.auto_delete ? "auto-delete" : "x-expires", count);
}

}  // namespace

void AwakeQueue::run_turn() {
  queue_.begin_turn();
  if (queue_.gone()) return refuse_commands();
  queue_.refresh_time();
  if (queue_.take_disk_check()) settlement_.check_disk();
  if (queue_.ending()) return continue_ending();

  // 1. Finish what earlier turns and recovery have left.
  work_.begin_turn(queue_.counts[Figure::published]);
  if (queue_.serves_delayed_exchange()) park_delayed_messages(queue_, lanes_, waiting_);
  retries_.begin_turn();
  settlement_.begin_turn();
  intake_.begin_turn();

  // 2. Serve clients. A consume-ok has to precede the first delivery. A client that has cancelled
  // the last consumer of an auto-delete queue expects the queue to be gone with the cancel-ok.
  if (!auto_deletion_waits()) answers_.send_replies();
  if (!gets_.empty()) {
    deliver_and_trim();  // A get takes only what consumers leave and the limits allow.
    gets_.run();
  }
  deliver_and_trim();

  // 3. Move messages to other queues.
  dead_letters_.try_held();
  dead_letters_.send_letters();
  jobs_.run();
  if (queue_.is_trash()) [[unlikely]]
    trim_trash(queue_, lanes_, work_, dead_letters_, jobs_.move_count());

  // 4. Answer the commands that depend on all of that, and end the queue if it is time.
  run_late_commands();
  if (!queue_.gone() && !queue_.ending() && auto_deletion_.take_due()) {
    warn_of_waiting_messages(queue_, held().waiting + held().letters);
    begin_ending();
  }
  if (queue_.gone()) return figures_.publish(parts());

  // 5. Confirm, and prepare the next turn.
  if (!queue_.identity.durable) answers_.hold_replies_for_sources(lanes_);
  if (withdrawals_) [[unlikely]]
    end_turn_of_withdrawals();
  answers_.ask_barrier();
  answers_.send_confirms();
  work_.end_turn();
  waiting_.end_turn();
  if (flow_) [[unlikely]]
    flow_->end_turn(held().with_deliveries(), waiting_.planned_count());
  if (consumers_.room_awaited()) [[unlikely]]
    consumers_.report_room(federation_need_of(parts()));
  if (need_waiter_) [[unlikely]]
    report_need();
  expiry_.set_timer();
  if (held().all() == 0) {
    lanes_.note_empty();
    jobs_.note_empty();
  }
  figures_.publish(parts());
  if (audit_queue) [[unlikely]]
    audit_queue(parts());
}

/// A consumer with room is served before a length limit or a TTL acts (retry-spec 53).
void AwakeQueue::deliver_and_trim() {
  bool waits = false;
  do {
    deliveries_.deliver();
    waits = deliveries_.come_first();
    expiry_.expire(waits);
  } while (intake_.holds_commands() && intake_.release(true));
  if (expiry_.take_postponed_expiry()) retime_waiting(parts());
  if (waiting_.take_clock_step()) retime_waiting(parts());
  if (!waits && !refuses_when_full(queue_.settings()))
    drop_overflow(queue_, lanes_, work_, dead_letters_);
}

void AwakeQueue::end_turn_of_withdrawals() {
  if (ids_) ids_->end_turn(held().all());
  withdrawals_->end_turn();
  if (queue_.has_ids()) return;
  ids_.reset();
  const auto& jobs = queue_.settings().jobs;
  if (withdrawals_->idle() && !(jobs && jobs->job_deadline_ms != 0)) withdrawals_.reset();
}

void AwakeQueue::report_need() {
  if (intake_.holds_commands()) return;  // The queue has more than it counts.
  const auto need = queue_.gone() ? QueueNeed{} : need_of(parts(), need_waiter_->bytes);
  if (!need) return;
  queue_.figures().set(Figure::feed_stalled_ms, 0);
  std::exchange(need_waiter_, nullptr)->done(*need);
}

void AwakeQueue::run_late_commands() {
  while (!late_commands_.empty() && !queue_.gone() && !queue_.ending()) {
    const LateCommand command = late_commands_.front();
    late_commands_.pop_front();
    switch (command.kind) {
      case LateCommand::Kind::stat:
        answers_.reply(
            command.from, command.token,
            {.error = {}, .message_count = lanes_.ready(), .consumer_count = consumers_.count()});
        break;
      case LateCommand::Kind::cancel:
        deliveries_.remove_consumer(command.consumer);
        if (auto_deletion_waits()) {
          answers_.reply_at_turn_end(command.from, command.token, {});
        } else {
          answers_.reply(command.from, command.token, {});
        }
        break;
      case LateCommand::Kind::remove:
        run_remove(command);
        break;
    }
  }
}

void AwakeQueue::run_remove(const LateCommand& command) {
  // Other dead letters do not count, because the queue sends them before it ends.
  const auto would_lose_letters = [this] {
    return held().letters > 0 &&
           (dead_letters_.holds_refused_letters() || dead_letters_.waits_for_disk());
  };
  QueueReply reply;
  if (command.if_unused && consumers_.count() > 0) {
    reply.error = PeerError::precondition_failed(queue_.label(" in use"));
  } else if (command.if_empty &&
             (held().messages() > 0 || intake_.holds_commands() || would_lose_letters())) {
    reply.error = PeerError::precondition_failed(queue_.label(" not empty"));
  } else {
    reply.message_count = held().messages();
    begin_ending();
    if (!queue_.gone()) return answers_.reply_at_turn_end(command.from, command.token, reply);
  }
  answers_.reply(command.from, command.token, reply);
}

// -- The end of the queue

/// Until the source of a move has durably dropped its copy, only the target's record shows that the
/// message has moved. If either queue ended before that, a crash could lose the message or repeat
/// the move (docs/dead-letters.md).
bool AwakeQueue::has_unfinished_moves() {
  if (lanes_.disk_error()) return false;  // Deleting the queue may be the way to repair the disk.
  return dead_letters_.has_unfinished_moves() || jobs_.move_count() > 0 ||
         (queue_.settings().dead_letter_exchange && retries_.has_undecided()) ||
         answers_.has_unreported_drops() || (queue_.waits_for_sources() && lanes_.has_open_moves());
}

/// Ends the queue at once if it can. Otherwise the queue stops accepting and delivering messages,
/// and requests get their answers when it has ended.
void AwakeQueue::begin_ending() {
  if (!has_unfinished_moves()) return end();
  queue_.begin_ending();
  ++home().impl().ending_count;
  queue_.schedule();
}

/// Replaces the usual turn while the queue is ending.
void AwakeQueue::continue_ending() {
  intake_.begin_turn();
  retries_.begin_turn();
  if (Companion* companion = waiting_.companion()) companion->pause();
  if (!dead_letters_.holds_refused_letters()) dead_letters_.try_held();
  dead_letters_.send_letters();
  if (has_unfinished_moves()) {
    if (withdrawals_) end_turn_of_withdrawals();
    answers_.ask_barrier();
    answers_.send_confirms();
    return queue_.watch_disk();
  }
  end();
  figures_.publish(parts());
  QueueShard::Impl& shard = home().impl();
  if (--shard.ending_count == 0) shard.resume_stop();
}

void AwakeQueue::end() {
  queue_.mark_gone();
  queue_.figures().gone.store(true, std::memory_order_release);
  deliveries_.end();
  const std::vector<PendingReply> succeeded = answers_.end();
  jobs_.end();
  retries_.end();
  settlement_.end();
  close_parts();
  release_lanes();
  if (DeadLetterSink* broker = queue_.letter_sink()) broker->queue_removed(queue_.handle());
  answers_.reply_after_removal(succeeded, std::nullopt);
  intake_.begin_turn();  // This refuses the commands that it holds.
  if (ids_) ids_->failed().clear();
  if (ids_) ids_->close();
  if (withdrawals_) withdrawals_->close();
  refuse_commands();
}

void AwakeQueue::close_parts() {
  turn_timer_.cancel();
  figures_.ages.close();
  flow_.reset();
  deliveries_.close();
  auto_deletion_.close();
  waiting_.close();
  expiry_.close();
  dead_letters_.close();
}

/// The deliveries of this turn still point into the logs, so the logs live until the next one. The
/// broker removes a durable queue's files once the removal of its definition is stored.
void AwakeQueue::release_lanes() {
  auto lanes = std::make_shared<Lanes::List>(lanes_.release());
  // The shard owns them, because the task may never run and they must not outlive the store.
  QueueShard::Impl& shard = home().impl();
  shard.ended.insert(lanes);
  queue_.shard.post([&shard, weak = std::weak_ptr(lanes), durable = queue_.identity.durable] {
    const auto kept = weak.lock();
    if (!kept) return;
    for (const auto& lane : *kept) {
      if (lane && !durable) lane->log->destroy();
    }
    shard.ended.erase(kept);
  });
}

/// Answers whatever has reached a queue that is gone.
void AwakeQueue::refuse_commands() {
  const QueueReply gone{.error = queue_.gone_error()};
  answers_.send_replies();
  gets_.refuse_all(gone);
  if (need_waiter_) report_need();
  while (!late_commands_.empty()) {
    const LateCommand command = late_commands_.front();
    late_commands_.pop_front();
    answers_.reply(command.from, command.token, gone);
  }
  answers_.refuse_late_replies();
  answers_.send_confirms();
}

}  // namespace tarry
