#include "broker/management/schedule_manager.h"

#include <nlohmann/json.hpp>
#include <numeric>

#include "broker/management/link_rights.h"
#include "broker/management/managers.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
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

/// Such a queue keeps what it refuses as a dead letter, and would add one at each attempt.
bool dead_letters_refusals(Registry& registry, const QueueIdentity& queue) {
  const std::shared_lock lock(registry.mutex);
  const auto entry = registry.find_queue(queue.vhost, queue.name);
  if (!entry) return false;
  const QueueSettings settings = registry.effective(entry->identity(), *entry);
  return settings.overflow == Overflow::reject_publish_dlx && settings.dead_letter_exchange &&
         !settings.dead_letters_only_failures;
}

// The caller of these two holds the registry's lock.

/// A turn that is owed shows as the last one.
ScheduleInfo schedule_info(const Schedule& one) {
  ScheduleInfo info{one.spec, one.state, one.next_ms, one.cron ? "" : one.cron.error()};
  if (!one.owed) return info;
  info.state.done_ms = one.owed->time_ms;
  info.state.last_result = one.owed->result;
  info.state.refused_by_target = one.owed->refused_by_target;
  info.next_ms = one.owed->next_ms;
  if (info.next_ms == UINT64_MAX) info.next_ms.reset();
  return info;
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
  std::string header;
  if (auto way = route_turn(core_, spec, request.owner, now, 0, header); !way && !request.imported)
    return answer(way.error().code == 404 ? bad_request(way.error().text) : way.error());
  if (request.is_dry_run) return answer(success(false));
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
  return "its last message was refused by a full queue, which gets it when it has room before the "
         "next run, or by a deduplicating exchange";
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
  const SteadyTime steady = core_.clock.steady_now();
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
      const bool rests = one.owed && now < one.owed->next_ms && steady < one.owed->retry_at;
      if (!one.in_flight && !one.state.held && !one.state.paused && !rests &&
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
  ScheduleInfo info{schedule->spec, schedule->state, {}, {}};
  const auto owed = schedule->owed;
  lock.unlock();
  const uint64_t now = now_ms();
  slice.spend(Slice::kStepsOfQueue);
  Turn turn{schedule};
  if (owed && owed->time_ms <= now && now < owed->next_ms) {
    turn = {schedule, owed->time_ms, owed->missed, owed};
  } else {
    if (owed && owed->time_ms <= now) {
      // Queues that have had the message have missed nothing.
      info.state.done_ms = owed->time_ms;
      info.state.missed = owed->lacking.empty() ? owed->missed + 1 : 0;
      ++open_->count;
      store_turn({schedule, owed->time_ms, owed->missed, owed}, owed->result,
                 owed->refused_by_target);
    }
    const Cron::Turns due = schedule->cron->turns_in(info.state.done_ms, now, kMissedTurnsMax + 1);
    if (due.count == 0) return follow_clock_back(schedule);
    turn.time_ms = due.latest_ms;
    turn.missed = std::min(info.state.missed + due.count - 1, kMissedTurnsMax);
  }
  ++open_->count;
  if (now - turn.time_ms > info.spec->late_max_ms.value_or(UINT64_MAX))
    return store_turn(turn, "late");
  send_turn(turn, info);
}

/// One attempt of a turn. Each queue gets a publish of its own, because the answer to a common one
/// does not say who has refused it.
struct ScheduleManager::Sending {
  Turn turn;
  std::shared_ptr<const ScheduleSpec> spec;
  std::string header{};
  std::optional<RoutedPublish> way{};  // It borrows those two, and has no targets.
  std::vector<std::shared_ptr<QueueHandle>> unsent{};
  size_t open = 0;
  std::vector<QueueId> lacking{};
  std::string noted{};  // by a deduplicating exchange
  bool is_taken = false, is_refused = false, is_sending = false;
};

void ScheduleManager::send_turn(const Turn& turn, const ScheduleInfo& info) {
  const auto sending = std::make_shared<Sending>(Sending{turn, info.spec});
  const std::vector<QueueId> lacking =
      turn.earlier ? turn.earlier->lacking : std::vector<QueueId>();
  auto way =
      route_turn(core_, *info.spec, info.state.owner, turn.time_ms, turn.missed, sending->header);
  if (!way) {
    return owe_turn(
        turn, {.result = way.error().code == 404 ? "unroutable" : "refused", .lacking = lacking});
  }
  sending->is_taken = !lacking.empty();
  if (sending->is_taken) {
    std::erase_if(way->targets, [&](const auto& queue) {
      return !std::ranges::binary_search(lacking, queue->id);
    });
  } else if (way->targets.empty() || way->routed.nowhere) {
    return owe_turn(turn, {.result = "unroutable"});
  } else if (way->routed.deduplicates &&
             way->vhost.seen_before(info.spec->exchange, way->checked.view, sending->noted)) {
    return store_turn(turn, "refused", true);
  } else if (way->routed.figures) {
    way->routed.figures->add(1, way->targets.size());
  }
  way->routed.deduplicates = false;
  way->routed.figures.reset();
  sending->unsent = std::exchange(way->targets, {});
  sending->way.emplace(std::move(*way));
  turn.schedule->in_flight = true;
  send_copies(sending);
}

void ScheduleManager::send_copies(const std::shared_ptr<Sending>& sending) {
  constexpr size_t kOpenCopiesMax = 64;
  if (std::exchange(sending->is_sending, true)) return;  // A queue may answer at once.
  while (sending->open < kOpenCopiesMax && !sending->unsent.empty()) {
    const auto queue = std::move(sending->unsent.back());
    sending->unsent.pop_back();
    RoutedPublish copy = *sending->way;
    copy.targets = {queue};
    ++sending->open;
    send_http_message(core_, std::move(copy), [this, sending, queue](PublishOutcome outcome) {
      --sending->open;
      const bool is_refused = outcome == PublishOutcome::refused;
      const bool is_taken =
          outcome == PublishOutcome::stored ||
          (is_refused && running_ && dead_letters_refusals(core_.registry, queue->identity));
      if (!is_taken) sending->lacking.push_back(queue->id);
      sending->is_taken = sending->is_taken || is_taken;
      sending->is_refused = sending->is_refused || (is_refused && !is_taken);
      send_copies(sending);
    });
  }
  sending->is_sending = false;
  if (sending->open == 0) end_turn(*sending);
}

void ScheduleManager::end_turn(Sending& sending) {
  constexpr size_t kLackingMax = 1000;
  const Turn& turn = sending.turn;
  std::vector<QueueId>& lacking = sending.lacking;
  turn.schedule->in_flight = false;
  if (lacking.empty()) return store_turn(turn, "routed");
  if (!sending.is_taken) {
    if (!sending.noted.empty())
      sending.way->vhost.forget_seen(sending.spec->exchange, sending.noted);
    // The disk or the stop is to blame, so the turn is simply due again.
    if (!sending.is_refused || !running_) return open_->end_one();
    lacking.clear();
  }
  std::ranges::sort(lacking);
  if (lacking.size() > kLackingMax) return store_turn(turn, "refused", true);
  owe_turn(turn, {.result = "refused", .refused_by_target = true, .lacking = std::move(lacking)});
}

/// This and the next function end one of the open turns.
void ScheduleManager::owe_turn(const Turn& turn, OwedTurn owed) {
  constexpr uint32_t kPauseMinMs = 500, kPauseMaxMs = 8000;
  Schedule& schedule = *turn.schedule;
  owed.time_ms = turn.time_ms;
  owed.missed = turn.missed;
  owed.pause_ms = turn.earlier ? std::min(2 * turn.earlier->pause_ms, kPauseMaxMs) : kPauseMinMs;
  owed.retry_at = core_.clock.steady_now().plus_ms(owed.pause_ms);
  owed.next_ms = turn.earlier ? turn.earlier->next_ms
                              : schedule.cron->next_after(turn.time_ms).value_or(UINT64_MAX);
  const Registry::Lock lock(core_.registry.mutex);
  if (!turn.earlier) count_turn(owed.result);
  if (!turn.earlier && schedule.state.last_result != owed.result) {
    log_for("broker")->warn(
        "{} cannot publish its run of {}, which is {}; it tries again until the next run",
        printable(named("schedule", schedule.spec->name, schedule.spec->vhost)),
        instant_text(static_cast<int64_t>(turn.time_ms)), owed.result);
  }
  // The end of a pause may have left the turn out meanwhile.
  if (schedule.state.done_ms < turn.time_ms)
    schedule.owed = std::make_shared<const OwedTurn>(std::move(owed));
  open_->end_one();
}

void ScheduleManager::store_turn(const Turn& turn, std::string_view result,
                                 bool refused_by_target) {
  const Registry::Lock lock(core_.registry.mutex);
  if (!turn.earlier || turn.earlier->result != result) count_turn(result);
  Schedule& schedule = *turn.schedule;
  if (schedule_in(core_.registry, schedule.spec->vhost, schedule.spec->name) != turn.schedule)
    return open_->end_one();
  if (result != "routed" && schedule.state.last_result != result) {
    log_for("broker")->warn(
        "{} has lost its run of {} as {}; further such runs in a row are only counted",
        printable(named("schedule", schedule.spec->name, schedule.spec->vhost)),
        instant_text(static_cast<int64_t>(turn.time_ms)), result);
  }
  const bool is_left_out =
      turn.earlier ? result != "routed" && turn.earlier->lacking.empty() : result == "late";
  ScheduleState state = schedule.state;
  state.done_ms = turn.time_ms;
  state.missed = is_left_out ? std::min(turn.missed + 1, kMissedTurnsMax) : 0;
  state.last_result = result;
  state.refused_by_target = refused_by_target;
  schedule.set_state(std::move(state));
  store_progress(schedule);
}

void ScheduleManager::count_turn(std::string_view result) {
  ++counts_.at(static_cast<size_t>(std::ranges::find(kTurnResults, result) - kTurnResults));
}

/// This ends one of the open turns.
void ScheduleManager::store_progress(const Schedule& schedule) {
  // Losing this write repeats one turn at most, so neither clients nor a stop depend on it.
  DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = true};
  schedule.put_state(batch);
  core_.definitions.write(std::move(batch), [open = open_] { open->end_one(); });
}

}  // namespace tarry
