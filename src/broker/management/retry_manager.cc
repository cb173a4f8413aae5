#include "broker/auth/access.h"
#include "broker/management/dead_letter_queues.h"
#include "broker/management/http_message.h"
#include "broker/management/managers.h"
#include "broker/management/preview.h"
#include "broker/moves/desk.h"
#include "broker/moves/redrives.h"
#include "broker/moves/trashes.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/policy/retry_info.h"
#include "broker/policy/settings_wait.h"
#include "broker/registry/in_force.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/redrive_words.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

constexpr std::string_view kRetryNoun = "retry settings";

/// An export may hold an override that has lost its rule, so an import accepts one without effect.
Result<void, PeerError> check_override(const QueueEntry& entry, const RetryOverride& changes,
                                       bool is_import) {
  const QueueIdentity& identity = entry.identity();
  const std::string queue = queue_named(identity.name, identity.vhost);
  if (changes.dead_letter_queue == identity.name)
    return bad_request("dead_letter_queue: " + queue + " cannot be its own dead-letter queue");
  if (changes.dead_letter_queue && !changes.needs_retries()) return {};
  if (const std::string_view obstacle = retry_obstacle(identity); !obstacle.empty())
    return bad_request(queue + " cannot have retries because " + std::string(obstacle));
  QueueInputs trial = static_cast<const QueueInputs&>(entry);
  trial.retry_override = SharedValue(changes);
  if (is_import || changes.disables() || has_retries(identity, trial)) return {};
  return bad_request("min is missing: " + queue +
                     " gets no retries from its arguments or from a retry rule, so the override "
                     "must set the first delay in milliseconds, or delays");
}

/// Checks all of an override with a dead-letter queue, so that a refused one declares nothing.
Result<void, PeerError> check_override_target(const Core& core, const Login& login,
                                              const std::string& vhost_name,
                                              const std::string& queue,
                                              const RetryOverride& changes) {
  const std::shared_lock lock(core.registry.mutex);
  const auto entry = managed_queue(core, &login, Right::configure, vhost_name, queue, kRetryNoun);
  if (!entry) return entry.error();
  if (auto valid = check_override(**entry, changes, false); !valid) return valid;
  const std::string& target = *changes.dead_letter_queue;
  if ((*entry)->retry_override->dead_letter_queue == target) return {};
  const Vhost& vhost = *core.registry.find_vhost(vhost_name);
  if (auto right = check_right(vhost, &login, Right::read, "queue", queue); !right) return right;
  return check_dead_letter_queue(vhost, &login, target,
                                 queue_leading_to(vhost, target, queue).empty() ? "" : queue);
}

void note_retries_turned_on(QueueEntry& entry) {
  entry.companion_gone_at.reset();
  if (dead_letter_way(entry).exchange) return;
  log_for("broker")->warn(
      "an override has turned retries on for {}, which has no dead-letter exchange; it drops a "
      "message that reaches the delivery limit",
      queue_named(entry.identity().name, entry.identity().vhost));
}

/// What the queue's settings are by now, so that of two changes the later one wins.
void apply_effective(Core& core, QueueHandle& handle) {
  QueueSettings settings;
  {
    std::shared_lock lock(core.registry.mutex);
    auto entry = core.registry.find_queue(handle.identity.vhost, handle.identity.name);
    if (!entry || entry->handle.get() != &handle) return;  // it has ended meanwhile
    settings = core.registry.effective(entry->identity(), *entry);
  }
  handle.apply(std::move(settings));
}

/// Checks each message as if it were published with the exchange and routing key that its consumer
/// will see, and hides what the consumer must not see.
Result<void, PeerError> check_given(Core& core, const Login& login, const std::string& vhost_name,
                                    std::vector<GivenMessage>& messages) {
  std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(vhost_name);
  lock.unlock();
  if (!vhost) return no_vhost(vhost_name);
  VhostFace face(core, vhost);
  for (GivenMessage& message : messages) {
    auto checked =
        check_http_message(core.options, face, login,
                           {message.exchange, message.routing_key, message.header, message.body});
    if (!checked) return checked.error();
    message.header = std::move(checked->stored_header);
  }
  return {};
}

/// A replay to an exchange is a publish by the user. The caller holds the registry's lock.
Result<void, PeerError> check_replay_exchange(const Vhost& vhost, const Login& login,
                                              const ReplayRange& replay) {
  const std::string& name = *replay.exchange;
  const Exchange* exchange = vhost.find_exchange(name);
  if (!exchange) return name.empty() ? Result<void, PeerError>() : no_exchange(name, vhost.name);
  if (exchange->spec().internal || exchange->delays() || exchange->type() == ExchangeType::retry) {
    return bad_request(
        "'exchange': " + exchange_named(name, vhost.name) +
        (exchange->spec().internal ? " is internal" : " delays or retries messages") +
        "; name another exchange or a target queue");
  }
  if (replay.routing_key || exchange->type() != ExchangeType::topic ||
      may_write_every_key(vhost, login, name))
    return {};
  return PeerError::access_refused("user '" + login.user + "' has topic permissions for " +
                                   exchange_named(name, vhost.name) +
                                   ", so the replay needs a routing_key");
}

/// Checks what differs between a redrive and a replay, and gives a stream's request its range.
Result<void, PeerError> check_replay(Core& core, const Login& login, const QueueIdentity& source,
                                     RedriveRequest& request) {
  const std::string queue = queue_named(source.name, source.vhost);
  if (source.type != QueueType::stream) {
    if (!request.replay) return {};
    return bad_request(queue + " is not a stream; use a redrive to move its dead letters");
  }
  const ReplayRange& replay = request.replay ? *request.replay : request.replay.emplace();
  if (!replay.exchange)
    return replay.routing_key ? bad_request("'routing_key' needs 'exchange'")
                              : Result<void, PeerError>();
  if (!request.target.empty()) return bad_request("give either 'target' or 'exchange', not both");
  const std::string key = replay.routing_key.value_or("");
  if (key.size() > kNameBytesMax) return bad_request(name_too_long("routing key", key).text);
  std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(source.vhost);
  if (!vhost) return no_vhost(source.vhost);
  if (auto right = check_right(*vhost, &login, Right::write, "exchange", *replay.exchange); !right)
    return right;
  if (auto usable = check_replay_exchange(*vhost, login, replay); !usable || !replay.routing_key)
    return usable;
  lock.unlock();
  return VhostFace(core, vhost).may_publish(login, *replay.exchange, key);
}

/// A redrive takes from the queue or from a part of its trash. `queue` may be another part.
Result<std::shared_ptr<QueueHandle>, PeerError> redrive_source(Core& core,
                                                               std::shared_ptr<QueueHandle> queue,
                                                               const MessageFilter& filter) {
  if (std::ranges::count(filter.states, MessageState::planned) > 0)
    return bad_request("a redrive takes no planned messages; retry them to send them now");
  const auto kind = trash_of(filter);
  if (!kind || queue->identity.type == QueueType::stream) return queue;
  if ((filter.states.size() > 1 || filter.any_state) && filter.ids.empty())
    return bad_request("a redrive takes either dropped messages or others, but not both");
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(queue->identity.vhost);
  if (auto trash = vhost ? core.open_by_id(*vhost, trash_id(owner_id(queue->id), *kind)) : nullptr)
    return trash;
  return no_queue(queue->identity.name, queue->identity.vhost);
}

class RetryManager final : public RetryOperations {
 public:
  explicit RetryManager(Core& core) : core_(core) {}

  Result<RetryInfo, PeerError> settings(std::string_view vhost_name,
                                        std::string_view queue) override {
    std::shared_lock lock(core_.registry.mutex);
    auto vhost = core_.registry.find_vhost(vhost_name);
    if (!vhost) return no_vhost(vhost_name);
    auto entry = managed_queue(core_, nullptr, Right::read, vhost_name, meant_queue(*vhost, queue),
                               kRetryNoun);
    if (!entry) return entry.error();
    return retry_info(core_.registry, *vhost, **entry, **entry);
  }

  void put_override(const Login& login, std::string vhost_name, std::string queue,
                    std::optional<RetryOverride> changes, Answer<void> answer) override {
    queue = meant_queue(core_.registry, vhost_name, queue);
    const auto change = [=, this](const Result<void, PeerError>& ready) {
      if (!ready) return answer(ready);
      change_retry_override(core_, &login, vhost_name, queue, changes,
                            once_in_force(core_, answer));
    };
    after_what_was_sent(core_, [=, this] {
      if (!changes || !changes->dead_letter_queue) return change({});
      if (auto valid = check_override_target(core_, login, vhost_name, queue, *changes); !valid)
        return answer(valid);
      provide_dead_letter_queue(core_, login, vhost_name, *changes->dead_letter_queue, change);
    });
  }

  Result<SettingsPreview, PeerError> preview_override(
      const Login& login, const std::string& vhost, const std::string& name,
      const std::optional<RetryOverride>& changes) override {
    const std::string queue = meant_queue(core_.registry, vhost, name);
    if (changes && changes->dead_letter_queue) {
      if (auto valid = check_override_target(core_, login, vhost, queue, *changes); !valid)
        return valid.error();
    }
    const std::shared_lock lock(core_.registry.mutex);
    const auto entry = managed_queue(core_, &login, Right::configure, vhost, queue, kRetryNoun);
    if (!entry) return entry.error();
    if (changes) {
      if (auto valid = check_override(**entry, *changes, false); !valid) return valid.error();
    }
    QueueInputs trial = static_cast<const QueueInputs&>(**entry);
    trial.retry_override = SharedValue(changes.value_or(RetryOverride()));
    return preview_of(core_, **entry, trial);
  }

  void list_waiting(const Login& login, std::string vhost, std::string queue, WaitingQuery query,
                    Answer<WaitingPage> answer) override {
    with_queue(login, vhost, queue, false, nullptr,
               [query, answer = std::move(answer)](auto found) {
                 if (!found) return answer(found.error());
                 (*found)->list_waiting(query, [answer, keep = *found](WaitingPage page) {
                   if (page.error)
                     answer(*page.error);
                   else
                     read_body_files(std::make_shared<WaitingPage>(std::move(page)), 0, answer);
                 });
               });
  }

  void act_on_waiting(const Login& login, std::string vhost, std::string queue, WaitingOrder order,
                      Answer<WaitingOutcome> answer) override {
    const auto reader = order.filter ? order.filter->reader : nullptr;
    with_queue(
        login, vhost, queue, false, reader.get(),
        [order = std::move(order), answer = once_in_force(core_, std::move(answer))](auto found) {
          if (!found) return answer(found.error());
          (*found)->act_on_waiting(order, [answer, keep = *found](WaitingOutcome outcome) {
            if (outcome.error)
              answer(*outcome.error);
            else
              answer(std::move(outcome));
          });
        });
  }

  void park(const Login& login, std::string vhost, std::string queue,
            std::vector<GivenMessage> messages, Answer<uint64_t> answer) override {
    with_queue(
        login, vhost, queue, true, nullptr,
        [core = &core_, login, messages = std::move(messages),
         answer = once_in_force(core_, std::move(answer))](auto found) mutable {
          if (!found) return answer(found.error());
          if (auto checked = check_given(*core, login, (*found)->identity.vhost, messages);
              !checked)
            return answer(checked.error());
          if (auto alarm = publish_alarm(*core)) return answer(std::move(*alarm));
          (*found)->park_given(messages, [core, answer, keep = *found](WaitingOutcome outcome) {
            if (outcome.error) return answer(*outcome.error);
            // A crash would lose the messages of a queue whose definition is not stored.
            when_stored(*core, definition::queue_key(keep->identity.vhost, keep->identity.name),
                        [answer, count = outcome.affected] { answer(success(count)); });
          });
        });
  }

  void start_redrive(const Login& login, std::string vhost, std::string queue,
                     RedriveRequest request, Answer<RedriveStarted> answer) override {
    queue = meant_queue(core_.registry, vhost, queue);
    request.target = meant_queue(core_.registry, vhost, request.target);
    if (is_companion_name(queue) || (is_holding_name(queue) && !trash_of(request.filter))) {
      return answer(bad_request(
          queue_named(queue, vhost) +
          " holds waiting or planned messages, not dead letters; to release them now, POST to "
          "delayed/redeliver of " +
          (is_companion_name(queue) ? "the queue that owns it" : "this queue")));
    }
    if (is_companion_name(request.target)) {
      return answer(bad_request("'target': " + internal_queue(request.target, vhost).text));
    }
    if (request.target == queue && !trash_of(request.filter)) {
      return answer(bad_request("'target': queue '" + queue +
                                "' is the source queue; name another queue or \"origin\""));
    }
    // check_replay() asks for the right to write to an exchange that is named.
    bool writes_to_queues = !request.replay || !request.replay->exchange;
    const auto reader = request.filter.reader = letter_reader(core_, login, vhost, queue);
    // To give a queue its own messages back, the right to read it is enough, as for a requeue.
    if (request.target.empty() && takes_dead_letters(vhost, queue)) writes_to_queues = false;
    with_queue(login, vhost, queue, writes_to_queues, reader.get(),
               [this, login, vhost, queue, request = std::move(request),
                answer = once_in_force(core_, std::move(answer))](auto found) mutable {
                 // The user's rights are checked before a queue is found missing.
                 if (!found && found.error().code == 404 && trash_of(request.filter)) {
                   if (auto parts = core_.trashes->find(vhost, queue); !parts.empty())
                     found = std::move(parts.front());
                 }
                 if (!found) return answer(found.error());
                 if (auto valid = check_replay(core_, login, (*found)->identity, request); !valid)
                   return answer(valid.error());
                 const auto source = redrive_source(core_, *found, request.filter);
                 if (!source) return answer(source.error());
                 if (*source == *found)
                   return core_.redrives->start(login, *source, request, answer);
                 // A purge may still be filling the trash.
                 (*found)->await_trash([this, login, from = *source, request, answer](bool) {
                   core_.shards[0]->post([this, login, from, request, answer] {
                     core_.redrives->start(login, from, request, answer);
                   });
                 });
               });
  }

  std::vector<RedriveInfo> redrives() override { return core_.redrives->list(); }

  std::optional<RedriveInfo> redrive(uint64_t id) override { return core_.redrives->find(id); }

  void cancel_redrive(const Login& login, uint64_t id, Answer<void> answer) override {
    auto info = core_.redrives->find(id);
    if (!info) return answer(PeerError::not_found("no redrive " + std::to_string(id)));
    const bool restores =
        info->request.target.empty() &&
        (trash_of(info->request.filter) || takes_dead_letters(info->vhost, info->queue));
    const std::string exchange =
        info->request.replay ? info->request.replay->exchange.value_or("") : "";
    auto found = find(login, info->vhost, info->queue, !restores, exchange);
    const auto& reader = info->request.filter.reader;
    const bool is_own =
        reader && reader->user == login.user && reader->subject == subject_of(login.token.get());
    if (!found && found.error().code != 404 && !is_own) return answer(found.error());
    core_.shards[0]->post(
        [this, id, user = login.user, done = once_in_force(core_, std::move(answer))] {
          core_.redrives->cancel(id, "user '" + user + "' asked for it", [done] { done({}); });
        });
  }

 private:
  bool takes_dead_letters(const std::string& vhost, const std::string& queue) const {
    const std::shared_lock lock(core_.registry.mutex);
    const auto found = core_.registry.find_vhost(vhost);
    return found && is_dead_letter_queue(*found, queue);
  }

  /// With `publishing`, the user also needs the right to write to `exchange`. With a `reader`, the
  /// messages are judged in place of the queue.
  Result<std::shared_ptr<QueueHandle>, PeerError> find(const Login& login,
                                                       const std::string& vhost_name,
                                                       const std::string& queue, bool publishing,
                                                       std::string_view exchange,
                                                       const LetterReader* reader = nullptr) {
    std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    if (!vhost) return no_vhost(vhost_name);
    if (publishing) {
      if (auto right = check_right(*vhost, &login, Right::write, "exchange", exchange); !right)
        return right.error();
    }
    if (is_holding_name(queue)) {
      // No client can open the queue in which messages wait for their x-delay.
      if (auto right = check_right(*vhost, &login, Right::read, "queue", queue); !right)
        return right.error();
      if (auto entry = vhost->find_queue(queue)) return entry->handle;
      return no_queue(queue, vhost_name);
    }
    lock.unlock();
    const Actor actor{reader ? nullptr : &login, ConnectionId{}, core_.desks[0]->me()};
    return core_.face(vhost)->open_queue(actor, queue);
  }

  /// The `reader` is that of the work's filter, and lives as long as the work.
  void with_queue(const Login& login, const std::string& vhost, const std::string& name,
                  bool publishing, const LetterReader* reader,
                  Answer<std::shared_ptr<QueueHandle>> work) {
    const std::string queue = meant_queue(core_.registry, vhost, name);
    // The work may hold many messages, so it is not copied.
    const auto shared = std::make_shared<decltype(work)>(std::move(work));
    const auto open = [=, this](const Result<void, PeerError>& allowed) {
      if (!allowed) return (*shared)(allowed.error());
      after_what_was_sent(
          core_, [=, this] { (*shared)(find(login, vhost, queue, publishing, "", reader)); });
    };
    reader ? open({}) : check_all_letters(core_, login, vhost, queue, open);
  }

  Core& core_;
};

}  // namespace

Result<std::shared_ptr<QueueEntry>, PeerError> managed_queue(const Core& core, const Login* login,
                                                             Right right,
                                                             std::string_view vhost_name,
                                                             std::string_view queue,
                                                             std::string_view settings) {
  const auto vhost = core.registry.find_vhost(vhost_name);
  if (!vhost) return no_vhost(vhost_name);
  if (is_companion_name(queue)) {  // listed like any queue, so "no queue" would not be true
    return bad_request(queue_named(queue, vhost_name) + " is internal: its " +
                       std::string(settings) + " belong to queue '" + companion_owner(queue) + "'");
  }
  auto entry = vhost->find_queue(queue);
  if (!entry) return no_queue(queue, vhost_name);
  if (is_holding_name(queue)) return bad_request(internal_queue(queue, vhost_name).text);
  if (auto allowed = check_right(*vhost, login, right, "queue", queue); !allowed)
    return allowed.error();
  if (right == Right::configure && entry->identity().type == QueueType::stream)
    return not_on_streams(entry->identity().name, vhost_name, settings);
  return entry;
}

void change_queue(Core& core, const Login* login, const std::string& vhost,
                  const std::string& queue, std::string_view settings, const QueueEdit& edit,
                  const Answer<void>& answer) {
  std::unique_lock lock(core.registry.mutex);
  const auto entry = managed_queue(core, login, Right::configure, vhost, queue, settings);
  DefinitionBatch batch;
  const auto target_before = entry ? (*entry)->retry_override->dead_letter_queue : std::nullopt;
  if (auto edited = entry ? edit(**entry, batch) : entry.error(); !edited) {
    lock.unlock();
    return answer(std::move(edited));
  }
  std::vector<std::shared_ptr<QueueHandle>> changed{(*entry)->handle};
  // A dead-letter queue has settings that follow from being one.
  if (const auto& target = (*entry)->retry_override->dead_letter_queue; target || target_before) {
    for (const auto& name : {target_before, target}) {
      const auto other = name ? core.registry.find_vhost(vhost)->find_queue(*name) : nullptr;
      if (!other) continue;
      if (target != target_before) ++other->revision;
      changed.push_back(other->handle);
    }
  }
  core.commit(lock, std::move(batch), [&core, changed = std::move(changed), answer] {
    const auto wait = std::make_shared<SettingsWait>();
    for (const auto& handle : changed) {
      apply_effective(core, *handle);
      wait->add(*handle);
    }
    wait->then([answer] { answer({}); });
  });
}

void change_retry_override(Core& core, const Login* login, const std::string& vhost,
                           const std::string& queue, const std::optional<RetryOverride>& changes,
                           const Answer<void>& answer) {
  const auto edit = [&](QueueEntry& entry, DefinitionBatch& batch) -> Result<void, PeerError> {
    if (changes) {
      if (auto valid = check_override(entry, *changes, login == nullptr); !valid) return valid;
    }
    const bool had_retries = has_retries(entry.identity(), entry);
    core.registry.find_vhost(vhost)->set_override(entry, changes.value_or(RetryOverride()));
    if (!had_retries && has_retries(entry.identity(), entry)) note_retries_turned_on(entry);
    ++entry.revision;
    definition::put_queue(entry, batch);
    return {};
  };
  change_queue(core, login, vhost, queue, kRetryNoun, edit, answer);
}

std::shared_ptr<RetryOperations> make_retry_manager(Core& core) {
  return std::make_shared<RetryManager>(core);
}

}  // namespace tarry
