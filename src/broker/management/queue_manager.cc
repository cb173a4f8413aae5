#include <algorithm>
#include <deque>

#include "broker/management/dead_letter_queues.h"
#include "broker/management/getting.h"
#include "broker/management/managers.h"
#include "broker/moves/desk.h"
#include "broker/moves/trashes.h"
#include "broker/moves/wipe.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/registry/in_force.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/declare.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/misspelt_arguments.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

/// An internal queue shows the messages that wait in it as ready.
void show_delayed_as_ready(const QueueNumbers& from, QueueNumbers& to) {
  to.set(Figure::ready, from[Figure::delayed]);
  to.set(Figure::ready_bytes, from[Figure::delayed_bytes]);
  to.set(Figure::delayed, 0);
  to.set(Figure::delayed_bytes, 0);
}

bool is_heeded(const QueueArgument& row, const QueueEntry& entry) {
  if (row.name.starts_with("x-cache-") || row.name == "x-deduplication-header")
    return entry.identity().deduplication != nullptr;
  if (row.has(QueueArgument::kFeed) && !entry.stream_source()) return false;
  return row.has_effect_on(entry.identity().type);
}

/// Returns the names of the queue's arguments that have an effect.
std::vector<std::string_view> effective_arguments(const QueueEntry& entry,
                                                  const Resolved& resolved) {
  std::vector<std::string_view> names;
  const auto rows = queue_arguments();
  for (const auto& [name, value] : entry.arguments.entries) {
    const auto row = std::ranges::find(rows, name, &QueueArgument::name);
    if (row == rows.end() || !is_heeded(*row, entry)) continue;
    const SettingKey* key = row->has(QueueArgument::kSetting) ? setting_of_argument(name) : nullptr;
    const std::string_view setting = key ? key->name : row->key();
    const auto is_lost = [setting](const QueueSetting& one) {
      return one.name == setting && one.source == QueueSetting::Source::arguments &&
             !one.is_in_effect();
    };
    if (std::ranges::none_of(resolved.values, is_lost)) names.push_back(row->name);
  }
  return names;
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
  info.policy = name_of(entry.rules->policy);
  info.operator_policy = name_of(entry.rules->operator_policy);
  info.effective_policy_definition = entry.definition();
  const Resolved resolved = registry.resolve(identity, entry);
  const QueueSettings& settings = resolved.settings;
  info.retry_enabled = settings.retry_enabled;
  info.retry = settings.retry;
  info.effective_arguments = effective_arguments(entry, resolved);
  info.keeps_jobs = settings.keeps_jobs && entry.handle->figures().keeps_jobs;
  info.delivery_limit = settings.delivery_limit;
  info.consumer_timeout_ms = settings.consumer_timeout_ms.value_or(0);
  info.flow = entry.own_flow ? registry.effective(identity, entry).flow : settings.flow;
  info.dead_letter_exchange = settings.dead_letter_exchange;
  info.dead_letter_queue = dead_letter_way(entry).queue();
  info.asks_for_no_limit = asks_for_no_limit(entry);
  if (resolved.rule && !resolved.rule->is_of_policy()) info.retry_rule = resolved.rule->info.name;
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

/// After retries are turned off, the companion stays until nothing waits (retry-spec 45).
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

/// A companion is listed like any other queue, but as an internal one (retry-spec 21).
QueueInfo companion_info(const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  QueueInfo info;
  info.vhost = identity.vhost;
  info.name = companion_name(identity.name);
  info.durable = entry.durable;
  info.exclusive = identity.exclusive;
  info.auto_delete = identity.auto_delete;
  info.internal = true;
  info.keeps_jobs = entry.handle->figures().keeps_jobs;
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
    copy.policy = vhost.policies.empty() ? std::string_view() : name_of(queue.entry->rules->policy);
    const std::string* source = vhost.fed_queues.empty() ? nullptr : queue.entry->stream_source();
    copy.stream_source = source ? *source : std::string_view();
    copy.type = identity.type;
    copy.durable = identity.exclusive ? queue.entry->durable : identity.durable;
    copy.exclusive = identity.exclusive;
    copy.auto_delete = identity.auto_delete;
    copy.retry_enabled = queue.figures->retry_enabled.load(std::memory_order_relaxed);
    copy.has_job_ids = queue.figures->has_job_ids.load(std::memory_order_relaxed);
    copy.has_flow = queue.figures->has_flow.load(std::memory_order_relaxed);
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
    std::string vhost, name, owner, policy, stream_source;
    QueueType type = QueueType::classic;
    bool durable = false, exclusive = false, auto_delete = false, retry_enabled = false;
    bool with_companion = false, has_flow = false, has_job_ids = false;
    QueueNumbers numbers;
    uint64_t id = 0;
  };

  void visit(Copy& queue) {
    static const std::string kNoPolicy;
    const bool holding = queue.type == QueueType::holding;
    if (holding) show_delayed_as_ready(queue.numbers, queue.numbers);
    visit_({queue.vhost, queue.name, queue.owner, queue.policy, queue.type, queue.durable,
            queue.exclusive, queue.auto_delete, holding, queue.retry_enabled, queue.numbers,
            queue.id, queue.has_flow, queue.stream_source, queue.has_job_ids});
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

/// Calls `then`, and clears it, as soon as the disk refuses writes. Stops once it is cleared.
void call_if_disk_refuses(Core& core, const std::shared_ptr<Task>& then) {
  constexpr uint32_t kCheckMs = 500;
  if (!*then) return;
  if (core.store.refuses_appends()) return std::exchange(*then, {})();
  core.desks[0]->run_later(kCheckMs, [&core, then] { call_if_disk_refuses(core, then); });
}

/// Runs `then` once the settlements that the first shard has sent to `queue` are durable. It does
/// not wait for a failing disk, because the caller may hold the only copy of the messages.
void when_settled(Core& core, QueueHandle& queue, Task then) {
  const auto once = std::make_shared<Task>(std::move(then));
  ShardDesk& desk = *core.desks[0];
  queue.sync(desk.me(), desk.expect([once](const QueueReply&) {
    if (*once) std::exchange(*once, {})();
  }));
  call_if_disk_refuses(core, once);
}

Answer<uint64_t> with_kept(std::shared_ptr<VhostFace::Removing> how,
                           Answer<RemovedMessages> answer) {
  return [how = std::move(how), answer = std::move(answer)](Result<uint64_t, PeerError> count) {
    if (!count) return answer(count.error());
    answer(RemovedMessages{*count, how->kept, how->undo, how->unacked});
  };
}

Result<void, PeerError> check_taking(const Core& core, const Login& login, const std::string& vhost,
                                     const std::string& name, bool deletes) {
  const std::shared_lock lock(core.registry.mutex);
  const auto found = core.registry.find_vhost(vhost);
  if (!found) return no_vhost(vhost);
  const bool is_companion = is_companion_name(name);
  const std::string queue = is_companion ? companion_owner(name) : name;
  const Right right = deletes && !is_companion ? Right::configure : Right::read;
  if (auto allowed = check_right(*found, &login, right, "queue", queue); !allowed) return allowed;
  const auto entry = found->find_queue(queue);
  if (!entry) return no_queue(name, vhost);
  if (deletes && is_holding_name(name))
    return bad_request(internal_queue(name, vhost).text +
                       "; it is deleted together with its exchange");
  if (!is_companion && entry->exclusive_owner != ConnectionId{}) return locked_queue(name, vhost);
  return {};
}

class QueueManager final : public QueueOperations {
 public:
  QueueManager(Core& core, RetryOperations& retries) : core_(core), retries_(retries) {}

  std::vector<QueueInfo> list(const Scope& scope) override {
    const auto read = [&](RegistryReader& reader, std::vector<QueueInfo>& out) {
      reader.each_vhost(scope, [&](const Vhost& vhost) {
        reader.each_queue(vhost, {.name = true, .figures = true},
                          [&](const QueueIndex::Item& queue) {
                            out.push_back(queue_info(core_.registry, *queue.entry));
                            if (has_companion(queue)) out.push_back(companion_info(*queue.entry));
                          });
      });
    };
    return gather<QueueInfo>(core_, read, count_queues(core_, scope));
  }

  std::optional<QueueInfo> find(std::string_view vhost, std::string_view name) override {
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
    QueueInfo info = queue_info(core_.registry, *entry);
    lock.unlock();
    info.argument_hints = argument_hints(info.arguments, info.retry_enabled);
    return info;
  }

  void each(const Scope& scope, const std::function<void(const QueueSummary&)>& visit) override {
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

  void look_at(std::string vhost, std::string queue,
               std::function<void(QueueLook)> answer) override {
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

  void declare(const Login& login, std::string vhost, QueueDeclare declare,
               Answer<bool> answer) override {
    declare.name = meant_queue(core_.registry, vhost, declare.name);
    if (declare.name.empty()) return answer(bad_request("a queue needs a name"));
    if (is_internal_queue_name(declare.name))
      return answer(bad_request(internal_queue(declare.name, vhost).text));
    const bool is_new = !find(vhost, declare.name);
    in_vhost(core_, login, vhost, answer_with<QueueDeclared>(std::move(answer), is_new),
             &VhostFace::declare_queue, declare);
  }

  void remove(const Login& login, std::string vhost, std::string name, bool if_unused,
              bool if_empty, Answer<RemovedMessages> answer, bool erase,
              uint64_t messages_max) override {
    if (erase) answer = after_wipe_is_noted(core_, std::move(answer));
    name = meant_queue(core_.registry, vhost, name);
    if (is_companion_name(name)) {
      return drop_companion(
          login, vhost, name, if_empty, erase,
          [this, vhost, name, answer](Result<RemovedMessages, PeerError> dropped) {
            if (dropped) hide_companion(vhost, name);
            answer(std::move(dropped));
          });
    }
    if (is_holding_name(name))
      return answer(bad_request(internal_queue(name, vhost).text +
                                "; it is deleted together with its exchange"));
    if (!find(vhost, name))
      return answer_already_deleted(core_, definition::queue_key(vhost, name), answer,
                                    no_queue(name, vhost));
    const auto how =
        std::make_shared<VhostFace::Removing>(VhostFace::Removing{erase, messages_max});
    with_all_letters(
        core_, login, vhost, name, answer,
        [=, this] {
          in_vhost(core_, login, vhost, with_kept(how, answer), &VhostFace::delete_queue_as, name,
                   if_unused, if_empty, how);
        },
        erase);
  }

  void purge(const Login& login, std::string vhost, std::string name,
             Answer<RemovedMessages> answer, bool erase, uint64_t messages_max) override {
    if (erase) answer = after_wipe_is_noted(core_, std::move(answer));
    name = meant_queue(core_.registry, vhost, name);
    if (is_internal_queue_name(name))
      return drop_companion(login, vhost, name, false, erase, std::move(answer));
    if (const auto info = find(vhost, name); info && info->type == QueueType::stream) {
      return answer(bad_request(queue_named(name, vhost) +
                                " is a stream, which cannot be purged; to erase its old messages, "
                                "POST to /api/queues/{vhost}/{stream}/trim"));
    }
    const auto how =
        std::make_shared<VhostFace::Removing>(VhostFace::Removing{erase, messages_max});
    with_all_letters(core_, login, vhost, name, answer, [=, this] {
      in_vhost(core_, login, vhost, with_kept(how, answer), &VhostFace::purge_queue_as, name, how);
    });
  }

  void may_take(const Login& login, std::string vhost, std::string name, bool deletes,
                Answer<void> answer) override {
    name = meant_queue(core_.registry, vhost, name);
    if (auto allowed = check_taking(core_, login, vhost, name, deletes); !allowed)
      return answer(allowed);
    check_all_letters(core_, login, vhost, name, std::move(answer));
  }

  uint64_t room_in_trash(const QueueInfo& queue) override {
    if (!queue.keeps_jobs || core_.trashes->why_closed(TrashKind::discarded)) return 0;
    const std::string& owner = is_companion_name(queue.name) ? queue.owner : queue.name;
    return core_.trashes->room_for({queue.vhost, owner}, TrashKind::discarded);
  }

  Dependents dependents(const std::string& vhost, const std::string& name, bool is_queue) override {
    return find_dependents(core_, vhost, name, is_queue);
  }

  void get_messages(const Login& login, std::string vhost, std::string queue_name, uint32_t count,
                    GetMode mode, uint64_t truncate,
                    Answer<std::vector<GotMessage>> answer) override {
    const GetOrder order{count, mode, truncate, core_.options.got_bytes_max};
    with_all_letters(core_, login, vhost, meant_queue(core_.registry, vhost, queue_name), answer,
                     [=, this] { get(login, vhost, queue_name, order, answer); });
  }

 private:
  void get(const Login& login, const std::string& vhost, const std::string& queue_name,
           const GetOrder& order, Answer<std::vector<GotMessage>> answer) {
    using Messages = std::vector<GotMessage>;
    in_vhost<Messages>(
        core_, login, vhost, std::move(answer),
        [this, queue_name, order](VhostFace& face, const Actor& actor, Answer<Messages> done) {
          auto handle = face.open_queue(actor, queue_name);
          if (!handle) return done(handle.error());
          if ((*handle)->identity.type == QueueType::stream) {
            return done(bad_request(queue_named(queue_name, face.name()) +
                                    " is a stream; to read its messages, POST to "
                                    "/api/queues/{vhost}/{stream}/stream"));
          }
          const bool looks = order.mode == GetMode::ack_requeue_true;
          auto settled = [this, source = *handle, by = *actor.login, looks,
                          done](Result<Messages, PeerError> got) {
            if (looks || !got || got->empty()) return done(std::move(got));
            const QueueIdentity& from = source->identity;
            core_.audit->note(
                &by, {ObjectChange::Action::get, "queue", from.vhost, from.name,
                      from.durable ? Lifetime::durable : Lifetime::transient, got->size()});
            when_settled(core_, *source,
                         [done, got = std::move(got)]() mutable { done(std::move(got)); });
          };
          get_for_operator(*core_.desks[0], *handle, order, std::move(settled));
        });
  }

  /// retry-spec 21: an operator may empty or delete a companion; those that wait are gone, and it
  /// comes back by itself.
  void drop_companion(const Login& login, std::string vhost, std::string name, bool if_empty,
                      bool erase, Answer<RemovedMessages> answer) {
    after_what_was_sent(core_, [=, this] {
      const auto info = find(vhost, name);
      if (!info) return answer(no_queue(name, vhost));
      WaitingOrder order{.act = WaitingAct::drop, .purges = true, .to_trash = !erase};
      // This filter matches nothing, so a message that is rejected meanwhile is kept.
      if (if_empty) order.filter.emplace().due_before_ms = 0;
      const bool refused = if_empty && info->numbers[Figure::ready] > 0;
      // The waiting messages belong to the history of their own queue.
      const std::string owner = is_holding_name(name) ? name : info->owner;
      const auto change = [vhost, owner](std::optional<uint64_t> count) {
        return ObjectChange{
            ObjectChange::Action::purge_waiting, "queue", vhost, owner, Lifetime::durable, count};
      };
      const uint64_t intent = if_empty ? 0 : core_.audit->intend(login, change({}));
      const bool keeps = info->keeps_jobs && !erase;
      const auto dropped = [=, this](Result<WaitingOutcome, PeerError> outcome) {
        ObjectChange done = change(outcome ? outcome->affected : 0);
        if (keeps && outcome) done.kept = outcome->kept;
        if (done.kept > 0U)
          done.undo = Undo{vhost, owner, DeathReason::purged, outcome->removed_ms, *done.kept};
        if (done.messages > 0U) core_.audit->note(&login, done);
        // A disk that fails may stop the drop halfway.
        if (outcome || outcome.error().code != 506) core_.audit->withdraw(intent);
        if (!outcome) return answer(outcome.error());
        if (refused) {
          return answer(PeerError::precondition_failed(
              queue_named(name, vhost) +
              " not empty: it shows the waiting and planned messages of queue '" + owner +
              "'; purge it first to discard them"));
        }
        // A drop gives a reason only if it had to leave messages behind.
        if (!outcome->reason.empty()) return answer(PeerError::soft(506, outcome->reason));
        answer(RemovedMessages{outcome->affected, done.kept, done.undo});
      };
      retries_.act_on_waiting(login, vhost, owner, std::move(order), dropped);
    });
  }

  /// The one to come shows itself with the next rejection.
  void hide_companion(const std::string& vhost, const std::string& name) {
    std::unique_lock lock(core_.registry.mutex);
    auto owner = core_.registry.find_queue(vhost, companion_owner(name));
    if (!owner) return;
    const QueueFigures& figures = owner->handle->figures();
    const uint64_t scheduled = figures[Figure::retries_scheduled];
    // A rejection during the deletion has already recreated the companion.
    if (figures[Figure::delayed] == 0) owner->companion_gone_at = scheduled;
  }

  Core& core_;
  RetryOperations& retries_;
};

}  // namespace

std::shared_ptr<QueueOperations> make_queue_manager(Core& core, RetryOperations& retries) {
  return std::make_shared<QueueManager>(core, retries);
}

}  // namespace tarry
