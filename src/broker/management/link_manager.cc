#include "broker/management/link_manager.h"

#include <map>
#include <nlohmann/json.hpp>
#include <set>

#include "broker/management/link_parameters.h"
#include "broker/management/managers.h"
#include "broker/registry/registry_reader.h"
#include "broker/registry/schedules.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void LinkManager::start(LinkOptions options) {
  {
    const std::lock_guard lock(mutex_);
    options_ = std::move(options);
  }
  std::shared_lock lock(core_.registry.mutex);
  const bool any = std::ranges::any_of(*core_.registry.parameters, [](const auto& one) {
    return defines_link(one.second.component);
  });
  lock.unlock();
  if (any) wake();
  if (const std::string warning = held_warning({}); !warning.empty())
    log_for("links")->warn("{}", warning);
}

uint64_t LinkManager::set_held(const std::string& vhost, bool held, DefinitionBatch& batch) {
  uint64_t count = change_schedules(core_.registry, vhost, batch, [held](ScheduleState& state) {
    return std::exchange(state.held, held) != held;
  });
  for (auto& [key, one] : core_.registry.parameters.changed()) {
    if (!one.link || one.component == kUpstreamSet || (!vhost.empty() && one.vhost != vhost) ||
        std::exchange(one.link->held, held) == held)
      continue;
    batch.puts.emplace_back(definition::parameter_key(one.component, one.vhost, one.name),
                            definition::value_of(one));
    if (!one.link->paused) ++count;
  }
  ++link_change_count;
  return count;
}

void LinkManager::hold_all() {
  std::unique_lock lock(core_.registry.mutex);
  DefinitionBatch batch;
  set_held("", true, batch);
  core_.commit(lock, std::move(batch));
}

void LinkManager::resume_held(std::string vhost, Answer<uint64_t> answer) {
  std::unique_lock lock(core_.registry.mutex);
  if (!vhost.empty() && !core_.registry.find_vhost(vhost)) {
    lock.unlock();
    return answer(no_vhost(vhost));
  }
  DefinitionBatch batch;
  const uint64_t count = set_held(vhost, false, batch);
  if (!batch.empty()) wake();
  core_.commit(lock, std::move(batch), [answer, count] { answer(success(count)); });
}

std::string LinkManager::held_warning(const Scope& scope) {
  std::map<std::string, size_t> held;  // by vhost
  RegistryReader(core_).each(*core_.registry.parameters, [&](const auto& keyed) {
    if (keyed.second.link && keyed.second.link->held) ++held[keyed.second.vhost];
  });
  if (held.empty()) return "";
  size_t count = 0;
  RegistryReader(core_).each_vhost(scope, [&](const Vhost& vhost) { count += held[vhost.name]; });
  if (count == 0) return "";
  return fmt::format(
      "{} paused, because this data is a copy: a backup, or what a node of a cluster had. If this "
      "broker replaces the original, resume its shovels, webhooks and federation with 'tarrymqctl "
      "resume_links'.",
      count == 1 ? "1 link is" : std::to_string(count) + " links are");
}

void LinkManager::wake() {
  const std::lock_guard lock(mutex_);
  if (options_ && !links_) {
    auto started = Links::start(*this, *options_);
    if (!started) return log_for("links")->error("{}", started.error());
    links_ = std::move(*started);
  }
  if (links_) links_->wake();
}

void LinkManager::rights_changed() {
  ++link_change_count;
  if (Links* links = running()) links->wake();
}

Links* LinkManager::running() {
  const std::lock_guard lock(mutex_);
  return links_.get();
}

void LinkManager::begin_stop(int64_t patience_ms) {
  const std::lock_guard lock(mutex_);
  options_.reset();
  if (links_) links_->begin_stop(patience_ms);
}

void LinkManager::await_stop() {
  if (Links* links = running()) links->await_stop();
}

std::vector<LinkStatus> LinkManager::list(const Scope& scope) {
  Links* links = running();
  if (!links) return {};
  std::set<std::string> vhosts;
  RegistryReader(core_).each_vhost(scope, [&](const Vhost& vhost) { vhosts.insert(vhost.name); });
  std::vector<LinkStatus> all = links->list();
  std::erase_if(all, [&](const LinkStatus& link) { return !vhosts.contains(link.vhost); });
  const TimeOfDay day = day_.read(core_.clock);
  for (LinkStatus& link : all) {
    for (uint64_t* ms : {&link.changed_ms, &link.last_error_ms, &link.next_attempt_ms,
                         &link.connected_since_ms, &link.last_message_ms}) {
      if (*ms != 0) *ms = day.from_broker_ms(*ms);
    }
  }
  return all;
}

uint64_t LinkManager::broker_ms() { return core_.clock.wall_now().floor_ms(); }

bool LinkManager::restart(LinkStatus::Kind kind, const std::string& vhost,
                          const std::string& name) {
  Links* links = running();
  return links && links->restart(kind, vhost, name);
}

ParameterInfo* LinkManager::shovel_parameter(const std::string& vhost, const std::string& name) {
  auto& all = core_.registry.parameters.changed();
  const auto found = all.find(ParameterKey{kShovel, vhost, name});
  return found == all.end() || !core_.registry.find_vhost(vhost) ? nullptr : &found->second;
}

void LinkManager::set_paused(std::string vhost, std::string shovel, bool paused,
                             Answer<void> answer) {
  RegistryChange change(core_, answer);
  ParameterInfo* parameter = shovel_parameter(vhost, shovel);
  const std::string label = named("shovel", shovel, vhost);
  if (!parameter) return change.refuse(PeerError::not_found("no " + label));
  if (!parameter->link)
    return change.refuse(PeerError::soft(409, label + " must be declared again"));
  const bool ends_hold = !paused && std::exchange(parameter->link->held, false);
  if (parameter->link->paused == paused && !ends_hold)
    return change.refuse(
        PeerError::soft(409, label + (paused ? " is already paused" : " is not paused")));
  parameter->link->paused = paused;
  ++link_change_count;
  wake();
  change.put(definition::parameter_key(kShovel, vhost, shovel), definition::value_of(*parameter));
  change.commit();
}

std::optional<ParameterInfo> LinkManager::find_shovel(const std::string& vhost,
                                                      const std::string& name,
                                                      const std::optional<std::string>& reader) {
  std::shared_lock lock(core_.registry.mutex);
  const ParameterInfo* found =
      find_in(*core_.registry.parameters, ParameterKey{kShovel, vhost, name});
  if (!found || !core_.registry.find_vhost(vhost)) return std::nullopt;
  ParameterInfo shown = *found;
  lock.unlock();
  nlohmann::json value = nlohmann::json::parse(shown.value_json, nullptr, false);
  if (!value.is_object()) value = nlohmann::json::object();
  const bool with_path =
      !reader || (shown.link && !reader->empty() && shown.link->owner == *reader);
  for (const char* key : {"src-uri", "dest-uri"}) {
    if (!value.contains(key)) continue;
    // A loop over a string visits the string itself.
    for (nlohmann::json& text : value[key]) {
      const auto uri = LinkUri::parse(text.is_string() ? text.get<std::string>() : "");
      text = uri ? uri->shown + (with_path ? uri->path : "") : "(not a valid URI)";
    }
  }
  for (const char* key : {"dest-http-secret", "dest-http-headers", "dest-http-proxy"})
    value.erase(key);
  shown.value_json = value.dump();
  return shown;
}

uint64_t LinkManager::link_changes() { return link_change_count; }

std::vector<WantedLink> LinkManager::wanted_links() { return list_wanted_links(core_); }

void LinkManager::save_shovel(const WantedLink& shovel, Task stored) {
  std::unique_lock lock(core_.registry.mutex);
  ParameterInfo* parameter = shovel_parameter(shovel.vhost, shovel.name);
  if (!parameter || parameter->link->revision != shovel.record.revision) return;
  parameter->link->started_ms = shovel.record.started_ms;
  parameter->link->remaining = shovel.record.remaining;
  parameter->link->bookmark = shovel.record.bookmark;
  parameter->link->old_bindings = shovel.record.old_bindings;
  core_.commit(lock,
               {{{definition::parameter_key(kShovel, shovel.vhost, shovel.name),
                  definition::value_of(*parameter)}},
                {}},
               std::move(stored));
}

void LinkManager::remove_shovel(const WantedLink& shovel) {
  std::unique_lock lock(core_.registry.mutex);
  const ParameterInfo* parameter = shovel_parameter(shovel.vhost, shovel.name);
  if (!parameter || parameter->link->revision != shovel.record.revision) return;
  core_.registry.parameters.changed().erase(ParameterKey{kShovel, shovel.vhost, shovel.name});
  ++link_change_count;
  core_.commit(lock, {{}, {definition::parameter_key(kShovel, shovel.vhost, shovel.name)}});
}

bool LinkManager::keeps_dead_letters(const std::string& vhost, const std::string& queue) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto entry = core_.registry.find_queue(vhost, queue);
  return entry && core_.registry.effective(entry->identity(), *entry).dead_letter_exchange;
}

std::shared_ptr<QueueHandle> LinkManager::find_queue(const std::string& vhost,
                                                     const std::string& name) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto entry = core_.registry.find_queue(vhost, name);
  return entry ? entry->handle : nullptr;
}

}  // namespace tarry
