#include "queue/dead_letters/drop_log.h"

#include <algorithm>
#include <utility>

#include "queue/dead_letters/outgoing_letter.h"
#include "queue/dead_letters/removed_letter.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/shell_word.h"

namespace tarry {
namespace {

constexpr uint64_t kDropLogMs = 1000;

/// A shell would drop a null byte, and the name might then be that of another queue.
std::string trash_command(const char* name, std::string_view vhost, std::string_view queue,
                          const std::string& rest) {
  if (vhost.find('\0') != vhost.npos || queue.find('\0') != queue.npos)
    return "an action on the messages' ids, because no command can name this queue";
  return std::string("tarrymqctl ") + name + (vhost == "/" ? "" : shell_option(" --vhost", vhost)) +
         rest;
}

}  // namespace

std::string trash_remedy(std::string_view vhost, std::string_view queue) {
  return trash_command("retry_messages", vhost, queue,
                       shell_option(" --queue", queue) + " --state dropped_only --wait");
}

std::string undo_command(std::string_view vhost, std::string_view queue, DeathReason reason,
                         uint64_t removed_ms, uint64_t count) {
  // A bound in the time of day would miss them after a step of the clock or a failover.
  std::string which;
  if (removed_ms != 0)
    which = " --header " + std::string(kRemovedAtHeader) + " --value " + std::to_string(removed_ms);
  if (count > 1) which += " --expect " + std::to_string(count);
  return trash_command("retry_messages", vhost, queue,
                       shell_option(" --queue", queue) + " --state discarded --reason " +
                           death_reason_name(reason) + which + " --wait");
}

std::string trash_move_remedy(std::string_view vhost, std::string_view queue, TrashKind kind) {
  const std::string state = kind == TrashKind::dropped ? "dropped" : "discarded";
  return trash_command("redrive", vhost, queue,
                       " --state " + state + " --wait --target QUEUE " + shell_argument(queue));
}

std::string dead_letter_remedy(std::string_view vhost, std::string_view queue) {
  return trash_command("retry_messages", vhost, queue,
                       shell_option(" --stored-in", queue) + " --state dead --wait");
}

void DropLog::discarded(DeathReason reason, uint64_t count, const char* why) {
  queue_.counts.add(Figure::dropped, reason, count);
  report(count, {why, reason});
}

bool DropLog::dropped(DeathReason reason, uint64_t count, const char* why) {
  if (queue_.serves_delayed_exchange()) {
    queue_.counts.add(Figure::copies_dropped, count);
  } else {
    queue_.counts.add(Figure::dropped, reason, count);
  }
  report(count, {why, reason, true, why_no_trash() == nullptr});
  return trash_takes(count);
}

void DropLog::dropped_copy() {
  queue_.counts.add(Figure::copies_dropped);
  report(1, {dead_letter_failure(DeadLetterResult::stored_in_part), DeathReason::unused, true});
}

const char* DropLog::why_no_trash(TrashKind kind) const {
  const bool ends_with_queue = !queue_.identity.durable || queue_.figures().erased;
  if (queue_.has_ended() || (queue_.ending() && ends_with_queue))
    return "the queue is being deleted";
  if (queue_.identity.exclusive) return "an exclusive queue has no trash";
  TrashKeeper* trashes = queue_.trashes();
  return trashes ? trashes->why_closed(kind) : "there is no trash";
}

bool DropLog::trash_takes(uint64_t count, TrashKind kind) {
  const char* why = why_no_trash(kind);
  if (why && kind == TrashKind::dropped) lost(count, why);
  return why == nullptr;
}

void DropLog::lost(uint64_t count, const char* why) {
  if (count == 0) return;
  queue_.counts.add(Figure::trash_lost, count);
  queue_.figures().set(Figure::trash_lost_ms, queue_.now_ms());
  queue_.schedule();
  unlogged_lost_ += count;
  why_lost_ = why;
  log_soon(true);
}

void DropLog::not_kept(DeathReason reason, uint64_t count) {
  TrashKeeper* trashes = queue_.trashes();
  const bool is_duplicate = reason == DeathReason::duplicate;
  const bool is_owed = is_duplicate ? queue_.identity.durable : queue_.settings().keeps_jobs;
  if (count == 0 || !is_owed || !trashes || queue_.identity.exclusive || queue_.figures().erased)
    return;
  const char* why = trashes->why_closed(is_duplicate ? TrashKind::duplicate : TrashKind::discarded);
  if (why == kTrashIsOff) return;
  if (!why) why = queue_.disk_refuses() ? "writes to the disk fail" : kTrashIsFull;
  const TrashLoss loss = is_duplicate         ? TrashLoss::duplicate
                         : is_removal(reason) ? TrashLoss::removed
                                              : TrashLoss::discarded;
  trashes->note_loss(queue_.identity, loss, count, why);
}

void DropLog::note_trash(const TrashReport& report) {
  queue_.refresh_time();
  queue_.figures().set(Figure::trash_messages, report.messages);
  queue_.figures().set(Figure::trash_discarded, report.discarded);
  queue_.figures().set(Figure::trash_bytes, report.bytes);
  lost(report.too_old, kTooOldForTrash);
  if (report.pushed_out == 0) return;
  const char* why = why_no_trash();
  lost(report.pushed_out, why ? why : kTrashIsFull);
}

/// Drops that the user has asked for must neither hide a warning nor add to its count.
void DropLog::report(uint64_t count, Cause cause) {
  if (unlogged_ > 0 && cause.warns != last_cause_.warns) {
    if (!cause.warns) return;
    unlogged_ = 0;
  }
  unlogged_ += count;
  last_cause_ = cause;
  log_soon(cause.warns);
}

/// A warning that is held back is written when the pause ends, even if no other drop follows.
void DropLog::log_soon(bool warns) {
  const uint64_t next_ms = last_line_ms_ + kDropLogMs;
  if (queue_.now_ms() >= next_ms || queue_.gone()) return flush();
  if (warns) queue_.set_timer(timer_.get([this] { flush(); }), next_ms);
}

void DropLog::flush() {
  if (unlogged_ + unlogged_lost_ == 0) return;
  timer_.cancel();
  last_line_ms_ = std::max(queue_.now_ms(), last_line_ms_ + kDropLogMs);
  if (unlogged_ > 0) log_drops(std::exchange(unlogged_, 0));
  if (unlogged_lost_ == 0) return;
  queue_.home.impl().log->warn("{}: {} message(s) that no queue took cannot be brought back: {}",
                               queue_.label(), std::exchange(unlogged_lost_, 0), why_lost_);
}

void DropLog::log_drops(uint64_t count) const {
  const Logger& log = *queue_.home.impl().log;
  const QueueIdentity& identity = queue_.identity;
  const auto level = last_cause_.warns ? LogLevel::warn : LogLevel::debug;
  std::string why = last_cause_.why + dead_letter_target_note(queue_.settings());
  if (last_cause_.kept && !queue_.figures().erased)
    why +=
        "; to bring them back from the trash, run " + trash_remedy(identity.vhost, identity.name);
  // "Dropped" promises that the trash has them.
  const char* verb = last_cause_.kept ? "dropped" : last_cause_.warns ? "lost" : "discarded";
  if (queue_.serves_delayed_exchange()) {
    return log.log(level, "exchange '{}' in vhost '{}': {} {} message(s) whose delay was over: {}",
                   identity.holds_for, identity.vhost, verb, count, why);
  }
  if (last_cause_.reason == DeathReason::unused) {
    return log.log(level, "{}: {} {} dead letter(s) or copies of them, the last one because {}",
                   queue_.label(), verb, count, why);
  }
  log.log(level,
          "{}: {} {} message(s) instead of dead-lettering them, the last one for reason {}: {}",
          queue_.label(), verb, count, death_reason_name(last_cause_.reason), why);
}

}  // namespace tarry
