#include "broker/auth/access.h"
#include "broker/management/managers.h"
#include "broker/management/preview.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace {

constexpr std::string_view kFlowNoun = "flow settings";

std::string queue_of(const QueueEntry& entry) {
  return queue_named(entry.identity().name, entry.identity().vhost);
}

Result<void, PeerError> check_group_key(const std::string& key) {
  if (!key.empty() && key.size() <= kGroupKeyBytesMax) return {};
  return bad_request("a key has 1 to 255 bytes, because a message's key is cut there; got " +
                     std::to_string(key.size()));
}

Result<void, PeerError> check_has_groups(const QueueEntry& entry) {
  if (resolve(entry.identity(), entry).has_groups()) return {};
  if (entry.identity().type == QueueType::stream)
    return not_on_streams(entry.identity().name, entry.identity().vhost, "groups");
  return bad_request(queue_of(entry) + " has no groups: set group_by first");
}

Result<void, PeerError> check_flow_override(const QueueEntry& entry, const FlowValues& changes) {
  QueueInputs trial = static_cast<const QueueInputs&>(entry);
  trial.flow_override = SharedValue(changes);
  for (const auto& [key, reason] : resolve(entry.identity(), trial).skipped_flow()) {
    if (changes.find(key->name))
      return bad_request("on " + queue_of(entry) + ", " + key->name + " " + reason);
  }
  return {};
}

FlowInfo flow_info(const QueueEntry& entry, const Clock& clock) {
  const QueueFlow& flow = entry.flow();
  const ChosenRules& rules = *entry.rules;
  Resolved resolved = resolve(entry.identity(), entry);
  size_t paused_keys = 0;
  if (flow.exceptions && resolved.has_groups()) {
    for (const auto& [key, exception] : *flow.exceptions) paused_keys += exception.paused;
  }
  return {*entry.flow_override,
          *entry.declared_flow,
          rules.flow_values(),
          resolved.flow,
          std::string(name_of(rules.flow)),
          resolved.skipped_flow(),
          clock.wall_now().floor_ms() < flow.pause_ends_ms() ? flow.pause : std::nullopt,
          flow.exceptions ? flow.exceptions->size() : 0,
          paused_keys,
          {},
          {},
          std::string(name_of(rules.protection)),
          rules.flow && rules.flow->is_of_policy(),
          std::move(resolved.values)};
}

class FlowManager final : public FlowOperations {
 public:
  explicit FlowManager(Core& core) : core_(core) {}

  void show(QueueRequest of, Answer<FlowInfo> answer) override {
    with_queue(
        std::move(of), Right::read, answer, [this, answer](const QueueEntry& entry, Lock& lock) {
          FlowInfo info = flow_info(entry, core_.clock);
          lock.unlock();
          entry.handle->look([answer, info, handle = entry.handle](const QueueLook& look) mutable {
            info.numbers = handle->figures().read();
            info.look = look.flow;
            answer(std::move(info));
          });
        });
  }

  void put_override(QueueRequest of, FlowValues changes, Answer<void> answer) override {
    change(std::move(of), std::move(answer), [changes](QueueEntry& entry, DefinitionBatch& batch) {
      auto valid = check_flow_override(entry, changes);
      if (valid) set_flow_override(entry, changes, batch);
      return valid;
    });
  }

  Result<SettingsPreview, PeerError> preview_override(const QueueRequest& of,
                                                      const FlowValues& changes) override {
    const std::string queue = meant_queue(core_.registry, of.vhost, of.queue);
    const Lock lock(core_.registry.mutex);
    const auto entry =
        managed_queue(core_, &of.login, Right::configure, of.vhost, queue, kFlowNoun);
    if (!entry) return entry.error();
    if (auto valid = check_flow_override(**entry, changes); !valid) return valid.error();
    QueueInputs trial = static_cast<const QueueInputs&>(**entry);
    trial.flow_override = SharedValue(changes);
    return preview_of(core_, **entry, trial);
  }

  void put_pause(QueueRequest of, std::optional<Pause> pause, Answer<void> answer) override {
    change(std::move(of), std::move(answer),
           [this, pause](QueueEntry& entry,
                         DefinitionBatch& batch) mutable -> Result<void, PeerError> {
             const auto present = flow_info(entry, core_.clock).pause;
             if (pause && present) pause->since_ms = present->since_ms;
             entry.changed_flow().set_pause(std::move(pause));
             definition::put_queue(entry, batch);
             return {};
           });
  }

  void close_breakers(QueueRequest of, Answer<void> answer) override {
    answer = once_in_force(core_, std::move(answer));
    with_queue(std::move(of), Right::configure, answer,
               [answer](const QueueEntry& entry, Lock& lock) {
                 lock.unlock();
                 entry.handle->close_breakers();
                 answer({});
               });
  }

  void list_groups(QueueRequest of, GroupQuery query, Answer<GroupAnswer> answer) override {
    if (auto valid = check_group_key(query.key.value_or("*")); !valid) return answer(valid.error());
    ask_groups(std::move(of), answer, [query](QueueHandle& queue, GroupsAnswered done) {
      queue.list_groups(query, std::move(done));
    });
  }

  void purge_group(QueueRequest of, std::string key, Answer<GroupAnswer> answer,
                   uint64_t messages_max) override {
    if (auto valid = check_group_key(key); !valid) return answer(valid.error());
    ask_groups(std::move(of), once_in_force(core_, std::move(answer)),
               [key, messages_max](QueueHandle& queue, GroupsAnswered done) {
                 queue.purge_group(key, std::move(done), messages_max);
               });
  }

  void put_exception(QueueRequest of, std::string key, GroupException exception,
                     Answer<void> answer) override {
    change(std::move(of), std::move(answer),
           [key, exception](QueueEntry& entry, DefinitionBatch& batch) {
             const auto valid = check_has_groups(entry);
             return valid ? set_exceptions(entry, {{key, exception}}, batch) : valid;
           });
  }

 private:
  using Lock = std::shared_lock<RegistryMutex>;
  using GroupsAnswered = std::function<void(GroupAnswer)>;

  /// Answers with an error, or calls `work`, which must unlock before it calls the queue.
  template <class T>
  void with_queue(QueueRequest of, Right right, const Answer<T>& answer,
                  std::function<void(const QueueEntry&, Lock&)> work) {
    of.queue = meant_queue(core_.registry, of.vhost, of.queue);
    after_what_was_sent(core_, [this, of = std::move(of), right, answer, work = std::move(work)] {
      Lock lock(core_.registry.mutex);
      const auto entry = managed_queue(core_, &of.login, right, of.vhost, of.queue, kFlowNoun);
      if (entry) return work(**entry, lock);
      lock.unlock();
      answer(entry.error());
    });
  }

  void ask_groups(QueueRequest of, const Answer<GroupAnswer>& answer,
                  const std::function<void(QueueHandle&, GroupsAnswered)>& ask) {
    with_queue(std::move(of), Right::read, answer, [=](const QueueEntry& entry, Lock& lock) {
      const auto valid = check_has_groups(entry);
      lock.unlock();
      if (!valid) return answer(valid.error());
      ask(*entry.handle, [answer, keep = entry.handle](GroupAnswer found) {
        if (found.error) return answer(*found.error);
        answer(std::move(found));
      });
    });
  }

  void change(QueueRequest of, Answer<void> answer, QueueEdit edit) {
    of.queue = meant_queue(core_.registry, of.vhost, of.queue);
    after_what_was_sent(core_, [this, of = std::move(of), edit = std::move(edit),
                                answer = once_in_force(core_, std::move(answer))] {
      change_queue(core_, &of.login, of.vhost, of.queue, kFlowNoun, edit, answer);
    });
  }

  Core& core_;
};

}  // namespace

void set_flow_override(QueueEntry& entry, const FlowValues& changes, DefinitionBatch& batch) {
  entry.flow_override = SharedValue(changes);
  ++entry.revision;
  definition::put_queue(entry, batch);
}

/// The queue shares the exceptions, so they are copied. Only those that change are written.
Result<void, PeerError> set_exceptions(QueueEntry& entry, const GroupExceptions& changes,
                                       DefinitionBatch& batch) {
  GroupExceptions all = entry.flow().exceptions ? *entry.flow().exceptions : GroupExceptions();
  const size_t before = all.size();
  for (const auto& [key, exception] : changes) {
    if (auto valid = check_group_key(key); !valid) return valid;
    const bool removes = exception == GroupException();
    if (removes)
      all.erase(key);
    else
      all[key] = exception;
    if (!entry.stored()) continue;
    std::string name =
        definition::exception_key(entry.identity().vhost, entry.identity().name, key);
    if (removes)
      batch.erases.push_back(std::move(name));
    else
      batch.puts.emplace_back(std::move(name), definition::value_of(exception));
  }
  if (all.size() > kGroupExceptionsMax)
    return bad_request(queue_of(entry) + " may have at most 10000 exceptions: remove one first");
  if (all.size() > before) {
    if (!definitions_may_grow()) return no_memory_for("exception of " + queue_of(entry));
  }
  entry.changed_flow().set_exceptions(std::move(all));
  return {};
}

std::shared_ptr<FlowOperations> make_flow_manager(Core& core) {
  return std::make_shared<FlowManager>(core);
}

}  // namespace tarry
