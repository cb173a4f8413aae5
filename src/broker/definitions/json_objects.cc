#include "tarrymq/broker/json_objects.h"

#include <nlohmann/json.hpp>

#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace {

using nlohmann::json;

std::string read_right(JsonReader& in, const char* key) {
  if (!in.is_lenient()) return in.required_text(key);
  if (!in.has(key) && !in.reason())
    in.note("'" + std::string(key) + "' is missing, so that right is not granted");
  return in.text(key);
}

/// Another broker's file may have any priority.
int64_t read_priority(JsonReader& in) {
  return in.is_lenient() ? in.integer("priority", 0)
                         : in.integer("priority", 0, INT32_MIN, INT32_MAX);
}

}  // namespace

VhostInfo VhostFields::applied_to(VhostInfo info) const {
  info.description = description.value_or(info.description);
  info.tags = tags.value_or(info.tags);
  info.default_queue_type = default_queue_type.value_or(info.default_queue_type);
  info.protected_from_deletion = protected_from_deletion.value_or(info.protected_from_deletion);
  info.tracing = tracing.value_or(info.tracing);
  return info;
}

VhostFields read_vhost(JsonReader& in) {
  VhostFields out{in.optional_text("description"), in.optional_text("default_queue_type"),
                  in.optional_words("tags"), in.optional_flag("protected_from_deletion"),
                  in.optional_flag("tracing")};
  if (out.default_queue_type == "undefined") out.default_queue_type = "";
  return out;
}

json to_json(const VhostInfo& vhost) {
  json metadata;
  metadata["description"] = vhost.description;
  metadata["tags"] = vhost.tags;
  if (!vhost.default_queue_type.empty()) metadata["default_queue_type"] = vhost.default_queue_type;
  if (vhost.protected_from_deletion) metadata["protected_from_deletion"] = true;
  // RabbitMQ reads the metadata. The same fields beside it are for programs that expect them there.
  json out = metadata;
  out["name"] = vhost.name;
  out["metadata"] = std::move(metadata);
  return out;
}

std::optional<std::string> read_user(JsonReader& in, UserInfo& user) {
  user.tags = in.words("tags");
  std::string password = in.text("password");
  user.password_hash = in.text("password_hash");
  user.hashing_algorithm = in.text("hashing_algorithm", user.hashing_algorithm);
  return password.empty() ? std::nullopt : std::optional(std::move(password));
}

void put_fields(JsonWriter& out, const UserInfo& user) {
  out.put("hashing_algorithm", user.hashing_algorithm);
  out.object("limits", [&] {
    for (const auto& [name, limit] : user.limits) out.put(name, limit);
  });
  out.put("name", user.name);
  out.put("password_hash", user.password_hash);
  out.put("tags", user.tags);
}

PermissionInfo read_permission(JsonReader& in, std::string user, std::string vhost) {
  return {std::move(user), std::move(vhost), read_right(in, "configure"), read_right(in, "write"),
          read_right(in, "read")};
}

void put_fields(JsonWriter& out, const PermissionInfo& permission) {
  out.put("configure", permission.configure);
  out.put("read", permission.read);
  out.put("user", permission.user);
  out.put("vhost", permission.vhost);
  out.put("write", permission.write);
}

TopicPermissionInfo read_topic_permission(JsonReader& in, std::string user, std::string vhost) {
  return {std::move(user), std::move(vhost), in.required_text("exchange"), read_right(in, "write"),
          read_right(in, "read")};
}

void put_fields(JsonWriter& out, const TopicPermissionInfo& permission) {
  out.put("exchange", permission.exchange);
  out.put("read", permission.read);
  out.put("user", permission.user);
  out.put("vhost", permission.vhost);
  out.put("write", permission.write);
}

PolicyInfo read_policy(JsonReader& in, std::string vhost, std::string name, bool is_operator) {
  PolicyInfo policy{std::move(vhost),
                    std::move(name),
                    in.required_text("pattern"),
                    in.text("apply-to", is_operator ? "queues" : "all"),
                    read_priority(in),
                    in.settings("definition", "")};
  if (!in.body().contains("definition")) in.fail("'definition' is missing");
  return policy;
}

json to_json(const PolicyInfo& policy) {
  json out;
  out["pattern"] = policy.pattern;
  out["apply-to"] = policy.apply_to;
  out["priority"] = policy.priority;
  out["definition"] = to_json(policy.definition);
  return out;
}

RetryRuleInfo read_retry_rule(JsonReader& in, std::string vhost, std::string name) {
  RetryRuleInfo rule{
      std::move(vhost), std::move(name), in.required_text("pattern"), read_priority(in), {}};
  for (const SettingKeys keys : {kRetryRows, kFlowRows}) {
    for (const SettingKey& key : keys) in.find(key.name);  // This makes it a known key.
  }
  if (auto read = read_rule_settings(in.body(), rule); !read) in.fail(read.error());
  rule.apply_to = in.text("apply-to", rule.apply_to);
  rule.except = in.words("except");
  rule.protects = in.flag("protects", false);
  return rule;
}

json to_json(const RetryRuleInfo& rule) {
  json out = to_json(rule.settings);
  out.update(to_json(rule.flow));
  out["pattern"] = rule.pattern;
  out["priority"] = rule.priority;
  if (rule.apply_to != "queues") out["apply-to"] = rule.apply_to;
  if (!rule.except.empty()) out["except"] = rule.except;
  if (rule.protects) out["protects"] = true;
  return out;
}

ExchangeDeclare read_exchange(JsonReader& in, std::string name, bool durable) {
  ExchangeDeclare declare;
  declare.name = std::move(name);
  declare.type = in.name("type");
  declare.durable = in.flag("durable", durable);
  declare.auto_delete = in.flag("auto_delete", false);
  declare.internal = in.flag("internal", false);
  declare.arguments = in.settings("arguments", "x-");
  // LavinMQ writes an exchange that delays with a type name or a flag of its own.
  if (in.is_lenient() && declare.type == "x-delayed-exchange") declare.type = "x-delayed-message";
  if (in.flag("delayed", false) && declare.type != "x-delayed-message" &&
      !declare.arguments.find("x-delayed-exchange"))
    declare.arguments.set("x-delayed-exchange", FieldValue::boolean(true));
  return declare;
}

void put_fields(JsonWriter& out, const ExchangeInfo& exchange) {
  out.put("arguments", exchange.arguments);
  out.put("auto_delete", exchange.auto_delete);
  out.put("durable", exchange.durable);
  out.put("internal", exchange.internal);
  out.put("name", exchange.name);
  out.put("type", exchange.type);
}

QueueDeclare read_queue(JsonReader& in, std::string name, bool durable) {
  QueueDeclare declare;
  declare.name = std::move(name);
  declare.durable = in.flag("durable", durable);
  declare.auto_delete = in.flag("auto_delete", false);
  declare.arguments = in.settings("arguments", "x-");
  return declare;
}

void read_binding(JsonReader& in, BindingSpec& spec) {
  spec.routing_key = in.text("routing_key");
  spec.arguments = in.table("arguments");
}

void put_fields(JsonWriter& out, const BindingInfo& binding) {
  out.put("arguments", binding.arguments);
  out.put("destination", binding.destination);
  out.put("destination_type", binding.destination_is_queue ? "queue" : "exchange");
  out.put("routing_key", binding.routing_key);
  out.put("source", binding.source);
}

}  // namespace tarry
