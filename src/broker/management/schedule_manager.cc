#include "broker/management/schedule_manager.h"

#include <nlohmann/json.hpp>
#include <numeric>

#include "broker/management/link_rights.h"
#include "broker/management/managers.h"
#include "broker/registry/definition_memory.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/formats.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {
namespace {

constexpr size_t kSchedulesMax = 10'000, kOpenTurnsMax = 1024;
constexpr size_t kScheduleNameBytesMax = kNameBytesMax - 16;  // "@" and a time until the year 9999
constexpr uint64_t kOverdueTurnMs = 60'000;

std::string turn_id(const ScheduleSpec& spec, uint64_t time_ms) {
  return spec.name + "@" + std::to_string(time_ms);
}

/// Makes the message of a turn, and routes it with the rights that the owner has now. The result
/// borrows `spec` and `header`.
Result<RoutedPublish, PeerError> route_turn(Core& core, const ScheduleSpec& spec,
                                            const std::string& owner, uint64_t time_ms,
                                            uint64_t missed, std::string& header) {
  std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(spec.vhost);
  if (!vhost) return no_vhost(spec.vhost);
  if (auto allowed = check_owner_tag(core.registry, owner); !allowed) return allowed.error();
  lock.unlock();
  auto properties = read_properties(nlohmann::json::parse(spec.properties_json, nullptr, false));
  if (!properties) return bad_request(properties.error());
  FieldTable& headers = properties->headers ? *properties->headers : properties->headers.emplace();
  properties->message_id = turn_id(spec, time_ms);
  if (!spec.id_header.empty())
    headers.set(spec.id_header, FieldValue::text(*properties->message_id));
  headers.set("x-schedule-name", FieldValue::text(spec.name));
  headers.set("x-schedule-time", FieldValue::int64(static_cast<int64_t>(time_ms)));
  headers.set("x-schedule-missed", FieldValue::int64(static_cast<int64_t>(missed)));
  if (!properties->delivery_mode) properties->delivery_mode = 2;
  header = properties->build(spec.payload.size());
  return route_http_message(core.options, VhostFace(core, vhost),
                            {.user = owner, .unrestricted = owner.empty()},
                            {spec.exchange, spec.routing_key, header, spec.payload});
}

// The caller of these two holds the registry's lock.

ScheduleInfo schedule_info(const Schedule& one) {
  return {one.spec, one.state, one.next_ms, one.cron ? "" : one.cron.error()};
}

Result<void, PeerError> check_schedule_room(const Vhost& vhost, const ScheduleSpec& spec,
                                            const Schedule* old) {
  if (old && claim_bytes_of(spec) <= claim_bytes_of(*old->spec)) return {};
  if (!old && vhost.schedules.size() >= kSchedulesMax)
    return bad_request("a vhost may have at most " + std::to_string(kSchedulesMax) + " schedules");
  // The rest is left for the queues that clients declare.
  if (definitions_may_grow() && !SandboxThread::definitions().nearly_full()) return {};
  return no_memory_for("or larger " + named("schedule", spec.name, spec.vhost));
}

}  // namespace

// -- Definitions

void ScheduleManager::put(ScheduleRequest request, Answer<bool> answer) {
  const ScheduleSpec& spec = request.spec;
  const uint64_t now = now_ms();
  if (spec.name.empty() || spec.name.size() > kScheduleNameBytesMax) {
    return answer(bad_request("the name of a schedule must have 1 to " +
                              std::to_string(kScheduleNameBytesMax) + " bytes"));
  }
  Features used = schedule_features(spec);
  if (request.paused.value_or(false)) used.push_back(feature::kSchedulePauses);
  if (auto known = check_format(core_, used); !known) return answer(known.error());
  std::string header;
  if (auto way = route_turn(core_, spec, request.owner, now, 0, header); !way && !request.imported)
    return answer(way.error().code == 404 ? bad_request(way.error().text) : way.error());
  auto schedule = std::make_shared<Schedule>(spec, ScheduleState{.done_ms = now});

  RegistryChange change(core_, answer);
  const auto vhost = core_.registry.find_vhost(spec.vhost);
  if (!vhost) return change.refuse(no_vhost(spec.vhost));
  // The owner may have been deleted since the check above.
  if (auto there = check_owner_tag(core_.registry, request.owner); !there && !request.imported)
    return change.refuse(there.error());
  const auto old = schedule_in(core_.registry, spec.vhost, spec.name);
  const bool is_same =
      old && *old->spec == spec && (request.owner.empty() || request.owner == old->state.owner);
  const bool paused = request.paused.value_or(old && old->state.paused);
  if (is_same && request.imported && paused == old->state.paused)
    return change.commit(success(false));
  if (auto room = check_schedule_room(*vhost, spec, old.get()); !room)
    return change.refuse(room.error());
  if (old && old->cron && schedule->cron && *old->cron == *schedule->cron) {
    schedule = old;
    schedule->set_spec(spec);
  }
  schedule->set_paused(paused, now);
  ScheduleState& state = schedule->state;
  state.owner = request.owner;
  state.held = old ? old->state.held : request.held;
  state.refused_by_target = false;
  if (!is_same || schedule != old) state.changed_ms = std::max(now, state.changed_ms + 1);
  vhost->schedules[spec.name] = schedule;
  change.put(definition::schedule_key(spec.vhost, spec.name), definition::value_of(spec));
  schedule->put_state(change.batch());
  wake();
  change.commit(success(old == nullptr));
}

void ScheduleManager::remove(std::string vhost, std::string name, Answer<void> answer) {
  RegistryChange change(core_, answer);
  const auto home = core_.registry.find_vhost(vhost);
  if (home && erase_schedule(*home, name, change.batch())) return change.commit();
  change.refuse_as_deleted(definition::schedule_key(vhost, name),
                           "no " + named("schedule", name, vhost));
}

void ScheduleManager::set_paused(std::string vhost, std::string name, bool paused,
                                 Answer<void> answer) {
  if (auto known = check_format(core_, {feature::kSchedulePauses}); paused && !known)
    return answer(known.error());
  RegistryChange change(core_, answer);
  const auto schedule = schedule_in(core_.registry, vhost, name);
  if (!schedule) return change.refuse(PeerError::not_found("no " + named("schedule", name, vhost)));
  schedule->set_paused(paused, now_ms());
  schedule->put_state(change.batch());
  change.commit();
}

void ScheduleManager::run(std::string vhost, std::string name, Answer<ScheduleRun> answer) {
  core_.shards[0]->post([this, vhost = std::move(vhost), name = std::move(name),
                         answer = once_in_force(core_, std::move(answer))] {
    const auto info = find(vhost, name);
    if (!info) return answer(PeerError::not_found("no " + named("schedule", name, vhost)));
    if (auto alarm = publish_alarm(core_)) return answer(std::move(*alarm));
    // Turns are whole seconds, and a queue with ids must not take this for one of them.
    uint64_t time_ms = now_ms();
    if (time_ms % 1000 == 0) ++time_ms;
    std::string header;
    auto way = route_turn(core_, *info->spec, info->state.owner, time_ms, 0, header);
    if (!way) return answer(way.error());
    send_http_message(core_, std::move(*way),
                      [answer, id = turn_id(*info->spec, time_ms)](PublishOutcome outcome) {
                        answer(success(ScheduleRun{id, outcome == PublishOutcome::stored}));
                      });
  });
}

std::vector<ScheduleInfo> ScheduleManager::list(const Scope& scope, size_t tries_max) {
  auto all = gather<ScheduleInfo>(core_, [&](RegistryReader& reader, auto& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      reader.each(vhost.schedules,
                  [&](const auto& one) { out.push_back(schedule_info(*one.second)); });
    });
  });
  std::vector<size_t> tried(all.size());
  std::iota(tried.begin(), tried.end(), size_t{0});
  keep_fairly(
      tried, tries_max, [&](size_t i) { return std::string_view(all[i].spec->vhost); },
      std::less());
  std::ranges::sort(tried);
  for (size_t i = 0; i < all.size(); ++i)
    all[i].problem = problem_of(all[i], std::ranges::binary_search(tried, i));
  return all;
}

std::optional<ScheduleInfo> ScheduleManager::find(const std::string& vhost,
                                                  const std::string& name) {
  std::shared_lock lock(core_.registry.mutex);
  const auto found = schedule_in(core_.registry, vhost, name);
  if (!found) return std::nullopt;
  ScheduleInfo info = schedule_info(*found);
  lock.unlock();
  info.problem = problem_of(info, true);
  return info;
}

std::string ScheduleManager::problem_of(const ScheduleInfo& info, bool tries_route) {
  const uint64_t now = now_ms();
  if (!info.problem.empty()) return info.problem;
  if (info.state.paused) return "";
  if (info.state.held) {
    return "it is paused, because this data is a copy; if this broker replaces the original, run "
           "'tarrymqctl resume_links'";
  }
  if (!tries_route && info.state.last_result.value_or("routed") == "routed") return "";
  std::string header;
  const auto way = route_turn(core_, *info.spec, info.state.owner, now, 0, header);
  if (!way) return way.error().text;
  if (way->targets.empty() || way->routed.nowhere)
    return "its message reaches no queue with the routing key '" + info.spec->routing_key + "'";
  if (info.next_ms.value_or(now) + kOverdueTurnMs < now &&
      (open_->count >= kOpenTurnsMax || publish_alarm(core_)))
    return "its run waits, because publishers are blocked or earlier runs are not stored yet";
  if (!info.state.refused_by_target) return "";
  return "its last message was refused by a full queue or a deduplicating exchange";
}

ScheduleOperations::TurnCounts ScheduleManager::turn_counts() {
  const std::shared_lock lock(core_.registry.mutex);
  return counts_;
}

// -- Turns

void ScheduleManager::start() {
  running_ = true;
  wake();
}

void ScheduleManager::begin_stop(int64_t patience_ms) {
  patience_ms_ = patience_ms;
  running_ = false;
}

void ScheduleManager::await_stop() {
  open_->signal.wait_until(
      std::chrono::steady_clock::now() + std::chrono::milliseconds(patience_ms_.load()),
      [this] { return open_->count == 0; });
}

void ScheduleManager::wake() {
  core_.shards[0]->post([this] {
    const bool was_idle = !pass_;
    if (was_idle) pass_ = Pass();
    pass_->has_seen_any = true;
    if (was_idle) go_on();
  });
}

void ScheduleManager::go_on() {
  constexpr uint32_t kOpenTurnsWaitMs = 10, kAlarmWaitMs = 250;
  const auto again = [this] { go_on(); };
  if (!running_) return pass_.reset();
  if (pass_->vhost.empty()) pass_->second = now_ms() / 1000;
  if (publish_alarm(core_)) return core_.desks[0]->run_later(kAlarmWaitMs, again);
  Slice slice(core_.clock);
  while (open_->count < kOpenTurnsMax) {
    if (const auto due = next_due(slice)) {
      begin_turn(due, slice);
      continue;
    }
    core_.shards[0]->spend(slice.spent());
    if (!slice.has_room()) return core_.shards[0]->post_slice(again);
    if (!pass_->has_seen_any) return pass_.reset();
    const uint64_t now = now_ms(), wait_ms = now / 1000 == pass_->second ? 1000 - now % 1000 : 1;
    pass_ = Pass();
    return core_.desks[0]->run_later(static_cast<uint32_t>(wait_ms), again);
  }
  core_.desks[0]->run_later(kOpenTurnsWaitMs, again);
}

std::shared_ptr<Schedule> ScheduleManager::next_due(Slice& slice) {
  const uint64_t now = now_ms();
  const std::shared_lock lock(core_.registry.mutex);
  const Registry::Vhosts& vhosts = *core_.registry.vhosts;
  for (auto vhost = vhosts.lower_bound(pass_->vhost); vhost != vhosts.end(); ++vhost) {
    if (pass_->vhost != vhost->first) pass_->name.clear();
    pass_->vhost = vhost->first;
    if (!slice.has_room()) return nullptr;
    const auto& schedules = vhost->second->schedules;
    for (auto it = schedules.upper_bound(pass_->name); it != schedules.end(); ++it) {
      pass_->name = it->first;
      pass_->has_seen_any = true;
      const Schedule& one = *it->second;
      if (!one.in_flight && !one.state.held && !one.state.paused &&
          (one.next_ms.value_or(UINT64_MAX) <= now || one.is_ahead_of(now)))
        return it->second;
      slice.spend(1);
      if (!slice.has_room()) return nullptr;
    }
    slice.spend(1);
  }
  return nullptr;
}

void ScheduleManager::follow_clock_back(const std::shared_ptr<Schedule>& schedule) {
  const uint64_t now = now_ms();
  const Registry::Lock lock(core_.registry.mutex);
  const ScheduleSpec& spec = *schedule->spec;
  if (schedule_in(core_.registry, spec.vhost, spec.name) != schedule || !schedule->is_ahead_of(now))
    return;
  ScheduleState state = schedule->state;
  thread_local ThrottledLog log("broker");
  log.warn(printable(named("schedule", spec.name, spec.vhost)) + " had reached " +
               instant_text(static_cast<int64_t>(state.done_ms)) +
               " by a clock that was ahead; it goes on from now, and may repeat runs",
           spec.vhost);
  state.done_ms = now;
  state.missed = 0;
  state.last_result.reset();
  state.refused_by_target = false;
  schedule->set_state(std::move(state));
  ++open_->count;
  store_progress(*schedule);
}

void ScheduleManager::begin_turn(const std::shared_ptr<Schedule>& schedule, Slice& slice) {
  std::shared_lock lock(core_.registry.mutex);
  const ScheduleInfo info = schedule_info(*schedule);
  lock.unlock();
  const uint64_t now = now_ms();
  const Cron::Turns due = schedule->cron->turns_in(info.state.done_ms, now, kMissedTurnsMax + 1);
  slice.spend(Slice::kStepsOfQueue);
  if (due.count == 0) return follow_clock_back(schedule);
  const Turn turn{schedule, due.latest_ms,
                  std::min(info.state.missed + due.count - 1, kMissedTurnsMax)};
  ++open_->count;
  if (now - turn.time_ms > info.spec->late_max_ms.value_or(UINT64_MAX))
    return store_turn(turn, "late");
  std::string header;
  auto way = route_turn(core_, *info.spec, info.state.owner, turn.time_ms, turn.missed, header);
  if (!way) return store_turn(turn, way.error().code == 404 ? "unroutable" : "refused");
  schedule->in_flight = true;
  send_http_message(core_, std::move(*way),
                    [this, turn](PublishOutcome outcome) { end_turn(turn, outcome); });
}

void ScheduleManager::end_turn(const Turn& turn, PublishOutcome outcome) {
  turn.schedule->in_flight = false;
  if (outcome == PublishOutcome::stored) return store_turn(turn, "routed");
  if (outcome == PublishOutcome::unroutable) return store_turn(turn, "unroutable");
  if (outcome == PublishOutcome::refused && running_) return store_turn(turn, "refused", true);
  open_->end_one();  // The disk or the stop is to blame, so the turn is still owed.
}

void ScheduleManager::store_turn(const Turn& turn, std::string_view result,
                                 bool refused_by_target) {
  const Registry::Lock lock(core_.registry.mutex);
  ++counts_.at(static_cast<size_t>(std::ranges::find(kTurnResults, result) - kTurnResults));
  Schedule& schedule = *turn.schedule;
  if (schedule_in(core_.registry, schedule.spec->vhost, schedule.spec->name) != turn.schedule)
    return open_->end_one();
  if (result != "routed" && schedule.state.last_result != result) {
    log_for("broker")->warn(
        "{} has lost its run of {} as {}; further such runs in a row are only counted",
        printable(named("schedule", schedule.spec->name, schedule.spec->vhost)),
        instant_text(static_cast<int64_t>(turn.time_ms)), result);
  }
  ScheduleState state = schedule.state;
  state.done_ms = turn.time_ms;
  state.missed = result == "late" ? turn.missed + 1 : 0;
  state.last_result = result;
  state.refused_by_target = refused_by_target;
  schedule.set_state(std::move(state));
  store_progress(schedule);
}

/// This ends one of the open turns.
void ScheduleManager::store_progress(const Schedule& schedule) {
  // Losing this write repeats one turn at most, so neither clients nor a stop depend on it.
  DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = true};
  schedule.put_state(batch);
  core_.definitions.write(std::move(batch), [open = open_] { open->end_one(); });
}

}  // namespace tarry
