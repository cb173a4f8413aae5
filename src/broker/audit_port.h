#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/queue/undo.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

struct Erased;
struct RedriveInfo;

struct QueueEntry;

/// Says how long a queue or an exchange is meant to exist, from the shortest to the longest.
enum class Lifetime : uint8_t { exclusive, temporary, transient, durable };
Lifetime lifetime_of(const QueueEntry& queue);
Lifetime lifetime_of(const ExchangeSpec& exchange);

/// What a user has done to a queue, an exchange or a binding.
struct ObjectChange {
  enum class Action : uint8_t { create, remove, purge, purge_waiting, get, bind, unbind };
  Action action;
  std::string_view kind, vhost, name;
  Lifetime lifetime;
  std::optional<uint64_t> messages{};
  FieldTable details{};  // describes what was created or removed
  std::optional<uint64_t> kept{};  // of `messages`, by the trash
  std::optional<Undo> undo{};      // brings those back
};
ObjectChange creation_of(const QueueEntry& queue);
FieldTable audit_details(const QueueEntry& queue);
FieldTable audit_details(const ExchangeSpec& exchange);
FieldTable audit_details(const BindingSpec& binding);

/// Returns true if the user's declarations are recorded. Programs repeat theirs at every start.
inline bool audits_declarations(const Login* login) { return login && login->over_http; }

/// The audit record as the lower parts of the broker see it. Any thread may use it.
class AuditPort {
 public:
  /// Entries are stored as parameters of this component in the vhost "", which cannot exist.
  static constexpr std::string_view kComponent = "tarry-audit";
  /// The records of RecordOperations are stored in the same way.
  static constexpr std::string_view kRecordComponent = "tarry-timeline";

  virtual ~AuditPort() = default;
  /// Records the change if it is worth an entry, and says whether the answer should wait for that.
  /// A null login is that of an import. The caller must not hold the registry's lock.
  virtual Stored note(const Login* login, const ObjectChange& change) = 0;
  /// Records how a redrive has ended. After a restart, the login has no user.
  virtual void note_end(const Login& login, const RedriveInfo& redrive) = 0;
  /// These two are for a change that can be noted only after a wait. AuditOperations describes
  /// intents. Withdraw one after the note, or when nothing was changed.
  virtual uint64_t intend(const Login& login, const ObjectChange& change) = 0;
  virtual void withdraw(uint64_t intent) = 0;
  /// Hides what the entries about queues tell of erased messages, in their filters and texts.
  virtual void forget(const Erased& erased) = 0;
  /// Takes a stored entry at the start.
  virtual void restore(std::string key, const std::string& json) = 0;
  /// Turns all intents into entries, hands the entries that are only in memory to the store, and
  /// erases those beyond the bound.
  virtual void flush() = 0;
};

}  // namespace tarry
