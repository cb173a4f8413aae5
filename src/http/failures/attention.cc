// What is wrong at present, in the words that the pages and tarrymqctl both show.
#include <algorithm>
#include <map>

#include "http/api/common.h"
#include "http/api/stream_looks.h"
#include "http/json/cluster_view.h"
#include "http/json/filter_json.h"
#include "http/json/link_view.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/queue/trash.h"

namespace tarry::http {
namespace {

constexpr size_t kConcernsMax = 100;
/// A failure or a death is recent for this long.
constexpr uint64_t kRecentFailureMs = 15 * 60'000;
/// Fewer waiting retries than this are never a reason to act.
constexpr uint64_t kFailingMin = 10;

/// A link that holds messages needs action once it has moved none for this long.
constexpr uint64_t kLinkHeldMs = 60'000;

/// The most urgent kind comes first. The last three are equally urgent.
enum class ConcernKind : uint8_t {
  alarm,
  cluster,
  link,
  dropped,
  lost,
  breaker,
  halted,
  overtaken,
  no_stream,
  no_target,
  paused,
  dead_letters,
  no_consumer,
  failing
};
constexpr std::array kConcernNames{
    "alarm",     "cluster",   "link",      "dropped", "lost",         "breaker",     "halted",
    "overtaken", "no_stream", "no_target", "paused",  "dead_letters", "no_consumer", "failing"};

struct Concern {
  ConcernKind kind = ConcernKind::alarm;
  bool needs_action = false;
  std::string text{};
  uint64_t size = 0;  // Of two equally urgent concerns, the larger comes first.
  const CauseRow* cause = nullptr;
  uint64_t since_ms = 0;
  std::string vhost{}, queue{};

  bool operator<(const Concern& other) const {
    const ConcernKind rank = std::min(kind, ConcernKind::dead_letters);
    const ConcernKind other_rank = std::min(other.kind, ConcernKind::dead_letters);
    return std::tie(other.needs_action, rank, other.size, vhost, queue, text) <
           std::tie(needs_action, other_rank, size, other.vhost, other.queue, other.text);
  }
};

/// Sums up the waiting messages or the dead letters of one queue.
struct FailureSum {
  uint64_t count = 0, top_count = 0, first_ms = 0, last_ms = 0;
  const CauseRow* top = nullptr;
  bool top_is_recent = false;

  /// A cause that still occurs is a better lead than a larger one that has stopped.
  void add(const CauseRow& row, uint64_t more, uint64_t latest_ms, uint64_t now_ms) {
    if (more == 0) return;
    count += more;
    last_ms = std::max(last_ms, latest_ms);
    if (row.first_ms != 0 && (first_ms == 0 || row.first_ms < first_ms)) first_ms = row.first_ms;
    const bool recent = latest_ms != 0 && latest_ms + kRecentFailureMs > now_ms;
    if (std::tie(recent, more) <= std::tie(top_is_recent, top_count)) return;
    top = &row;
    top_count = more;
    top_is_recent = recent;
  }
};

/// What the counts of causes tell about one queue.
struct QueueFailures {
  FailureSum waiting, dead, dropped;
  bool holds_dead = false;    // It stores dead letters.
  bool holds_failed = false;  // Not all of them have merely expired.
  bool loses_failed = false;  // The same for the dead letters that came from it.
  bool is_wait_queue = false;
};

/// Returns the words for what is wrong with a link, or null. Its first attempt to connect is fine.
const char* trouble_of(const LinkStatus& link, uint64_t time_of_day_ms) {
  if (link.held) return nullptr;  // All of these are one concern.
  if (link.paused) return "is paused";
  if (is_down(link)) return link.reason.empty() && link.last_error.empty() ? nullptr : "is down";
  if (is_holding(link)) return "holds messages that its target does not take";
  const bool failed_lately = link.last_error_ms + kRecentFailureMs > time_of_day_ms;
  return link.refused > 0 && failed_lately ? "has had messages refused by its target" : nullptr;
}

/// Gathers the concerns of one request, and keeps only the most urgent ones.
class Attention {
 public:
  Attention(Context& context, const Request& request)
      : context_(context),
        caller_(request.caller),
        login_(login_of(request)),
        now_ms_(context.broker.node->now().floor_ms()) {}

  /// Returns the streams whose readers answer() needs.
  std::vector<StreamReaders> survey(const std::string& vhost, CauseList found) {
    const CauseList& causes = causes_ = std::move(found);
    add_alarms(context_.broker.node->status());
    if (context_.cluster != nullptr) add_cluster(context_.cluster->status());
    if (caller_.monitoring() || caller_.policymaker()) add_links(vhost);
    for (const CauseRow& row : causes.rows) count_cause(row);
    for (const std::string& problem : causes.problems)
      add({ConcernKind::alarm, true, "Failed messages cannot be counted: " + problem});
    context_.broker.queues->each({vhost, caller_.user}, [this](const QueueSummary& queue) {
      add_lost(queue);
      if (!queue.internal) add_queue(queue);
    });
    // Dead letters outlive the queue in which they failed, so each() does not lead to all of them.
    for (const auto& [name, failures] : failures_) {
      add_dead_letters(name, failures);
      add_dropped(name, failures.dropped);
    }
    return std::move(overtaking_);
  }

  Json answer(const std::vector<StreamReaders>& streams) {
    for (const StreamReaders& stream : streams) add_overtaken(stream);
    std::sort_heap(kept_.begin(), kept_.end());
    Json items = Json::array();
    for (const Concern& concern : kept_) items.push_back(json_of(concern));
    return Json{{"items", std::move(items)}, {"more", total_ - kept_.size()}};
  }

 private:
  using Name = std::pair<std::string_view, std::string_view>;  // of a vhost and a queue

  void add(Concern concern) {
    ++total_;
    if (kept_.size() == kConcernsMax) {
      if (!(concern < kept_.front())) return;
      std::pop_heap(kept_.begin(), kept_.end());
      kept_.pop_back();
    }
    kept_.push_back(std::move(concern));
    std::push_heap(kept_.begin(), kept_.end());
  }

  void add(const Name& name, Concern concern) {
    concern.vhost = name.first;
    concern.queue = name.second;
    add(std::move(concern));
  }

  void add_if_readable(const QueueSummary& queue, Concern concern) {
    if (context_.broker.permissions->may_read(login_, queue.vhost, queue.name))
      add({queue.vhost, queue.name}, std::move(concern));
  }

  void add_alarms(const OverviewInfo& node) {
    const auto alarm = [this](std::string text) {
      add({ConcernKind::alarm, true, std::move(text)});
    };
    if (node.disk_alarm) {
      const std::string& why = node.disk_alarm_reason;
      alarm("The disk is nearly full or failing" + (why.empty() ? "" : " (" + why + ")") +
            ". Publishers are blocked until it recovers, and nothing is lost.");
    }
    if (node.memory_alarm) {
      alarm(
          "Memory use is over its limit, so publishers are blocked until it drops. Consumers keep "
          "running, and adding more of them helps.");
    }
    if (!node.read_alarm.empty()) {
      alarm("Some messages cannot be read: " + node.read_alarm +
            ". They are kept, and the broker will try again.");
    }
    // Any other user could use an open login to become an administrator.
    if (caller_.administrator() && !node.login_warning.empty())
      alarm("The " + node.login_warning + ".");
  }

  void add_cluster(const ClusterStatus& status) {
    const auto trouble = [this](bool needs_action, std::string text, uint64_t weight = 0) {
      add({ConcernKind::cluster, needs_action, std::move(text), weight});
    };
    if (!status.confirming) {
      const std::string why = caller_.monitoring() ? " " + why_not_confirming(status) : "";
      trouble(true, "The cluster cannot confirm messages, so publishers wait." + why, 1);
    }
    if (!caller_.monitoring()) return;
    if (status.confirming && !status.waiting_for.empty()) trouble(true, status.waiting_for);
    if (!status.coordinator_reachable)
      trouble(true, "The leader cannot reach etcd, so a node that fails cannot be replaced.");
    if (!status.etcd.problem.empty()) trouble(status.etcd.critical, status.etcd.problem);
    for (const ClusterMember& member : status.members) {
      const std::string node = "Node " + member.name;
      if (!member.running) {
        trouble(true, node + " is down.");
      } else if (!member.trouble.empty()) {
        trouble(true, node + " has a problem: " + member.trouble);
      } else if (member.name != status.node && !member.connected) {
        trouble(true, node + " is not connected to the leader.");
      } else if (!member.in_sync) {
        trouble(false, node + " is catching up.");
      }
    }
  }

  /// An upstream may have thousands of links, so those with the same trouble are one concern.
  void add_links(const std::string& vhost) {
    const TimeOfDay day = context_.broker.node->time_of_day();
    const uint64_t time_ms = day.from_broker_ms(now_ms_);
    const Scope scope = VhostFilter::for_totals(context_, caller_).scope(vhost);
    if (std::string held = context_.broker.links->held_warning(scope); !held.empty())
      add({ConcernKind::link, true, std::move(held)});
    const std::vector<LinkStatus> links = context_.broker.links->list(scope);
    std::map<std::tuple<Name, bool, std::string_view>, std::vector<const LinkStatus*>> troubled;
    for (const LinkStatus& link : links) {
      if (const char* trouble = trouble_of(link, time_ms))
        troubled[{{link.vhost, link.name}, is_federation(link), trouble}].push_back(&link);
    }
    for (const auto& [key, alike] : troubled) {
      const LinkStatus& link = *alike.front();
      std::string text = is_federation(link)
                             ? "The federation link of queue '" + queue_of(link) + "' to upstream '"
                         : is_webhook(link) ? "Webhook '"
                                            : "Shovel '";
      text.append(link.name).append("' ").append(std::get<2>(key));
      const std::string& why = link.reason.empty() ? link.last_error : link.reason;
      if (!link.paused && !why.empty()) text += ": " + why;
      if (!text.ends_with('.')) text += '.';
      if (alike.size() > 1)
        text += " The same goes for " + counted(alike.size() - 1, "other link", "other links") +
                " of this upstream.";
      const bool urgent = std::ranges::any_of(alike, [time_ms](const LinkStatus* one) {
        return is_down(*one) || (is_holding(*one) && idle_ms(*one, time_ms) > kLinkHeldMs);
      });
      add({link.vhost, ""}, {ConcernKind::link, urgent, std::move(text), alike.size()});
    }
  }

  void count_cause(const CauseRow& row) {
    QueueFailures& origin = failures_[{row.vhost, row.queue}];
    origin.waiting.add(row, row.waiting, row.last_ms, now_ms_);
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
    QueueFailures none;
    const auto found = failures_.find({queue.vhost, queue.name});
    QueueFailures& failures = found == failures_.end() ? none : found->second;
    add_holds(queue, failures.waiting.top);
    if (failures.waiting.count > numbers[Figure::halted]) add_failing(queue, failures.waiting);
    if (numbers[Figure::consumers] > 0) return;
    const uint64_t ready = numbers[Figure::ready], left_ms = numbers[Figure::consumer_left_ms];
    // Messages are meant to expire in a wait queue, and to stay in a dead-letter queue.
    const bool expires = numbers[Figure::expires_onward] != 0 ||
                         numbers.of_reason(Figure::dead_lettered, DeathReason::expired) > 0;
    failures.is_wait_queue = expires && left_ms == 0;
    if (ready == 0 || failures.is_wait_queue || failures.holds_failed) return;
    if (left_ms == 0 && failures.holds_dead) return;
    const char* rest =
        left_ms != 0 ? " ready, and the last consumer has left." : " ready, and nobody consumes.";
    add_if_readable(queue,
                    {ConcernKind::no_consumer, left_ms != 0,
                     counted(ready, "message is", "messages are") + rest, ready, nullptr, left_ms});
  }

  /// The weight of the stream is the time at which it last overtook a reader.
  void add_overtaken(const StreamReaders& stream) {
    const bool recent = stream.weight + kRecentFailureMs > now_ms_;
    const auto overtaken = [&](const std::string& what, uint64_t count) {
      add({stream.vhost, stream.stream},
          {ConcernKind::overtaken, recent, "Retention has dropped " + what + " had read them.",
           count});
    };
    bool has_name = false;
    for (const StreamReaderInfo& reader : stream.readers) {
      if (reader.overtaken == 0) continue;
      has_name = true;
      overtaken(counted(reader.overtaken, "message", "messages") + " before the " +
                    (reader.is_queue ? "fed queue '" : "reader '") + reader.name + "'",
                reader.overtaken);
    }
    if (recent && !has_name) overtaken("messages before a consumer", 0);
  }

  void add_source(const QueueSummary& queue) {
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

  void add_holds(const QueueSummary& queue, const CauseRow* cause) {
    const QueueNumbers& numbers = queue.numbers;
    const uint64_t all = numbers[Figure::ready] + numbers[Figure::delayed];
    const uint64_t held = all - std::min(all, numbers[Figure::planned]);
    if (numbers[Figure::breaker_open] != 0) {
      add_if_readable(
          queue, {ConcernKind::breaker, true,
                  "The breaker is open and holds back " + counted(held, "message.", "messages."),
                  held, cause});
    } else if (const uint64_t groups = numbers[Figure::groups_breaker_open]) {
      add_if_readable(queue, {ConcernKind::breaker, true,
                              counted(groups, "group has", "groups have") + " an open breaker.",
                              groups, cause});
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

  /// Retries are normal. They need action if more wait than the queue completes in a minute.
  void add_failing(const QueueSummary& queue, const FailureSum& waiting) {
    const uint64_t count = waiting.count - queue.numbers[Figure::halted];
    const auto acked_lately = [&] {
      const auto view = context_.history.look(queue.id, queue_values(queue.numbers), stats_now());
      const auto before = view.samples(history_position(Figure::acked), {60, 60}).back();
      return queue.numbers[Figure::acked] - static_cast<uint64_t>(before.value);
    };
    const bool urgent = waiting.top_is_recent && count >= kFailingMin && count > acked_lately();
    add({queue.vhost, queue.name},
        {ConcernKind::failing, urgent,
         counted(count, "message has failed and waits", "messages have failed and wait") +
             " for a retry.",
         count, waiting.top, waiting.first_ms});
  }

  void add_dead_letters(const Name& name, const QueueFailures& failures) {
    const FailureSum& dead = failures.dead;
    if (dead.count == 0) return;
    const bool intended = failures.is_wait_queue && !failures.loses_failed;
    const char* rest = dead.top_is_recent ? " stored, with new ones in the last 15 minutes."
                                          : " stored, with no new ones in the last 15 minutes.";
    add(name, {ConcernKind::dead_letters, dead.top_is_recent && !intended,
               counted(dead.count, "dead letter is", "dead letters are") + rest, dead.count,
               dead.top, dead.first_ms});
  }

  void add_dropped(const Name& name, const FailureSum& dropped) {
    if (dropped.count == 0) return;
    add(name,
        {ConcernKind::dropped, true,
         counted(
             dropped.count,
             "message is in the trash, because no queue took it. Drop it, or bring it",
             "messages are in the trash, because no queue took them. Drop them, or bring them") +
             " back with: " + trash_remedy(name.first, name.second),
         dropped.count, dropped.top, dropped.first_ms});
  }

  void add_lost(const QueueSummary& queue) {
    const uint64_t lost = queue.numbers[Figure::trash_lost];
    if (lost == 0) return;
    add_if_readable(queue, {ConcernKind::lost,
                            queue.numbers[Figure::trash_lost_ms] + kRecentFailureMs > now_ms_,
                            counted(lost, "dropped message is", "dropped messages are") +
                                " gone for good, because the trash was off or at its bounds. A "
                                "dead-letter queue would keep such messages.",
                            lost});
  }

  Json json_of(const Concern& concern) const {
    const TimeOfDay day = context_.broker.node->time_of_day();
    return Json{{"kind", kConcernNames.at(static_cast<size_t>(concern.kind))},
                {"level", concern.needs_action ? "action" : "notice"},
                {"vhost", text_or_null(concern.vhost)},
                {"queue", text_or_null(concern.queue)},
                {"text", concern.text},
                {"cause", concern.cause ? Json(concern.cause->cause) : Json()},
                {"cause_id", concern.cause ? text_or_null(concern.cause->id) : Json()},
                {"since", concern.since_ms ? Json(day.from_broker_ms(concern.since_ms)) : Json()}};
  }

  Context& context_;
  const Caller& caller_;
  const Login login_;
  const uint64_t now_ms_;
  CauseList causes_;  // The next member and the concerns refer to it.
  std::map<Name, QueueFailures> failures_;
  std::vector<StreamReaders> overtaking_;
  std::vector<Concern> kept_;  // a heap with the least urgent one on top
  size_t total_ = 0;
};

void get_attention(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto survey = [&context, request, responder](CauseList causes) {
    const auto attention = std::make_shared<Attention>(context, *request);
    look_at_readers(context.broker, responder,
                    attention->survey(request->scope_vhost, std::move(causes)),
                    [request, responder, attention](const std::vector<StreamReaders>& streams) {
                      responder.send(Response::json(attention->answer(streams)));
                    });
  };
  context.broker.failures->causes(login_of(*request), request->scope_vhost, "",
                                  answer_later<CauseList>(responder, survey));
}

}  // namespace

void add_attention_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"};
  add(kGet, "/api/attention", in_vhost(get_attention, SeesAll::monitoring),
      "Lists what is wrong, the most urgent first")
      .on(Work::survey)
      .also("/api/attention/{vhost}");
}

}  // namespace tarry::http
