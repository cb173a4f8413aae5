#include "broker/registry/registry.h"

#include <algorithm>
#include <array>
#include <shared_mutex>

#include "broker/policy/rule_choice.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/amqp/table_memory.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

constexpr size_t kFormerExclusiveMax = 16384;

struct SystemExchange {
  std::string_view name;
  ExchangeType type;
};
constexpr std::array kSystemExchanges = {
    SystemExchange{"amq.direct", ExchangeType::direct},
    SystemExchange{"amq.fanout", ExchangeType::fanout},
    SystemExchange{"amq.topic", ExchangeType::topic},
    SystemExchange{"amq.headers", ExchangeType::headers},
    SystemExchange{"amq.match", ExchangeType::headers},
    SystemExchange{kRetryExchange, ExchangeType::retry},
};

void add_override_source(Vhost& vhost, const QueueEntry& entry) {
  if (const auto& target = entry.retry_override->dead_letter_queue)
    vhost.override_sources[*target].insert(entry.identity().name);
}

void drop_override_source(Vhost& vhost, const QueueEntry& entry) {
  const auto& target = entry.retry_override->dead_letter_queue;
  if (!target) return;
  const auto sources = vhost.override_sources.find(*target);
  sources->second.erase(entry.identity().name);
  if (sources->second.empty()) vhost.override_sources.erase(sources);
}

}  // namespace

bool is_reserved_name(std::string_view name) { return name.starts_with("amq."); }

bool is_system_exchange(std::string_view name) { return name.empty() || is_reserved_name(name); }

void QueueFlow::set_pause(std::optional<Pause> given) {
  pause = std::move(given);
  pause_claim.set(pause ? sizeof *this + pause->note.size() : 0);
}

void QueueFlow::set_exceptions(GroupExceptions all) {
  constexpr uint64_t kNodeBytes = 128;
  uint64_t bytes = 0;
  for (const auto& named : all) bytes += kNodeBytes + named.first.size();
  exceptions_claim.set(bytes);
  exceptions = all.empty() ? nullptr : std::make_shared<const GroupExceptions>(std::move(all));
}

const QueueFlow& QueueEntry::flow() const {
  static const QueueFlow none;
  return own_flow ? *own_flow : none;
}

QueueFlow& QueueEntry::changed_flow() {
  if (!own_flow) own_flow = std::make_unique<QueueFlow>();
  ++revision;
  return *own_flow;
}

Exchange* Vhost::find_exchange(std::string_view name_) const {
  mutex.check_held();
  auto it = exchanges.find(name_);
  return it == exchanges.end() || deleted ? nullptr : it->second.get();
}

std::shared_ptr<QueueEntry> Vhost::find_queue(std::string_view name_) const {
  mutex.check_held();
  auto it = queues.find(name_);
  return it == queues.end() || deleted || is_abandoned(*it->second) ? nullptr : it->second;
}

std::shared_ptr<QueueHandle> Vhost::find_stream(std::string_view name_) const {
  const auto entry = find_queue(name_);
  return entry && entry->identity().type == QueueType::stream ? entry->handle : nullptr;
}

std::optional<Destination> Vhost::find_destination(const std::string& name_, bool is_queue) const {
  if (!is_queue) return Destination::to_exchange(name_);
  const auto queue = find_queue(name_);
  if (!queue) return std::nullopt;
  return Destination::to_queue(queue->handle->id, name_);
}

bool Vhost::is_abandoned(const QueueEntry& entry) const {
  mutex.check_held();
  return abandoned_queues > 0 && entry.exclusive_owner != ConnectionId{} &&
         exclusive.at(entry.exclusive_owner).abandoned;
}

bool Vhost::has_lost_reply_queue(std::string_view name_) const {
  if (const auto it = queues.find(name_); it != queues.end()) return is_abandoned(*it->second);
  const size_t hash = std::hash<std::string_view>()(name_);
  const auto slot = former_exclusive.find(hash % kFormerExclusiveMax);
  // No client can declare a name with that prefix.
  return name_.starts_with("amq.gen-") || (slot != former_exclusive.end() && slot->second == hash);
}

void Vhost::add_queue(std::shared_ptr<QueueEntry> entry) {
  mutex.check_exclusive();
  entry->claim.set(kQueueClaimBytes + claim_of_arguments(entry->arguments));
  by_id[entry->handle->id] = entry->handle;
  if (entry->exclusive_owner != ConnectionId{}) {
    ExclusiveQueues& owned = exclusive[entry->exclusive_owner];
    entry->position_in_owner = static_cast<uint32_t>(owned.queues.size());
    owned.queues.push_back(entry.get());
    if (owned.abandoned) ++abandoned_queues;
  }
  if (entry->identity().type == QueueType::holding) ++holding_queues;
  if (const std::string* stream = entry->stream_source()) fed_queues[*stream].insert(entry.get());
  add_override_source(*this, *entry);
  note_if_federated(entry->identity(), entry->definition());
  entry->position = queue_index.add(*entry, *entry->handle);
  const std::string& queue = entry->identity().name;
  queues_by_name.emplace_hint(queues_by_name.end(), queue, entry.get());
  queues[queue] = std::move(entry);
  ++version;
}

std::vector<std::string> Vhost::refresh_rule_targets() {
  mutex.check_exclusive();
  std::set<std::string, std::less<>> named;
  const auto add = [&named](const SharedRetryRule& rule) {
    if (rule && gives_target(*rule)) named.insert(*rule->info.settings.dead_letter_queue);
  };
  for (const auto& one : retry_rules) add(one.second);
  for (const auto& one : policies) add(one.second->rule);
  std::vector<std::string> changed;
  std::ranges::set_symmetric_difference(named, rule_targets, std::back_inserter(changed));
  rule_targets = std::move(named);
  return changed;
}

void Vhost::set_override(QueueEntry& entry, RetryOverride changes) {
  mutex.check_exclusive();
  drop_override_source(*this, entry);
  entry.retry_override = SharedValue(std::move(changes));
  add_override_source(*this, entry);
}

void Vhost::drop_queue(const QueueEntry& entry) {
  mutex.check_exclusive();
  // A walk must not get later figures than `past`, or the next totals could be lower than its own.
  QueueEntry* const dropped = queue_index.at(entry.position).entry;
  queue_index.remove(entry.position).position = entry.position;
  past.add_counters(entry.handle->figures().read());
  by_id.erase(entry.handle->id);
  if (const auto owned = exclusive.find(entry.exclusive_owner); owned != exclusive.end()) {
    const size_t hash = std::hash<std::string_view>()(entry.identity().name);
    former_exclusive[hash % kFormerExclusiveMax] = hash;
    std::vector<QueueEntry*>& of_owner = owned->second.queues;
    of_owner.back()->position_in_owner = entry.position_in_owner;
    of_owner[entry.position_in_owner] = of_owner.back();
    of_owner.pop_back();
    if (owned->second.abandoned) --abandoned_queues;
    if (of_owner.empty()) exclusive.erase(owned);
  }
  if (entry.identity().type == QueueType::holding) --holding_queues;
  if (const std::string* stream = entry.stream_source()) {
    const auto fed = fed_queues.find(*stream);
    fed->second.erase(dropped);
    if (fed->second.empty()) fed_queues.erase(fed);
  }
  drop_override_source(*this, entry);
  note_if_federated(entry.identity(), entry.definition());
  queues_by_name.erase(entry.identity().name);
  queues.erase(queues.find(entry.identity().name));
  ++version;
}

bool Vhost::is_open_to(const std::string& user, const TokenGrant* token) const {
  mutex.check_held();
  return token ? token->opens(name) : rights.contains(user);
}

void Vhost::abandon_queues_of(ConnectionId owner) {
  mutex.check_exclusive();
  const auto owned = exclusive.find(owner);
  if (owned == exclusive.end() || std::exchange(owned->second.abandoned, true)) return;
  abandoned_queues += owned->second.queues.size();
  ++version;
}

void Vhost::add_exchange(std::unique_ptr<Exchange> exchange) {
  mutex.check_exclusive();
  const std::string& own_name = exchange->name();
  exchanges_by_name.emplace(own_name, exchange.get());
  exchanges.emplace(own_name, std::move(exchange));
  ++version;
}

std::unique_ptr<Exchange> Vhost::take_exchange(std::string_view name_) {
  mutex.check_exclusive();
  const auto found = exchanges.find(name_);
  if (found == exchanges.end()) return nullptr;
  std::unique_ptr<Exchange> taken = std::move(found->second);
  exchanges.erase(found);
  exchanges_by_name.erase(taken->name());
  ++version;
  return taken;
}

void Vhost::forget_source(const Destination& destination, const std::string& source) {
  mutex.check_exclusive();
  if (destination.is_queue()) {
    const auto queue = queues.find(destination.name);
    if (queue != queues.end()) queue->second->sources.get().erase(source);
  } else if (const auto bound = exchange_sources.find(destination.name);
             bound != exchange_sources.end()) {
    bound->second.erase(source);
    if (bound->second.empty()) exchange_sources.erase(bound);
  }
}

int64_t limit_in(const std::map<std::string, int64_t>& limits, std::string_view what) {
  for (const auto& [name, value] : limits) {
    if (name == what) return value;
  }
  return -1;
}

int64_t Vhost::limit(std::string_view what) const {
  mutex.check_held();
  return limit_in(about.limits, what);
}

std::shared_ptr<Vhost> Registry::find_vhost(std::string_view name) const {
  auto it = vhosts->find(name);
  return it == vhosts->end() ? nullptr : it->second;
}

std::shared_ptr<Vhost> Registry::find_present_or_leaving_vhost(std::string_view name) const {
  const auto leaving = leaving_vhosts->find(name);
  return leaving == leaving_vhosts->end() ? find_vhost(name) : leaving->second;
}

std::shared_ptr<QueueEntry> Registry::find_queue(std::string_view vhost,
                                                 std::string_view name) const {
  const auto found = find_vhost(vhost);
  return found ? found->find_queue(name) : nullptr;
}

std::shared_ptr<Vhost> Registry::add_vhost(const std::string& name) {
  auto vhost = std::make_shared<Vhost>(name, mutex);
  for (const SystemExchange& system : kSystemExchanges) {
    ExchangeSpec spec;
    spec.name = system.name;
    spec.type = system.type;
    spec.durable = true;
    auto exchange = Exchange::create(std::move(spec));
    TARRY_INVARIANT(exchange.has_value());
    vhost->add_exchange(std::move(*exchange));
  }
  vhosts.changed()[name] = vhost;
  return vhost;
}

void Registry::rights_changed(Vhost& vhost, const std::string& user) {
  ++vhost.version;
  std::set<std::string>& names = vhosts_of_user.changed()[user];
  if (vhost.rights.contains(user) || vhost.topic_rights.contains(user))
    names.insert(vhost.name);
  else
    names.erase(vhost.name);
  if (names.empty()) vhosts_of_user.changed().erase(user);
}

std::optional<Destination> Registry::destination_of(const Vhost& vhost, const BindingSpec& spec,
                                                    bool& stored) const {
  if (spec.destination_is_queue) {
    auto queue = vhost.find_queue(spec.destination);
    if (!queue) return std::nullopt;
    stored = queue->stored();
    return Destination::to_queue(queue->handle->id, spec.destination);
  }
  Exchange* exchange = vhost.find_exchange(spec.destination);
  if (!exchange) return std::nullopt;
  stored = exchange->spec().durable;
  return Destination::to_exchange(spec.destination);
}

Result<bool, PeerError> Registry::bind(Vhost& vhost, const BindingSpec& spec,
                                       DefinitionBatch& batch) {
  mutex.check_exclusive();
  Exchange* exchange = vhost.find_exchange(spec.source);
  if (!exchange) return no_exchange(spec.source, vhost.name);
  bool stored = false;
  auto destination = destination_of(vhost, spec, stored);
  if (!destination) {
    return spec.destination_is_queue ? no_queue(spec.destination, vhost.name)
                                     : no_exchange(spec.destination, vhost.name);
  }
  auto added = exchange->bind(*destination, spec.routing_key, spec.arguments);
  if (!added || !*added) return added;
  if (spec.destination_is_queue)
    vhost.find_queue(spec.destination)->sources.get().insert(spec.source);
  else
    vhost.exchange_sources[spec.destination].insert(spec.source);
  if (stored && exchange->spec().durable) {
    batch.puts.emplace_back(definition::binding_key(vhost.name, spec.source, *destination,
                                                    spec.routing_key, spec.arguments),
                            definition::value_of(spec));
  }
  ++vhost.version;
  return success(true);
}

bool Registry::unbind(Vhost& vhost, const BindingSpec& spec, DefinitionBatch& batch) {
  mutex.check_exclusive();
  Exchange* exchange = vhost.find_exchange(spec.source);
  bool stored = false;
  auto destination = destination_of(vhost, spec, stored);
  if (!exchange || !destination) return false;
  // The arguments as they were stored: those of the request may be in another order or width.
  const auto arguments = exchange->bound_arguments(*destination, spec.routing_key, spec.arguments);
  if (!arguments) return false;
  exchange->unbind(*destination, spec.routing_key, *arguments);
  if (!exchange->has_bindings_to(*destination)) vhost.forget_source(*destination, spec.source);
  if (stored && exchange->spec().durable) {
    batch.erases.push_back(definition::binding_key(vhost.name, spec.source, *destination,
                                                   spec.routing_key, *arguments));
  }
  ++vhost.version;
  return true;
}

bool Registry::refresh_rules(const Vhost& vhost, const QueueIdentity& identity, QueueEntry& entry) {
  vhost.mutex.check_exclusive();
  ChosenRules chosen = choose_rules(vhost, identity, entry);
  if (chosen == *entry.rules) return false;
  if (chosen.definition != entry.definition()) {
    note_if_federated(identity, entry.definition());
    note_if_federated(identity, chosen.definition);
  }
  entry.rules = SharedValue(std::move(chosen));
  ++entry.revision;
  return true;
}

void Registry::refresh_policy(const Vhost& vhost, Exchange& exchange) {
  vhost.mutex.check_exclusive();
  const Policy* policy = ruling_policy(vhost.policies, exchange.name(), PolicyTarget::exchange);
  const FieldValue* alternate =
      policy ? policy->info.definition.find("alternate-exchange") : nullptr;
  exchange.set_policy_alternate(alternate && alternate->text() ? std::optional(*alternate->text())
                                                               : std::nullopt);
}

Resolved Registry::resolve(const QueueIdentity& identity, const QueueInputs& inputs) const {
  mutex.check_held();
  const auto vhost = identity.durable ? vhosts->find(identity.vhost) : vhosts->end();
  const bool takes_dead_letters =
      vhost != vhosts->end() && (vhost->second->rule_targets.contains(identity.name) ||
                                 vhost->second->override_sources.contains(identity.name));
  return tarry::resolve(identity, inputs,
                        {stores_every_job, takes_dead_letters, consumer_timeout_ms});
}

QueueSettings Registry::effective(const QueueIdentity& identity, const QueueEntry& entry) const {
  QueueSettings settings = resolve(identity, entry).settings;
  settings.revision = entry.revision;
  if (identity.is_outbox()) {
    settings.stores_every_message = true;
    settings.overflow = Overflow::reject_publish;  // It then looks at each sender.
  }
  if (!entry.own_flow) return settings;
  settings.moving = entry.own_flow->move.moving;
  settings.moving_since_ms = entry.own_flow->move.since_ms;
  FlowSettings flow = settings.flow ? *settings.flow : FlowSettings();
  flow.paused_until_ms = entry.own_flow->pause_ends_ms();
  // A cancel on the other broker could not reach a job that a worker took here.
  if (settings.moving == Moving::out && identity.type != QueueType::holding)
    flow.paused_until_ms = UINT64_MAX;
  if (flow.group_by) flow.exceptions = entry.own_flow->exceptions;
  if (flow != FlowSettings()) settings.flow = std::make_shared<const FlowSettings>(flow);
  return settings;
}

std::string meant_queue(const Vhost& vhost, std::string_view name) {
  if (!has_line_end(name) || vhost.find_queue(name)) return std::string(name);
  if (is_companion_name(name) && vhost.find_queue(companion_owner(name))) return std::string(name);
  return without_line_ends(name);
}

std::string meant_queue(Registry& registry, std::string_view vhost, std::string_view name) {
  if (!has_line_end(name)) return std::string(name);
  std::shared_lock lock(registry.mutex);
  const auto found = registry.find_vhost(vhost);
  return found ? meant_queue(*found, name) : without_line_ends(name);
}

void resolve_ends(Registry& registry, std::string_view vhost, BindingSpec& binding) {
  binding.source = without_line_ends(binding.source);
  binding.destination = binding.destination_is_queue
                            ? meant_queue(registry, vhost, binding.destination)
                            : without_line_ends(binding.destination);
}

}  // namespace tarry
