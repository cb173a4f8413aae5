#include "broker/stored/stored_arguments.h"

#include <algorithm>

#include "broker/policy/queue_flow.h"
#include "broker/stored/flow_format.h"
#include "broker/stored/formats.h"
#include "broker/vhost/declare.h"
#include "broker/vhost/misspelt_arguments.h"
#include "broker/wording.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {
namespace ignored_arguments {

void note(const definition::StoredQueue& stored, QueueEntry& entry) {
  const QueueDeclare& declare = stored.declare;
  entry.ignores_flow_arguments =
      !stored.heeds_flow_arguments && needs_flow_format(declare.arguments);
  entry.ignores_stream_source =
      !stored.heeds_stream_source && declare.arguments.find(kStreamSource);
  entry.has_older_override = !stored.has_job_override;
  entry.has_older_arguments =
      !stored.has_job_arguments && arguments_need_job_format(declare.arguments);
  entry.ignores_id_arguments = !stored.heeds_id_arguments && has_id_arguments(declare.arguments);
}

/// Returns those that a declaration can give effect. A queue is fed only from its creation on.
FieldTable of(const QueueEntry& entry) {
  FieldTable ignored = entry.arguments;
  std::erase_if(ignored.entries, [&entry](const auto& given) {
    return given.first == kStreamSource || !ignores_argument(entry, given.first);
  });
  return ignored;
}

std::string names_in(const FieldTable& arguments) {
  std::string names;
  for (const auto& [name, value] : arguments.entries) names += (names.empty() ? "" : ", ") + name;
  return names;
}

/// What the queue would be with them.
struct Trial {
  CheckedQueue queue;
  Features features;
};

Result<Trial, PeerError> try_with(const QueueIdentity& queue, const QueueEntry& entry) {
  QueueDeclare declare{.name = queue.name,
                       .durable = true,
                       .auto_delete = queue.auto_delete,
                       .arguments = entry.arguments};
  if (entry.ignores_stream_source) declare.arguments.erase(kStreamSource);
  respell_arguments(declare.arguments);
  auto checked = check_queue(queue.vhost, declare, RetriesFrom::anywhere);
  if (!checked) return checked.error();
  return Trial{*checked, queue_features(declare, *checked)};
}

/// Returns what the operator has to know about the change.
std::string heed(const Vhost& vhost, QueueEntry& entry, CheckedQueue checked) {
  const FieldTable ignored = of(entry);
  entry.ignores_flow_arguments = entry.has_older_arguments = entry.ignores_id_arguments = false;
  respell_arguments(entry.arguments);
  entry.declared = SharedValue(std::move(checked.settings));
  entry.changed_flow().declared = std::move(checked.flow);
  Registry::refresh_retry_rule(vhost, entry.identity(), entry);
  ++entry.revision;
  std::string news = queue_named(entry.identity().name, vhost.name) + " now heeds " +
                     names_in(ignored) +
                     ", which an older release stored and a declaration has repeated";
  if (has_id_arguments(ignored))
    news += "; from now on, a publish with a known id replaces that job or is dropped";
  for (const SkippedSetting& one : merge_flow(entry.identity(), entry).skipped) {
    if (ignored.find(one.key->argument))
      news += "; but " + std::string(one.key->argument) + " " + one.reason;
  }
  return news;
}

void heed_when_allowed(Core& core, const std::shared_ptr<QueueEntry>& entry) {
  const QueueIdentity& queue = entry->identity();
  Registry::Lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(queue.vhost);
  if (!vhost || vhost->find_queue(queue.name) != entry || of(*entry).empty()) return;
  auto trial = try_with(queue, *entry);
  if (!trial) return;
  if (!check_format(core, trial->features)) {
    return core.held_back.add(definition::queue_key(queue.vhost, queue.name),
                              [&core, weak = std::weak_ptr(entry)] {
                                if (const auto alive = weak.lock()) heed_when_allowed(core, alive);
                              });
  }
  const std::string news = heed(*vhost, *entry, std::move(trial->queue));
  QueueSettings settings = core.registry.effective(queue, *entry);
  DefinitionBatch batch;
  definition::put_queue(*entry, batch);
  core.commit(lock, std::move(batch));
  entry->handle->apply(std::move(settings));
  log_for("broker")->warn("{}", news);
}

}  // namespace ignored_arguments

Result<CheckedQueue, PeerError> check_stored_queue(const std::string& vhost,
                                                   definition::StoredQueue& stored,
                                                   QueueEntry& entry) {
  QueueDeclare& declare = stored.declare;
  ignored_arguments::note(stored, entry);
  const auto check = [&] {
    if (!entry.ignores_some_arguments()) return check_queue(vhost, declare, RetriesFrom::anywhere);
    entry.arguments = declare.arguments;
    QueueDeclare heeded = declare;
    heeded.arguments = heeded_arguments(entry);
    return check_queue(vhost, heeded, RetriesFrom::anywhere);
  };
  auto checked = check();
  if (!checked) {
    saturate_amounts(declare.arguments);
    checked = check();
  }
  entry.arguments = std::move(declare.arguments);
  return checked;
}

void drop_ignored_arguments(definition::StoredQueue& stored) {
  QueueEntry entry;
  ignored_arguments::note(stored, entry);
  entry.arguments = std::move(stored.declare.arguments);
  stored.declare.arguments = heeded_arguments(entry);
}

std::vector<std::string> ignored_argument_hints(const Core& core, const QueueIdentity& queue,
                                                const QueueEntry& entry) {
  std::vector<std::string> hints;
  if (!entry.ignores_some_arguments()) return hints;
  const std::string beginning = "arguments that an older release stored have no effect: ";
  if (entry.ignores_stream_source) {
    hints.push_back(beginning + std::string(kStreamSource) +
                    "; only a queue that is created with it is fed");
  }
  const FieldTable ignored = ignored_arguments::of(entry);
  if (ignored.empty()) return hints;
  const auto trial = ignored_arguments::try_with(queue, entry);
  std::string remedy = "declare the queue again with all its arguments to give them effect";
  if (!trial)
    remedy = "a new queue would be refused them (" + trial.error().text + ")";
  else if (!check_format(core, trial->features))
    remedy += ", which begins with tarrymqctl cluster finish-upgrade";
  hints.push_back(beginning + ignored_arguments::names_in(ignored) + "; " + remedy);
  return hints;
}

void log_stored_arguments(const Core& core, const QueueIdentity& queue, const QueueEntry& entry) {
  log_argument_hints(queue.vhost, queue.name, entry.arguments);
  for (const std::string& hint : ignored_argument_hints(core, queue, entry))
    log_for("broker")->warn("{}: {}", queue_named(queue.name, queue.vhost), hint);
}

void heed_repeated_arguments(Core& core, const std::shared_ptr<QueueEntry>& entry,
                             const FieldTable& given) {
  const auto is_given = [&given](const auto& one) { return given.find(one.first) != nullptr; };
  std::shared_lock lock(core.registry.mutex);
  const FieldTable ignored = ignored_arguments::of(*entry);
  if (!given.find(kStreamSource) && std::ranges::none_of(ignored.entries, is_given)) return;
  lock.unlock();
  if (!ignored.empty() && std::ranges::all_of(ignored.entries, is_given))
    ignored_arguments::heed_when_allowed(core, entry);
  const QueueIdentity& queue = entry->identity();
  lock.lock();
  const std::vector<std::string> hints = ignored_argument_hints(core, queue, *entry);
  lock.unlock();
  thread_local ThrottledLog log("broker");
  for (const std::string& hint : hints)
    log.warn(queue_named(queue.name, queue.vhost) + ": " + hint, queue.vhost);
}

}  // namespace tarry
