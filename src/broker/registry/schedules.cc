#include "broker/registry/schedules.h"

#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"

namespace tarry {

Schedule::Schedule(ScheduleSpec wanted, ScheduleState progress)
    : cron(Cron::parse(wanted.cron, wanted.time_zone)) {
  set_spec(std::move(wanted));
  set_state(std::move(progress));
}

void Schedule::set_spec(ScheduleSpec wanted) {
  claim.set(claim_bytes_of(wanted));
  spec = std::make_shared<const ScheduleSpec>(std::move(wanted));
}

void Schedule::set_state(ScheduleState progress) {
  state = std::move(progress);
  owed.reset();
  if (cron) next_ms = cron->next_after(state.done_ms);
}

void Schedule::set_paused(bool paused, uint64_t now_ms) {
  if (!std::exchange(state.paused, paused) || paused || !cron) return;
  const Cron::Turns passed = cron->turns_in(state.done_ms, now_ms, kMissedTurnsMax);
  if (passed.count == 0) return;
  owed.reset();
  state.done_ms = passed.latest_ms;
  state.missed = std::min(state.missed + passed.count, kMissedTurnsMax);
  state.last_result = "late";
  state.refused_by_target = false;
  next_ms = cron->next_after(state.done_ms);
}

bool Schedule::is_ahead_of(uint64_t now_ms) const {
  // A small correction, or a failover to a node whose clock is a little behind, repeats nothing.
  constexpr uint64_t kWaitedOutMs = 60'000;
  if (!cron || state.done_ms <= now_ms + kWaitedOutMs) return false;
  const uint64_t turn_ms = cron->next_after(now_ms).value_or(UINT64_MAX);
  return turn_ms < state.done_ms || (turn_ms == state.done_ms && state.last_result != "routed");
}

void Schedule::put_state(DefinitionBatch& batch) const {
  batch.puts.emplace_back(definition::schedule_state_key(spec->vhost, spec->name),
                          definition::value_of(state));
}

uint64_t claim_bytes_of(const ScheduleSpec& spec) {
  return 4096 + 16 * (spec.name.size() + spec.cron.size() + spec.exchange.size() +
                      spec.routing_key.size() + spec.id_header.size() +
                      spec.properties_json.size() + spec.payload.size());
}

std::shared_ptr<Schedule> schedule_in(const Registry& registry, const std::string& vhost,
                                      const std::string& name) {
  const auto home = registry.find_vhost(vhost);
  const auto* found = home ? find_in(home->schedules, name) : nullptr;
  return found ? *found : nullptr;
}

void restore_schedule(Registry& registry, const ScheduleSpec& spec) {
  if (const auto vhost = registry.find_vhost(spec.vhost))
    vhost->schedules[spec.name] = std::make_shared<Schedule>(spec, ScheduleState{"(unknown)"});
}

bool erase_schedule(Vhost& vhost, const std::string& name, DefinitionBatch& batch) {
  const auto found = vhost.schedules.find(name);
  if (found == vhost.schedules.end()) return false;
  batch.erases.push_back(definition::schedule_key(vhost.name, name));
  batch.erases.push_back(definition::schedule_state_key(vhost.name, name));
  vhost.schedules.erase(found);
  return true;
}

uint64_t change_schedules(Registry& registry, const std::string& vhost, DefinitionBatch& batch,
                          const std::function<bool(ScheduleState&)>& change) {
  const size_t before = batch.puts.size();
  for (const auto& [vhost_name, home] : *registry.vhosts) {
    if (!vhost.empty() && vhost != vhost_name) continue;
    for (const auto& [name, schedule] : home->schedules) {
      if (change(schedule->state)) schedule->put_state(batch);
    }
  }
  return batch.puts.size() - before;
}

}  // namespace tarry
