#include "sim/blame/scene.h"

#include <fmt/core.h>

#include <deque>
#include <list>
#include <map>
#include <set>

#include "sim/blame/wire.h"
#include "sim/sim_machine.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/monitor.h"

namespace tarry::sim::blame {
namespace {

constexpr uint64_t kSurveyMs = 5000, kTimeToNameMs = 15'000, kSmallLimitMax = 5;
constexpr const char* kDeadLetters = "failed-messages";

/// One life of a worker's process. Its timers end with it.
struct Process {
  size_t index;
  const WorkerPlan& plan;
  Wire& wire;
  std::deque<Delivery> buffer{};
  std::vector<Delivery> batch{};
  uint64_t running = 0, finished = 0;
};

/// The failures that one culprit, or one of the groups that are down, has caused.
struct Harm {
  uint64_t failures = 0;
  std::set<uint64_t> jobs;
};

class Scene {
 public:
  Scene(const Plan& plan, Take take, bool verbose)
      : plan_(plan),
        is_real_(take == Take::real),
        verbose_(verbose),
        processes_(plan.workers.size()),
        states_(plan.jobs.size()) {
    if (!machine_.start()) throw std::runtime_error("the broker does not start");
    machine_.declare(kQueue);
    if (is_real_ || plan.culprits.any()) protect();
    monitor_.reset(new monitor::Monitor{machine_.management()});
  }

  Outcome run() {
    Wire& publisher = connect("10.0.1.1", "");
    for (size_t i = 0; i < plan_.jobs.size(); ++i) {
      const Job& one = plan_.jobs[i];
      if (!is_real_ && one.fate != Job::Fate::healthy) continue;
      states_[i].is_awaited =
          one.is_guilty() ? plan_.limit > 0 && plan_.limit <= kSmallLimitMax
                          : one.fate == Job::Fate::healthy;
      after(one.arrival_ms, [&, i] { publisher.publish(i, one.group); });
    }
    for (size_t i = 0; i < plan_.workers.size(); ++i) {
      if (is_real_ || !plan_.workers[i].is_broken)
        after(plan_.workers[i].start_ms, [this, i] { start(i); });
    }
    for (const Incident& one : plan_.incidents) after(one.at_ms, [&] { happen(one); });
    // After a partial outage, chance alone keeps some jobs waiting for hours.
    const uint64_t end_ms =
        plan_.has(partial) ? plan_.outage_until_ms : 4 * plan_.duration_ms + 900'000;
    do {
      pass_until(now_ms_ + kSurveyMs);
      collect_dead();
      if (is_real_) survey();
    } while (now_ms_ < end_ms && std::ranges::any_of(states_, &JobState::is_awaited));
    return conclude();
  }

 private:
  struct JobState {
    bool is_awaited = false, is_dead = false;
    uint64_t runs = 0, count = 0;
  };

  template <class... Values>
  void trace(fmt::format_string<Values...> format, Values&&... values) const {
    if (!verbose_) return;
    fmt::print("{:5}.{:03} {}\n", now_ms_ / 1000, now_ms_ % 1000,
               fmt::format(format, std::forward<Values>(values)...));
  }

  // -- The broker and the clock

  void protect() {
    ProtectRequest request{"/", "", "^job"};
    FieldTable& given = request.options.given;
    const bool has_breaker = is_real_ || !plan_.has(partial);
    if (!has_breaker) (void)request.options.turn_off("breaker");
    if (plan_.limit > 0) given.set("limit", FieldValue::int64(static_cast<int64_t>(plan_.limit)));
    if (plan_.grouping == "group_by" || (has_breaker && !plan_.grouping.empty()))
      given.set(plan_.grouping, FieldValue::text("header:group"));
    RetryRuleOperations& rules = *machine_.management().retry_rules;
    const auto protection = rules.plan_protection(machine_.login(), request);
    if (!protection) throw std::runtime_error(protection.error().text);
    bool done = false;
    rules.put(machine_.login(), protection->rule, [&](auto put) { done = put.has_value(); });
    machine_.run();
    if (!done) throw std::runtime_error("the rule is refused");
  }

  Wire& connect(const std::string& host, const std::string& name) {
    return wires_.emplace_back(machine_.broker(), machine_.shard(0), session_, host, ++port_, name);
  }

  void after(uint64_t ms, std::function<void()> work) {
    agenda_.emplace(now_ms_ + ms, std::move(work));
  }

  void after(uint64_t ms, Process& process, std::function<void()> work) {
    after(ms, [life = std::weak_ptr(processes_[process.index]), work = std::move(work)] {
      if (!life.expired()) work();
    });
  }

  /// Runs all that happens in this instant.
  void come_to_rest() {
    Store::Impl& store = machine_.store().impl();
    for (bool busy = true; busy;) {
      busy = false;
      for (; !agenda_.empty() && agenda_.begin()->first <= now_ms_; busy = true)
        agenda_.extract(agenda_.begin()).mapped()();
      for (Wire& wire : wires_) busy |= wire.exchange();
      busy |= machine_.shard(0).run_turn_for_test();
      busy |= store.store_thread.run_queued();
      busy |= store.barrier->run_round(true);
    }
    wires_.remove_if([](const Wire& wire) { return wire.ended(); });
  }

  void pass_until(uint64_t end_ms) {
    for (come_to_rest(); now_ms_ < end_ms; come_to_rest()) {
      const uint64_t next_ms = agenda_.empty() ? end_ms : std::min(end_ms, agenda_.begin()->first);
      auto jump_ms = static_cast<int64_t>(next_ms - now_ms_);
      if (const auto due = machine_.shard(0).timers().next_due()) {
        const int64_t due_ms = (due->ns - machine_.clock().steady_now().ns) / 1'000'000;
        jump_ms = std::clamp<int64_t>(due_ms, 1, jump_ms);
      }
      machine_.clock().advance_ms(jump_ms);
      now_ms_ += jump_ms;
    }
  }

  void await(const bool& done) {
    // A long read may pause between its slices.
    come_to_rest();
    while (!done) {
      if (++waited_ms_ > 60'000) throw std::runtime_error("the management does not answer");
      pass_until(now_ms_ + 1);
    }
  }

  // -- Workers

  void start(size_t index) {
    const WorkerPlan& plan = plan_.workers[index];
    trace("w{} starts", index);
    processes_[index] = std::make_shared<Process>(index, plan, connect(plan.host, plan.name));
    Process& process = *processes_[index];
    process.wire.on_delivery = [this, &process](Delivery delivery) {
      trace("w{} gets job {} (group {}, count {})", process.index, delivery.job,
            plan_.jobs[delivery.job].group, delivery.count);
      states_[delivery.job].count = delivery.count;
      process.buffer.push_back(delivery);
      begin_jobs(process);
    };
    process.wire.on_empty = [this, &process] {
      after(process.plan.poll_ms, process, [&process] { poll(process.wire); });
    };
    if (plan.poll_ms > 0) return poll(process.wire);
    process.wire.say(method::BasicQos{0, static_cast<uint16_t>(plan.prefetch), false});
    process.wire.say(method::BasicConsume{kQueue});
  }

  static void poll(Wire& wire) { wire.say(method::BasicGet{kQueue, false}); }

  void stop(Process& process, bool is_orderly, const char* why) {
    const size_t index = process.index;
    trace("w{} {}: {}", index, is_orderly ? "closes" : "crashes", why);
    if (is_orderly) acknowledge(process);
    is_orderly ? process.wire.close(process.plan.closes_channel) : process.wire.cut();
    const uint64_t usual_ms = process.plan.restart_ms;
    after(Random(now_ms_ + index).between(usual_ms * 3 / 4, usual_ms * 5 / 4),
          [this, index] { start(index); });
    processes_[index].reset();
  }

  void begin_jobs(Process& process) {
    if (!is_real_ && plan_.has(outage) && plan_.is_in_outage(now_ms_))
      return after(plan_.outage_until_ms - now_ms_, process, [&] { begin_jobs(process); });
    for (; process.running < process.plan.slots && !process.buffer.empty(); ++process.running) {
      const Delivery delivery = process.buffer.front();
      process.buffer.pop_front();
      const auto [culprit, ms] = course_of(process.plan, delivery.job);
      after(ms, process, [this, &process, delivery, by = culprit] { end(process, delivery, by); });
    }
  }

  /// Returns who makes a job fail if it begins now, and when it ends.
  std::pair<std::optional<Culprit>, uint64_t> course_of(const WorkerPlan& by, uint64_t number) {
    const Job& one = plan_.jobs[number];
    // A job's nth run has the same luck in the control.
    const bool is_hit = Random((plan_.seed << 24) + (number << 12) + states_[number].runs++)
                            .percent(plan_.outage_percent) &&
                        (is_real_ || plan_.has(partial));
    const Culprit of_service = plan_.has(partial) ? partial : outage;
    if (by.is_broken) return {broken_worker, plan_.worker_fails_ms};
    if (one.is_guilty())
      return {one.fate == Job::Fate::fails ? bad_job : killer, plan_.job_fails_ms};
    if (is_hit && plan_.is_in_outage(now_ms_)) return {of_service, plan_.call_fails_ms};
    if (one.fate == Job::Fate::is_down) return {groups_down, plan_.call_fails_ms};
    if (is_hit && plan_.is_in_outage(now_ms_ + one.length_ms)) return {of_service, one.length_ms};
    return {std::nullopt, one.length_ms};
  }

  void end(Process& process, Delivery delivery, std::optional<Culprit> culprit) {
    if (culprit) {
      trace("w{} fails job {}: {}", process.index, delivery.job, kCulpritNames[*culprit]);
      note_harm(*culprit, delivery.job);
      // A get that is followed by an orderly close is a look.
      if (culprit == killer)
        return stop(process, plan_.killer_exits && process.plan.poll_ms == 0, "the killer");
      if (culprit == broken_worker && plan_.broken_crashes) return stop(process, false, "broken");
      process.wire.say(method::BasicReject{delivery.tag, true});
    } else {
      process.batch.push_back(delivery);
      if (process.batch.size() >= process.plan.batch) acknowledge(process);
      if (process.batch.size() == 1) {
        after(process.plan.batch_ms, process, [this, &process, delivery] {
          if (!process.batch.empty() && process.batch[0].tag == delivery.tag) acknowledge(process);
        });
      }
    }
    --process.running;
    if (++process.finished == process.plan.lifetime) return stop(process, true, "its work is done");
    process.plan.poll_ms > 0 ? poll(process.wire) : begin_jobs(process);
  }

  void acknowledge(Process& process) {
    if (process.batch.empty()) return;
    process.wire.say(method::BasicAck{process.batch.back().tag, process.plan.batch > 1});
    for (const Delivery& one : std::exchange(process.batch, {})) {
      trace("w{} acknowledges job {}", process.index, one.job);
      states_[one.job].is_awaited = false;
      out_.done_ms = now_ms_;
      out_.done_in_outage += plan_.is_in_outage(now_ms_);
      out_.longest_wait_ms =
          std::max(out_.longest_wait_ms, now_ms_ - plan_.jobs[one.job].arrival_ms);
    }
  }

  void happen(const Incident& incident) {
    if (incident.kind == Incident::Kind::look) return look(incident.number);
    const bool is_orderly = incident.kind == Incident::Kind::deployment;
    if (Process* process = processes_[incident.number].get())
      stop(*process, is_orderly, is_orderly ? "a deployment" : "a single kill");
  }

  void look(uint64_t messages) {
    Wire& wire = connect("10.0.1.2", "");
    wire.on_empty = [&wire] { wire.close(true); };
    wire.on_delivery = [this, &wire, messages](Delivery delivery) {
      trace("somebody looks at job {}", delivery.job);
      delivery.tag < messages ? poll(wire) : wire.close(true);
    };
    poll(wire);
  }

  // -- The judge

  void note_harm(Culprit culprit, uint64_t number) {
    constexpr std::array kParty{job, job, group, worker, service, service};
    constexpr std::array<uint64_t, kCulprits> kFailures{3, 3, 10, 10, 10, 30};
    constexpr std::array<uint64_t, kCulprits> kJobs{1, 1, 5, 5, 5, 30};
    Harm& harm = harms_[{culprit, culprit == groups_down ? plan_.jobs[number].group : 0}];
    harm.jobs.insert(number);
    if (++harm.failures < kFailures.at(culprit) || harm.jobs.size() < kJobs.at(culprit)) return;
    after(kTimeToNameMs, [this, party = kParty.at(culprit)] {
      if (party != service || plan_.is_in_outage(now_ms_)) out_.visible.set(party);
    });
  }

  void collect_dead() {
    const auto queue = machine_.management().queues->find("/", kDeadLetters);
    if (!queue || queue->numbers[Figure::ready] == dead_) return;
    const SearchQuery query{.filter = *MessageFilter::parse({{"state", "dead"}}),
                            .limit = 10'000,
                            .payload_bytes = 8};
    bool done = false;
    machine_.management().failures->search(machine_.login(), "/", query, [&](auto page) {
      for (const FoundMessage& found : page->messages) {
        const uint64_t number = std::stoull(found.body);
        if (std::exchange(states_[number].is_dead, true)) continue;
        ++dead_;
        states_[number].is_awaited = false;
        out_.healthy_deaths += !plan_.jobs[number].is_guilty();
        trace("{} job {} is dead", plan_.jobs[number].is_guilty() ? "guilty" : "HEALTHY", number);
      }
      done = true;
    });
    await(done);
  }

  std::optional<Party> party_of(const monitor::Concern& concern) const {
    const std::string_view kind = name_of(concern.kind);
    const auto says = [&](const std::string& words) {
      return concern.text.find(words) != std::string::npos;
    };
    if (kind == "worker")
      return plan_.has(broken_worker) && says(plan_.workers.back().host) ? worker : healthy_worker;
    if (kind == "breaker") return says("group") ? group : service;
    // Groups that have failed only once or twice each look like a partial outage.
    if (kind == "failing" && says("Far more") && plan_.has(groups_down) && !plan_.has(outage) &&
        !out_.visible[group])
      return job;
    if (kind == "failing") return says("All deliveries") || says("Far more") ? service : job;
    if (kind == "dead_letters") return job;
    return std::nullopt;
  }

  void survey() {
    Parties named;
    bool done = false;
    const auto take = [&](const monitor::Concern& concern) {
      if (concern.shown == monitor::Shown::in_timeline) return;
      const std::optional<Party> party = party_of(concern);
      if (party) named.set(*party);
      trace("overview [{}] {}: {}", party ? kPartyNames[*party] : "-", name_of(concern.kind),
            concern.text);
    };
    monitor::find_queue_concerns(
        *monitor_, {{.user = "", .unrestricted = true}, "", true},
        [this](std::function<void()> work) { after(0, std::move(work)); }, take,
        [&done](const auto&) { done = true; });
    await(done);
    out_.named |= named;
    out_.named_twice |= named & std::exchange(last_named_, named);
  }

  Outcome conclude() {
    for (size_t i = 0; i < states_.size(); ++i) {
      const bool is_guilty = plan_.jobs[i].is_guilty();
      if (!is_guilty) out_.lost_attempts += states_[i].count;
      if (!states_[i].is_awaited || plan_.has(partial)) continue;
      trace("job {} is left", i);
      if (is_guilty) ++out_.survivors;
      if (!is_guilty) out_.done_ms = now_ms_;
    }
    agenda_.clear();
    for (Wire& wire : wires_) wire.cut();
    come_to_rest();
    return out_;
  }

  const Plan& plan_;
  const bool is_real_, verbose_;
  const SessionSettings session_;
  MachineDisk disk_{std::make_unique<FaultyFileSystem>(), {}};
  Machine machine_{disk_, {}};
  std::unique_ptr<monitor::Monitor> monitor_;
  std::list<Wire> wires_;
  std::vector<std::shared_ptr<Process>> processes_;  // It is null between two lives.
  std::multimap<uint64_t, std::function<void()>> agenda_;
  std::vector<JobState> states_;
  std::map<std::pair<Culprit, uint64_t>, Harm> harms_;
  uint64_t now_ms_ = 0, waited_ms_ = 0, dead_ = 0;
  uint16_t port_ = 1024;
  Parties last_named_;
  Outcome out_;
};

}  // namespace

Outcome play(const Plan& plan, Take take, bool verbose) {
  seed_entropy(plan.seed);
  return Scene(plan, take, verbose).run();
}

}  // namespace tarry::sim::blame
