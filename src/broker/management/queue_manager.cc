// Queues and their companions as the management interface lists them.
#include <algorithm>
#include <deque>

#include "broker/management/management_face.h"
#include "broker/policy/queue_retry.h"
#include "broker/registry/meant_names.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/retry/retry_arguments.h"

namespace tarry {
namespace {

/// An internal queue shows the messages that wait in it as ready.
void show_delayed_as_ready(const QueueNumbers& from, QueueNumbers& to) {
  to.set(Figure::ready, from[Figure::delayed]);
  to.set(Figure::ready_bytes, from[Figure::delayed_bytes]);
  to.set(Figure::delayed, 0);
  to.set(Figure::delayed_bytes, 0);
}

QueueInfo queue_info(const Registry& registry, const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  QueueInfo info;
  info.vhost = identity.vhost;
  info.name = identity.name;
  info.type = identity.type;
  info.durable = entry.durable;
  info.exclusive = identity.exclusive;
  info.auto_delete = identity.auto_delete;
  info.arguments = entry.arguments;
  info.policy = entry.policy;
  info.operator_policy = entry.operator_policy;
  info.effective_policy_definition = entry.definition;
  const QueueSettings settings = registry.effective(identity, entry);
  info.retry_enabled = settings.retry_enabled;
  info.delivery_limit = settings.delivery_limit;
  info.asks_for_no_limit = asks_for_no_limit(entry);
  if (const RetryRule* rule = ruling_retry_rule(identity, entry)) info.retry_rule = rule->info.name;
  info.exclusive_owner = entry.exclusive_owner;
  info.numbers = entry.handle->figures().read();
  info.id = entry.handle->id.value;
  if (identity.type == QueueType::holding) {
    info.internal = true;
    info.owner = identity.holds_for;
    show_delayed_as_ready(info.numbers, info.numbers);
  }
  return info;
}

/// After retries are turned off, the companion stays until nothing waits (retry-rules 45).
bool has_companion(const QueueIndex::Item& queue) {
  const QueueFigures& figures = *queue.figures;
  if (figures[Figure::delayed] > 0) return queue.identity->type != QueueType::holding;
  return figures.retry_enabled.load(std::memory_order_relaxed) &&
         queue.entry->companion_gone_at != figures[Figure::retries_scheduled];
}

QueueNumbers companion_numbers(const QueueNumbers& owner) {
  QueueNumbers numbers;
  for (const FigureRow& row : kFigureTable) {
    if (row.in_companion)
      std::ranges::copy(owner.cells(row.figure), numbers.cells(row.figure).begin());
  }
  show_delayed_as_ready(owner, numbers);
  return numbers;
}

/// A companion is listed like any other queue, but as an internal one (retry-rules 21).
QueueInfo companion_info(const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  QueueInfo info;
  info.vhost = identity.vhost;
  info.name = companion_name(identity.name);
  info.durable = entry.durable;
  info.exclusive = identity.exclusive;
  info.auto_delete = identity.auto_delete;
  info.internal = true;
  info.owner = identity.name;
  info.exclusive_owner = entry.exclusive_owner;
  info.id = entry.handle->id.value;
  info.numbers = companion_numbers(entry.handle->figures().read());
  return info;
}

/// Holds what the summaries of one slice need, so that they can be visited without the lock. The
/// copies are reused, because their strings then rarely allocate.
class SummaryBuffer {
 public:
  explicit SummaryBuffer(const std::function<void(const QueueSummary&)>& visit) : visit_(visit) {}

  /// This avoids reading the queue's entry, which is not in the cache.
  void add(const Vhost& vhost, const QueueIndex::Item& queue) {
    const QueueIdentity& identity = *queue.identity;
    Copy& copy = used_ < copies_.size() ? copies_[used_] : copies_.emplace_back();
    ++used_;
    copy.vhost = vhost.name;
    copy.name = identity.name;
    copy.owner = identity.holds_for;
    copy.policy = vhost.policies.empty() ? std::string_view() : queue.entry->policy;
    copy.type = identity.type;
    copy.durable = identity.exclusive ? queue.entry->durable : identity.durable;
    copy.exclusive = identity.exclusive;
    copy.auto_delete = identity.auto_delete;
    copy.retry_enabled = queue.figures->retry_enabled.load(std::memory_order_relaxed);
    copy.with_companion = has_companion(queue);
    copy.numbers = queue.figures->read();
    copy.id = queue.id.value;
  }

  void visit_all() {
    for (size_t i = 0; i < used_; ++i) visit(copies_[i]);
    used_ = 0;
  }

 private:
  struct Copy {
    std::string vhost, name, owner, policy;
    QueueType type = QueueType::classic;
    bool durable = false, exclusive = false, auto_delete = false, retry_enabled = false;
    bool with_companion = false;
    QueueNumbers numbers;
    uint64_t id = 0;
  };

  void visit(Copy& queue) {
    static const std::string kNoPolicy;
    const bool holding = queue.type == QueueType::holding;
    if (holding) show_delayed_as_ready(queue.numbers, queue.numbers);
    visit_({queue.vhost, queue.name, queue.owner, queue.policy, queue.type, queue.durable,
            queue.exclusive, queue.auto_delete, holding, queue.retry_enabled, queue.numbers,
            queue.id});
    if (!queue.with_companion) return;
    companion_name_.assign(kCompanionPrefix).append(queue.name);
    visit_({queue.vhost, companion_name_, queue.name, kNoPolicy, QueueType::classic, queue.durable,
            queue.exclusive, queue.auto_delete, true, false, companion_numbers(queue.numbers),
            queue.id});
  }

  const std::function<void(const QueueSummary&)>& visit_;
  std::deque<Copy> copies_;
  size_t used_ = 0;
  std::string companion_name_;
};

size_t count_queues(const Core& core, const Scope& scope) {
  size_t count = 0;
  RegistryReader(core).each_vhost(scope, [&](const Vhost& vhost) { count += vhost.queues.size(); });
  return count;
}

}  // namespace

std::vector<QueueInfo> ManagementFace::queues(const Scope& scope) {
  const auto read = [&](RegistryReader& reader, std::vector<QueueInfo>& out) {
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      reader.each_queue(vhost, {.name = true, .figures = true}, [&](const QueueIndex::Item& queue) {
        out.push_back(queue_info(core_.registry, *queue.entry));
        if (has_companion(queue)) out.push_back(companion_info(*queue.entry));
      });
    });
  };
  return gather<QueueInfo>(core_, read, count_queues(core_, scope));
}

std::optional<QueueInfo> ManagementFace::queue(std::string_view vhost, std::string_view name) {
  std::shared_lock lock(core_.registry.mutex);
  auto found = core_.registry.find_vhost(vhost);
  if (!found) return std::nullopt;
  const std::string meant = meant_queue(*found, name);
  if (is_companion_name(meant)) {
    auto owner = found->find_queue(companion_owner(meant));
    if (!owner || !has_companion(found->queue_index.at(owner->position))) return std::nullopt;
    return companion_info(*owner);
  }
  auto entry = found->find_queue(meant);
  if (!entry) return std::nullopt;
  return queue_info(core_.registry, *entry);
}

void ManagementFace::each_queue(const Scope& scope,
                                const std::function<void(const QueueSummary&)>& visit) {
  SummaryBuffer buffer(visit);
  {
    RegistryReader reader(core_, [&buffer] { buffer.visit_all(); });
    reader.each_vhost(scope, [&](const Vhost& vhost) {
      reader.each_queue(vhost, {.name = true, .figures = true},
                        [&](const QueueIndex::Item& queue) { buffer.add(vhost, queue); });
    });
  }
  buffer.visit_all();
}

void ManagementFace::look_at_queue(std::string vhost, std::string queue,
                                   std::function<void(QueueLook)> answer) {
  std::shared_ptr<QueueHandle> handle;
  {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(vhost);
    auto entry = found ? found->find_queue(meant_queue(*found, queue)) : nullptr;
    if (entry) handle = entry->handle;
  }
  if (!handle)
    answer({});
  else
    handle->look(std::move(answer));
}

}  // namespace tarry
