// The retry override of a live queue (retry-rules 36).
#include "broker/management/retry_overrides.h"

#include "broker/management/management_face.h"
#include "broker/policy/queue_retry.h"
#include "broker/registry/in_force.h"
#include "broker/registry/meant_names.h"
#include "broker/stored/definition_codec.h"
#include "broker/success.h"
#include "broker/vhost/holding.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// Under the registry's lock.
Result<std::shared_ptr<QueueEntry>, PeerError> find_retry_queue(const Vhost& vhost,
                                                                std::string_view queue) {
  if (is_companion_name(queue)) {  // listed like any queue, so "no queue" would not be true
    return PeerError::soft(400, queue_named(std::string(queue), vhost.name) +
                                    " is internal: its retry settings belong to queue '" +
                                    companion_owner(queue) + "'");
  }
  auto entry = vhost.find_queue(queue);
  if (!entry) return no_queue(queue, vhost.name);
  if (is_holding_name(queue)) return bad_request(internal_queue(queue, vhost.name).text);
  return entry;
}

/// An export may hold an override that has lost its rule, so an import accepts one without effect.
Result<void, PeerError> check_override(const QueueEntry& entry, const RetryOverride& changes,
                                       bool is_import) {
  const QueueIdentity& identity = entry.identity();
  const std::string queue = queue_named(identity.name, identity.vhost);
  if (const std::string_view obstacle = retry_obstacle(identity); !obstacle.empty())
    return bad_request(queue + " cannot have retries because " + std::string(obstacle));
  if (is_import || has_retries(identity, entry, changes)) return {};
  return bad_request("min is missing: " + queue +
                     " gets no retries from its arguments or from a retry rule, so the override "
                     "must set the first delay in milliseconds");
}

void note_retries_turned_on(QueueEntry& entry) {
  entry.companion_gone_at.reset();
  if (dead_letter_exchange_of(entry)) return;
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
    auto vhost = core.registry.find_vhost(handle.identity.vhost);
    auto entry = vhost ? vhost->find_queue(handle.identity.name) : nullptr;
    if (!entry || entry->handle.get() != &handle) return;  // it has ended meanwhile
    settings = core.registry.effective(entry->identity(), *entry);
  }
  handle.apply(std::move(settings));
}

}  // namespace

Result<RetryInfo, PeerError> ManagementFace::queue_retry(std::string_view vhost_name,
                                                         std::string_view queue) {
  std::shared_lock lock(core_.registry.mutex);
  auto vhost = core_.registry.find_vhost(vhost_name);
  if (!vhost) return no_vhost(vhost_name);
  auto entry = find_retry_queue(*vhost, meant_queue(*vhost, queue));
  if (!entry) return entry.error();
  RetryInfo info = retry_info(core_.registry, **entry);
  info.dead_letter_obstacle = dead_letter_obstacle(*vhost, **entry);
  return info;
}

void change_retry_override(Core& core, const Login* login, const std::string& vhost_name,
                           const std::string& queue, const std::optional<RetryOverride>& changes,
                           Answer<void> answer) {
  std::unique_lock lock(core.registry.mutex);
  const auto refuse = [&](PeerError error) {
    lock.unlock();
    answer(std::move(error));
  };
  auto vhost = core.registry.find_vhost(vhost_name);
  if (!vhost) return refuse(no_vhost(vhost_name));
  auto found = find_retry_queue(*vhost, queue);
  if (!found) return refuse(found.error());
  if (auto right = Core::check_right(*vhost, login, Right::configure, "queue", queue); !right) {
    return refuse(right.error());
  }
  QueueEntry& entry = **found;
  if (changes) {
    if (auto valid = check_override(entry, *changes, login == nullptr); !valid)
      return refuse(valid.error());
    if (changes->min_ms && !has_retries(entry.identity(), entry, entry.retry_override))
      note_retries_turned_on(entry);
  }
  entry.retry_override = changes.value_or(RetryOverride());
  ++entry.revision;
  DefinitionBatch batch;
  if (entry.stored()) {
    batch.puts.emplace_back(definition::queue_key(vhost_name, queue),
                            definition::queue_value(entry));
  }
  core.commit(lock, std::move(batch), [&core, handle = entry.handle, answer] {
    apply_effective(core, *handle);
    answer({});
  });
}

void ManagementFace::put_retry_override(const Login& login, std::string vhost_name,
                                        std::string queue, std::optional<RetryOverride> changes,
                                        Answer<void> answer) {
  queue = meant_queue(core_.registry, vhost_name, queue);
  after_what_was_sent(core_, [this, login, vhost_name, queue, changes, answer = std::move(answer)] {
    change_retry_override(core_, &login, vhost_name, queue, changes, once_in_force(core_, answer));
  });
}

}  // namespace tarry
