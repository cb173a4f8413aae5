// The commands of a queue. queue_turn.cc and queue_end.cc have what follows from them.
#include "queue/awake_queue.h"

#include <tuple>
#include <utility>

#include "queue/jobs/cause_count.h"
#include "queue/jobs/erasing.h"
#include "queue/jobs/group_jobs.h"
#include "queue/jobs/message_search.h"
#include "queue/jobs/redriving.h"
#include "queue/jobs/waiting_action.h"
#include "queue/jobs/waiting_listing.h"
#include "queue/ready/length_limits.h"
#include "queue/retries/given_messages.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

template <class Answer>
Answer gone_answer(const QueueContext& queue) {
  Answer answer;
  answer.error = queue.gone_error();
  return answer;
}

/// Returns the settings that act on the messages at rest. The others matter only to later returns
/// and deliveries, so their change needs no turn, which may have to read from the disk.
auto settings_at_rest(const QueueSettings& s) {
  return std::tie(s.message_ttl_ms, s.expires_ms, s.max_length, s.max_length_bytes, s.overflow,
                  s.dead_letter_exchange, s.dead_letter_routing_key, s.dead_letter_at_least_once,
                  s.limits_waiting, s.flow, s.moving);
}

QueueSettings with_revision(QueueSettings settings, uint32_t revision) {
  settings.revision = revision;
  return settings;
}

Redriving* find_redrive(const RunningJobs& jobs, uint64_t id) {
  for (const auto& job : jobs.all()) {
    auto* redriving = dynamic_cast<Redriving*>(job.get());
    if (redriving && redriving->id() == id) return redriving;
  }
  return nullptr;
}

}  // namespace

/// This may run on the declaring thread, so no part may touch the queue's shard before start().
AwakeQueue::AwakeQueue(QueueShard& home, TurnHook& turn, QueueId id,
                       std::shared_ptr<QueueProfile> profile, SleepingQueue sleeping)
    : queue_(home, turn, id, std::move(profile),
             with_revision(*sleeping.settings, sleeping.revision)) {
  lanes_.wake(std::move(sleeping.lanes));
  figures_.marks = sleeping.figure_marks;
  auto_deletion_.set_last_use(sleeping.last_use);
  if (sleeping.waits_for_definition) answers_.wait_for_definition();
  make_flow();
  configure_ids();
}

bool AwakeQueue::other_parts_idle() const {
  return answers_.idle() && queue_.idle() && lanes_.idle() && work_.idle() && !flow_ &&
         dead_letters_.idle() && expiry_.idle() && jobs_.idle() && waiting_.idle() &&
         retries_.idle() && settlement_.idle() && auto_deletion_.idle() && gets_.empty() &&
         backlog_.idle() && intake_.idle() && late_commands_.empty() && !need_waiter_ &&
         figures_.ages.idle() && (!withdrawals_ || withdrawals_->idle()) && (!ids_ || ids_->idle());
}

SleepingQueue AwakeQueue::fall_asleep(std::function<void()> ask_for_turn) {
  queue_.figures().publish(queue_.counts);  // The next QueueContext reads them from there.
  return {.lanes = lanes_.fall_asleep(std::move(ask_for_turn)),
          .settings = SharedValue(with_revision(queue_.settings(), 0)),
          .figure_marks = figures_.marks,
          .last_use = auto_deletion_.last_use(),
          .revision = queue_.settings().revision,
          .waits_for_definition = answers_.waits_for_definition()};
}

void AwakeQueue::schedule_in(uint64_t ms) {
  if (!turn_timer_.scheduled()) queue_.schedule_at(turn_timer_, queue_.now_ms() + ms);
}

void AwakeQueue::let_go() {
  // The last holder of a deleted queue may send a request and let go before the turn ends.
  if (queue_.gone() && queue_.scheduled()) refuse_commands();
  jobs_.close();  // Jobs refer to parts that are destroyed before jobs_.
}

void AwakeQueue::start() {
  auto_deletion_.note_use();
  auto_deletion_.watch();
  queue_.schedule();
}

bool AwakeQueue::hand_over_all() {
  dead_letters_.log_all_deaths();
  for (Lane* lane : lanes_.all()) lane->log->hand_over_all();
  if (ids_) ids_->failed().store(!queue_.disk_refuses());
  return !retries_.has_undecided() && !intake_.holds_commands() &&
         (!withdrawals_ || withdrawals_->all_stored());
}

void AwakeQueue::close() {
  queue_.mark_gone();
  queue_.set_emptying(false);
  jobs_.close();
  close_parts();
  dead_letters_.close();
  intake_.close();
  if (ids_) ids_->close();
  if (withdrawals_) withdrawals_->close();
  lanes_.release();
}

void AwakeQueue::settle_late(const LateAnswer& answer) {
  if (queue_.gone()) return;
  queue_.refresh_time();
  queue_.schedule();
  if (ids_) ids_->holders().note_late_answer(answer);
  if (answer.kind == LateAnswer::Kind::ack) made_withdrawals().acknowledge_late(answer.delivery);
  retries_.end_reprieve(answer);
}

void AwakeQueue::cancel_job(const CancelRequest& request) {
  queue_.schedule();
  if (!ids_ || queue_.gone()) return answers_.confirm(request, Answers::Verdict::refused);
  if (intake_.holds_commands() || intake_.waits_for_ids())
    return intake_.hold([=, this] { cancel_job(request); }, request.id.size());
  queue_.refresh_time();
  const Answers::Verdict verdict = ids_->cancel(request);
  if (verdict == Answers::Verdict::refused) return answers_.confirm(request, verdict);
  if (queue_.settings().moving == Moving::out)
    return made_hand_over()->send_cancel(request, verdict);
  // A message that was not found may have ended so lately that a crash would bring it back.
  answers_.confirm(request, verdict, answers_.when_stored(true));
}

void AwakeQueue::announce_acks(const CommitAcks& acks) {
  queue_.schedule();
  deliveries_.expect_acks(acks.runs);
}

void AwakeQueue::consume(ConsumeRequest request, uint64_t token) {
  const Requester from = request.from;
  answers_.reply_at_turn_end(from, token, {.error = deliveries_.add_consumer(std::move(request))});
}

void AwakeQueue::cancel(ConsumerId consumer, Requester from, uint64_t token, bool last_deliveries) {
  if (last_deliveries) {
    if (intake_.waits_for_room())
      return intake_.hold([=, this] { cancel(consumer, from, token, true); });
    late_commands_.push_back({LateCommand::Kind::cancel, from, token, consumer});
    return queue_.schedule();
  }
  deliveries_.remove_consumer(consumer);
  answers_.reply_at_turn_end(from, token, {});
}

void AwakeQueue::get(bool no_ack, Requester from, uint64_t token, bool peek, std::string host) {
  if (intake_.waits_for_room())
    return intake_.hold([=, this] { get(no_ack, from, token, peek, host); });
  auto_deletion_.note_use();
  gets_.add({from, token, no_ack, peek, queue_.now_ceil_ms(), std::move(host)});
  queue_.schedule();
}

void AwakeQueue::stat(bool is_use, Requester from, uint64_t token) {
  if (intake_.waits_for_room()) return intake_.hold([=, this] { stat(is_use, from, token); });
  if (is_use) auto_deletion_.note_use();
  late_commands_.push_back({LateCommand::Kind::stat, from, token});
  queue_.schedule();
}

void AwakeQueue::purge(Requester from, uint64_t token, const std::function<void(Purged)>& report,
                       bool erase, uint64_t messages_max) {
  if (intake_.holds_commands())
    return intake_.hold([=, this] { purge(from, token, report, erase, messages_max); });
  const uint64_t purged = queue_.gone() ? 0 : held().messages();
  if (purged > messages_max)
    return answers_.reply_at_turn_end(from, token, {.error = queue_.grown_error()});
  if (!queue_.gone()) {
    queue_.refresh_time();
    const uint64_t removed_ms = queue_.now_ms();
    const EndCause cause = erase ? EndCause::erased : EndCause::purged;
    const uint64_t trash_before = dead_letters_.trash_count();
    const uint64_t in_lanes = lanes_.ready() + waiting_.count() - waiting_.moving_count();
    const uint64_t rescued = dead_letters_.purge(cause, in_lanes);
    queue_.balance.ended[size_t(cause)] += static_cast<uint32_t>(in_lanes - rescued);
    waiting_.purge();
    expiry_.purge();
    retries_.purge(cause);
    if (flow_) flow_->purge();
    if (report) report({purged, dead_letters_.trash_count() - trash_before, removed_ms});
  }
  answers_.reply_when_durable({from, token, purged});
  queue_.schedule();
}

void AwakeQueue::sync(Requester from, uint64_t token) {
  if (intake_.holds_commands()) return intake_.hold([=, this] { sync(from, token); });
  retries_.reply_when_durable({from, token});
  queue_.schedule();
}

void AwakeQueue::remove(bool if_unused, bool if_empty, Requester from, uint64_t token, bool erase,
                        uint64_t messages_max) {
  if (intake_.waits_for_room())
    return intake_.hold(
        [=, this] { remove(if_unused, if_empty, from, token, erase, messages_max); });
  if (erase && queue_.ending()) erase_at_end();
  late_commands_.push_back(
      {LateCommand::Kind::remove, from, token, {}, if_unused, if_empty, erase, messages_max});
  queue_.schedule();
}

void AwakeQueue::apply(QueueSettings settings) {
  // The difference tells which is newer even after the revisions have wrapped.
  if (queue_.gone() || static_cast<int32_t>(settings.revision - queue_.settings().revision) < 0)
    return;
  const bool needs_turn = settings_at_rest(settings) != settings_at_rest(queue_.settings());
  const bool counted_before = queue_.counts_deliveries();
  const bool refused_before = refuses_when_full(queue_.settings());
  const bool had_groups = queue_.has_groups();
  const uint32_t deadline_before_ms = queue_.figures().job_deadline_ms;
  const bool moves_expiries = backlog_.apply(std::move(settings));
  if (queue_.figures().job_deadline_ms != deadline_before_ms && settlement_.unacked() > 0 &&
      queue_.letter_sink())
    queue_.letter_sink()->review_deadlines();
  make_flow();
  if (flow_) {
    queue_.refresh_time();
    flow_->configure();
  }
  configure_ids();
  if (withdrawals_) queue_.schedule();
  if (queue_.has_groups() && !had_groups) dead_letters_.log_all_deaths();
  if (queue_.counts_deliveries() && !counted_before) settlement_.begin_counting();
  if (!needs_turn && !moves_expiries) return;
  if (refuses_when_full(queue_.settings()) && !refused_before) {
    for (Lane* lane : lanes_.all()) lane->admit_all();
  }
  if (moves_expiries) {
    expiry_.note_new_rules();
    retime_waiting(parts());
  }
  auto_deletion_.watch();
  queue_.schedule();
}

void AwakeQueue::make_flow() {
  if (!queue_.settings().flow) return flow_.reset();
  if (!flow_) flow_ = std::make_unique<Flow>(queue_, lanes_, work_, consumers_);
}

void AwakeQueue::configure_ids() {
  if (ids_) return ids_->configure();
  if (queue_.has_ids()) ids_ = std::make_unique<JobIds>(parts(), answers_, made_withdrawals());
}

/// Only the log can tell a withdrawal that a message is already dying.
Withdrawals& AwakeQueue::made_withdrawals() {
  if (!withdrawals_) {
    withdrawals_ = std::make_unique<Withdrawals>(parts(), answers_);
    dead_letters_.log_all_deaths();
  }
  return *withdrawals_;
}

std::shared_ptr<HandOver> AwakeQueue::made_hand_over() {
  if (auto running = hand_over_.lock()) return running;
  auto job = std::make_shared<HandOver>(parts(), answers_);
  hand_over_ = job;
  queue_.figures().move_has_news.store(true, std::memory_order_relaxed);
  jobs_.start(job);
  return job;
}

QueueLook AwakeQueue::look() {
  QueueLook look{.consumers = consumers_.infos(),
                 .slowest_worker = std::string(consumers_.ages().busiest)};
  if (flow_) {
    queue_.refresh_time();
    look.flow = flow_->look();
  }
  figures_.read_head(parts());
  if (const uint64_t timestamp_s = queue_.figures()[Figure::head_timestamp_s])
    look.head_timestamp_s = timestamp_s;
  return look;
}

void AwakeQueue::await_need(NeedWaiter waiter) {
  need_waiter_ = std::make_unique<NeedWaiter>(std::move(waiter));
  queue_.schedule();
}

void AwakeQueue::list_waiting(WaitingQuery query, std::function<void(WaitingPage)> done) {
  if (queue_.gone()) return done(gone_answer<WaitingPage>(queue_));
  jobs_.start(std::make_shared<WaitingListing>(parts(), query, std::move(done)));
}

void AwakeQueue::act_on_waiting(WaitingOrder order, std::function<void(WaitingOutcome)> done) {
  if (queue_.gone()) return done(gone_answer<WaitingOutcome>(queue_));
  jobs_.start(std::make_shared<WaitingAction>(parts(), std::move(order), std::move(done)));
}

void AwakeQueue::park_given(std::span<const GivenMessage> messages,
                            std::function<void(WaitingOutcome)> done) {
  if (queue_.gone()) return done(gone_answer<WaitingOutcome>(queue_));
  if (ids_) ids_->known().expect_unread();
  park_given_messages(parts(), messages, std::move(done));
}

void AwakeQueue::count_causes(std::function<void(CauseCensus)> done) {
  if (queue_.gone()) return done(gone_answer<CauseCensus>(queue_));
  start_cause_count(parts(), std::move(done));
}

void AwakeQueue::search(SearchQuery query, std::function<void(SearchResult)> done) {
  if (queue_.gone()) return done(gone_answer<SearchResult>(queue_));
  start_search(parts(), std::move(query), std::move(done));
}

void AwakeQueue::erase(EraseOrder order, std::function<void(EraseOutcome)> done) {
  if (queue_.gone()) return done(gone_answer<EraseOutcome>(queue_));
  start_erasing(
      parts(), [this]() -> Withdrawals& { return made_withdrawals(); }, std::move(order),
      std::move(done));
}

void AwakeQueue::list_groups(GroupQuery query, std::function<void(GroupAnswer)> done) {
  if (queue_.gone()) return done(gone_answer<GroupAnswer>(queue_));
  start_group_listing(parts(), std::move(query), std::move(done));
}

void AwakeQueue::purge_group(std::string key, std::function<void(GroupAnswer)> done,
                             uint64_t messages_max) {
  if (queue_.gone()) return done(gone_answer<GroupAnswer>(queue_));
  queue_.refresh_time();
  start_group_purge(parts(), std::move(key), messages_max, std::move(done));
}

void AwakeQueue::close_breakers() {
  if (flow_) flow_->close_breakers();
  queue_.schedule();
}

void AwakeQueue::redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
                         RedriveEvents events) {
  if (queue_.gone()) return events.ended(RedriveEnd::stopped, queue_.gone_error().text);
  queue_.refresh_time();
  jobs_.start(std::make_shared<Redriving>(parts(), std::move(order), std::move(progress),
                                          std::move(events)));
}

void AwakeQueue::go_redrive(uint64_t id) {
  if (Redriving* redriving = find_redrive(jobs_, id)) redriving->go();
}

void AwakeQueue::cancel_redrive(uint64_t id) {
  if (Redriving* redriving = find_redrive(jobs_, id)) redriving->cancel();
}

void AwakeQueue::dead_letter_done(uint64_t token, DeadLetterResult result) {
  // To wait for the full targets would keep the move open in the others, which holds them up.
  if (result == DeadLetterResult::stored_in_part) {
    dead_letters_.note_dropped_copy();
    result = DeadLetterResult::stored;
  }
  if (RunningJobs::owns_token(token)) return jobs_.move_done(token, result);
  dead_letters_.move_done(token, result);
}

}  // namespace tarry
