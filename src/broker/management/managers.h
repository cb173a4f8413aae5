#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "broker/core.h"
#include "broker/registry/in_force.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/broker/management.h"

namespace tarry {

// Each resource of Management is implemented by a class in the file with its name.
std::shared_ptr<UserOperations> make_user_manager(Core& core);
std::shared_ptr<PermissionOperations> make_permission_manager(Core& core);
std::shared_ptr<VhostOperations> make_vhost_manager(Core& core);
std::shared_ptr<NodeOperations> make_node_manager(Core& core, ConnectionOperations& connections);
std::shared_ptr<ExchangeOperations> make_exchange_manager(Core& core);
std::shared_ptr<QueueOperations> make_queue_manager(Core& core, RetryOperations& retries);
std::shared_ptr<ConnectionOperations> make_connection_manager(Core& core);
std::shared_ptr<PolicyOperations> make_policy_manager(Core& core);
std::shared_ptr<ParameterOperations> make_parameter_manager(Core& core);
std::shared_ptr<DefinitionOperations> make_definition_manager(Core& core, const Management& broker);
std::shared_ptr<RetryOperations> make_retry_manager(Core& core);
std::shared_ptr<RetryRuleOperations> make_retry_rule_manager(Core& core);

/// Does what UserOperations::put does. Only the import at the start may replace a protected user.
void store_user(Core& core, UserInfo info, const std::optional<std::string>& password,
                bool even_if_protected, const Answer<bool>& answer);
/// Replaces the override of a live queue (retry-spec 36), or removes it if `changes` has no value.
/// The answer comes when that is durable and in effect. Only the first shard may call it. An import
/// has no `login` and needs no right.
void change_retry_override(Core& core, const Login* login, const std::string& vhost,
                           const std::string& queue, const std::optional<RetryOverride>& changes,
                           Answer<void> answer);

/// Runs `work` after_what_was_sent with the vhost and an actor for `login`. It answers 404 if there
/// is no such vhost.
template <class T>
void in_vhost(Core& core, const Login& login, const std::string& vhost, Answer<T> answer,
              std::function<void(VhostFace&, const Actor&, Answer<T>)> work) {
  after_what_was_sent(core, [&core, login, vhost, answer = once_in_force(core, std::move(answer)),
                             work = std::move(work)] {
    std::shared_ptr<Vhost> found;
    {
      std::shared_lock lock(core.registry.mutex);
      found = core.registry.find_vhost(vhost);
    }
    if (!found) return answer(PeerError::not_found("no vhost '" + vhost + "'"));
    auto face = core.face(found);
    Actor actor{&login, ConnectionId{}, core.desks[0]->me()};
    // The face lives until the answer.
    work(*face, actor, [face, answer](Result<T, PeerError> result) { answer(std::move(result)); });
  });
}

inline PeerError unknown_limit(const std::string& limit, const char* allowed) {
  return bad_request("unknown limit '" + limit + "': expected " + allowed);
}

inline void set_limit(std::map<std::string, int64_t>& limits, const std::string& limit,
                      std::optional<int64_t> value) {
  if (value)
    limits[limit] = *value;
  else
    limits.erase(limit);
}

}  // namespace tarry
