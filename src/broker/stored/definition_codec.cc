#include "broker/stored/definition_codec.h"

#include <algorithm>
#include <array>
#include <initializer_list>

#include "broker/policy/queue_arguments.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry::definition {
namespace {

bool is_stored_rate(const FieldValue& value) { return parse_rate(*value.text()).has_value(); }

bool is_stored_point(const FieldValue& value) {
  return StreamPoint::parse(*value.text()).has_value();
}

bool are_flow_values(const FieldValue& value) {
  const auto checked = read_settings(kFlowRows, *value.table(), &SettingKey::name);
  return checked && checked->entries.size() == value.table()->entries.size();
}

/// `names` are in alphabetical order.
void visit_limits(std::map<std::string, int64_t>& limits, std::initializer_list<const char*> names,
                  Visitor& outer) {
  outer.table("limits", [&](Visitor& visit) {
    for (const char* name : names) {
      int64_t limit = limit_in(limits, name);
      if (visit({name, limits.contains(name)}, limit)) limits[name] = limit;
    }
  });
}

void visit_retry_settings(const Field& field, RetryOverride& settings, Visitor& outer) {
  outer.table(field, [&](Visitor& visit) {
    for (const SettingKey& key : kRetryRows) {
      if (const auto* number = std::get_if<std::optional<uint64_t> RetryOverride::*>(&key.member)) {
        visit(key.name, settings.**number);
      } else if (const auto* text =
                     std::get_if<std::optional<std::string> RetryOverride::*>(&key.member)) {
        visit({key.name, key.values.words}, settings.**text);
      } else {
        RetryDelays& delays = settings.*std::get<RetryDelays RetryOverride::*>(key.member);
        std::string list = delays ? delays_text(delays.ms()) : "";
        if (!visit({key.name, !list.empty()}, list)) continue;
        if (auto parsed = parse_delays(list)) delays = RetryDelays(std::move(*parsed));
      }
    }
  });
}

/// Only the migration reads such a field.
void visit_mark(const char* name, bool is_set, Visitor& visit) { visit({name, is_set}, is_set); }

template <class T>
void visit_nested(Field field, std::optional<T>& member, void (*its_fields)(T&, Visitor&),
                  Visitor& visit) {
  T value = member.value_or(T());
  field.is_written = field.is_written && member;
  if (visit.table(field, [&](Visitor& inner) { its_fields(value, inner); }))
    member = std::move(value);
}

using PlaceName = std::pair<StreamPlace::Kind, std::string_view>;
constexpr PlaceName kPlaceNames[] = {{StreamPlace::Kind::end, "end"},
                                     {StreamPlace::Kind::reader, "reader"},
                                     {StreamPlace::Kind::feed, "feed"},
                                     {StreamPlace::Kind::replay, "replay"}};

/// Returns the row whose `column` has this value, or null.
template <class Row, size_t kRows, class Value>
const Row* row_with(const Row (&rows)[kRows], Value Row::*column,
                    std::type_identity_t<Value> value) {
  const Row* row = std::ranges::find(rows, value, column);
  return row == std::end(rows) ? nullptr : row;
}

}  // namespace

// -- The fields of each kind

void fields(VhostInfo& vhost, Visitor& visit) {
  constexpr std::string_view kTracingTag = "tarry-tracing";  // `tracing` has no field.
  visit.key({&vhost.name});
  visit("description", vhost.description);
  if (vhost.tracing) vhost.tags.emplace_back(kTracingTag);
  if (visit("tags", vhost.tags)) vhost.tracing = std::erase(vhost.tags, kTracingTag) > 0;
  visit("default_queue_type", vhost.default_queue_type);
  visit("protected", vhost.protected_from_deletion);
  visit_limits(vhost.limits, {"max-connections", "max-queues"}, visit);
}

void fields(UserInfo& user, Visitor& visit) {
  visit.key({&user.name});
  visit("password_hash", user.password_hash);
  visit("hashing_algorithm", user.hashing_algorithm);
  visit("tags", user.tags);
  visit_limits(user.limits, {"max-channels", "max-connections"}, visit);
}

void fields(PermissionInfo& permission, Visitor& visit) {
  visit.key({&permission.vhost, &permission.user});
  visit("configure", permission.configure);
  visit("write", permission.write);
  visit("read", permission.read);
}

void fields(TopicPermissionInfo& permission, Visitor& visit) {
  visit.key({&permission.vhost, &permission.user, &permission.exchange});
  visit("write", permission.write);
  visit("read", permission.read);
}

void fields(ExchangeDeclare& exchange, Visitor& visit) {
  visit.key({nullptr, &exchange.name});
  visit("type", exchange.type);
  visit("auto_delete", exchange.auto_delete);
  visit("internal", exchange.internal);
  visit("arguments", exchange.arguments);
}

void fields(StoredQueue& queue, Visitor& visit) {
  visit.key({nullptr, &queue.declare.name});
  visit("id", queue.id.value);
  visit("auto_delete", queue.declare.auto_delete);
  const FieldTable& arguments = queue.declare.arguments;
  visit("arguments", queue.declare.arguments);
  RetryOverride& changes = queue.retry_override;
  visit_retry_settings({"retry_override", !changes.empty()}, changes, visit);
  visit_retry_settings({"added_retries", false}, changes, visit);
  // The format has a mark for each kind of argument that counts (FORMAT_ROCKSDB.md).
  const bool has_settings = std::ranges::any_of(arguments.entries, [](const auto& one) {
    return one.first == kRetryDelaysArgument ||
           find_setting(kFlowRows, one.first, &SettingKey::argument);
  });
  for (const char* name : {"flow_arguments", "job_arguments", "job_ids"})
    visit_mark(name, has_settings, visit);
  visit_mark("stream_source", arguments.find(kStreamSource) != nullptr, visit);
  visit_mark("job_override", false, visit);
  visit({"flow_override", !queue.flow_override.empty(), are_flow_values}, queue.flow_override);
  Pause pause = queue.pause.value_or(Pause());
  visit({"pause_note", queue.pause.has_value()}, pause.note);
  const bool has_read_pause = visit({"paused_since_ms", queue.pause.has_value()}, pause.since_ms);
  visit("paused_until_ms", pause.until_ms);
  if (has_read_pause) queue.pause = std::move(pause);
  MoveState& move = queue.move;
  if (visit({"moving_in_since_ms", move.moving == Moving::in}, move.since_ms))
    move.moving = Moving::in;
  if (visit({"moving_out_since_ms", move.moving == Moving::out}, move.since_ms))
    move.moving = Moving::out;
}

static void visit_exceptions(GroupExceptions& exceptions, Visitor& visit) {
  std::vector<std::string> texts;
  for (const auto& [key, one] : exceptions) texts.insert(texts.end(), {key, value_of(one)});
  if (!visit({"exceptions", !texts.empty()}, texts)) return;
  for (size_t i = 0; i + 1 < texts.size(); i += 2) {
    if (const auto table = open_value(texts[i + 1]))
      exceptions[texts[i]] = object_from<GroupException>({}, *table);
  }
}

void fields(StoredTrash& trash, Visitor& visit) {
  fields(trash.queue, visit);
  // The arguments stay encoded, because they may already be as deep as a table can be.
  std::vector<std::string> texts;
  for (const BindingSpec& one : trash.bindings)
    texts.insert(texts.end(), {one.source, one.routing_key, one.arguments.encode()});
  const bool is_read = visit("bindings", texts);
  for (size_t i = 0; is_read && i + 2 < texts.size(); i += 3) {
    if (auto arguments = FieldTable::decode(as_bytes(texts[i + 2]))) {
      trash.bindings.push_back(
          {texts[i], trash.queue.declare.name, texts[i + 1], true, std::move(*arguments)});
    }
  }
  visit("lacks_bindings", trash.lacks_bindings);
  visit_exceptions(trash.exceptions, visit);
}

void fields(GroupException& exception, Visitor& visit) {
  visit("limit", exception.limit);
  std::string rate = exception.rate ? rate_text(*exception.rate) : "";
  if (visit({"rate", !rate.empty(), is_stored_rate}, rate)) exception.rate = parse_rate(rate);
  visit("paused", exception.paused);
}

void fields(BindingSpec& binding, Visitor& visit) {
  visit("source", binding.source);
  visit("destination", binding.destination);
  visit("destination_is_queue", binding.destination_is_queue);
  visit("routing_key", binding.routing_key);
  visit("arguments", binding.arguments);
}

void fields(PolicyInfo& policy, Visitor& visit) {
  visit.key({&policy.vhost, &policy.name});
  visit("pattern", policy.pattern);
  visit("apply_to", policy.apply_to);
  visit("priority", policy.priority);
  visit("definition", policy.definition);
}

void fields(RetryRuleInfo& rule, Visitor& visit) {
  visit.key({&rule.vhost, &rule.name});
  visit("pattern", rule.pattern);
  visit("priority", rule.priority);
  visit_retry_settings("settings", rule.settings, visit);
  visit({"apply_to", rule.apply_to != "queues"}, rule.apply_to);
  visit({"flow", !rule.flow.empty(), are_flow_values}, rule.flow);
  visit({"except", !rule.except.empty()}, rule.except);
  visit_mark("job_settings", false, visit);
  visit({"protects", rule.protects}, rule.protects);
}

void fields(StreamBookmark& bookmark, Visitor& visit) {
  visit("offset", bookmark.offset);
  visit("time_ms", bookmark.time_ms);
  visit("stream_id", bookmark.stream_id);
}

void fields(LinkRecord& link, Visitor& visit) {
  visit("owner", link.owner);
  visit("id", link.id);
  visit("paused", link.paused);
  visit("started_ms", link.started_ms);
  visit("remaining", link.remaining);
  visit({"held", link.held}, link.held);
  visit_nested("bookmark", link.bookmark, fields, visit);
  std::vector<std::string> names;
  for (const LinkPlace& old : link.old_bindings)
    names.insert(names.end(), {*old.exchange, *old.key});
  if (!visit({"old_bindings", !names.empty()}, names)) return;
  for (size_t i = 0; i + 1 < names.size(); i += 2)
    link.old_bindings.push_back({{}, names[i], names[i + 1]});
}

void fields(ParameterInfo& parameter, Visitor& visit) {
  visit.key({&parameter.component, &parameter.vhost, &parameter.name});
  visit("value", parameter.value_json);
  visit_nested("link", parameter.link, fields, visit);
}

void fields(StreamPlace& place, Visitor& visit) {
  std::string kind;
  visit.key({nullptr, &kind, &place.name});
  if (const PlaceName* named = row_with(kPlaceNames, &PlaceName::second, kind))
    place.kind = named->first;
  visit("offset", place.offset);
  visit("count", place.count);
}

void fields(ScheduleSpec& schedule, Visitor& visit) {
  visit.key({&schedule.vhost, &schedule.name});
  visit("cron", schedule.cron);
  visit("time_zone", schedule.time_zone);
  visit("late_max_ms", schedule.late_max_ms);
  visit("exchange", schedule.exchange);
  visit("routing_key", schedule.routing_key);
  visit("properties", schedule.properties_json);
  visit("payload", schedule.payload);
  visit("base64", schedule.shown_in_base64);
  visit({"id_header", !schedule.id_header.empty()}, schedule.id_header);
}

void fields(ScheduleState& state, Visitor& visit) {
  visit("owner", state.owner);
  visit({"held", state.held}, state.held);
  visit("changed_ms", state.changed_ms);
  visit("done_ms", state.done_ms);
  visit("missed", state.missed);
  visit({"last_result", std::span(kTurnResults)}, state.last_result);
  visit({"refused_by_target", state.refused_by_target}, state.refused_by_target);
  visit({"paused", state.paused}, state.paused);
}

void fields(ReplayRange& replay, Visitor& visit) {
  for (const auto& [name, point] : {std::pair("from", &replay.from), std::pair("to", &replay.to)}) {
    if (std::string text = point->text(); visit({name, true, is_stored_point}, text))
      *point = StreamPoint::parse(text).value_or(*point);
  }
  visit("exchange", replay.exchange);
  visit("routing_key", replay.routing_key);
}

/// A redrive whose plan and later conditions are not parsed.
struct RedriveRecord {
  RedriveInfo info{};
  QueueId queue{};
  std::optional<std::string> plan{};
  FieldTable more_terms{};  // of the filter, if they have no field of their own
};

void fields(RedriveRecord& redrive, Visitor& visit) {
  static constexpr std::string_view kStates[] = {"running", "completed", "stopped", "cancelled"};
  RedriveInfo& info = redrive.info;
  RedriveRequest& request = info.request;
  visit("vhost", info.vhost);
  visit("queue", info.queue);
  visit("queue_id", redrive.queue.value);
  visit("target", request.target);
  visit("limit", request.limit);
  visit("rate", request.rate);
  visit("queue_filter", request.filter.queue);
  visit("reason_filter", request.filter.reason);
  visit("header_filter", request.filter.header);
  visit("value_filter", request.filter.value);
  visit({"filter", !redrive.more_terms.empty()}, redrive.more_terms);
  visit_nested("replay", request.replay, fields, visit);
  visit("reset_budget", request.reset_budget);
  visit("plan", redrive.plan);
  visit({"state", std::span(kStates)}, info.state);
  visit("reason", info.reason);
  visit("started_ms", info.started_ms);
  visit("finished_ms", info.finished_ms);
  visit("matched", info.matched);
  visit("moved", info.moved);
  visit("skipped", info.skipped);
  visit("failed", info.failed);
}

// -- The kinds

namespace {

template <class T>
void fields_of(Visitor& visit) {
  T empty{};
  fields(empty, visit);
}

/// A definition ends with the vhost in this part of its key.
constexpr std::string_view kVhostPart = "vhost";
/// A start refuses a key if one of these parts is not what its name says.
constexpr std::string_view kQueueIdPart = "queue id", kPlacePart = "kind of place";

struct KindRow {
  Kind kind;
  std::string_view name;
  void (*fields)(Visitor&);
  std::array<std::string_view, 6> parts;  // of its key

  size_t position_of(std::string_view part) const {
    return static_cast<size_t>(std::ranges::find(parts, part) - parts.begin());
  }
};

// clang-format off
constexpr KindRow kKindRows[] = {
    {Kind::vhost, "vhost", fields_of<VhostInfo>, {kVhostPart}},
    {Kind::user, "user", fields_of<UserInfo>, {"name"}},
    {Kind::permission, "permission", fields_of<PermissionInfo>, {kVhostPart, "user"}},
    {Kind::topic_permission, "topic_permission", fields_of<TopicPermissionInfo>,
     {kVhostPart, "user", "exchange"}},
    {Kind::exchange, "exchange", fields_of<ExchangeDeclare>, {kVhostPart, "name"}},
    {Kind::queue, "queue", fields_of<StoredQueue>, {kVhostPart, "name"}},
    {Kind::binding, "binding", fields_of<BindingSpec>,
     {kVhostPart, "source", "q or e", "destination", "key", "arguments"}},
    {Kind::policy, "policy", fields_of<PolicyInfo>, {kVhostPart, "name"}},
    {Kind::operator_policy, "operator_policy", fields_of<PolicyInfo>, {kVhostPart, "name"}},
    {Kind::parameter, "parameter", fields_of<ParameterInfo>, {"component", kVhostPart, "name"}},
    {Kind::tombstone, "tombstone", [](Visitor&) {}, {kQueueIdPart}},
    {Kind::redrive, "redrive", fields_of<RedriveRecord>, {"id"}},
    {Kind::retry_rule, "retry_rule", fields_of<RetryRuleInfo>, {kVhostPart, "name"}},
    {Kind::group_exception, "group_exception", fields_of<GroupException>,
     {kVhostPart, "queue", "key"}},
    {Kind::stream_place, "stream_place", fields_of<StreamPlace>,
     {kQueueIdPart, kPlacePart, "name"}},
    {Kind::schedule, "schedule", fields_of<ScheduleSpec>, {kVhostPart, "name"}},
    {Kind::schedule_state, "schedule_state", fields_of<ScheduleState>, {kVhostPart, "name"}},
    {Kind::trash, "trash", fields_of<StoredTrash>, {kVhostPart, "name"}},
    {Kind::priority_lanes, "priority_lanes", [](Visitor&) {}, {}},
};
// clang-format on

const KindRow& row_of(Kind kind) {
  const KindRow* row = row_with(kKindRows, &KindRow::kind, kind);
  TARRY_INVARIANT(row);
  return *row;
}

std::string make_key(Kind kind, std::initializer_list<std::string_view> parts) {
  std::string key(row_of(kind).name);
  key.push_back('\0');
  for (std::string_view part : parts) {
    std::byte size[4];
    store_be(size, static_cast<uint32_t>(part.size()));
    key.append(reinterpret_cast<const char*>(size), sizeof size);
    key.append(part);
  }
  return key;
}

bool is_stored_id(const std::string& text) {
  return std::to_string(whole_number<uint64_t>(text).value_or(0)) == text;
}

}  // namespace

// -- Keys

std::string vhost_key(std::string_view vhost) { return make_key(Kind::vhost, {vhost}); }
std::string priority_lanes_key() { return make_key(Kind::priority_lanes, {}); }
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
std::string schedule_key(std::string_view vhost, std::string_view name) {
  return make_key(Kind::schedule, {vhost, name});
}
std::string schedule_state_key(std::string_view vhost, std::string_view name) {
  return make_key(Kind::schedule_state, {vhost, name});
}
std::string trash_key(std::string_view vhost, std::string_view name) {
  return make_key(Kind::trash, {vhost, name});
}
std::string tombstone_key(QueueId id) {
  return make_key(Kind::tombstone, {std::to_string(id.value)});
}
std::string redrive_key(uint64_t id) { return make_key(Kind::redrive, {std::to_string(id)}); }
std::string place_key(QueueId stream, const StreamPlace& place) {
  const PlaceName* kind = row_with(kPlaceNames, &PlaceName::first, place.kind);
  TARRY_INVARIANT(kind);
  return make_key(Kind::stream_place, {std::to_string(stream.value), kind->second, place.name});
}

std::optional<Parsed> parse_key(std::string_view key) {
  const size_t zero = key.find('\0');
  const KindRow* row = row_with(kKindRows, &KindRow::name, key.substr(0, zero));
  if (zero == std::string_view::npos || !row) return std::nullopt;
  Parsed parsed{row->kind, {}};
  std::string_view rest = key.substr(zero + 1);
  while (!rest.empty()) {
    if (rest.size() < 4) return std::nullopt;
    auto size = load_be<uint32_t>(reinterpret_cast<const std::byte*>(rest.data()));
    if (rest.size() - 4 < size) return std::nullopt;
    parsed.parts.emplace_back(rest.substr(4, size));
    rest.remove_prefix(4 + size);
  }
  if (parsed.parts.size() != row->position_of("")) return std::nullopt;
  return parsed;
}

const std::string* vhost_in(Kind kind, const std::vector<std::string>& parts) {
  const size_t position = row_of(kind).position_of(kVhostPart);
  return position < parts.size() ? &parts[position] : nullptr;
}

// -- Writing

std::string tombstone_value() { return kVersion + FieldTable().encode(); }

std::string exchange_value(const ExchangeSpec& spec) {
  return value_of(ExchangeDeclare{spec.name, std::string(exchange_type_name(spec.type)), false,
                                  true, spec.auto_delete, spec.internal, spec.arguments});
}

static StoredQueue stored_queue_of(const QueueEntry& entry) {
  StoredQueue queue;
  queue.id = entry.handle->id;
  queue.declare.auto_delete = entry.identity().auto_delete;
  queue.declare.arguments = entry.arguments;
  queue.retry_override = *entry.retry_override;
  queue.flow_override = *entry.flow_override;
  queue.pause = entry.flow().pause;
  queue.move = entry.flow().move;
  return queue;
}

std::string queue_value(const QueueEntry& entry) { return value_of(stored_queue_of(entry)); }

std::string trash_value(QueueId id, const QueueEntry& entry,
                        const std::optional<std::vector<BindingSpec>>& bindings,
                        bool with_exceptions) {
  StoredTrash trash{stored_queue_of(entry), bindings.value_or(std::vector<BindingSpec>()),
                    !bindings};
  trash.queue.id = id;
  trash.queue.move = {};
  if (with_exceptions && entry.flow().exceptions) trash.exceptions = *entry.flow().exceptions;
  return value_of(std::move(trash));
}

void put_queue(const QueueEntry& entry, DefinitionBatch& batch) {
  if (!entry.stored()) return;
  batch.puts.emplace_back(queue_key(entry.identity().vhost, entry.identity().name),
                          queue_value(entry));
}

std::string redrive_value(const StoredRedrive& redrive) {
  RedriveRecord record{redrive.info, redrive.queue};
  if (redrive.plan) record.plan = redrive.plan->text();
  for (auto& [key, value] : redrive.info.request.filter.terms()) {
    if (key != "queue" && key != "reason" && key != "header" && key != "value")
      record.more_terms.entries.emplace_back(key, FieldValue::text(std::move(value)));
  }
  return value_of(std::move(record));
}

// -- Reading

Result<FieldTable, std::string> open_value(std::string_view value) {
  if (value.empty() || value[0] != kVersion)
    return std::string("the definition has an unsupported format version");
  return decode_enclosing_table(as_bytes(value.substr(1)));
}

Result<Decoded, std::string> decode(std::string_view key, std::string_view value) {
  auto parsed = parse_key(key);
  const auto refusal = [&](const std::string& what) {
    std::string object = "definition " + quote_stored(key);
    if (parsed) {
      object = key.substr(0, key.find('\0'));
      for (const std::string& part : parsed->parts) object += " " + quote_stored(part);
    }
    return "the " + object + " has " + what +
           "; it was probably written by another version of TarryMQ, and this one reads format "
           "version " +
           std::to_string(kVersion);
  };
  if (!parsed) return refusal("an unknown kind or an unknown form of key");
  const KindRow& row = row_of(parsed->kind);
  for (size_t i = 0; i < parsed->parts.size(); ++i) {
    if (row.parts[i] == kQueueIdPart && !is_stored_id(parsed->parts[i]))
      return refusal("a key that is not a queue id");
    if (row.parts[i] == kPlacePart && !row_with(kPlaceNames, &PlaceName::second, parsed->parts[i]))
      return refusal("an unknown kind of place");
  }
  if (!value.empty() && value[0] != kVersion)
    return refusal("format version " + std::to_string(static_cast<unsigned char>(value[0])));
  auto table = open_value(value);
  if (!table) return refusal("a value that cannot be decoded (" + table.error() + ")");
  if (const std::string unknown = check_fields(*table, row.fields); !unknown.empty())
    return refusal(unknown);
  return Decoded{std::move(*parsed), std::move(*table)};
}

Result<StoredRedrive, std::string> redrive_from(const std::string& id, FieldTable table) {
  if (id.empty() || id.find_first_not_of("0123456789") != std::string::npos || id.size() > 18)
    return "the redrive '" + id + "' has an id that is not a number";
  for (auto& [name, value] : table.entries) {
    if (value.integer().value_or(0) < 0) value = FieldValue::int64(0);
  }
  if (!table.find("reset_budget")) table.set("reset_budget", FieldValue::boolean(true));
  auto record = object_from<RedriveRecord>({}, table);
  record.info.id = std::stoull(id);
  FilterTerms terms;
  for (const auto& [key, value] : record.more_terms.entries)
    terms.emplace_back(key, value.text() ? *value.text() : std::string());
  const auto later = MessageFilter::parse(terms);
  if (!later) return "the redrive " + id + " has a filter that cannot be read: " + later.error();
  MessageFilter& filter = record.info.request.filter;
  const MessageFilter first = std::exchange(filter, *later);
  // These three may be "" if they are not set, and may be longer than parse() allows.
  for (const auto text : {&MessageFilter::queue, &MessageFilter::reason, &MessageFilter::header}) {
    if (!(first.*text).value_or("").empty()) filter.*text = first.*text;
  }
  if (first.value) filter.value = first.value;
  auto plan = record.plan ? RedrivePlan::parse(*record.plan) : std::nullopt;
  if (record.plan && !plan) return "the redrive " + id + " has a plan that cannot be read";
  return StoredRedrive{std::move(record.info), record.queue, std::move(plan)};
}

}  // namespace tarry::definition
