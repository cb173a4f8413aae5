#pragma once

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

#include "broker/auth/access.h"
#include "broker/core.h"
#include "broker/registry/registry.h"
#include "broker/registry/removal.h"
#include "tarrymq/queue/undo.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// Who declares, for work that goes on later: the caller's login may end before.
struct KeptActor {
  explicit KeptActor(const Actor& a) : connection(a.connection), from(a.from) {
    if (a.login) login = *a.login;
  }
  std::optional<Login> login;
  ConnectionId connection;
  Requester from;
  Actor actor() const { return {login ? &*login : nullptr, connection, from}; }
};

/// A vhost as sessions see it, and (with `created` told) as the HTTP API uses it. Any shard; holds
/// no state of its own.
class VhostFace final : public VhostPort {
 public:
  VhostFace(Core& core, std::shared_ptr<Vhost> vhost) : core_(core), vhost_(std::move(vhost)) {}

  const std::string& name() const override { return vhost_->name; }

  void declare_exchange(const Actor&, ExchangeDeclare, VhostAnswer<void>) override;
  void delete_exchange(const Actor&, std::string name, bool if_unused, VhostAnswer<void>) override;
  void declare_queue(const Actor&, QueueDeclare, VhostAnswer<QueueDeclared>) override;
  void delete_queue(const Actor& actor, std::string queue, bool if_unused, bool if_empty,
                    VhostAnswer<uint64_t> answer) override {
    delete_queue_as(actor, std::move(queue), if_unused, if_empty, std::make_shared<Removing>(),
                    std::move(answer));
  }
  void purge_queue(const Actor& actor, std::string queue, VhostAnswer<uint64_t> answer) override {
    purge_queue_as(actor, std::move(queue), std::make_shared<Removing>(), std::move(answer));
  }
  void bind(const Actor&, BindingSpec, VhostAnswer<void>) override;
  void unbind(const Actor&, BindingSpec, VhostAnswer<void>) override;
  Result<std::shared_ptr<QueueHandle>, PeerError> open_queue(const Actor&,
                                                             std::string_view name) override;
  std::shared_ptr<QueueHandle> find_queue(std::string_view name) override;
  bool keeps_own_retry_loop(std::string_view queue) override;
  void when_stored(Task then) override { core_.when_durable(std::move(then)); }
  uint64_t topology_version() const override {
    return vhost_->version.load(std::memory_order_acquire);
  }
  Result<Routed, PeerError> route(const Login& login, std::string_view exchange,
                                  std::string_view routing_key, const PropertiesView* properties,
                                  std::vector<std::shared_ptr<QueueHandle>>& targets) override;
  std::optional<std::vector<std::string>> usable_origins(
      const Login& login, ByteSpan sent_by, const PropertiesView& properties,
      const std::vector<std::shared_ptr<QueueHandle>>& targets) override;
  bool may_lead_to(const std::vector<QueueId>& targets, const QueueHandle& queue) override;
  Result<void, PeerError> may_open_channel(const Login& login) override;
  Result<void, PeerError> may_stay(const Actor& actor) override;
  Result<std::shared_ptr<QueueHandle>, PeerError> open_for_import(const Login& login,
                                                                  std::string_view name) override;
  bool may_impersonate(const Login& login) override;
  bool seen_before(std::string_view exchange, const PropertiesView& properties,
                   std::string& value) override;
  void forget_seen(std::string_view exchange, const std::string& value) override;
  void connection_closed(ConnectionId connection) override;

  /// What only an operator can ask of a purge or a deletion, and learn from it.
  struct Removing {
    bool erase = false;
    uint64_t messages_max = UINT64_MAX;
    std::optional<uint64_t> kept{};  // These are set before the answer, as in RemovedMessages.
    std::optional<Undo> undo{};
    uint64_t unacked = 0;

    void note(const QueueHandle& queue, DeathReason reason, uint64_t count, uint64_t removed_ms) {
      if (!erase && queue.figures().keeps_jobs) kept = count;
      if (count > 0)
        undo = Undo{queue.identity.vhost, queue.identity.name, reason, removed_ms, count};
    }
    /// The undo also covers a deletion that a crash has interrupted, and its count is not exact.
    void note_earlier(const QueueHandle& queue, const BegunDeletion& earlier) {
      undo = Undo{queue.identity.vhost, queue.identity.name, DeathReason::deleted,
                  kept > 0U ? 0 : earlier.removed_ms};
      kept = std::min(kept.value_or(0) + earlier.messages,
                      queue.figures()[Figure::trash_discarded] + kept.value_or(0));
    }
  };
  void delete_queue_as(const Actor&, std::string name, bool if_unused, bool if_empty,
                       std::shared_ptr<Removing> how, VhostAnswer<uint64_t>);
  void purge_queue_as(const Actor&, std::string name, std::shared_ptr<Removing> how,
                      VhostAnswer<uint64_t>);
  /// Checks the user's rights to publish with this exchange and key. The exchange need not exist.
  Result<void, PeerError> may_publish(const Login& login, std::string_view exchange,
                                      std::string_view routing_key);
  /// The caller of these two holds the registry's lock.
  Result<void, PeerError> check_binding(const Actor& actor, const BindingSpec& spec) const;
  Result<void, PeerError> check_exchange_removal(const Actor& actor,
                                                 const std::string& exchange) const;
  /// As declare_queue, but for names that only the broker may give (amq.gen-... from an export).
  void declare_queue_unchecked(const Actor&, QueueDeclare, VhostAnswer<QueueDeclared>);

 private:
  using Lock = Registry::Lock;

  /// What has taken effect in memory; `stored`: whether it owes the disk nothing. Not under the
  /// lock.
  template <class T>
  void tell(const VhostAnswer<T>& answer, std::type_identity_t<Result<T, PeerError>> result,
            Stored stored) {
    if (stored == Stored::yes || !answer.waits_for_disk()) return answer(std::move(result), stored);
    core_.when_durable([answer, result = std::move(result)] { answer(result); });
  }
  /// Answers with `result` once the name is no longer reserved. It unlocks `lock`.
  template <class T>
  void tell_when_released(Lock& lock, Reservations& names, std::string_view reserved,
                          const VhostAnswer<T>& answer,
                          std::type_identity_t<Result<T, PeerError>> result) {
    names.wait_for(reserved, back_on_this_shard([self = core_.face(vhost_), answer, result] {
                     // The lock is free again only when the last change has been handed over.
                     Lock(self->core_.registry.mutex).unlock();
                     self->tell(answer, result, Stored::not_yet);
                   }));
    lock.unlock();
  }
  /// Returns what the audit record needs to know of a binding whose ends exist. Under the lock.
  ObjectChange binding_change(ObjectChange::Action action, const BindingSpec& spec) const;
  /// Finishes the removal of an exchange, and answers when its bindings are gone too. It records
  /// `change` unless `login` is null.
  void finish_exchange_removal(Lock& lock, Removal& removal, const std::string& exchange,
                               Stored earlier, const Login* login, const ObjectChange& change,
                               const VhostAnswer<void>& answer);
  Result<void, PeerError> check(const Actor& actor, Right right, std::string_view kind,
                                std::string_view queue) const {
    return check_right(*vhost_, actor.login, right, kind, queue);
  }
  /// Exists, not internal, not exclusive to another connection, and the right is there. Under the
  /// lock.
  Result<std::shared_ptr<QueueEntry>, PeerError> usable_queue(const Actor& actor, Right right,
                                                              std::string_view queue) const;
  static bool locked_for(const QueueEntry& entry, const Actor& actor) {
    return entry.exclusive_owner != ConnectionId{} && entry.exclusive_owner != actor.connection;
  }
  static bool is_bound(const Vhost& vhost, const BindingSpec& spec);
  Result<void, PeerError> check_dead_letter_rights(const Actor& actor,
                                                   const QueueDeclare& declare) const;
  /// Checks what x-stream-source names. An import may name a missing stream. Under the lock.
  Result<void, PeerError> check_stream_source(const Actor& actor,
                                              const QueueDeclare& declare) const;
  void give_default_type(QueueDeclare& declare,
                         const QueueEntry* existing) const;  // under the lock
  void declare_passive(const Actor& actor, const std::string& queue,
                       VhostAnswer<QueueDeclared> answer);
  void redeclare_queue(const Actor& actor, QueueDeclare declare, std::shared_ptr<QueueEntry> entry,
                       VhostAnswer<QueueDeclared> answer);
  void create_queue(const Actor& actor, QueueDeclare declare, VhostAnswer<QueueDeclared> answer);
  /// Starts the feeds of a new queue or stream, and answers. It unlocks `lock`.
  void finish_creation(Lock& lock, const Actor& actor, const std::shared_ptr<QueueEntry>& entry,
                       const VhostAnswer<QueueDeclared>& answer);
  void answer_created(const Login* login, const QueueEntry& entry,
                      const VhostAnswer<QueueDeclared>& answer);
  void answer_deleted(const std::string& queue, uint64_t messages,
                      const std::optional<std::vector<std::string>>& keys, Stored entry,
                      const VhostAnswer<uint64_t>& answer);
  /// The counts of a queue that was there; if it ended meanwhile, `again` runs instead.
  void answer_counts(std::shared_ptr<QueueHandle> handle, VhostAnswer<QueueDeclared> answer,
                     std::function<void()> again);

  Core& core_;
  const std::shared_ptr<Vhost> vhost_;
};

}  // namespace tarry
