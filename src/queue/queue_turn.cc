// The order of a queue's turn.
#include <utility>

#include "queue/awake_queue.h"
#include "queue/dead_letters/trash_trim.h"
#include "queue/jobs/waiting_action.h"
#include "queue/ready/length_limits.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {

void AwakeQueue::run_turn() {
  waiting_.wake_if_due();  // It asks for a turn, and this one will do.
  queue_.begin_turn();
  if (queue_.has_ended()) return refuse_commands();
  queue_.refresh_time();
  if (queue_.take_disk_check() && !queue_.gone()) settlement_.check_disk();
  if (queue_.ending()) return continue_ending();

  // 1. Finish what earlier turns and recovery have left.
  backlog_.begin_turn();
  work_.begin_turn(queue_.counts[Figure::published]);
  if (queue_.serves_delayed_exchange()) waiting_.park_delayed_messages();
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
  if (queue_.settings().moving == Moving::out) [[unlikely]]
    made_hand_over();
  jobs_.run();
  if (queue_.is_trash()) [[unlikely]]
    trim_trash(queue_, lanes_, work_, dead_letters_, jobs_.move_count());

  // 4. Answer the commands that depend on all of that, and end the queue if it is time.
  run_late_commands();
  if (!queue_.gone() && !queue_.ending() && auto_deletion_.take_due()) end_if_unused();
  if (queue_.gone()) return figures_.publish(parts());

  // 5. Confirm, and prepare the next turn.
  if (!queue_.identity.durable) answers_.hold_replies_for_sources(lanes_);
  if (withdrawals_) [[unlikely]]
    end_turn_of_withdrawals();
  intake_.end_turn();
  answers_.ask_barrier();
  const bool all_full = consumers_.count() > 0 && !consumers_.next();
  answers_.headway().note_backlog(all_full ? lanes_.ready() : 0, settlement_.unacked());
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
  dead_letters_.trash_way().end_turn();
  if (held().all() == 0) {
    lanes_.note_empty();
    backlog_.note_empty();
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
  const Length crowding = waiting_.crowding();
  if (!waits && !refuses_when_full(queue_.settings()))
    drop_overflow(queue_, lanes_, crowding, work_, dead_letters_);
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

}  // namespace tarry
