// What is wrong with the queues.
#include <algorithm>
#include <map>

#include "http/api/common.h"
#include "http/api/stream_looks.h"
#include "http/failures/concerns.h"
#include "http/failures/stuck.h"
#include "http/json/link_view.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/queue/trash.h"

namespace tarry::http {
namespace {

/// Fewer waiting retries than this are never a reason to act.
constexpr uint64_t kFailingMin = 10;
/// Neither are ordered messages that have waited behind another for less than this.
constexpr uint64_t kBlockedMs = 30'000;

/// Sums up the waiting messages or the dead letters of one queue.
struct FailureSum {
  uint64_t count = 0, first_ms = 0, last_ms = 0;
  bool is_recent = false;
  const CauseRow *top = nullptr, *newest = nullptr;
  std::tuple<bool, bool, uint64_t> top_rank{}, newest_rank{};

  /// A cause with a text is a better lead than one without, and one that still occurs is better
  /// than a larger one that has stopped.
  void add(const CauseRow& row, uint64_t more, uint64_t latest_ms, uint64_t now_ms) {
    constexpr uint64_t kNewMs = 60'000;
    if (more == 0) return;
    count += more;
    last_ms = std::max(last_ms, latest_ms);
    if (row.first_ms != 0 && (first_ms == 0 || row.first_ms < first_ms)) first_ms = row.first_ms;
    const bool recent = latest_ms != 0 && latest_ms + kRecentFailureMs > now_ms;
    const bool has_text = !row.example.empty();
    is_recent |= recent;
    if (const std::tuple rank(has_text, recent, more); rank > top_rank) {
      top = &row;
      top_rank = rank;
    }
    if (const std::tuple rank(latest_ms + kNewMs > now_ms, has_text, more); rank > newest_rank) {
      newest = &row;
      newest_rank = rank;
    }
  }
};

/// What the counts of causes tell about one queue.
struct QueueFailures {
  FailureSum waiting, dead, dropped;
  const CauseRow* breaker = nullptr;  // the cause of its open breakers
  uint64_t id = 0;
  bool holds_dead = false;    // It stores dead letters.
  bool holds_failed = false;  // Not all of them have merely expired.
  bool loses_failed = false;  // The same for the dead letters that came from it.
  bool is_wait_queue = false;
};

uint64_t waiting_in(const QueueNumbers& numbers) {
  const uint64_t all = numbers[Figure::ready] + numbers[Figure::delayed];
  return all - std::min(all, numbers[Figure::planned]);
}

/// Judges the queues once, by their figures and the causes of their failed messages.
class QueueSurvey {
 public:
  QueueSurvey(Context& context, Login login, CauseList causes, TakeConcern take)
      : context_(context),
        login_(std::move(login)),
        node_(context.broker.node->status()),
        now_ms_(context.broker.node->now().floor_ms()),
        causes_(std::move(causes)),
        take_(std::move(take)) {}

  /// Returns the streams whose readers finish() needs.
  std::vector<StreamReaders> begin(const std::string& vhost) {
    for (const CauseRow& row : causes_.rows) count_cause(row);
    for (const std::string& problem : causes_.problems) {
      take_({.kind = ConcernKind::alarm,
             .needs_action = true,
             .text = "Failed messages cannot be counted: " + problem,
             .subject = "census",
             .audience = Audience::monitoring});
    }
    context_.broker.queues->each(scope_of(login_, vhost), [this](const QueueSummary& queue) {
      add_lost(queue);
      if (!queue.internal) add_queue(queue);
    });
    // Dead letters outlive the queue in which they failed, so each() does not lead to all of them.
    for (const auto& [name, failures] : failures_) {
      add_dead_letters(name, failures);
      add_dropped(name, failures);
    }
    return std::move(overtaking_);
  }

  void finish(const std::vector<StreamReaders>& streams) {
    for (const StreamReaders& stream : streams) add_overtaken(stream);
  }

 private:
  using Name = std::pair<std::string_view, std::string_view>;  // of a vhost and a queue

  void add(const Name& name, uint64_t queue_id, Concern concern) {
    concern.vhost = name.first;
    concern.queue = name.second;
    concern.queue_id = queue_id;
    take_(std::move(concern));
  }

  void add_if_readable(const QueueSummary& queue, Concern concern) {
    concern.waiting = waiting_in(queue.numbers);
    if (context_.broker.permissions->may_read(login_, queue.vhost, queue.name))
      add({queue.vhost, queue.name}, queue.id, std::move(concern));
  }

  void count_cause(const CauseRow& row) {
    QueueFailures& origin = failures_[{row.vhost, row.queue}];
    origin.waiting.add(row, row.waiting - row.snoozed, row.last_ms, now_ms_);
    if (row.breaker_since_ms != 0) origin.breaker = &row;
    origin.dead.add(row, row.dead, row.last_dead_ms, now_ms_);
    origin.dropped.add(row, row.dropped, row.last_ms, now_ms_);
    const bool failed = row.reasons.size() > row.reasons.count("expired");
    origin.loses_failed |= failed;
    for (const auto& stored : row.stored_in) {
      QueueFailures& holder = failures_[{row.vhost, stored.first}];
      holder.holds_dead = true;
      holder.holds_failed |= failed;
    }
  }

  void add_queue(const QueueSummary& queue) {
    const QueueNumbers& numbers = queue.numbers;
    if (queue.type == QueueType::stream) {  // Its messages are meant to stay.
      if (numbers[Figure::overtaken] + numbers[Figure::missed] > 0 &&
          context_.broker.permissions->may_read(login_, queue.vhost, queue.name))
        overtaking_.push_back(
            {queue.vhost, std::string(queue.name), numbers[Figure::overtaken_ms]});
      return;
    }
    if (!queue.stream_source.empty()) add_source(queue);
    if (numbers[Figure::dead_lettering] > 0) add_missing_target(queue);
    add_due_times(queue);
    QueueFailures none;
    const auto found = failures_.find({queue.vhost, queue.name});
    QueueFailures& failures = found == failures_.end() ? none : found->second;
    failures.id = queue.id;
    add_holds(queue, failures.breaker != nullptr ? failures.breaker : failures.waiting.top);
    if (auto stuck = stuck_worker(queue, now_ms_, context_.stuck_after_ms);
        stuck && !is_held_by_link(queue)) {
      add_if_readable(queue, {ConcernKind::stuck, true, std::move(stuck->text),
                              numbers[Figure::ready], nullptr, stuck->since_ms});
    }
    add_failing(queue, failures.waiting);
    if (numbers[Figure::consumers] > 0) return;
    const uint64_t ready = numbers[Figure::ready], left_ms = numbers[Figure::consumer_left_ms];
    // Messages are meant to expire in a wait queue, and to stay in a dead-letter queue.
    const bool expires = numbers[Figure::expires_onward] != 0 ||
                         numbers.of_reason(Figure::dead_lettered, DeathReason::expired) > 0;
    failures.is_wait_queue = expires && left_ms == 0;
    if (ready == 0 || failures.is_wait_queue || failures.holds_failed) return;
    if (left_ms == 0 && failures.holds_dead) return;
    const bool is_polled = numbers[Figure::delivered_or_got] + numbers[Figure::got_empty] > 0;
    if (left_ms == 0 && !is_polled && context_.history.week.was_consumed(queue.id)) {
      return add_if_readable(queue,
                             {ConcernKind::no_consumer, true,
                              counted(ready, "message is", "messages are") +
                                  " ready, and no consumer has come back since the broker started.",
                              ready, nullptr, node_.now_ms - node_.uptime_ms});
    }
    const char* rest =
        left_ms != 0 ? " ready, and the last consumer has left." : " ready, and nobody consumes.";
    add_if_readable(queue,
                    {ConcernKind::no_consumer, left_ms != 0,
                     counted(ready, "message is", "messages are") + rest, ready, nullptr, left_ms});
  }

  /// The weight of the stream is the time at which it last overtook a reader.
  void add_overtaken(const StreamReaders& stream) {
    const bool recent = stream.weight + kRecentFailureMs > now_ms_;
    const auto overtaken = [&](const std::string& what, uint64_t count, const std::string& reader) {
      // A named reader's count tells of new losses, and the stream's time may be another's.
      const uint64_t last_ms = reader.empty() ? stream.weight : 0;
      add({stream.vhost, stream.stream}, 0,
          {ConcernKind::overtaken, recent, "Retention has dropped " + what + " had read them.",
           count, nullptr, 0, last_ms, nullptr, reader});
    };
    bool has_name = false;
    for (const StreamReaderInfo& reader : stream.readers) {
      if (reader.overtaken == 0) continue;
      has_name = true;
      overtaken(counted(reader.overtaken, "message", "messages") + " before the " +
                    (reader.is_queue ? "fed queue '" : "reader '") + reader.name + "'",
                reader.overtaken, reader.name);
    }
    if (recent && !has_name) overtaken("messages before a consumer", 0, "");
  }

  void add_source(const QueueSummary& queue) {
    // A full queue that still moves, for example at a rate, also stalls for moments.
    const uint64_t since_ms = queue.numbers[Figure::feed_stalled_ms];
    if (since_ms != 0 && since_ms + context_.stuck_after_ms <= now_ms_) {
      const uint64_t backlog = queue.numbers[Figure::feed_backlog];
      add_if_readable(queue,
                      {ConcernKind::feed_stopped, true,
                       "The queue is full of messages that it holds back, so " +
                           counted(backlog, "other waits", "others wait") + " in its stream.",
                       backlog, nullptr, since_ms});
    }
    const auto source = context_.broker.queues->find(queue.vhost, queue.stream_source);
    if (source && source->type == QueueType::stream) return;
    add_if_readable(queue, {ConcernKind::no_stream, true,
                            "Nothing feeds the queue, because there is no stream '" +
                                std::string(queue.stream_source) + "'."});
  }

  void add_missing_target(const QueueSummary& queue) {
    const auto info = context_.broker.retries->settings(queue.vhost, queue.name);
    if (!info || !info->holds_dead_letters || info->dead_letter_obstacle.empty()) return;
    const uint64_t held = queue.numbers[Figure::dead_lettering];
    add_if_readable(queue, {ConcernKind::no_target, true,
                            "The queue holds back " + counted(held, "dead letter", "dead letters") +
                                ", because " + info->dead_letter_obstacle + ".",
                            held});
  }

  void add_due_times(const QueueSummary& queue) {
    const QueueNumbers& numbers = queue.numbers;
    if (const uint64_t groups = numbers[Figure::groups_planned]) {
      add_if_readable(queue,
                      {ConcernKind::planned,
                       figure_age_ms(numbers[Figure::ready_since_ms], now_ms_) >= kBlockedMs,
                       counted(groups, "ordered group has", "ordered groups have") +
                           " ready messages that wait behind a job that is planned for later.",
                       groups});
    }
    const uint64_t count = numbers[Figure::unreadable_due_times];
    if (count == 0) return;
    const auto info = context_.broker.queues->find(queue.vhost, queue.name);
    if (!info || !context_.broker.permissions->may_read(login_, queue.vhost, queue.name)) return;
    const uint64_t last_ms = numbers[Figure::unreadable_due_time_ms];
    add({queue.vhost, queue.name}, queue.id,
        {ConcernKind::due_time, last_ms + kRecentFailureMs > now_ms_,
         counted(count, "job was not held back, because its due time",
                 "jobs were not held back, because their due times") +
             " could not be read. The latest was " + info->unreadable_due_time +
             ". Send a time such as 2031-05-01T09:00:00Z, or milliseconds since 1970.",
         count, nullptr, 0, last_ms});
  }

  void add_holds(const QueueSummary& queue, const CauseRow* cause) {
    const QueueNumbers& numbers = queue.numbers;
    const uint64_t held = waiting_in(numbers);
    // A breaker that the count of causes has missed has only just opened.
    const uint64_t since_ms =
        cause != nullptr && cause->breaker_since_ms != 0 ? cause->breaker_since_ms : now_ms_;
    if (numbers[Figure::breaker_open] != 0) {
      add_if_readable(
          queue, {ConcernKind::breaker, true,
                  "The breaker is open and holds back " + counted(held, "message.", "messages."),
                  held, cause, since_ms});
    } else if (const uint64_t groups = numbers[Figure::groups_breaker_open]) {
      add_if_readable(queue, {ConcernKind::breaker, true,
                              counted(groups, "group has", "groups have") + " an open breaker.",
                              groups, cause, since_ms});
    }
    if (const uint64_t halted = numbers[Figure::halted]) {
      add_if_readable(
          queue,
          {ConcernKind::halted, true,
           counted(halted, "message is halted and stays", "messages are halted and stay") +
               " until somebody retries, dead-letters or drops " + (halted == 1 ? "it." : "them."),
           halted});
    }
    if (numbers[Figure::paused] != 0) {
      const uint64_t ready = numbers[Figure::ready];
      add_if_readable(queue,
                      {ConcernKind::paused, false,
                       ready == 0 ? "Deliveries are paused."
                                  : "Deliveries are paused, and " +
                                        counted(ready, "message is", "messages are") + " ready.",
                       ready});
    }
  }

  uint64_t in_last_minute(const QueueSummary& queue, Figure counter) {
    const auto view = context_.history.look(queue.id, queue_values(queue.numbers), stats_now());
    const auto before =
        static_cast<uint64_t>(view.samples(history_position(counter), {60, 60}).back().value);
    return queue.numbers[counter] - std::min(before, queue.numbers[counter]);
  }

  /// Finds the outages in which few retries wait: one blocks each ordered group, or deliveries come
  /// back at once. A deploy also redelivers, but not much more than the workers hold.
  bool is_stalled(const QueueSummary& queue, uint64_t retries) {
    const QueueNumbers& of = queue.numbers;
    if (waiting_in(of) + of[Figure::unacked] < kFailingMin ||
        of[Figure::paused] + of[Figure::breaker_open] > 0)
      return false;
    const bool is_blocked = of[Figure::groups] > 0 && retries >= of[Figure::groups] &&
                            of[Figure::deliverable] == 0 &&
                            figure_age_ms(of[Figure::ready_since_ms], now_ms_) >= kBlockedMs;
    const uint64_t usual = 2 * of[Figure::unacked] + 2;
    const auto comes_back = [&] {
      if (of[Figure::redelivered] <= usual) return false;
      const uint64_t repeated = std::min(in_last_minute(queue, Figure::redelivered),
                                         in_last_minute(queue, Figure::delivered));
      return repeated > usual + in_last_minute(queue, Figure::snoozed);
    };
    return (is_blocked || comes_back()) && in_last_minute(queue, Figure::acked) == 0;
  }

  /// Retries are normal. They need action if more wait than the queue completes in a minute.
  void add_failing(const QueueSummary& queue, const FailureSum& waiting) {
    const uint64_t count = waiting.count - std::min(waiting.count, queue.numbers[Figure::halted]);
    const bool are_many =
        waiting.is_recent && count >= kFailingMin && count > in_last_minute(queue, Figure::acked);
    const bool stalls = !are_many && is_stalled(queue, count);
    const uint64_t suspects = queue.numbers[Figure::suspects];
    if (count == 0 && suspects == 0 && !stalls) return;
    std::string text = "Deliveries keep coming back.";
    if (count > 0) {
      text = counted(count, "message has failed and waits", "messages have failed and wait") +
             " for a retry.";
    } else if (!stalls) {
      text = counted(suspects, "message was lost with its worker and is a suspect.",
                     "messages were lost with their workers and are suspects.");
    }
    if (stalls)
      text += " The queue has " +
              counted(waiting_in(queue.numbers) + queue.numbers[Figure::unacked], "message",
                      "messages") +
              ", and none was acknowledged in the last minute.";
    Concern concern{ConcernKind::failing, are_many || stalls, std::move(text), count,
                    waiting.top,          waiting.first_ms,   std::nullopt,    waiting.newest};
    // A backlog does not wait because of a few retries, unless they hold their groups back.
    const uint64_t held =
        queue.numbers[Figure::groups] <= count ? queue.numbers[Figure::held_back] : 0;
    concern.waiting = waiting_in(queue.numbers);
    if (!concern.needs_action) concern.waiting = std::min(concern.waiting, count + held);
    if (count > 0 || context_.broker.permissions->may_read(login_, queue.vhost, queue.name))
      add({queue.vhost, queue.name}, queue.id, std::move(concern));
  }

  /// A link whose target takes nothing has a concern of its own, which says why.
  bool is_held_by_link(const QueueSummary& queue) {
    if (!links_) links_ = context_.broker.links->list({});
    return std::ranges::any_of(*links_, [&](const LinkStatus& link) {
      return is_holding(link) && !is_federation(link) && link.vhost == queue.vhost &&
             queue_of(link) == queue.name;
    });
  }

  void add_dead_letters(const Name& name, const QueueFailures& failures) {
    const FailureSum& dead = failures.dead;
    if (dead.count == 0) return;
    const bool intended = failures.is_wait_queue && !failures.loses_failed;
    const char* rest = dead.is_recent ? " stored, with new ones in the last 15 minutes."
                                      : " stored, with no new ones in the last 15 minutes.";
    add(name, failures.id,
        {ConcernKind::dead_letters, dead.is_recent && !intended,
         counted(dead.count, "dead letter is", "dead letters are") + rest, dead.count, dead.top,
         dead.first_ms, dead.last_ms, dead.newest});
  }

  void add_dropped(const Name& name, const QueueFailures& failures) {
    const FailureSum& dropped = failures.dropped;
    if (dropped.count == 0) return;
    add(name, failures.id,
        {ConcernKind::dropped, true,
         counted(
             dropped.count,
             "message is in the trash, because no queue took it. Drop it, or bring it",
             "messages are in the trash, because no queue took them. Drop them, or bring them") +
             " back with: " + trash_remedy(name.first, name.second),
         dropped.count, dropped.top, dropped.first_ms, dropped.last_ms, dropped.newest});
  }

  void add_lost(const QueueSummary& queue) {
    const uint64_t lost = queue.numbers[Figure::trash_lost];
    if (lost == 0) return;
    add_if_readable(queue, {ConcernKind::lost,
                            queue.numbers[Figure::trash_lost_ms] + kRecentFailureMs > now_ms_,
                            counted(lost, "dropped message is", "dropped messages are") +
                                " gone for good, because the trash was off or at its bounds. A "
                                "dead-letter queue would keep such messages.",
                            lost, nullptr, 0, queue.numbers[Figure::trash_lost_ms]});
  }

  Context& context_;
  const Login login_;
  const OverviewInfo node_;
  const uint64_t now_ms_;
  const CauseList causes_;  // The failures and the concerns refer to it.
  const TakeConcern take_;
  std::map<Name, QueueFailures> failures_;
  std::vector<StreamReaders> overtaking_;
  std::optional<std::vector<LinkStatus>> links_;
};

}  // namespace

void find_queue_concerns(Context& context, const Login& login, const std::string& vhost,
                         const Responder& responder, TakeConcern take, std::function<void()> done) {
  const auto judge = [&context, login, vhost, responder, take = std::move(take),
                      done = std::move(done)](CauseList causes) {
    const auto survey = std::make_shared<QueueSurvey>(context, login, std::move(causes), take);
    look_at_readers(context.broker, responder, survey->begin(vhost),
                    [survey, done](const std::vector<StreamReaders>& streams) {
                      survey->finish(streams);
                      done();
                    });
  };
  context.broker.failures->causes(login, vhost, "", answer_later<CauseList>(responder, judge));
}

}  // namespace tarry::http
