// How a queue ends: it finishes its moves, fills its trash, and gives up its name and its logs.
#include <utility>

#include "queue/awake_queue.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {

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
  } else if (held().with_deliveries() + held().letters > command.messages_max) {
    reply.error = queue_.grown_error();
  } else {
    reply.message_count = held().messages();
    reply.unacked_count = held().unacked;
    if (command.erase) erase_at_end();
    begin_ending();
    if (!queue_.has_ended()) return answers_.reply_at_turn_end(command.from, command.token, reply);
  }
  answers_.reply(command.from, command.token, reply);
}

void AwakeQueue::end_if_unused() {
  const bool expires = !queue_.identity.auto_delete;
  expires_by_policy_ = expires && queue_.settings().expires_from_policy;
  const QueueIdentity& its = queue_.identity;
  const bool are_kept = held().all() > 0 &&
                        dead_letters_.room_in_trash(expires_by_policy_ ? TrashKind::dropped
                                                                       : TrashKind::discarded) > 0;
  // A queue whose messages all wait looks empty, so nobody expects its end to take any.
  const uint64_t unseen = held().waiting + held().letters;
  if (unseen > 0 || are_kept) {
    const std::string remedy = expires_by_policy_ && unseen > 0
                                   ? trash_remedy(its.vhost, its.name)
                                   : undo_command(its.vhost, its.name, DeathReason::deleted);
    home().impl().log->log(
        unseen > 0 ? LogLevel::warn : LogLevel::info,
        "{} is deleted by {} with {} message(s), of which {} are planned, wait for a retry or are "
        "held as dead letters{}",
        queue_.label(),
        expires_by_policy_ ? "a policy's expires"
        : expires          ? "x-expires"
                           : "auto-delete",
        held().all(), unseen, are_kept ? "; to bring them back from the trash, run " + remedy : "");
  }
  begin_ending();
}

void AwakeQueue::erase_at_end() {
  queue_.figures().erased.store(true, std::memory_order_relaxed);
  dead_letters_.trash_way().forget_backlog();
}

/// Deleting the queue may be the way to repair the disk.
bool AwakeQueue::fills_trash_at_end() const {
  return queue_.settings().keeps_jobs && !queue_.figures().erased && held().all() > 0 &&
         !lanes_.disk_error();
}

/// Until the source of a move has durably dropped its copy, only the target's record shows that the
/// message has moved. If either queue ended before that, a crash could lose the message or repeat
/// the move (docs/reference/dead-letters.md).
bool AwakeQueue::has_unfinished_moves() {
  if (lanes_.disk_error()) return false;  // Deleting the queue may be the way to repair the disk.
  return dead_letters_.has_unfinished_moves() || jobs_.move_count() > 0 ||
         (queue_.settings().dead_letter_exchange && retries_.has_undecided()) ||
         answers_.has_unreported_drops() || (queue_.waits_for_sources() && lanes_.has_open_moves());
}

/// Ends the queue at once if it can. Otherwise the queue stops accepting and delivering messages,
/// and requests get their answers when it has ended.
void AwakeQueue::begin_ending() {
  if (!has_unfinished_moves()) end();
  if (queue_.has_ended()) return;
  queue_.begin_ending();
  ++home().impl().ending_count;
  queue_.schedule();
}

/// Replaces the usual turn while the queue is ending.
void AwakeQueue::continue_ending() {
  intake_.begin_turn();
  if (queue_.emptying()) {
    dead_letters_.try_held();
    dead_letters_.send_letters();
    if (dead_letters_.count() == 0 || lanes_.disk_error()) {
      dead_letters_.lose_deleted(dead_letters_.count());
      leave();
    }
  } else {
    retries_.begin_turn();
    if (Companion* companion = waiting_.companion()) companion->pause();
    if (!dead_letters_.holds_refused_letters()) dead_letters_.try_held();
    dead_letters_.send_letters();
    if (!has_unfinished_moves()) end();
  }
  if (!queue_.gone()) {
    if (withdrawals_) end_turn_of_withdrawals();
    answers_.ask_barrier();
  }
  figures_.publish(parts());
  if (!queue_.has_ended()) {
    answers_.send_confirms();
    dead_letters_.trash_way().end_turn();
    return queue_.watch_disk();
  }
  QueueShard::Impl& shard = home().impl();
  if (--shard.ending_count == 0) shard.resume_stop();
}

/// From here on, the queue is gone for its clients. Its name stays taken until it leaves.
void AwakeQueue::end() {
  const bool fills_trash = fills_trash_at_end();
  const uint64_t messages = held().all();
  queue_.mark_gone();
  queue_.figures().set(Figure::deleted_ms, queue_.now_ms());
  queue_.set_emptying(fills_trash);
  if (!fills_trash) queue_.figures().gone.store(true, std::memory_order_release);
  deliveries_.end();
  replies_after_removal_ = answers_.end();
  jobs_.end();
  retries_.end();
  settlement_.end();
  backlog_.end();
  close_parts();
  const uint64_t kept = fills_trash ? dead_letters_.rescue_all(expires_by_policy_) : 0;
  dead_letters_.lose_deleted(messages - std::min(messages, kept));
  if (kept == 0) return leave();
  queue_.figures().set(Figure::kept_by_deletion, kept);
  queue_.schedule();
}

void AwakeQueue::leave() {
  queue_.set_emptying(false);
  queue_.figures().gone.store(true, std::memory_order_release);
  release_lanes();
  if (ids_) ids_->failed().hand_over();
  if (DeadLetterSink* broker = queue_.letter_sink()) broker->queue_removed(queue_.handle());
  dead_letters_.close();  // Whoever has waited for the trash now finds it without its queue.
  answers_.reply_after_removal(std::exchange(replies_after_removal_, {}), std::nullopt);
  intake_.begin_turn();  // This refuses the commands that it holds.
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
