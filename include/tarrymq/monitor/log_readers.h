// Decides who sees the private texts of the log and of links.
#pragma once

#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/links/status.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/runtime/private_log.h"

namespace tarry::monitor {

inline bool is_among(Monitor& monitor, const Caller& caller, const LogReaders& readers) {
  using enum LogReaders::Kind;
  if (caller.administrator() || readers.kind == everybody) return true;
  PermissionOperations& permissions = *monitor.broker.permissions;
  if (readers.kind == of_queue)
    return permissions.may_read(login_of(caller), readers.vhost, readers.queue);
  return readers.kind == of_vhost && permissions.may_access(login_of(caller), readers.vhost);
}

/// Returns what the caller may know of a link's last error. The timeline asks without a user's
/// name, and keeps the answer for all who see the link.
inline std::string last_error_for(Monitor& monitor, const Caller& caller, const LinkStatus& link) {
  const LogPrivacy& privacy = link.error_privacy;
  if (privacy.brief.empty() || link.last_error.empty()) return link.last_error;
  const bool sees_all =
      !caller.user.empty() && (caller.is(link.owner) || is_among(monitor, caller, privacy.readers));
  return sees_all ? link.last_error : privacy.brief;
}

}  // namespace tarry::monitor
