#include "broker/failures/deleted_queues.h"

#include "broker/moves/trashes.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/holding.h"

namespace tarry {
namespace {

/// Takes the steps one after the other, on the first shard.
class QueueRestoration : public std::enable_shared_from_this<QueueRestoration> {
 public:
  QueueRestoration(Core& core, Login login, std::string vhost, definition::StoredTrash stored,
                   Answer<std::string> answer)
      : core_(core),
        login_(std::move(login)),
        vhost_(std::move(vhost)),
        stored_(std::move(stored)),
        answer_(std::move(answer)) {}

  void declare() {
    if (stored_.lacks_bindings) missing_ = "it had too many bindings to remember";
    in_vhost<QueueDeclared>(
        core_, login_, vhost_,
        [self = shared_from_this()](const Result<QueueDeclared, PeerError>& made) {
          if (!made) return self->answer_(made.error());
          self->give_overrides(true);
        },
        &VhostFace::declare_queue_unchecked, stored_.queue.declare);
  }

  void give_overrides(bool binds) {
    if (!binds) stored_.bindings.clear();
    const definition::StoredQueue& old = stored_.queue;
    if (!has_overrides() && !is_paused() && stored_.exceptions.empty()) return check_due_times();
    const auto edit = [this](QueueEntry& entry, DefinitionBatch& batch) {
      return give_settings(entry, batch);
    };
    change_queue(core_, &login_, vhost_, old.declare.name, "settings", edit,
                 [self = shared_from_this()](const Result<void, PeerError>& changed) {
                   // Without them, planned or paused jobs might run at once.
                   if (!changed) return self->answer_(changed.error());
                   self->check_due_times();
                 });
  }

 private:
  bool has_overrides() const {
    return !stored_.queue.retry_override.empty() || !stored_.queue.flow_override.empty();
  }
  bool is_paused() const {
    const std::optional<Pause>& pause = stored_.queue.pause;
    return pause && pause->until_ms.value_or(UINT64_MAX) > core_.clock.wall_now().floor_ms();
  }

  /// What an operator has given to a queue that was declared again stays as it is.
  Result<void, PeerError> give_settings(QueueEntry& entry, DefinitionBatch& batch) const {
    const definition::StoredQueue& old = stored_.queue;
    if (entry.identity().type == QueueType::stream) return {};
    GroupExceptions missing = stored_.exceptions;
    if (const auto& present = entry.flow().exceptions)
      std::erase_if(missing, [&](const auto& one) { return present->contains(one.first); });
    if (auto set =
            missing.empty() ? Result<void, PeerError>() : set_exceptions(entry, missing, batch);
        !set)
      return set;
    if (is_paused() && entry.flow().pause_ends_ms() <= core_.clock.wall_now().floor_ms()) {
      entry.changed_flow().set_pause(old.pause);
      definition::put_queue(entry, batch);
    }
    if (has_overrides() && entry.retry_override->empty() && entry.flow_override->empty()) {
      core_.registry.find_vhost(vhost_)->set_override(entry, old.retry_override);
      set_flow_override(entry, old.flow_override, batch);
    }
    return {};
  }

  /// A client may have declared the queue again with other arguments.
  void check_due_times() {
    const definition::StoredQueue& old = stored_.queue;
    const bool had_some =
        old.declare.arguments.find("x-job-due-by") || old.flow_override.find("job_due_by");
    std::shared_lock lock(core_.registry.mutex);
    const auto entry = core_.registry.find_queue(vhost_, old.declare.name);
    const auto jobs = entry ? core_.registry.effective(entry->identity(), *entry).jobs : nullptr;
    lock.unlock();
    if (!had_some || (jobs && jobs->job_due_by)) return bind_next();
    answer_(PeerError::precondition_failed(
        queue_named(old.declare.name, vhost_) +
        " no longer has due times, so its planned jobs would run at once; give it a "
        "--job-due-by with protect first, or run: " +
        trash_move_remedy(vhost_, old.declare.name, TrashKind::discarded)));
  }

  void bind_next() {
    if (stored_.bindings.empty()) {
      const std::string queue = queue_named(stored_.queue.declare.name, vhost_);
      return answer_(
          success(missing_.empty() ? "" : queue + " lacks bindings that it had: " + missing_));
    }
    const BindingSpec binding = std::move(stored_.bindings.back());
    stored_.bindings.pop_back();
    in_vhost<void>(
        core_, login_, vhost_,
        [self = shared_from_this()](const Result<void, PeerError>& bound) {
          if (!bound) self->missing_ = bound.error().text;
          self->bind_next();
        },
        &VhostFace::bind, binding);
  }

  Core& core_;
  const Login login_;
  const std::string vhost_;
  definition::StoredTrash stored_;
  const Answer<std::string> answer_;
  std::string missing_;
};

}  // namespace

void restore_deleted_queue(Core& core, const Login& login, const QueueIdentity& trash,
                           bool undoes_deletion, Answer<std::string> answer) {
  auto stored = core.trashes->deleted_queue(trash.vhost, trash.name);
  std::shared_lock lock(core.registry.mutex);
  const auto entry = core.registry.find_queue(trash.vhost, trash.name);
  const bool exists = entry != nullptr, is_bound = exists && !entry->sources.view().empty();
  lock.unlock();
  if (!stored || (exists && (!undoes_deletion || is_holding_name(trash.name))))
    return answer(success(std::string()));
  if (is_holding_name(trash.name)) {
    return answer(PeerError::not_found(
        "no " + exchange_named(trash.holds_for, trash.vhost) +
        "; declare and bind it again, and then repeat this to bring its messages back"));
  }
  const auto steps = std::make_shared<QueueRestoration>(core, login, trash.vhost,
                                                        std::move(*stored), std::move(answer));
  if (exists) return steps->give_overrides(!is_bound);
  steps->declare();
}

}  // namespace tarry
