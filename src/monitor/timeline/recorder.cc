#include "tarrymq/monitor/recorder.h"

#include <ctime>

#include "tarrymq/broker/management/audit.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/samples.h"
#include "tarrymq/monitor/watch_book.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::monitor {
namespace {

constexpr const char* kRunRecord = "run";
constexpr int64_t kHeartbeatMs = 30'000, kSavePauseMsMax = 60'000;
/// Figures and counts are saved less often if they would take more than this.
constexpr size_t kSavedBytesPerMs = 8;
constexpr size_t kAlertsMax = 1000;

void cut_alerts(std::vector<RecordOperations::Alert>& alerts) {
  keep_fairly(alerts, kAlertsMax, &RecordOperations::Alert::vhost, std::less<>());
}

/// A round that fails, for example for lack of memory, must not end the broker.
Task logged(std::function<void()> work) {
  return [work = std::move(work)] {
    try {
      work();
    } catch (const std::exception& error) {
      log_for("broker")->error("the monitor failed with an exception: {}", error.what());
    }
  };
}

int64_t thread_cpu_ns() {
  timespec time{};
  ::clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return int64_t{time.tv_sec} * 1'000'000'000 + time.tv_nsec;
}

/// Returns a function that says whether a user has removed messages of an incident's queue.
auto emptied_queues(AuditOperations& audit) {
  return [&audit](const Incident& incident) {
    const AuditQuery query{incident.vhost, "queue",          incident.queue, "", "",
                           UINT64_MAX,     incident.began_ms};
    return std::ranges::any_of(audit.list(query), [](const Json& change) {
      const std::string action = change.value("action", "");
      return action == "purge" || action == "drop" || action == "erase" || action == "delete";
    });
  };
}

}  // namespace

Recorder::Recorder(Monitor& monitor)
    : monitor_(monitor),
      records_(monitor.broker.records.get()),
      later_(
          [thread = thread_](std::function<void()> work) { thread->run(logged(std::move(work))); }),
      notifier_(monitor, later_, [this] { save(); }) {
  if (records_ != nullptr) {
    const OverviewInfo node = monitor.broker.node->status();
    run_ = {monitor.settings.cluster ? monitor.settings.cluster->status().node : "", node.version,
            node.now_ms};
    Records stored = records_->take_stored();
    monitor.history.set_broker_time(stats_now(), monitor.broker.node->now());
    monitor.history.week.open(stored, process_memory.sizes.week_bytes, node.now_ms);
    monitor.watches.open(stored, process_memory.sizes.week_bytes / 2, node.now_ms);
    Json note = Json::parse(stored[kRunRecord], nullptr, false);
    if (!note.is_object()) note = Json::object();
    const Run last{note.value("node", ""), note.value("version", ""),
                   note.value("alive_ms", node.now_ms), note.value("has_stopped", true)};
    surveyed_ms_ = note.value("surveyed_ms", node.now_ms);
    incidents_.open(stored, surveyed_ms_, node.now_ms);
    incidents_.add(gap_after(last));
    monitor.vhost_deleted = [this, later = later_](const std::string& vhost) {
      later([this, vhost] {
        monitor_.history.forget(vhost_thing(vhost));
        incidents_.hide_vhost(vhost, present_ms(monitor_));
        save();
      });
    };
    monitor.erasure_help = {later_, [this, later = later_](const auto& erased, const auto& done) {
                              later([=, this] { rewrite_incidents(erased, done, queue_survey_); });
                            }};
    save();
  }
  sample_if_small();
  next_tick_ = stats_now();
  plan_round();
}

Incident Recorder::gap_after(const Run& last) const {
  const TimeOfDay day = monitor_.broker.node->time_of_day();
  Incident gap{.began_ms = day.from_broker_ms(last.alive_ms),
               .ended_ms = day.from_broker_ms(run_.alive_ms)};
  AuditQuery newest;
  newest.limit = 1;
  for (const Json& change : monitor_.broker.audit->list(newest))
    gap.began_ms = std::max(gap.began_ms, change.value("time", uint64_t{0}) + 1);
  const auto call = [&gap](const char* kind, bool needs_action, std::string text) {
    gap.kind = kind;
    gap.kinds = {kind};
    gap.severity = needs_action ? Severity::outage : Severity::notice;
    gap.text = std::move(text);
  };
  const bool stays_clustered = !last.node.empty() && !run_.node.empty();
  if (records_->is_copy()) {
    call("restore", false, "The broker started on a copy of its data, such as a backup.");
  } else if (last.version.empty()) {
    call("start", false, "The broker started, and began this record.");
    gap.began_ms = gap.ended_ms;
  } else if (stays_clustered && last.node != run_.node) {
    call("failover", !last.has_stopped,
         "Node " + run_.node + " took over from node " + last.node +
             (last.has_stopped ? ", which gave up the lead."
                               : ", which had failed or lost the other nodes."));
  } else if (last.has_stopped) {
    call("restart", false, "The broker was stopped, and started again.");
  } else {
    call("crash", true,
         stays_clustered ? "Node " + run_.node + " crashed or lost the lead, and led again."
                         : "The broker crashed or was killed, and started again.");
  }
  if (!last.version.empty() && last.version != run_.version)
    gap.text += " Its version changed from " + last.version + " to " + run_.version + ".";
  gap.began_ms = std::min(gap.began_ms, gap.ended_ms);
  if (gap.needs_action()) {
    log_for("broker")->warn("the last run crashed, was killed or was cut off soon after {}",
                            instant_text(static_cast<int64_t>(gap.began_ms)));
  }
  return gap;
}

/// A sample visits every queue, and neither a start nor a stop should wait long for that.
void Recorder::sample_if_small() {
  constexpr uint64_t kQueuesMax = 10'000;
  if (monitor_.broker.node->overview_without_totals().queues <= kQueuesMax)
    sample_everything(monitor_, stats_now());
}

void Recorder::plan_round() {
  const SteadyTime now = stats_now();
  next_tick_ = std::max(next_tick_.plus_ms(monitor_.settings.sample_interval_ms), now);
  const std::chrono::nanoseconds pause(next_tick_.ns - now.ns);
  thread_->run_after(std::chrono::ceil<std::chrono::milliseconds>(pause),
                     logged([this] { run_round(); }));
}

void Recorder::run_round() {
  constexpr int64_t kPauseFactor = 100;
  plan_round();
  // A round also waits for other readers and for writers, which is no reason for a longer pause.
  const SteadyTime began = stats_now();
  const int64_t cpu_before_ns = thread_cpu_ns();
  const bool samples = began >= next_round_;
  if (samples) {
    sample_everything(monitor_, began);
    next_round_ = began.plus_ms(
        std::min(kPauseFactor * (thread_cpu_ns() - cpu_before_ns) / 1'000'000, kHeartbeatMs));
  }
  if (records_ == nullptr) return;
  survey_node();
  if (samples && began >= next_queue_survey_ && queue_survey_.expired()) return survey_queues();
  notifier_.publish_news();
  save();
}

IncidentBook::Survey Recorder::survey(bool of_queues) const {
  return {of_queues, monitor_.broker.node->now().floor_ms(), monitor_.broker.node->time_of_day()};
}

void Recorder::see(const IncidentBook::Survey& survey, const Concern& concern) {
  incidents_.see(survey, concern);
  // The metrics' own port needs no login.
  if (!concern.needs_action || concern.audience == Audience::administrator) return;
  auto& alerts = new_alerts_.at(survey.of_queues);
  alerts.push_back({name_of(concern.kind), concern.vhost, concern.queue, concern.subject});
  if (alerts.size() >= 2 * kAlertsMax) cut_alerts(alerts);
}

void Recorder::publish_alerts(bool of_queues) {
  cut_alerts(alerts_.at(of_queues) = std::exchange(new_alerts_.at(of_queues), {}));
  std::set<RecordOperations::Alert> all;
  for (const auto& some : alerts_) all.insert(some.begin(), some.end());
  records_->set_alerts(std::move(all));
}

void Recorder::survey_node() {
  const IncidentBook::Survey present = survey(false);
  OverviewInfo node = monitor_.broker.node->status();
  node.disk_alarm |= records_->had_disk_alarm.exchange(false);
  node.memory_alarm |= records_->had_memory_alarm.exchange(false);
  std::set<std::string> troubled;
  find_node_concerns(monitor_, {"", {"administrator"}}, "", node, [&](const Concern& concern) {
    troubled.insert(peer_of(concern));
    see(present, concern);
  });
  monitor_.watches.note_trouble(troubled, present.now_ms, monitor_.settings.incident_quiet_ms);
  incidents_.finish(present);
  publish_alerts(false);
}

void Recorder::survey_queues() {
  constexpr int64_t kPauseFactor = 20;  // The shards do much of this work.
  const auto present = std::make_shared<IncidentBook::Survey>(survey(true));
  queue_survey_ = present;
  new_alerts_[1].clear();  // The last survey may have failed halfway.
  find_queue_concerns(
      monitor_, {.login = {.user = "", .unrestricted = true}, .learns = true}, later_,
      [this, present](const Concern& concern) { see(*present, concern); },
      [this, present, began = stats_now()](const Result<void, PeerError>& found) {
        if (!found) return;
        incidents_.finish(*present, emptied_queues(*monitor_.broker.audit));
        publish_alerts(true);
        surveyed_ms_ = monitor_.broker.node->now().floor_ms();
        const int64_t took_ms = (stats_now().ns - began.ns) / 1'000'000;
        next_queue_survey_ = began.plus_ms(std::min(kPauseFactor * took_ms, kHeartbeatMs));
        notifier_.publish_news();
        save();
      });
}

void Recorder::save() {
  const bool is_first = next_heartbeat_.ns == 0, is_last = run_.has_stopped;
  // A leader that is cut off should not make its data look newer than that of its followers.
  if (!is_first && monitor_.settings.cluster != nullptr &&
      !monitor_.settings.cluster->status().confirming)
    return;
  if (!is_last && !records_->has_room()) return;
  const OverviewInfo node = monitor_.broker.node->status();
  const SteadyTime now = stats_now();
  // The room that is left during a disk alarm is for messages.
  const bool all = (is_last || now >= next_full_save_) && !node.disk_alarm;
  Records changes;
  incidents_.take_changes(changes, all);
  if (!node.disk_alarm) monitor_.watches.take_changes(changes, is_last);
  if (all) {
    monitor_.history.week.take_changes(changes);
    size_t bytes = 0;
    for (const auto& [name, value] : changes) bytes += value.size();
    next_full_save_ =
        now.plus_ms(std::min(static_cast<int64_t>(bytes / kSavedBytesPerMs), kSavePauseMsMax));
  }
  if (changes.empty() && !is_last && now < next_heartbeat_) return;
  next_heartbeat_ = now.plus_ms(kHeartbeatMs);
  changes[kRunRecord] = json_text({{"node", run_.node},
                                   {"version", run_.version},
                                   {"alive_ms", node.now_ms},
                                   {"surveyed_ms", surveyed_ms_},
                                   {"has_stopped", is_last}});
  records_->write(changes, is_last);
}

void Recorder::rewrite_incidents(const std::shared_ptr<const Erased>& erased,
                                 const std::function<void(RewrittenIncidents)>& done,
                                 const std::weak_ptr<void>& survey) {
  if (!survey.expired()) {
    constexpr std::chrono::milliseconds kPause(20);
    return thread_->run_after(kPause,
                              logged([=, this] { rewrite_incidents(erased, done, survey); }));
  }
  RewrittenIncidents rewritten = incidents_.forget(*erased);
  if (monitor_.settings.incident_exchange.empty()) rewritten.published = 0;
  if (rewritten.count > 0) {  // Unlike save(), this must not be put off.
    Records changes;
    incidents_.take_changes(changes, false);
    records_->write(changes, false);
  }
  done(rewritten);
}

void Recorder::stop() {
  thread_->stop();
  if (records_ == nullptr || std::exchange(run_.has_stopped, true)) return;
  sample_if_small();
  save();
}

}  // namespace tarry::monitor
