// What is wrong with the queues and exchanges.
#include <algorithm>
#include <map>
#include <set>

#include "monitor/concerns/harm_concerns.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/monitor/link_view.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/samples.h"
#include "tarrymq/monitor/stream_looks.h"
#include "tarrymq/monitor/watch_book.h"
#include "tarrymq/queue/trash.h"

namespace tarry::monitor {
namespace {

/// Each name costs a question to its queue.
constexpr size_t kNamedWorkersMax = 100;

/// Finds the exchanges that have begun to drop their messages.
void find_exchange_concerns(Monitor& monitor, const Survey& survey, const TakeConcern& take) {
  const uint64_t now_ms = monitor.broker.node->now().floor_ms();
  for (const ExchangeInfo& one :
       monitor.broker.exchanges->list(scope_of(survey.login, survey.vhost))) {
    const uint64_t key = Week::key_of(exchange_thing(one.vhost, one.name));
    std::optional<QueueWatch> watch = monitor.watches.find(key);
    if (!watch && one.published_in == 0) continue;
    // A publisher learns of the messages that are returned, so those are not lost.
    const uint64_t unroutable = one.unroutable_dropped + one.unroutable_returned;
    if (!watch) watch.emplace();
    watch->observe_exchange(now_ms, one.published_in - std::min(one.published_in, unroutable),
                            one.unroutable_dropped);
    if (survey.learns) monitor.watches.put(key, *watch, one.durable);
    const ShareGauge& loss = watch->loss;
    if (!loss.is_raised) continue;
    const std::string name = one.name.empty() ? "amq.default" : one.name;
    // An exchange that has never routed a message may be one to which nobody wants to listen.
    Concern concern{.kind = ConcernKind::unroutable,
                    .needs_action = watch->acked_ms != 0,
                    .text = "Exchange '" + name + "' could not route " +
                            counted(loss.bad, "of", "of") + " its last " +
                            counted(loss.bad + loss.good, "message", "messages") +
                            ", because no queue matched. They are gone for good.",
                    .size = loss.bad,
                    .since_ms = loss.since_ms,
                    .until_ms = loss.last_ms,
                    .subject = name,
                    .vhost = one.vhost};
    apply_mute(monitor, kExchangeAlerts, name, concern);
    take(std::move(concern));
  }
}

/// Judges the queues once, by their figures and the causes of their failed messages.
class QueueSurvey : public std::enable_shared_from_this<QueueSurvey> {
 public:
  QueueSurvey(Monitor& monitor, Survey survey, CauseList causes, TakeConcern take)
      : monitor_(monitor),
        survey_(std::move(survey)),
        now_ms_(monitor.broker.node->now().floor_ms()),
        causes_(std::move(causes)),
        take_(std::move(take)) {}

  void run(const Later& later, std::function<void()> done) {
    for (const CauseRow& row : causes_.rows) count_cause(row);
    for (const std::string& problem : causes_.problems) {
      take_({.kind = ConcernKind::alarm,
             .needs_action = true,
             .text = "Failed messages cannot be counted: " + problem,
             .subject = "census",
             .audience = Audience::monitoring});
    }
    const Scope scope =
        survey_.sees_all_vhosts ? Scope{survey_.vhost} : scope_of(survey_.login, survey_.vhost);
    monitor_.broker.queues->each(scope, [this](const QueueSummary& queue) {
      add_lost(queue);
      if (!queue.internal) add_queue(queue);
    });
    // Dead letters outlive the queue in which they failed, so each() does not lead to all of them.
    for (const auto& [name, failures] : failures_) add_deaths(name, failures);
    for (const TrashFinding& finding : causes_.trash) add_of_trash(finding);
    find_exchange_concerns(monitor_, survey_, take_);
    if (survey_.learns) monitor_.watches.end_survey();
    look_at_readers(monitor_.broker, later, std::move(overtaking_),
                    [self = shared_from_this(), later,
                     done = std::move(done)](const std::vector<StreamReaders>& streams) {
                      for (const StreamReaders& stream : streams) self->add_overtaken(stream);
                      self->name_workers(later, done);
                    });
  }

 private:
  using Name = std::pair<std::string_view, std::string_view>;  // of a vhost and a queue

  void add(const Name& name, Concern concern) {
    concern.vhost = name.first;
    concern.queue = name.second;
    apply_mute(monitor_, kQueueAlerts, concern.queue, concern);
    if ((concern.kind == ConcernKind::stuck || concern.kind == ConcernKind::worker) &&
        unnamed_.size() < kNamedWorkersMax)
      return unnamed_.push_back(std::move(concern));
    take_(std::move(concern));
  }

  bool may_read(const QueueSummary& queue) const {
    return monitor_.broker.permissions->may_read(survey_.login, queue.vhost, queue.name);
  }

  void add_if_readable(const QueueSummary& queue, Concern concern) {
    concern.backlog = backlog_of(queue.numbers);
    if (may_read(queue)) return add({queue.vhost, queue.name}, std::move(concern));
    take_({.kind = ConcernKind::hidden, .vhost = queue.vhost, .queue = std::string(queue.name)});
  }

  void name_workers(const Later& later, const std::function<void()>& done) {
    if (unnamed_.empty()) return done();
    const auto name = [self = shared_from_this(), later, done](const QueueLook& look) {
      Concern concern = std::move(self->unnamed_.back());
      self->unnamed_.pop_back();
      if (concern.kind == ConcernKind::worker) {
        concern.worker = look.flow.failing_workers;
        if (!concern.worker.empty()) concern.text += " Check " + concern.worker + ".";
      } else if (concern.worker = look.slowest_worker; !concern.worker.empty()) {
        concern.text += " The worker is '" + concern.worker + "'.";
      }
      self->take_(std::move(concern));
      self->name_workers(later, done);
    };
    monitor_.broker.queues->look_at(
        unnamed_.back().vhost, unnamed_.back().queue, [later, name](QueueLook look) {
          later([name, look = std::move(look)] { name(look); });
        });
  }

  void count_cause(const CauseRow& row) {
    QueueFailures& origin = failures_[{row.vhost, row.queue}];
    origin.rows.push_back(&row);
    if (row.breaker_since_ms != 0) origin.breaker = &row;
    const bool failed = row.reasons.size() > row.reasons.count("expired");
    for (const auto& stored : row.stored_in) {
      QueueFailures& holder = failures_[{row.vhost, stored.first}];
      holder.holds_dead = true;
      holder.holds_failed |= failed;
    }
  }

  void add_queue(const QueueSummary& queue) {
    const QueueNumbers& numbers = queue.numbers;
    if (queue.type == QueueType::stream) {  // Its messages are meant to stay.
      if (numbers[Figure::overtaken] + numbers[Figure::missed] > 0 && may_read(queue))
        overtaking_.push_back(
            {queue.vhost, std::string(queue.name), numbers[Figure::overtaken_ms]});
      return;
    }
    if (!queue.stream_source.empty()) add_source(queue);
    if (numbers[Figure::dead_lettering] > 0) add_missing_target(queue);
    add_keys(queue);
    add_halted(queue);
    QueueFailures none;
    const auto found = failures_.find({queue.vhost, queue.name});
    add_harm(queue, found == failures_.end() ? none : found->second);
  }

  /// Messages are meant to expire in a wait queue, and to stay in a dead-letter queue.
  static bool is_parked(const QueueNumbers& numbers, const QueueFailures& failures,
                        bool is_watched) {
    if (numbers[Figure::consumers] > 0) return false;
    const bool expires = numbers[Figure::expires_onward] != 0 ||
                         numbers.of_reason(Figure::dead_lettered, DeathReason::expired) > 0;
    const bool had_worker = is_watched || numbers[Figure::consumer_left_ms] != 0;
    return failures.holds_failed || (!had_worker && (expires || failures.holds_dead));
  }

  void add_harm(const QueueSummary& queue, QueueFailures& failures) {
    const QueueNumbers& numbers = queue.numbers;
    WatchTerms terms{now_ms_, monitor_.settings.stuck_after_ms};
    if (messages_at_hand(numbers) > 0) {
      terms.max_wait_ms =
          alert_settings(monitor_, kQueueAlerts, queue.vhost, std::string(queue.name)).max_wait_ms;
    }
    std::optional<QueueWatch> watch = monitor_.watches.find(queue.id);
    if (!watch && (terms.max_wait_ms || QueueWatch::is_needed(numbers))) watch.emplace();
    terms.is_parked = !terms.max_wait_ms && is_parked(numbers, failures, watch.has_value());
    if (figure_age_ms(numbers[Figure::busy_since_ms], now_ms_) > 0 && is_held_by_link(queue))
      terms.is_parked = terms.may_be_held = true;
    const Harm harm = watch ? watch->observe(numbers, terms) : Harm{};
    if (watch && survey_.learns)
      monitor_.watches.put(queue.id, *watch, queue.durable && !queue.exclusive);
    static const QueueWatch kUnwatched;
    find_harm_concerns({queue, failures, terms, watch ? *watch : kUnwatched, harm},
                       [&](Concern concern) {
                         failures.is_losing |= concern.kind == ConcernKind::dead_letters;
                         add_if_readable(queue, std::move(concern));
                       });
  }

  /// The weight of the stream is the time at which it last overtook a reader.
  void add_overtaken(const StreamReaders& stream) {
    const bool recent = stream.weight + kRecentMs > now_ms_;
    const auto overtaken = [&](const std::string& what, uint64_t count, const std::string& reader) {
      // A named reader's count tells of new losses, and the stream's time may be another's.
      const uint64_t last_ms = reader.empty() ? stream.weight : 0;
      add({stream.vhost, stream.stream},
          {ConcernKind::overtaken, recent, "Retention has removed " + what + " had read them.",
           count, nullptr, 0, last_ms, 0, reader});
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
    if (since_ms != 0 && since_ms + monitor_.settings.stuck_after_ms <= now_ms_) {
      const uint64_t backlog = queue.numbers[Figure::feed_backlog];
      add_if_readable(queue,
                      {ConcernKind::feed_stopped, true,
                       "The queue is full of messages that it holds back, so " +
                           counted(backlog, "other waits", "others wait") + " in its stream.",
                       backlog, nullptr, since_ms});
    }
    const auto source = monitor_.broker.queues->find(queue.vhost, queue.stream_source);
    if (source && source->type == QueueType::stream) return;
    add_if_readable(queue, {ConcernKind::no_stream, true,
                            "Nothing feeds the queue, because there is no stream '" +
                                std::string(queue.stream_source) + "'."});
  }

  void add_missing_target(const QueueSummary& queue) {
    const auto info = monitor_.broker.retries->settings(queue.vhost, queue.name);
    if (!info || !info->holds_dead_letters || info->dead_letter_obstacle.empty()) return;
    const uint64_t held = queue.numbers[Figure::dead_lettering];
    add_if_readable(queue,
                    {ConcernKind::no_target, true,
                     "The queue cannot pass on " + counted(held, "dead letter", "dead letters") +
                         ", because " + info->dead_letter_obstacle + ".",
                     held});
  }

  /// A publisher may leave a key out on purpose, but not send one that cannot be read.
  void add_keys(const QueueSummary& queue) {
    const uint64_t missing_ms = queue.numbers[Figure::missing_key_ms];
    const uint64_t unreadable_ms = queue.numbers[Figure::unreadable_key_ms];
    const auto is_recent = [&](uint64_t ms) { return ms != 0 && ms + kRecentMs > now_ms_; };
    if (is_recent(unreadable_ms)) {
      add_if_readable(queue, {.kind = ConcernKind::no_key,
                              .needs_action = true,
                              .text = "The key of some messages cannot be read, so they keep their "
                                      "order only among themselves. A key is a text or an integer, "
                                      "and json: needs a body of plain JSON.",
                              .until_ms = unreadable_ms});
    } else if (is_recent(missing_ms)) {
      add_if_readable(queue, {.kind = ConcernKind::no_key,
                              .text = "Some messages have no key, and so no order. If they should "
                                      "have one, check the spelling in group_by.",
                              .until_ms = missing_ms});
    }
  }

  void add_halted(const QueueSummary& queue) {
    const uint64_t halted = queue.numbers[Figure::halted];
    if (halted == 0) return;
    add_if_readable(
        queue,
        {ConcernKind::halted, true,
         counted(halted, "message is halted and stays", "messages are halted and stay") +
             " until somebody retries, dead-letters or erases " + (halted == 1 ? "it." : "them."),
         halted});
  }

  /// A link whose target takes nothing has a concern of its own, which says why.
  bool is_held_by_link(const QueueSummary& queue) {
    if (!held_by_links_) {
      held_by_links_.emplace();
      for (const LinkStatus& link : monitor_.broker.links->list({})) {
        if (is_holding(link) && !is_federation(link))
          held_by_links_->emplace(link.vhost, queue_of(link));
      }
    }
    return !held_by_links_->empty() &&
           held_by_links_->contains({queue.vhost, std::string(queue.name)});
  }

  /// Whether a queue has too many dead letters is for its watch to say. The trash needs action in
  /// any case, because it keeps its messages only for a while.
  void add_deaths(const Name& name, const QueueFailures& failures) {
    using State = QueueFailures::State;
    const uint64_t recent_ms = now_ms_ - std::min(now_ms_, kRecentMs);
    if (const auto dead = failures.sum(State::dead, recent_ms, recent_ms);
        dead.count > 0 && !failures.is_losing) {
      const char* rest = dead.last_ms > recent_ms
                             ? " stored, with new ones in the last 15 minutes."
                             : " stored, with no new ones in the last 15 minutes.";
      add(name, {.kind = ConcernKind::dead_letters,
                 .text = counted(dead.count, "dead letter is", "dead letters are") + rest,
                 .size = dead.count,
                 .cause = dead.top,
                 .since_ms = dead.first_ms,
                 .shown = Shown::in_list});
    }
    if (const auto dropped = failures.sum(State::dropped, recent_ms, recent_ms);
        dropped.count > 0) {
      add(name,
          {.kind = ConcernKind::dropped,
           .needs_action = true,
           .text =
               counted(dropped.count,
                       "message is in the trash, because no queue took it. Erase it, or bring it",
                       "messages are in the trash, because no queue took them. Erase them, or "
                       "bring them") +
               " back with: " + trash_remedy(name.first, name.second),
           .size = dropped.count,
           .cause = dropped.top,
           .since_ms = dropped.first_ms,
           .died = dropped.count});
    }
    for (const CauseRow* row : failures.rows) {
      if (!survey_.learns || row->dead + row->dropped == 0) continue;
      const uint64_t count = row->dead + row->dropped;
      add(name, {.kind = row->dead > 0 ? ConcernKind::dead_letters : ConcernKind::dropped,
                 .text = counted(count, "message has", "messages have") + " died of this cause.",
                 .size = count,
                 .cause = row,
                 .since_ms = row->first_ms,
                 .last_ms = row->last_dead_ms,
                 .shown = Shown::in_timeline});
    }
  }

  void add_lost(const QueueSummary& queue) {
    const uint64_t lost = queue.numbers[Figure::trash_lost];
    if (lost == 0) return;
    add_if_readable(
        queue, {ConcernKind::lost, queue.numbers[Figure::trash_lost_ms] + kRecentMs > now_ms_,
                counted(lost, "message that no queue took is", "messages that no queue took are") +
                    " gone for good, because the trash was off or at its bounds. A "
                    "dead-letter queue would keep such messages.",
                lost, nullptr, 0, queue.numbers[Figure::trash_lost_ms]});
  }

  /// A queue with a TTL, a limit or many duplicates may keep its trash full, and that is no alarm.
  void add_of_trash(const TrashFinding& finding) {
    constexpr std::array kSubjects{"dropped", "removed", "discarded", "duplicate"};
    Concern concern{ConcernKind::deletion, true, finding.text, finding.messages};
    if (finding.loss) {
      concern.kind = ConcernKind::lost;
      concern.needs_action =
          *finding.loss <= TrashLoss::removed && finding.time_ms + kRecentMs > now_ms_;
      concern.last_ms = finding.time_ms;
      concern.subject = kSubjects.at(static_cast<size_t>(*finding.loss));
    }
    add({finding.vhost, finding.queue}, std::move(concern));
  }

  Monitor& monitor_;
  const Survey survey_;
  const uint64_t now_ms_;
  const CauseList causes_;  // The failures and the concerns refer to it.
  const TakeConcern take_;
  std::map<Name, QueueFailures> failures_;
  std::vector<StreamReaders> overtaking_;
  std::vector<Concern> unnamed_;  // They wait for the names of their workers.
  std::optional<std::set<std::pair<std::string, std::string>>> held_by_links_;
};

}  // namespace

void find_queue_concerns(Monitor& monitor, const Survey& survey, const Later& later,
                         TakeConcern take, Answer<void> done) {
  const auto judge = [&monitor, survey, later, take, done](Result<CauseList, PeerError> causes) {
    if (!causes) return done(causes.error());
    later([&monitor, survey, later, take, done, list = std::move(*causes)]() mutable {
      std::make_shared<QueueSurvey>(monitor, survey, std::move(list), take)->run(later, [done] {
        done({});
      });
    });
  };
  monitor.broker.failures->causes(survey.login, survey.vhost, "", judge);
}

}  // namespace tarry::monitor
