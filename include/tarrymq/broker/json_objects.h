#pragma once

#include "tarrymq/broker/json_reader.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/session/vhost_port.h"

// The JSON of each kind of definition, as both the HTTP API and a definitions file have it. A
// request has an object's names in its path, so the readers leave them to their callers. Each
// put_fields() keeps to the alphabetical order that an export has.
namespace tarry {

class JsonWriter;

/// What is said about a vhost. An existing vhost keeps the rest.
struct VhostFields {
  std::optional<std::string> description, default_queue_type;
  std::optional<std::vector<std::string>> tags;
  std::optional<bool> protected_from_deletion, tracing;

  VhostInfo applied_to(VhostInfo info) const;
};
VhostFields read_vhost(JsonReader& in);
nlohmann::json to_json(const VhostInfo& vhost);

/// Returns the password, unless it is missing or empty.
std::optional<std::string> read_user(JsonReader& in, UserInfo& user);
void put_fields(JsonWriter& out, const UserInfo& user);

PermissionInfo read_permission(JsonReader& in, std::string user, std::string vhost);
void put_fields(JsonWriter& out, const PermissionInfo& permission);
TopicPermissionInfo read_topic_permission(JsonReader& in, std::string user, std::string vhost);
void put_fields(JsonWriter& out, const TopicPermissionInfo& permission);

PolicyInfo read_policy(JsonReader& in, std::string vhost, std::string name, bool is_operator);
/// This and the next leave out the vhost and the name.
nlohmann::json to_json(const PolicyInfo& policy);
nlohmann::json to_json(const RetryRuleInfo& rule);
RetryRuleInfo read_retry_rule(JsonReader& in, std::string vhost, std::string name);

/// `durable` is the default.
ExchangeDeclare read_exchange(JsonReader& in, std::string name, bool durable);
QueueDeclare read_queue(JsonReader& in, std::string name, bool durable);
/// Reads the routing key and the arguments.
void read_binding(JsonReader& in, BindingSpec& spec);
/// These two leave out the vhost.
void put_fields(JsonWriter& out, const ExchangeInfo& exchange);
void put_fields(JsonWriter& out, const BindingInfo& binding);

}  // namespace tarry
