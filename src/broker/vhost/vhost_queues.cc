#include <algorithm>
#include <shared_mutex>

#include "broker/moves/desk.h"
#include "broker/moves/trashes.h"
#include "broker/policy/protected_queue.h"
#include "broker/policy/rule_choice.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/declare.h"
#include "broker/vhost/exclusive_queues.h"
#include "broker/vhost/feeds.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/misspelt_arguments.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/throttled_log.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr size_t kGeneratedNameChars = 22;

PeerError reserved_queue_name(std::string_view name) {
  return PeerError::access_refused("queue name '" + std::string(name) +
                                   "' contains reserved prefix 'amq.*'");
}

/// What a name of the server's begins with: `x-name-prefix` (RabbitMQ), or else the usual.
Result<std::string, PeerError> name_prefix(const std::string& vhost, const FieldTable& arguments) {
  constexpr size_t kPrefixBytesMax = 64;
  const FieldValue* value = arguments.find("x-name-prefix");
  if (!value) return std::string("amq.gen-");
  std::string text = value->text() ? without_line_ends(*value->text()) : "";
  if (!text.empty() && text.size() <= kPrefixBytesMax && !is_reserved_name(text)) return text;
  return invalid_argument("x-name-prefix", queue_named("", vhost),
                          "expected 1 to " + std::to_string(kPrefixBytesMax) +
                              " bytes that do not begin with 'amq.', got " + value_in_words(value));
}

void log_unused_initial_offset(const QueueEntry& entry) {
  thread_local ThrottledLog log("broker");
  log.warn(queue_named(entry.identity().name, entry.identity().vhost) +
               ": x-stream-initial-offset has no effect, because it counts only for a new stream",
           entry.identity().vhost);
}

Result<CheckedQueue, PeerError> check_new_queue(const std::string& vhost,
                                                const QueueDeclare& declare) {
  auto checked = check_queue(vhost, declare, RetriesFrom::anywhere);
  if (!checked) return checked;
  auto allowed = check_foreign_arguments(vhost, declare);
  if (allowed) allowed = check_initial_offset(vhost, declare);
  if (!allowed) return allowed.error();
  return checked;
}

/// Refuses flow arguments that need retries, unless the arguments or a rule give them.
Result<void, PeerError> check_needed_retries(const Vhost& vhost, const QueueDeclare& declare,
                                             const CheckedQueue& queue) {
  if (queue.flow.empty()) return {};
  const auto alone = check_queue(vhost.name, declare);
  if (alone) return {};
  QueueInputs trial;
  trial.set_arguments(declare.arguments, queue);
  trial.rules = SharedValue(choose_rules(vhost, queue.identity, trial));
  if (has_retries(queue.identity, trial)) return {};
  return alone.error();
}

/// Checks the declaration of a queue that exists.
Result<void, PeerError> check_repeated(const QueueEntry& entry, const QueueDeclare& declare) {
  const std::string& vhost = entry.identity().vhost;
  const FieldTable& stored = entry.arguments;
  auto same = check_spelling(vhost, declare, stored);
  if (same)
    same = check_queue_equivalent(vhost, declare,
                                  {entry.durable, entry.identity().auto_delete, stored});
  if (!same || declare.arguments == stored) return same;
  // What was not compared must still be valid, such as 10.0 in place of 10.
  if (auto checked = check_queue(vhost, declare, RetriesFrom::anywhere); !checked)
    return checked.error();
  if (auto checked = check_foreign_arguments(vhost, declare); !checked) return checked;
  log_argument_hints(vhost, declare.name, declare.arguments);
  const FieldValue* given = declare.arguments.find(kInitialOffset);
  const FieldValue* kept = stored.find(kInitialOffset);
  if (given && !(kept && kept->equivalent(*given))) log_unused_initial_offset(entry);
  return {};
}

/// Gives a declaration of a classic queue the flags and arguments of the quorum queue that exists,
/// except for the arguments that RabbitMQ still compares in that case.
void relax_redeclaration(const VhostInfo& vhost, const QueueEntry& entry, QueueDeclare& declare) {
  if (entry.identity().type != QueueType::quorum) return;
  const FieldValue* given = declare.arguments.find("x-queue-type");
  const bool takes_default = declare.durable && !declare.exclusive && !declare.auto_delete &&
                             !vhost.default_queue_type.empty();
  const std::string type = given           ? given->to_text()
                           : takes_default ? vhost.default_queue_type
                                           : "classic";
  if (declarable_queue_type(type) != QueueType::classic) return;
  FieldTable arguments = entry.arguments;
  for (const char* name :
       {"x-dead-letter-exchange", "x-dead-letter-routing-key", "x-expires", "x-message-ttl",
        "x-max-length", "x-max-length-bytes", "x-single-active-consumer"}) {
    if (const FieldValue* value = declare.arguments.find(name))
      arguments.set(name, *value);
    else
      arguments.erase(name);
  }
  declare.arguments = std::move(arguments);
  declare.durable = entry.durable;
  declare.exclusive = entry.identity().exclusive;
  declare.auto_delete = entry.identity().auto_delete;
}

/// Only its owner can have bound an exclusive queue.
Result<void, PeerError> check_subscriptions(const Vhost& vhost, const Login* login,
                                            const QueueEntry& entry) {
  if (const std::string* stream = entry.stream_source()) {
    if (auto right = check_right(vhost, login, Right::read, "queue", *stream); !right) return right;
  }
  const auto queue = Destination::to_queue(entry.handle->id, entry.identity().name);
  for (const std::string& source : entry.sources.view()) {
    if (auto right = check_right(vhost, login, Right::read, "exchange", source); !right)
      return right;
    const Exchange* exchange = vhost.find_exchange(source);
    if (!exchange || exchange->spec().type != ExchangeType::topic ||
        (!login->token && !vhost.topic_rights.contains(login->user)))
      continue;
    for (const Binding& binding : exchange->bindings_to(queue)) {
      if (auto right = check_topic_right(vhost, login, Right::read, source, binding.key); !right)
        return right;
    }
  }
  return {};
}

}  // namespace

Result<std::shared_ptr<QueueEntry>, PeerError> VhostFace::usable_queue(
    const Actor& actor, Right right, std::string_view queue) const {
  if (is_internal_queue_name(queue)) return internal_queue(queue, name());
  if (auto right_there = check(actor, right, "queue", queue); !right_there)
    return right_there.error();
  auto entry = vhost_->find_queue(queue);
  if (!entry) return no_queue(queue, name());
  if (locked_for(*entry, actor)) return locked_queue(queue, name());
  return entry;
}

Result<std::shared_ptr<QueueHandle>, PeerError> VhostFace::open_queue(const Actor& actor,
                                                                      std::string_view queue) {
  std::shared_lock lock(core_.registry.mutex);
  auto entry = has_line_end(queue) ? usable_queue(actor, Right::read, meant_queue(*vhost_, queue))
                                   : usable_queue(actor, Right::read, queue);
  if (!entry) return entry.error();
  return (*entry)->handle;
}

std::shared_ptr<QueueHandle> VhostFace::find_queue(std::string_view queue) {
  std::shared_lock lock(core_.registry.mutex);
  auto entry = vhost_->find_queue(queue);
  return entry ? entry->handle : nullptr;
}

bool VhostFace::keeps_own_retry_loop(std::string_view queue) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto entry = vhost_->find_queue(queue);
  return entry && tarry::keeps_own_retry_loop(*vhost_, *entry, *entry);
}

// -- Declaring

void VhostFace::declare_queue(const Actor& actor, QueueDeclare declare,
                              VhostAnswer<QueueDeclared> answer) {
  declare.name = meant_queue(core_.registry, name(), declare.name);
  if (is_internal_queue_name(declare.name)) {
    answer(internal_queue(declare.name, name()));
    return;
  }
  if (declare.passive) {
    declare_passive(actor, declare.name, std::move(answer));
    return;
  }
  if (declare.name.empty()) {
    if (queue_type_of(declare.arguments) == QueueType::stream) {
      return answer(invalid_argument("x-queue-type", queue_named("", name()),
                                     "a stream needs a name, and cannot be server-named"));
    }
    auto prefix = name_prefix(name(), declare.arguments);
    if (!prefix) return answer(prefix.error());
    declare.name = *prefix + random_name(kGeneratedNameChars);
  } else if (is_reserved_name(declare.name)) {
    answer(reserved_queue_name(declare.name));
    return;
  }
  declare_queue_unchecked(actor, std::move(declare), std::move(answer));
}

void VhostFace::declare_queue_unchecked(const Actor& actor, QueueDeclare declare,
                                        VhostAnswer<QueueDeclared> answer) {
  respell_stream_age(declare.arguments,
                     declare.arguments.find(kStreamSource) ? "x-stream-offset" : "x-max-age");
  std::shared_lock lock(core_.registry.mutex);
  if (auto right = check(actor, Right::configure, "queue", declare.name); !right) {
    lock.unlock();
    answer(right.error());
    return;
  }
  auto entry = vhost_->find_queue(declare.name);
  if (entry && core_.options.relaxed_quorum_redeclaration)
    relax_redeclaration(vhost_->about, *entry, declare);
  give_default_type(declare, entry.get());
  lock.unlock();
  if (entry)
    redeclare_queue(actor, std::move(declare), std::move(entry), std::move(answer));
  else
    create_queue(actor, std::move(declare), std::move(answer));
}

/// A vhost may say of what type those queues are whose declaration does not. One that is there
/// keeps its own.
void VhostFace::give_default_type(QueueDeclare& declare, const QueueEntry* existing) const {
  if (vhost_->about.default_queue_type.empty() || declare.arguments.find("x-queue-type")) return;
  if (!declare.durable || declare.exclusive || declare.auto_delete) return;
  if (existing) {
    if (const FieldValue* type = existing->arguments.find("x-queue-type"))
      declare.arguments.set("x-queue-type", *type);
    return;
  }
  const auto type = declarable_queue_type(vhost_->about.default_queue_type);
  // A shovel's own queue has x-expires.
  const bool is_no_stream = is_reserved_name(declare.name) ||
                            declare.arguments.find(kStreamSource) ||
                            declare.arguments.find("x-expires");
  if (type == QueueType::classic || (type == QueueType::stream && is_no_stream)) return;
  declare.arguments.set("x-queue-type", FieldValue::text(vhost_->about.default_queue_type));
}

void VhostFace::declare_passive(const Actor& actor, const std::string& queue,
                                VhostAnswer<QueueDeclared> answer) {
  std::shared_ptr<QueueEntry> entry;
  std::optional<PeerError> error;
  {
    std::shared_lock lock(core_.registry.mutex);
    entry = vhost_->find_queue(queue);
    if (!entry)
      error = no_queue(queue, name());
    else if (locked_for(*entry, actor))
      error = locked_queue(queue, name());
  }
  if (error) {
    answer(*error);
    return;
  }
  auto gone = [answer, error = no_queue(queue, name())] { answer(error); };
  answer_counts(entry->handle, answer, std::move(gone));
}

void VhostFace::redeclare_queue(const Actor& actor, QueueDeclare declare,
                                std::shared_ptr<QueueEntry> entry,
                                VhostAnswer<QueueDeclared> answer) {
  if (locked_for(*entry, actor) || declare.exclusive != entry->identity().exclusive) {
    answer(locked_queue(declare.name, name()));
    return;
  }
  if (auto same = check_repeated(*entry, declare); !same) return answer(same.error());
  auto self = core_.face(vhost_);
  auto again = [self, kept = KeptActor(actor), declare, answer] {
    self->declare_queue(kept.actor(), declare, answer);
  };
  // It may have been declared a moment ago, and its definition be still on its way to the disk.
  const Stored stored =
      entry->stored() ? core_.stored(definition::queue_key(name(), declare.name)) : Stored::yes;
  auto counted = [self, stored, answer](Result<QueueDeclared, PeerError> result) {
    const bool good = result.has_value();
    if (good) self->core_.queues_redeclared.fetch_add(1, std::memory_order_relaxed);
    self->tell(answer, std::move(result), good ? stored : Stored::yes);
  };
  if (!entry->stream_source())
    return answer_counts(entry->handle, std::move(counted), std::move(again));
  // The first declaration may still be waiting for the stream to store the queue's place.
  std::shared_lock lock(core_.registry.mutex);
  const Feed feed(*vhost_, *entry);
  lock.unlock();
  feed.start([self, entry, counted, again](const Result<void, PeerError>& fed) {
    if (!fed && fed.error().code != 404) return counted(fed.error());
    self->answer_counts(entry->handle, counted, again);
  });
}

void VhostFace::answer_counts(std::shared_ptr<QueueHandle> handle,
                              VhostAnswer<QueueDeclared> answer, std::function<void()> again) {
  ShardDesk* desk = core_.desk();
  TARRY_INVARIANT(desk != nullptr);
  uint64_t token = desk->expect([core = &core_, handle, answer = std::move(answer),
                                 again = std::move(again)](const QueueReply& reply) {
    if (!reply.error) {
      answer(QueueDeclared{handle->identity.name, reply.message_count, reply.consumer_count});
      return;
    }
    if (reply.error->code != 404) {
      answer(*reply.error);
      return;
    }
    core->forget_queue(*handle);
    again();
  });
  handle->stat(true, desk->me(), token);  // somebody asks for it: a use
}

Result<void, PeerError> VhostFace::check_dead_letter_rights(const Actor& actor,
                                                            const QueueDeclare& declare) const {
  const FieldValue* dlx = declare.arguments.find("x-dead-letter-exchange");
  if (!dlx || !dlx->text()) return {};
  if (auto right = check(actor, Right::read, "queue", declare.name); !right) return right;
  return check(actor, Right::write, "exchange", without_line_ends(*dlx->text()));
}

Result<void, PeerError> VhostFace::check_stream_source(const Actor& actor,
                                                       const QueueDeclare& declare) const {
  const FieldValue* source = declare.arguments.find(kStreamSource);
  if (!source || !actor.login) return {};
  const std::string& stream = *source->text();
  if (auto right = check(actor, Right::read, "queue", stream); !right) return right;
  if (vhost_->find_stream(stream)) return {};
  if (!vhost_->find_queue(stream)) {
    return PeerError::not_found("no " + named("stream", stream, name()) +
                                ", which x-stream-source names");
  }
  return invalid_argument(kStreamSource, queue_named(declare.name, name()),
                          "queue '" + stream + "' is not a stream");
}

void VhostFace::create_queue(const Actor& actor, QueueDeclare declare,
                             VhostAnswer<QueueDeclared> answer) {
  if (auto spelt = check_spelling(name(), declare, {}); !spelt) return answer(spelt.error());
  respell_arguments(declare.arguments);
  auto checked = check_new_queue(name(), declare);
  if (!checked) return answer(checked.error());
  const auto again = [&]() -> Task {
    return [self = core_.face(vhost_), kept = KeptActor(actor), declare, answer] {
      self->declare_queue_unchecked(kept.actor(), declare, answer);
    };
  };
  const auto id = core_.next_queue_id(checked->identity.durable);
  if (!id) return core_.when_queue_id(again());
  Lock lock(core_.registry.mutex);
  const auto refuse = [&](PeerError error) {
    lock.unlock();
    answer(std::move(error));
  };
  if (auto right = check_dead_letter_rights(actor, declare); !right) return refuse(right.error());
  if (vhost_->deleted) return refuse(no_vhost(name()));
  if (auto other = vhost_->find_queue(declare.name)) {
    lock.unlock();
    redeclare_queue(actor, std::move(declare), std::move(other), std::move(answer));
    return;
  }
  auto usable = check_stream_source(actor, declare);
  // An import must not lose a queue whose rule has been deleted since it was declared.
  if (usable && actor.login) usable = check_needed_retries(*vhost_, declare, *checked);
  if (!usable) return refuse(usable.error());
  if (const auto abandoned = vhost_->queues.find(declare.name); abandoned != vhost_->queues.end()) {
    remove_abandoned_queue(core_, vhost_, *abandoned->second, lock);
    return declare_queue_unchecked(actor, std::move(declare), std::move(answer));
  }
  if (vhost_->reserved_queue_names.contains(declare.name)) {
    Task retry = again();
    if (declare.exclusive) {
      retry =
          unless_owner_ends(core_, vhost_, actor.connection, std::move(retry),
                            [answer, error = no_queue(declare.name, name())] { answer(error); });
    }
    return vhost_->reserved_queue_names.wait_for(declare.name,
                                                 back_on_this_shard(std::move(retry)));
  }
  const int64_t limit = vhost_->limit("max-queues");
  const size_t counted = vhost_->queues.size() - vhost_->holding_queues - vhost_->abandoned_queues;
  if (limit >= 0 && counted >= static_cast<uint64_t>(limit)) {
    return refuse(PeerError::precondition_failed(
        "cannot declare " + queue_named(declare.name, name()) + ": queue limit in vhost '" +
        name() + "' (" + std::to_string(limit) + ") is reached"));
  }
  if (!definitions_may_grow()) return refuse(no_memory_for(queue_named(declare.name, name())));
  auto entry = std::make_shared<QueueEntry>();
  entry->durable = declare.durable;
  entry->set_arguments(std::move(declare.arguments), *checked);
  if (declare.exclusive) entry->exclusive_owner = actor.connection;
  Registry::refresh_rules(*vhost_, checked->identity, *entry);
  core_.trashes->pass_failed_jobs(checked->identity, *id);
  entry->handle = core_.create_queue(*id, checked->identity,
                                     core_.registry.effective(checked->identity, *entry));
  vhost_->add_queue(entry);
  core_.trashes->adopt(entry->handle);
  log_if_rule_skips(entry->identity(), *entry);
  core_.queues_created.fetch_add(1, std::memory_order_relaxed);
  finish_creation(lock, actor, entry, answer);
}

void VhostFace::finish_creation(Lock& lock, const Actor& actor,
                                const std::shared_ptr<QueueEntry>& entry,
                                const VhostAnswer<QueueDeclared>& answer) {
  const bool is_stream = entry->identity().type == QueueType::stream;
  auto feeds = is_stream ? feeds_of(*vhost_, *entry->handle, true) : std::vector<Feed>();
  const Feed own(*vhost_, *entry);
  DefinitionBatch batch;
  definition::put_queue(*entry, batch);
  StoredTtls::put_first(core_.registry, *entry, batch);
  core_.commit(lock, std::move(batch));
  start_feeds(std::move(feeds));
  log_argument_hints(name(), entry->identity().name, entry->arguments);
  if (is_stream && entry->arguments.find("x-stream-offset")) {
    log_for("broker")->warn(
        "x-stream-offset has no effect in the declaration of {}; give it to basic.consume",
        named("stream", entry->identity().name, name()));
  }
  if (!is_stream && entry->arguments.find(kInitialOffset)) log_unused_initial_offset(*entry);
  if (!own.stream) return answer_created(actor.login, *entry, answer);
  const uint64_t intent =
      audits_declarations(actor.login) ? core_.audit->intend(*actor.login, creation_of(*entry)) : 0;
  own.start([self = core_.face(vhost_), kept = KeptActor(actor), entry, intent,
             answer](const Result<void, PeerError>& fed) {
    if (fed) self->answer_created(kept.actor().login, *entry, answer);
    self->core_.audit->withdraw(intent);
    if (fed) return;
    ShardDesk& desk = *self->core_.desk();
    entry->handle->remove(false, false, desk.me(), desk.expect([=](const QueueReply&) {
      self->core_.forget_queue(*entry->handle);
      answer(fed.error());
    }));
  });
}

void VhostFace::answer_created(const Login* login, const QueueEntry& entry,
                               const VhostAnswer<QueueDeclared>& answer) {
  const std::string& queue = entry.identity().name;
  if (audits_declarations(login)) core_.audit->note(login, creation_of(entry));
  tell(answer, QueueDeclared{queue, 0, 0}, entry.stored() ? Stored::not_yet : Stored::yes);
}

// -- Deleting and emptying

void VhostFace::delete_queue_as(const Actor& actor, std::string queue, bool if_unused,
                                bool if_empty, std::shared_ptr<Removing> how,
                                VhostAnswer<uint64_t> answer) {
  std::shared_lock lock(core_.registry.mutex);
  queue = meant_queue(*vhost_, queue);
  auto entry = usable_queue(actor, Right::configure, queue);
  // The answer waits for changes to these definitions. They include an earlier deletion of this
  // name, and the auto-delete exchanges that even a transient queue can take with it.
  // With many exchanges it waits for all changes instead.
  constexpr size_t kSourcesCheckedMax = 32;
  std::optional<std::vector<std::string>> keys;
  if (!entry || (*entry)->sources.size() <= kSourcesCheckedMax)
    keys.emplace().push_back(definition::queue_key(name(), queue));
  if (entry && keys) {
    for (const std::string& source : (*entry)->sources.view())
      keys->push_back(definition::exchange_key(name(), source));
  }
  lock.unlock();
  if (!entry) {
    // Deleting what is not there is no error (docs/internals/protocol-decisions.md).
    if (entry.error().code == 404)
      answer_deleted(queue, 0, keys, Stored::yes, answer);
    else
      answer(entry.error());
    return;
  }
  ShardDesk* desk = core_.desk();
  TARRY_INVARIANT(desk != nullptr);
  std::shared_ptr<QueueHandle> handle = (*entry)->handle;
  const QueueFigures& figures = handle->figures();
  // Its messages go to the trash long before the entry can be written.
  const bool may_fill_trash = actor.login && figures.keeps_jobs && !how->erase && !if_empty &&
                              figures[Figure::ready] + figures[Figure::delayed] > 0;
  const uint64_t intent =
      may_fill_trash ? core_.audit->intend(*actor.login, {ObjectChange::Action::remove, "queue",
                                                          name(), queue, Lifetime::durable})
                     : 0;
  const auto earlier =
      how->erase ? std::nullopt : core_.trashes->interrupted_deletion(handle->identity);
  uint64_t token = desk->expect(
      [self = core_.face(vhost_), handle, keys = std::move(keys), deleted = *entry,
       kept = KeptActor(actor), how, intent, earlier, answer](const QueueReply& reply) {
        if (reply.error) self->core_.audit->withdraw(intent);
        if (reply.error && reply.error->code != 404) {
          answer(*reply.error);
          return;
        }
        self->core_.forget_queue(*handle);
        const std::string& its_name = handle->identity.name;
        if (reply.error) return self->answer_deleted(its_name, 0, keys, Stored::yes, answer);
        how->note(*handle, DeathReason::deleted, handle->figures()[Figure::kept_by_deletion],
                  handle->figures()[Figure::deleted_ms]);
        how->unacked = reply.unacked_count;
        if (earlier) how->note_earlier(*handle, *earlier);
        const Stored noted = self->core_.audit->note(
            kept.actor().login,
            {ObjectChange::Action::remove, "queue", self->name(), its_name, lifetime_of(*deleted),
             reply.message_count, audit_details(*deleted), how->kept, how->undo});
        self->core_.audit->withdraw(intent);
        self->answer_deleted(its_name, reply.message_count, keys, noted, answer);
      });
  handle->remove(if_unused, if_empty, desk->me(), token, how->erase, how->messages_max);
}

void VhostFace::answer_deleted(const std::string& queue, uint64_t messages,
                               const std::optional<std::vector<std::string>>& keys, Stored entry,
                               const VhostAnswer<uint64_t>& answer) {
  Lock lock(core_.registry.mutex);
  if (vhost_->reserved_queue_names.contains(queue))
    return tell_when_released(lock, vhost_->reserved_queue_names, queue, answer, success(messages));
  lock.unlock();
  const bool unstored = !keys || std::ranges::any_of(*keys, [&](const std::string& key) {
    return core_.stored(key) == Stored::not_yet;
  });
  tell(answer, success(messages), unstored ? Stored::not_yet : entry);
}

void VhostFace::purge_queue_as(const Actor& actor, std::string queue, std::shared_ptr<Removing> how,
                               VhostAnswer<uint64_t> answer) {
  std::shared_lock lock(core_.registry.mutex);
  const auto entry = usable_queue(actor, Right::read, meant_queue(*vhost_, queue));
  const Lifetime lifetime = entry ? lifetime_of(**entry) : Lifetime();
  lock.unlock();
  if (!entry) return answer(entry.error());
  ShardDesk* desk = core_.desk();
  TARRY_INVARIANT(desk != nullptr);
  const auto self = core_.face(vhost_);
  const auto noted = std::make_shared<Stored>(Stored::yes);
  uint64_t token = desk->expect([self, noted, keep = *entry, answer](const QueueReply& reply) {
    if (reply.error) return answer(*reply.error);
    self->tell(answer, success(reply.message_count), *noted);
  });
  // The messages are gone even if the reply never comes, so the entry does not wait for it.
  const auto note = [self, noted, how, lifetime, queue_entry = *entry,
                     by = KeptActor(actor)](Purged purged) {
    const std::string& its_name = queue_entry->identity().name;
    how->note(*queue_entry->handle, DeathReason::purged, purged.kept, purged.removed_ms);
    *noted = self->core_.audit->note(by.actor().login, {ObjectChange::Action::purge,
                                                        "queue",
                                                        self->name(),
                                                        its_name,
                                                        lifetime,
                                                        purged.messages,
                                                        {},
                                                        how->kept,
                                                        how->undo});
  };
  (*entry)->handle->purge(desk->me(), token, note, how->erase, how->messages_max);
}

/// Judges an open connection again after its rights have changed.
Result<void, PeerError> VhostFace::may_stay(const Actor& actor) {
  const std::shared_lock lock(core_.registry.mutex);
  const Login& login = *actor.login;
  if (!vhost_->is_open_to(login.user, login.token.get())) {
    return PeerError::access_refused("user '" + login.user +
                                     "' no longer has permissions in vhost '" + name() + "'");
  }
  const auto own = vhost_->exclusive.find(actor.connection);
  if (own == vhost_->exclusive.end()) return {};
  for (const QueueEntry* entry : own->second.queues) {
    if (auto allowed = check_subscriptions(*vhost_, &login, *entry); !allowed) return allowed;
  }
  return {};
}

void VhostFace::connection_closed(ConnectionId connection) {
  // Without a shard the process is ending, and nothing of an exclusive queue outlives it.
  if (connection != ConnectionId{} && core_.desk())
    abandon_exclusive_queues(core_, vhost_, connection);
}

}  // namespace tarry
