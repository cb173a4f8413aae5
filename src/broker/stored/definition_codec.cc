#include "broker/stored/definition_codec.h"

#include <array>
#include <initializer_list>

#include "broker/stored/flow_format.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry::definition {
namespace {

constexpr std::array<std::string_view, 15> kKindNames = {"vhost",
                                                         "user",
                                                         "permission",
                                                         "exchange",
                                                         "queue",
                                                         "binding",
                                                         "policy",
                                                         "operator_policy",
                                                         "parameter",
                                                         "tombstone",
                                                         "topic_permission",
                                                         "redrive",
                                                         "retry_rule",
                                                         "group_exception",
                                                         "stream_place"};
// in the order of StreamPlace::Kind
constexpr std::array<std::string_view, 4> kPlaceKindNames = {"end", "reader", "feed", "replay"};

std::string make_key(Kind kind, std::initializer_list<std::string_view> parts) {
  std::string key(kKindNames[static_cast<size_t>(kind)]);
  key.push_back('\0');
  for (std::string_view part : parts) {
    std::byte size[4];
    store_be(size, static_cast<uint32_t>(part.size()));
    key.append(reinterpret_cast<const char*>(size), sizeof size);
    key.append(part);
  }
  return key;
}

/// A vhost's `tracing` is stored among its tags, because older releases refuse an unknown field.
constexpr std::string_view kTracingTag = "tarry-tracing";

std::string make_value(const FieldTable& table) {
  std::string out(1, kVersion);
  table.encode(out);
  return out;
}

std::string text_of(const FieldTable& table, std::string_view name) {
  const FieldValue* value = table.find(name);
  return value && value->text() ? *value->text() : std::string();
}

bool flag_of(const FieldTable& table, std::string_view name) {
  const FieldValue* value = table.find(name);
  return value && value->boolean().value_or(false);
}

int64_t number_of(const FieldTable& table, std::string_view name) {
  const FieldValue* value = table.find(name);
  return value ? value->integer().value_or(0) : 0;
}

std::optional<uint64_t> amount_of(const FieldTable& table, std::string_view name) {
  if (!table.find(name)) return std::nullopt;
  return static_cast<uint64_t>(number_of(table, name));
}

FieldValue texts_value(const std::vector<std::string>& texts) {
  FieldArray array;
  for (const std::string& text : texts) array.push_back(FieldValue::text(text));
  return FieldValue::array(std::move(array));
}

std::vector<std::string> texts_of(const FieldTable& table, std::string_view name) {
  std::vector<std::string> out;
  const FieldValue* value = table.find(name);
  if (!value || !value->array()) return out;
  for (const FieldValue& text : *value->array()) {
    if (text.text()) out.push_back(*text.text());
  }
  return out;
}

FieldValue limits_value(const std::map<std::string, int64_t>& limits) {
  FieldTable t;
  for (const auto& [name, limit] : limits) t.set(name, FieldValue::int64(limit));
  return FieldValue::table(std::move(t));
}

FieldValue retry_settings_value(const RetryOverride& settings) {
  FieldTable t;
  for (const RetryKey& key : kRetryKeys) {
    if (const auto& value = settings.*key.value)
      t.set(key.name, FieldValue::int64(static_cast<int64_t>(*value)));
  }
  if (settings.delays) t.set(kRetryDelaysKey, FieldValue::text(settings.delays.text()));
  if (settings.type) t.set(kRetryTypeKey, FieldValue::text(*settings.type));
  if (const auto& queue = settings.dead_letter_queue)
    t.set(kDeadLetterQueueKey, FieldValue::text(*queue));
  return FieldValue::table(std::move(t));
}

FieldTable table_of(const FieldTable& table, std::string_view name) {
  const FieldValue* value = table.find(name);
  return value && value->table() ? *value->table() : FieldTable();
}

RetryOverride retry_settings_of(const FieldTable& table, std::string_view name) {
  const FieldTable values = table_of(table, name);
  RetryOverride out;
  for (const RetryKey& key : kRetryKeys) {
    if (values.find(key.name)) out.*key.value = static_cast<uint64_t>(number_of(values, key.name));
  }
  if (auto delays = RetryDelays::parse(text_of(values, kRetryDelaysKey))) out.delays = *delays;
  if (values.find(kRetryTypeKey)) out.type = text_of(values, kRetryTypeKey);
  if (values.find(kDeadLetterQueueKey))
    out.dead_letter_queue = text_of(values, kDeadLetterQueueKey);
  return out;
}

std::map<std::string, int64_t> limits_of(const FieldTable& table) {
  std::map<std::string, int64_t> out;
  for (const auto& [name, value] : table_of(table, "limits").entries)
    out[name] = value.integer().value_or(-1);
  return out;
}

void put_link_place(const LinkRecord& record, FieldTable& link) {
  const auto number = [](uint64_t value) { return FieldValue::int64(static_cast<int64_t>(value)); };
  if (const auto& bookmark = record.bookmark) {
    link.set("bookmark", FieldValue::table({{{"offset", number(bookmark->offset)},
                                             {"time_ms", number(bookmark->time_ms)},
                                             {"stream_id", number(bookmark->stream_id)}}}));
  }
  FieldArray names;
  for (const LinkPlace& place : record.old_bindings)
    names.insert(names.end(), {FieldValue::text(*place.exchange), FieldValue::text(*place.key)});
  if (!names.empty()) link.set("old_bindings", FieldValue::array(std::move(names)));
}

}  // namespace

std::string vhost_key(std::string_view vhost) { return make_key(Kind::vhost, {vhost}); }
std::string user_key(std::string_view user) { return make_key(Kind::user, {user}); }
std::string permission_key(std::string_view vhost, std::string_view user) {
  return make_key(Kind::permission, {vhost, user});
}
std::string topic_permission_key(std::string_view vhost, std::string_view user,
                                 std::string_view exchange) {
  return make_key(Kind::topic_permission, {vhost, user, exchange});
}
std::string exchange_key(std::string_view vhost, std::string_view name) {
  return make_key(Kind::exchange, {vhost, name});
}
std::string queue_key(std::string_view vhost, std::string_view name) {
  return make_key(Kind::queue, {vhost, name});
}
std::string binding_key(std::string_view vhost, std::string_view source, const Destination& to,
                        std::string_view key, const FieldTable& arguments) {
  return make_key(Kind::binding,
                  {vhost, source, to.is_queue() ? "q" : "e", to.name, key, arguments.encode()});
}
std::string policy_key(std::string_view vhost, std::string_view name, bool operator_policy) {
  return make_key(operator_policy ? Kind::operator_policy : Kind::policy, {vhost, name});
}
std::string retry_rule_key(std::string_view vhost, std::string_view name) {
  return make_key(Kind::retry_rule, {vhost, name});
}
std::string exception_key(std::string_view vhost, std::string_view queue, std::string_view key) {
  return make_key(Kind::group_exception, {vhost, queue, key});
}
std::string parameter_key(std::string_view component, std::string_view vhost,
                          std::string_view name) {
  return make_key(Kind::parameter, {component, vhost, name});
}
std::string tombstone_key(QueueId id) {
  return make_key(Kind::tombstone, {std::to_string(id.value)});
}
std::string place_key(QueueId stream, const StreamPlace& place) {
  return make_key(Kind::stream_place,
                  {std::to_string(stream.value),
                   kPlaceKindNames.at(static_cast<size_t>(place.kind)), place.name});
}

std::optional<Parsed> parse_key(std::string_view key) {
  size_t zero = key.find('\0');
  if (zero == std::string_view::npos) return std::nullopt;
  Parsed parsed{};
  size_t kind = 0;
  while (kind < kKindNames.size() && kKindNames[kind] != key.substr(0, zero)) ++kind;
  if (kind == kKindNames.size()) return std::nullopt;
  parsed.kind = static_cast<Kind>(kind);
  std::string_view rest = key.substr(zero + 1);
  while (!rest.empty()) {
    if (rest.size() < 4) return std::nullopt;
    auto size = load_be<uint32_t>(reinterpret_cast<const std::byte*>(rest.data()));
    if (rest.size() - 4 < size) return std::nullopt;
    parsed.parts.emplace_back(rest.substr(4, size));
    rest.remove_prefix(4 + size);
  }
  static constexpr std::array<size_t, 15> kParts = {1, 1, 2, 2, 2, 6, 2, 2, 3, 1, 3, 1, 2, 3, 3};
  if (parsed.parts.size() != kParts[kind]) return std::nullopt;
  return parsed;
}

std::string vhost_value(const Vhost& vhost) {
  FieldTable t;
  const VhostInfo& about = vhost.about;
  t.set("description", FieldValue::text(about.description));
  std::vector<std::string> tags = about.tags;
  if (about.tracing) tags.emplace_back(kTracingTag);
  t.set("tags", texts_value(tags));
  t.set("default_queue_type", FieldValue::text(about.default_queue_type));
  t.set("protected", FieldValue::boolean(about.protected_from_deletion));
  t.set("limits", limits_value(about.limits));
  return make_value(t);
}

std::string user_value(const UserInfo& user) {
  FieldTable t;
  t.set("password_hash", FieldValue::text(user.password_hash));
  t.set("hashing_algorithm", FieldValue::text(user.hashing_algorithm));
  t.set("tags", texts_value(user.tags));
  t.set("limits", limits_value(user.limits));
  return make_value(t);
}

std::string permission_value(const PermissionInfo& permission) {
  FieldTable t;
  t.set("configure", FieldValue::text(permission.configure));
  t.set("write", FieldValue::text(permission.write));
  t.set("read", FieldValue::text(permission.read));
  return make_value(t);
}

std::string topic_permission_value(const TopicPermissionInfo& permission) {
  FieldTable t;
  t.set("write", FieldValue::text(permission.write));
  t.set("read", FieldValue::text(permission.read));
  return make_value(t);
}

std::string exchange_value(const ExchangeSpec& spec) {
  FieldTable t;
  t.set("type", FieldValue::text(std::string(exchange_type_name(spec.type))));
  t.set("auto_delete", FieldValue::boolean(spec.auto_delete));
  t.set("internal", FieldValue::boolean(spec.internal));
  t.set("arguments", FieldValue::table(spec.arguments));
  return make_value(t);
}

std::string queue_value(const QueueEntry& entry) {
  FieldTable t;
  t.set("id", FieldValue::int64(static_cast<int64_t>(entry.handle->id.value)));
  t.set("auto_delete", FieldValue::boolean(entry.identity().auto_delete));
  t.set("arguments", FieldValue::table(entry.arguments));
  // A release of format 3 would apply only the limit of an override on a queue that was declared
  // without retries. It refuses a field that it does not know instead.
  const char* field = entry.declared->retry_enabled ? "retry_override" : "added_retries";
  if (!entry.retry_override->empty()) t.set(field, retry_settings_value(*entry.retry_override));
  // These two fields make an older release refuse the queue, whose arguments it would ignore.
  if (!entry.ignores_flow_arguments && needs_flow_format(entry.arguments))
    t.set("flow_arguments", FieldValue::boolean(true));
  if (entry.stream_source()) t.set("stream_source", FieldValue::boolean(true));
  const QueueFlow& flow = entry.flow();
  if (!flow.changes.empty()) t.set("flow_override", FieldValue::table(flow.changes));
  if (const auto& pause = flow.pause) {
    t.set("pause_note", FieldValue::text(pause->note));
    t.set("paused_since_ms", FieldValue::int64(static_cast<int64_t>(pause->since_ms)));
    if (pause->until_ms)
      t.set("paused_until_ms", FieldValue::int64(static_cast<int64_t>(*pause->until_ms)));
  }
  return make_value(t);
}

void put_queue(const QueueEntry& entry, DefinitionBatch& batch) {
  if (!entry.stored()) return;
  batch.puts.emplace_back(queue_key(entry.identity().vhost, entry.identity().name),
                          queue_value(entry));
}

std::string exception_value(const GroupException& exception) {
  FieldTable t;
  if (exception.limit) t.set("limit", FieldValue::int64(static_cast<int64_t>(*exception.limit)));
  if (exception.rate) t.set("rate", FieldValue::text(rate_text(*exception.rate)));
  t.set("paused", FieldValue::boolean(exception.paused));
  return make_value(t);
}

std::string binding_value(const BindingSpec& binding) {
  FieldTable t;
  t.set("source", FieldValue::text(binding.source));
  t.set("destination", FieldValue::text(binding.destination));
  t.set("destination_is_queue", FieldValue::boolean(binding.destination_is_queue));
  t.set("routing_key", FieldValue::text(binding.routing_key));
  t.set("arguments", FieldValue::table(binding.arguments));
  return make_value(t);
}

std::string policy_value(const PolicyInfo& policy) {
  FieldTable t;
  t.set("pattern", FieldValue::text(policy.pattern));
  t.set("apply_to", FieldValue::text(policy.apply_to));
  t.set("priority", FieldValue::int64(policy.priority));
  t.set("definition", FieldValue::table(policy.definition));
  return make_value(t);
}

std::string retry_rule_value(const RetryRuleInfo& rule) {
  FieldTable t;
  t.set("pattern", FieldValue::text(rule.pattern));
  t.set("priority", FieldValue::int64(rule.priority));
  t.set("settings", retry_settings_value(rule.settings));
  if (rule.apply_to != "queues") t.set("apply_to", FieldValue::text(rule.apply_to));
  if (!rule.flow.empty()) t.set("flow", FieldValue::table(rule.flow));
  return make_value(t);
}

std::string parameter_value(const ParameterInfo& parameter) {
  FieldTable t;
  t.set("value", FieldValue::text(parameter.value_json));
  if (const auto& record = parameter.link) {
    FieldTable link;
    link.set("owner", FieldValue::text(record->owner));
    link.set("id", FieldValue::text(record->id));
    link.set("paused", FieldValue::boolean(record->paused));
    link.set("started_ms", FieldValue::int64(static_cast<int64_t>(record->started_ms)));
    if (record->remaining)
      link.set("remaining", FieldValue::int64(static_cast<int64_t>(*record->remaining)));
    if (record->held) link.set("held", FieldValue::boolean(true));
    if (record->stores_place) put_link_place(*record, link);
    t.set("link", FieldValue::table(std::move(link)));
  }
  return make_value(t);
}

std::string tombstone_value() { return make_value({}); }

std::string place_value(const StreamPlace& place) {
  FieldTable t;
  t.set("offset", FieldValue::int64(static_cast<int64_t>(place.offset)));
  t.set("count", FieldValue::int64(static_cast<int64_t>(place.count)));
  return make_value(t);
}

std::string redrive_key(uint64_t id) { return make_key(Kind::redrive, {std::to_string(id)}); }
std::string redrive_value(const FieldTable& table) { return make_value(table); }

Result<FieldTable, std::string> open_value(std::string_view value) {
  if (value.empty() || value[0] != kVersion)
    return std::string("the definition has an unsupported format version");
  return decode_enclosing_table(as_bytes(value.substr(1)));
}

VhostInfo vhost_from(const std::string& name, const FieldTable& table) {
  VhostInfo info;
  info.name = name;
  info.description = text_of(table, "description");
  info.tags = texts_of(table, "tags");
  info.tracing = std::erase(info.tags, kTracingTag) > 0;
  info.default_queue_type = text_of(table, "default_queue_type");
  info.protected_from_deletion = flag_of(table, "protected");
  info.limits = limits_of(table);
  return info;
}

TopicPermissionInfo topic_permission_from(const std::vector<std::string>& parts,
                                          const FieldTable& table) {
  return {parts[1], parts[0], parts[2], text_of(table, "write"), text_of(table, "read")};
}

UserInfo user_from(const std::string& name, const FieldTable& table) {
  UserInfo user;
  user.name = name;
  user.password_hash = text_of(table, "password_hash");
  user.hashing_algorithm = text_of(table, "hashing_algorithm");
  user.tags = texts_of(table, "tags");
  user.limits = limits_of(table);
  return user;
}

PermissionInfo permission_from(const std::string& vhost, const std::string& user,
                               const FieldTable& table) {
  return {user, vhost, text_of(table, "configure"), text_of(table, "write"),
          text_of(table, "read")};
}

ExchangeDeclare exchange_from(const std::string& name, const FieldTable& table) {
  ExchangeDeclare declare;
  declare.name = name;
  declare.type = text_of(table, "type");
  declare.durable = true;
  declare.auto_delete = flag_of(table, "auto_delete");
  declare.internal = flag_of(table, "internal");
  declare.arguments = table_of(table, "arguments");
  return declare;
}

StoredQueue queue_from(const std::string& name, const FieldTable& table) {
  StoredQueue stored;
  stored.id = QueueId{static_cast<uint64_t>(number_of(table, "id"))};
  stored.declare.name = name;
  stored.declare.durable = true;
  stored.declare.auto_delete = flag_of(table, "auto_delete");
  stored.declare.arguments = table_of(table, "arguments");
  stored.retry_override =
      retry_settings_of(table, table.find("added_retries") ? "added_retries" : "retry_override");
  stored.heeds_flow_arguments = flag_of(table, "flow_arguments");
  stored.heeds_stream_source = flag_of(table, "stream_source");
  stored.flow_override = table_of(table, "flow_override");
  if (const auto since_ms = amount_of(table, "paused_since_ms"))
    stored.pause = {text_of(table, "pause_note"), *since_ms, amount_of(table, "paused_until_ms")};
  return stored;
}

GroupException exception_from(const FieldTable& table) {
  return {amount_of(table, "limit"), parse_rate(text_of(table, "rate")), flag_of(table, "paused")};
}

std::optional<StreamPlace> place_from(const std::vector<std::string>& parts,
                                      const FieldTable& table) {
  const auto* kind = std::ranges::find(kPlaceKindNames, parts[1]);
  if (kind == kPlaceKindNames.end()) return std::nullopt;
  return StreamPlace{static_cast<StreamPlace::Kind>(kind - kPlaceKindNames.begin()), parts[2],
                     amount_of(table, "offset").value_or(0), amount_of(table, "count").value_or(0)};
}

BindingSpec binding_from(const FieldTable& table) {
  BindingSpec binding;
  binding.source = text_of(table, "source");
  binding.destination = text_of(table, "destination");
  binding.destination_is_queue = flag_of(table, "destination_is_queue");
  binding.routing_key = text_of(table, "routing_key");
  binding.arguments = table_of(table, "arguments");
  return binding;
}

PolicyInfo policy_from(const std::string& vhost, const std::string& name, const FieldTable& table) {
  PolicyInfo policy;
  policy.vhost = vhost;
  policy.name = name;
  policy.pattern = text_of(table, "pattern");
  policy.apply_to = text_of(table, "apply_to");
  policy.priority = number_of(table, "priority");
  policy.definition = table_of(table, "definition");
  return policy;
}

RetryRuleInfo retry_rule_from(const std::string& vhost, const std::string& name,
                              const FieldTable& table) {
  return {vhost,
          name,
          text_of(table, "pattern"),
          number_of(table, "priority"),
          retry_settings_of(table, "settings"),
          table_of(table, "flow"),
          table.find("apply_to") ? text_of(table, "apply_to") : "queues"};
}

ParameterInfo parameter_from(const std::vector<std::string>& parts, const FieldTable& table) {
  ParameterInfo parameter{parts[0], parts[1], parts[2], text_of(table, "value")};
  if (const FieldTable link = table_of(table, "link"); !link.empty()) {
    parameter.link = {text_of(link, "owner"),       text_of(link, "id"),
                      flag_of(link, "paused"),      amount_of(link, "started_ms").value_or(0),
                      amount_of(link, "remaining"), flag_of(link, "held")};
    if (const FieldTable bookmark = table_of(link, "bookmark"); !bookmark.empty()) {
      const auto number = [&](const char* name) { return amount_of(bookmark, name).value_or(0); };
      parameter.link->bookmark = {number("offset"), number("time_ms"), number("stream_id")};
    }
    const FieldValue* old = link.find("old_bindings");
    const FieldArray names = old && old->array() ? *old->array() : FieldArray();
    for (size_t i = 0; i + 1 < names.size(); i += 2)
      parameter.link->old_bindings.push_back({{}, *names[i].text(), *names[i + 1].text()});
  }
  return parameter;
}

}  // namespace tarry::definition
