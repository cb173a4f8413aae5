#include <algorithm>
#include <set>
#include <shared_mutex>

#include "broker/moves/desk.h"
#include "broker/moves/trashes.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/vhost_face.h"
#include "broker/vhost/walk.h"
#include "broker/wording.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/queue/named_origins.h"

namespace tarry {
namespace {

PeerError retry_exchange_refused(const char* what, const std::string& vhost) {
  return PeerError::access_refused(exchange_named(kRetryExchange, vhost) +
                                   " is reserved for settling deliveries: " + what +
                                   " it is not allowed");
}

std::string in_quotes(std::string_view word) { return "'" + std::string(word) + "'"; }

/// Arguments that have no meaning here are stored but not compared
/// (docs/internals/protocol-decisions.md).
Result<void, PeerError> check_equivalent(const std::string& vhost, const ExchangeDeclare& declare,
                                         const ExchangeSpec& existing) {
  const auto whose = [&] { return exchange_named(declare.name, vhost); };
  std::string_view type = exchange_type_name(existing.type);
  if (declare.type != type)
    return inequivalent("type", whose(), in_quotes(declare.type), in_quotes(type));
  if (declare.durable != existing.durable)
    return inequivalent_flag("durable", whose(), declare.durable);
  if (declare.auto_delete != existing.auto_delete)
    return inequivalent_flag("auto_delete", whose(), declare.auto_delete);
  if (declare.internal != existing.internal)
    return inequivalent_flag("internal", whose(), declare.internal);
  if (declare.arguments == existing.arguments) return {};
  for (std::string_view name : known_exchange_arguments()) {
    const FieldValue* received = declare.arguments.find(name);
    const FieldValue* current = existing.arguments.find(name);
    bool same = received && current ? received->equivalent(*current) : received == current;
    if (!same) return inequivalent_argument(name, whose(), received, current);
  }
  return {};
}

/// What it asks for; whether it may is checked later.
bool declares_delay(const ExchangeDeclare& declare) {
  if (declare.type == exchange_type_name(ExchangeType::delayed)) return true;
  const FieldValue* argument = declare.arguments.find("x-delayed-exchange");
  return argument && argument->boolean().value_or(false);
}

PeerError delayed_name_too_long(std::string_view name) {
  return PeerError::precondition_failed(
      "invalid exchange name of " + std::to_string(name.size()) + " bytes: at most " +
      std::to_string(kDelayedExchangeNameBytesMax) +
      " are allowed for a delayed exchange, because its messages wait in '" +
      std::string(kHoldingPrefix) + "<name>'");
}

/// A bind or unbind that changes nothing waits only for an earlier change of the same binding.
Stored binding_stored(const Core& core, const std::string& vhost, const BindingSpec& spec,
                      const DefinitionBatch& changes) {
  if (!changes.empty()) return Stored::not_yet;
  const Destination to = spec.destination_is_queue
                             ? Destination::to_queue(QueueId{1}, spec.destination)  // any id
                             : Destination::to_exchange(spec.destination);
  return core.stored(definition::binding_key(vhost, spec.source, to, spec.routing_key, {}));
}

/// Where an exchange leads depends on the message, so any counts. A rule or an override names its
/// dead-letter queue, which is followed.
bool letters_may_reach(const Vhost& vhost, std::string from, const std::string& goal) {
  constexpr int kHopsMax = 16;
  for (int hops = 0; hops < kHopsMax; ++hops) {
    const auto entry = vhost.find_queue(from);
    if (!entry) return false;
    const DeadLetterWay way = dead_letter_way(*entry);
    if (!way.exchange) return false;
    if (way.source.empty()) return true;
    from = way.queue();
    if (from == goal) return true;
  }
  return false;
}

}  // namespace

void VhostFace::declare_exchange(const Actor& actor, ExchangeDeclare declare,
                                 VhostAnswer<void> answer) {
  declare.name = without_line_ends(declare.name);
  if (declare.name.size() > kNameBytesMax)
    return answer(name_too_long("exchange name", declare.name));
  const bool delays = !declare.passive && declares_delay(declare);
  if (delays && declare.name.size() > kDelayedExchangeNameBytesMax)
    return answer(delayed_name_too_long(declare.name));
  Lock lock(core_.registry.mutex);
  auto refuse = [&](PeerError error) {
    lock.unlock();
    answer(std::move(error));
  };
  if (declare.name.empty()) return refuse(default_exchange_refused());
  Exchange* existing = vhost_->find_exchange(declare.name);
  if (declare.passive) {
    if (!existing) return refuse(no_exchange(declare.name, name()));
    lock.unlock();
    return answer({});
  }
  if (auto right = check(actor, Right::configure, "exchange", declare.name); !right)
    return refuse(right.error());
  if (declare.name == kRetryExchange) return refuse(retry_exchange_refused("declaring", name()));
  auto type = exchange_type_of(declare.type);
  if (!type)
    return refuse(PeerError::precondition_failed("unknown exchange type '" + declare.type + "'"));
  if (existing) {
    if (auto same = check_equivalent(name(), declare, existing->spec()); !same)
      return refuse(same.error());
    // It may have been declared a moment ago, and be still on its way to the disk.
    const Stored stored = existing->spec().durable
                              ? core_.stored(definition::exchange_key(name(), declare.name))
                              : Stored::yes;
    lock.unlock();
    return tell(answer, {}, stored);
  }
  if (is_reserved_name(declare.name)) {
    return refuse(PeerError::access_refused("exchange name '" + declare.name +
                                            "' contains reserved prefix 'amq.*'"));
  }
  if (vhost_->deleted) return refuse(no_vhost(name()));
  const auto again = [&] {
    return back_on_this_shard([self = core_.face(vhost_), kept = KeptActor(actor), declare,
                               answer] { self->declare_exchange(kept.actor(), declare, answer); });
  };
  if (vhost_->reserved_exchange_names.contains(declare.name))
    return vhost_->reserved_exchange_names.wait_for(declare.name, again());
  if (delays && vhost_->reserved_queue_names.contains(holding_name(declare.name)))
    return vhost_->reserved_queue_names.wait_for(holding_name(declare.name), again());
  for (const char* argument : {"alternate-exchange", "x-alternate-exchange"}) {
    const FieldValue* other = declare.arguments.find(argument);
    if (!other || !other->text()) continue;
    if (auto right = check(actor, Right::read, "exchange", declare.name); !right)
      return refuse(right.error());
    if (auto right = check(actor, Right::write, "exchange", without_line_ends(*other->text()));
        !right)
      return refuse(right.error());
  }
  if (!definitions_may_grow()) return refuse(no_memory_for(exchange_named(declare.name, name())));
  const auto holding = delays ? core_.next_queue_id(declare.durable) : QueueId{};
  if (!holding) {
    return core_.when_queue_id([self = core_.face(vhost_), kept = KeptActor(actor), declare,
                                answer] { self->declare_exchange(kept.actor(), declare, answer); });
  }
  auto exchange = Exchange::create({declare.name, *type, declare.durable, declare.auto_delete,
                                    declare.internal, std::move(declare.arguments)},
                                   name());
  if (!exchange) {
    PeerError error = exchange.error();
    error.text = with_vhost(std::move(error.text), "exchange '" + declare.name + "'", name());
    return refuse(std::move(error));
  }
  DefinitionBatch batch;
  if (declare.durable) {
    batch.puts.emplace_back(definition::exchange_key(name(), declare.name),
                            definition::exchange_value((*exchange)->spec()));
  }
  if ((*exchange)->delays()) add_holding_queue(core_, *vhost_, **exchange, *holding, batch);
  Registry::refresh_policy(*vhost_, **exchange);
  const ObjectChange change{ObjectChange::Action::create,
                            "exchange",
                            name(),
                            declare.name,
                            lifetime_of((*exchange)->spec()),
                            {},
                            audit_details((*exchange)->spec())};
  vhost_->add_exchange(std::move(*exchange));
  core_.commit(lock, declare.durable ? std::move(batch) : DefinitionBatch());
  if (audits_declarations(actor.login)) core_.audit->note(actor.login, change);
  tell(answer, {}, declare.durable ? Stored::not_yet : Stored::yes);
}

Result<void, PeerError> VhostFace::check_exchange_removal(const Actor& actor,
                                                          const std::string& exchange) const {
  if (exchange.empty()) return default_exchange_refused();
  if (auto right = check(actor, Right::configure, "exchange", exchange); !right) return right;
  if (!is_system_exchange(exchange)) return {};
  return PeerError::access_refused("deletion of system " + exchange_named(exchange, name()) +
                                   " not allowed");
}

void VhostFace::delete_exchange(const Actor& actor, std::string exchange_name, bool if_unused,
                                VhostAnswer<void> answer) {
  exchange_name = without_line_ends(exchange_name);
  Lock lock(core_.registry.mutex);
  auto refuse = [&](PeerError error) {
    lock.unlock();
    answer(std::move(error));
  };
  if (auto allowed = check_exchange_removal(actor, exchange_name); !allowed)
    return refuse(allowed.error());
  Exchange* exchange = vhost_->find_exchange(exchange_name);
  // An earlier deletion of this name may still be on its way to the disk.
  const Stored earlier = core_.stored(definition::exchange_key(name(), exchange_name));
  if (!exchange) {
    lock.unlock();
    return tell(answer, {}, earlier);
  }
  if (if_unused && !exchange->empty()) {
    return refuse(
        PeerError::precondition_failed(exchange_named(exchange_name, name()) + " in use"));
  }
  ObjectChange change{ObjectChange::Action::remove,
                      "exchange",
                      name(),
                      exchange_name,
                      lifetime_of(exchange->spec()),
                      {},
                      audit_details(exchange->spec())};
  const auto holding =
      exchange->delays() ? vhost_->find_queue(holding_name(exchange_name)) : nullptr;
  if (const uint64_t delayed = holding ? holding->handle->figures()[Figure::delayed] : 0) {
    change.messages = delayed;
    if (holding->stored() && !core_.trashes->why_closed(TrashKind::discarded)) {
      change.undo = Undo{name(), holding->identity().name, DeathReason::deleted};
    }
  }
  Removal removal(core_, vhost_);
  removal.remove_exchange(exchange_name);
  finish_exchange_removal(lock, removal, exchange_name, earlier, actor.login, change, answer);
}

void VhostFace::finish_exchange_removal(Lock& lock, Removal& removal, const std::string& exchange,
                                        Stored earlier, const Login* login,
                                        const ObjectChange& change,
                                        const VhostAnswer<void>& answer) {
  const std::string holding = holding_name(exchange);
  if (!vhost_->reserved_queue_names.contains(holding) &&
      removal.proceed(core_.sliced.slice_of_turn())) {
    const Stored stored = removal.batch().empty() ? earlier : Stored::not_yet;
    removal.commit(lock);
    return tell(answer, {}, std::min(stored, core_.audit->note(login, change)));
  }
  removal.finish(lock);
  core_.audit->note(login, change);
  lock.lock();
  if (vhost_->reserved_exchange_names.contains(exchange))
    return tell_when_released(lock, vhost_->reserved_exchange_names, exchange, answer, {});
  if (vhost_->reserved_queue_names.contains(holding))
    return tell_when_released(lock, vhost_->reserved_queue_names, holding, answer, {});
  lock.unlock();
  tell(answer, {}, Stored::not_yet);
}

Result<void, PeerError> VhostFace::may_open_channel(const Login& login) {
  int64_t limit = -1;
  {
    std::shared_lock lock(core_.registry.mutex);
    auto user = core_.registry.users->find(login.user);
    if (user != core_.registry.users->end()) limit = limit_in(user->second.limits, "max-channels");
  }
  if (limit < 0) return {};
  if (core_.connections.channel_count_of_user(login.user) < static_cast<size_t>(limit)) return {};
  return PeerError::connection(530, "number of channels opened for user '" + login.user +
                                        "' has reached the maximum allowed user limit of (" +
                                        std::to_string(limit) + ")");
}

Result<void, PeerError> VhostFace::may_publish(const Login& login, std::string_view exchange,
                                               std::string_view routing_key) {
  std::shared_lock lock(core_.registry.mutex);
  auto right = check_right(*vhost_, &login, Right::write, "exchange", exchange);
  return right ? check_topic_right(*vhost_, &login, Right::write, exchange, routing_key) : right;
}

Result<std::shared_ptr<QueueHandle>, PeerError> VhostFace::open_for_import(const Login& login,
                                                                           std::string_view queue) {
  const std::shared_lock lock(core_.registry.mutex);
  if (auto right = check_right(*vhost_, &login, Right::write, "exchange", ""); !right)
    return right.error();
  if (auto right = check_right(*vhost_, &login, Right::read, "queue", queue); !right)
    return right.error();
  const auto entry = vhost_->find_queue(queue);
  if (!entry) return no_queue(queue, name());
  const QueueIdentity& its = entry->identity();
  if (its.exclusive || its.type == QueueType::stream || its.is_outbox())
    return bad_request(queue_named(queue, name()) + " is exclusive, a stream or an outbox");
  return entry->handle;
}

bool VhostFace::may_impersonate(const Login& login) {
  if (login.token) return login.token->has_tag("impersonator");
  std::shared_lock lock(core_.registry.mutex);
  const auto user = core_.registry.users->find(login.user);
  if (user == core_.registry.users->end()) return login.unrestricted;
  return user->second.has_tag("impersonator") ||
         (login.of_link && user->second.has_tag("administrator"));
}

Result<void, PeerError> VhostFace::check_binding(const Actor& actor,
                                                 const BindingSpec& spec) const {
  if (spec.source.empty() || (!spec.destination_is_queue && spec.destination.empty()))
    return default_exchange_refused();
  if (spec.source == kRetryExchange ||
      (!spec.destination_is_queue && spec.destination == kRetryExchange)) {
    return retry_exchange_refused("binding", name());
  }
  const char* kind = spec.destination_is_queue ? "queue" : "exchange";
  if (spec.destination_is_queue && is_internal_queue_name(spec.destination)) {
    return internal_queue(spec.destination, name());
  }
  if (auto right = check(actor, Right::write, kind, spec.destination); !right) return right;
  if (auto right = check(actor, Right::read, "exchange", spec.source); !right) return right;
  if (spec.destination_is_queue) {
    auto entry = vhost_->find_queue(spec.destination);
    if (!entry) return no_queue(spec.destination, name());
    if (locked_for(*entry, actor)) return locked_queue(spec.destination, name());
  } else if (!vhost_->find_exchange(spec.destination)) {
    return no_exchange(spec.destination, name());
  }
  if (!vhost_->find_exchange(spec.source)) return no_exchange(spec.source, name());
  return check_topic_right(*vhost_, actor.login, Right::read, spec.source, spec.routing_key);
}

void VhostFace::bind(const Actor& actor, BindingSpec spec, VhostAnswer<void> answer) {
  if (spec.routing_key.size() > kNameBytesMax)
    return answer(name_too_long("binding key", spec.routing_key));
  resolve_ends(core_.registry, name(), spec);
  Lock lock(core_.registry.mutex);
  DefinitionBatch batch;
  auto allowed = check_binding(actor, spec);
  if (allowed && !definitions_may_grow() && !is_bound(*vhost_, spec))
    allowed = no_memory_for("binding of " + exchange_named(spec.source, name()));
  auto bound = allowed ? core_.registry.bind(*vhost_, spec, batch)
                       : Result<bool, PeerError>(allowed.error());
  if (!bound) {
    lock.unlock();
    return answer(bound.error());
  }
  const Stored stored = binding_stored(core_, name(), spec, batch);
  std::optional<ObjectChange> change;
  if (*bound && audits_declarations(actor.login))
    change = binding_change(ObjectChange::Action::bind, spec);
  core_.commit(lock, std::move(batch));
  if (change) core_.audit->note(actor.login, *change);
  tell(answer, {}, stored);
}

ObjectChange VhostFace::binding_change(ObjectChange::Action action, const BindingSpec& spec) const {
  const Lifetime source = lifetime_of(vhost_->find_exchange(spec.source)->spec());
  const Lifetime destination = spec.destination_is_queue
                                   ? lifetime_of(*vhost_->find_queue(spec.destination))
                                   : lifetime_of(vhost_->find_exchange(spec.destination)->spec());
  return {action, "binding",          name(), spec.destination, std::min(source, destination),
          {},     audit_details(spec)};
}

bool VhostFace::is_bound(const Vhost& vhost, const BindingSpec& spec) {
  const Exchange* exchange = vhost.find_exchange(spec.source);
  const auto to = vhost.find_destination(spec.destination, spec.destination_is_queue);
  return exchange && to && exchange->has_binding(*to, spec.routing_key, spec.arguments);
}

void VhostFace::unbind(const Actor& actor, BindingSpec spec, VhostAnswer<void> answer) {
  resolve_ends(core_.registry, name(), spec);
  Lock lock(core_.registry.mutex);
  if (auto allowed = check_binding(actor, spec); !allowed) {
    const bool nothing_there = allowed.error().code == 404 || !is_bound(*vhost_, spec);
    lock.unlock();
    // What is not there is not bound; nor is it, then, a matter of who owns the queue.
    if (nothing_there && allowed.error().code != 403)
      return tell(answer, {}, binding_stored(core_, name(), spec, {}));
    return answer(allowed.error());
  }
  Removal removal(core_, vhost_);
  const ObjectChange change = binding_change(ObjectChange::Action::unbind, spec);
  const bool was_bound = core_.registry.unbind(*vhost_, spec, removal.batch());
  if (was_bound) removal.remove_if_unused(*vhost_->find_exchange(spec.source));
  const Stored earlier = binding_stored(core_, name(), spec, removal.batch());
  finish_exchange_removal(lock, removal, spec.source, earlier, was_bound ? actor.login : nullptr,
                          change, answer);
}

Result<Routed, PeerError> VhostFace::route(const Login& login, std::string_view exchange,
                                           std::string_view routing_key,
                                           const PropertiesView* properties,
                                           std::vector<std::shared_ptr<QueueHandle>>& targets) {
  thread_local RouteResult walked;
  thread_local std::vector<std::string_view> more_keys;
  more_keys.clear();
  std::shared_lock lock(core_.registry.mutex);
  if (auto right = check_right(*vhost_, &login, Right::write, "exchange", exchange); !right)
    return right.error();
  const Exchange* found = nullptr;
  if (exchange.empty()) {
    if (is_internal_queue_name(routing_key)) return internal_queue(routing_key, name());
  } else {
    found = vhost_->find_exchange(exchange);
    if (!found) return no_exchange(exchange, name());
    if (found->spec().internal) {
      return PeerError::access_refused("cannot publish to internal " +
                                       exchange_named(exchange, name()));
    }
    if (auto topic = check_topic_right(*vhost_, &login, Right::write, exchange, routing_key);
        !topic)
      return topic.error();
  }
  if (properties) {
    if (auto bad = append_sender_keys(*properties, true, more_keys)) return *bad;
  }
  for (const std::string_view key : more_keys) {
    if (auto topic = check_topic_right(*vhost_, &login, Right::write, exchange, key); !topic)
      return topic.error();
  }
  VhostWalk lookup(*vhost_);
  RouteQuery query{exchange, routing_key, more_keys, properties ? properties->headers : ByteSpan(),
                   properties};
  query.found = found;
  walk_route(lookup, query, walked);
  if (walked.bad_delay) {
    return PeerError::precondition_failed(
        "invalid header 'x-delay': " + delay_in_words(*properties) + ", expected " +
        std::string(kDelayForm));
  }
  for (QueueId id : walked.queues) {
    auto it = vhost_->by_id.find(id);
    if (it != vhost_->by_id.end()) targets.push_back(it->second);
  }
  Routed routed{walked.cacheable && more_keys.empty(),
                found ? found->figures() : vhost_->default_exchange, walked.held, false,
                walked.deduplicates};
  if (walked.held) {
    query.ignore_delay = true;
    walk_route(lookup, query, walked);
    routed.nowhere = walked.queues.empty();
    routed.held_to_be_stored = std::ranges::any_of(walked.queues, [this](QueueId id) {
      const auto it = vhost_->by_id.find(id);
      return it != vhost_->by_id.end() && it->second->figures().stores_every_message;
    });
  }
  return routed;
}

bool VhostFace::seen_before(std::string_view exchange, const PropertiesView& properties,
                            std::string& value) {
  std::shared_lock lock(core_.registry.mutex);
  Exchange* found = vhost_->find_exchange(exchange);
  return found &&
         found->seen_before(properties.headers,
                            static_cast<uint64_t>(core_.clock.steady_now().ns / 1'000'000), value);
}

void VhostFace::forget_seen(std::string_view exchange, const std::string& value) {
  std::shared_lock lock(core_.registry.mutex);
  if (Exchange* found = vhost_->find_exchange(exchange)) found->forget_seen(value);
}

/// Judges the queues that a publisher's headers name as the origin of a failure (retry-spec 52).
std::optional<std::vector<std::string>> VhostFace::usable_origins(
    const Login& login, ByteSpan sent_by, const PropertiesView& properties,
    const std::vector<std::shared_ptr<QueueHandle>>& targets) {
  const auto has_right = [&](Right right, std::string_view kind, std::string_view object) {
    const std::shared_lock lock(core_.registry.mutex);
    return check_right(*vhost_, &login, right, kind, object).has_value();
  };
  if (split_route(sent_by).exchange.empty() || has_right(Right::write, "exchange", ""))
    return std::nullopt;

  const auto may_use = [&](const NamedOrigin& origin) {
    const auto is_origin = [&](const auto& queue) { return queue->identity.name == origin.queue; };
    if (std::ranges::any_of(targets, is_origin) || has_right(Right::read, "queue", origin.queue))
      return true;
    const auto leads_there = [&](RouteParts way) {
      std::vector<std::shared_ptr<QueueHandle>> reached;
      return route(login, way.exchange, way.routing_key, nullptr, reached) &&
             std::ranges::any_of(reached, is_origin);
    };
    // MassTransit and NServiceBus give each queue an exchange of its name.
    return (origin.route && leads_there(*origin.route)) || leads_there({origin.queue, ""});
  };
  // An origin can depend on the name of the error queue. Each look may take a walk of its own.
  constexpr size_t kHoldersMax = 16;
  std::vector<std::string> usable;
  std::set<std::string> judged;
  for (const auto& holder : std::span(targets).first(std::min(targets.size(), kHoldersMax))) {
    for (NamedOrigin& origin : named_origins(holder->identity, core_.desk(), sent_by, properties)) {
      if (judged.insert(origin.queue).second &&
          origin_note_allows(properties.headers, origin.queue) && may_use(origin))
        usable.push_back(std::move(origin.queue));
    }
  }
  return usable;
}

/// Tells whether what a worker has published can come back to it as a job (flow-spec 46).
bool VhostFace::may_lead_to(const std::vector<QueueId>& targets, const QueueHandle& queue) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto entry = vhost_->find_queue(queue.identity.name);
  const std::string* stream = entry ? entry->stream_source() : nullptr;
  return std::ranges::any_of(targets, [&](QueueId id) {
    const auto found = vhost_->by_id.find(id);
    if (found == vhost_->by_id.end()) return false;
    const QueueIdentity& target = found->second->identity;
    if (target.type == QueueType::stream) return stream && *stream == target.name;
    return id == queue.id || target.type == QueueType::holding ||
           letters_may_reach(*vhost_, target.name, queue.identity.name);
  });
}

}  // namespace tarry
