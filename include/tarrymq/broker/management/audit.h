#pragma once

#include <cstdint>
#include <functional>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/broker/management.h"

namespace tarry {

struct Undo;

/// A change that has succeeded. The values may hold secrets, which the record leaves out.
struct AuditEvent {
  Login by;
  std::string action, kind, vhost, name;
  std::string text;  // Says what the user did, as in "purged #", where # stands for the messages.
  std::optional<uint64_t> count{};
  nlohmann::json old_value{}, new_value{};
};

/// An empty text matches everything.
struct AuditQuery {
  std::string vhost, kind, name, user, action;
  uint64_t before = UINT64_MAX;  // an id
  std::optional<uint64_t> since_ms{}, until_ms{};  // times of day, which both count as inside
  size_t limit = 100;
  std::optional<Login> reader{};  // Only what this user may see without a tag is listed.
};

/// The record of who changed what. The broker itself adds what happens to queues, exchanges and
/// bindings, and the HTTP API adds the rest.
class AuditOperations {
 public:
  virtual ~AuditOperations() = default;
  /// Stores the intent of a change, which may take effect long before its outcome is known. After a
  /// second, a stop or a crash, it becomes an entry that says "may have". Returns its number, which
  /// is not 0.
  virtual uint64_t intend(AuditEvent event) = 0;
  /// Removes an intent, or the entry that it has become. It ignores 0.
  virtual void withdraw(uint64_t intent) = 0;
  /// Logs and keeps the events in place of the intent. `then` runs once they are durable, or at
  /// once if that has to wait for room on the disk.
  virtual void record(uint64_t intent, std::vector<AuditEvent> events,
                      std::function<void()> then) = 0;
  /// Returns the entries as the HTTP API shows them, the newest first.
  virtual std::vector<nlohmann::json> list(const AuditQuery& query) = 0;
};

/// Returns the HTTP request that brings the messages back, as `method`, `path` and `body`.
nlohmann::json undo_request(const Undo& undo);
/// Returns the new value of the entry of a purge or a deletion.
nlohmann::json undo_value(const Undo& undo, std::optional<uint64_t> kept);
/// Returns the end of a redrive for the history of its source, and for that of its one target.
std::vector<AuditEvent> end_events(const Login& login, const RedriveInfo& redrive);

inline constexpr const char* kHiddenSecret = "(hidden)";
/// Returns the value without passwords, hashes, tokens, the credentials in URIs, and the paths and
/// headers of webhooks.
nlohmann::json without_secrets(nlohmann::json value);

}  // namespace tarry
