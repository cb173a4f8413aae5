// The bytes of each kind of definition, with all optional fields and with none. stored_bytes.txt
// has what released versions write, so delete no line. Those that begin with "older-" are only
// read.
#include <fmt/format.h>

#include <fstream>
#include <functional>
#include <map>

#include "broker/stored/definition_codec.h"
#include "support/source_tree.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"
#include "unit/broker/broker_fixture.h"

namespace tarry::definition {
namespace {

/// Writes a space, a percent sign and all that is not printable as %XX.
std::string printable_bytes(std::string_view bytes) {
  std::string text;
  for (const char c : bytes) {
    const bool is_plain = c > ' ' && c <= '~' && c != '%';
    text += is_plain ? std::string(1, c) : fmt::format("%{:02X}", static_cast<unsigned char>(c));
  }
  return text;
}

RetryOverride all_retry_settings() {
  RetryOverride settings;
  settings.min_ms = 11;
  settings.multiplier = 12;
  settings.max_ms = 13;
  settings.limit = 0;
  settings.jitter_percent = 200;  // A start does not check ranges.
  settings.max_age_ms = INT64_MAX;
  settings.delays = RetryDelays({1000, 90'000, 3'600'000});
  settings.dead_letter_queue = "dead";
  settings.type = "returned";
  return settings;
}

FlowValues some_flow_values() {
  return arguments({{"group_by", FieldValue::text("header:tenant")},
                    {"rate", FieldValue::text("10/s")},
                    {"breaker_failures", FieldValue::int64(3)},
                    {"isolate_suspects", FieldValue::boolean(true)}});
}

/// A client's table keeps its order, its types and its repeated names.
FieldTable client_table() {
  return arguments({{"z", FieldValue::int32(1)}, {"a", {}}, {"z", FieldValue::text("again")}});
}

class StoredBytes : public BrokerTest {
 protected:
  struct Sample {
    std::string name, key, value;
  };
  using Change = std::function<void(FieldTable& table, size_t entry, const std::string& path)>;

  void SetUp() override {
    BrokerTest::SetUp();
    add_access();
    add_topology();
    add_queues();
    add_rules();
    add_parameters();
    add_redrives();
  }

  void add(std::string name, std::string key, std::string value) {
    samples_.push_back({std::move(name), std::move(key), std::move(value)});
  }

  void add_access() {
    VhostInfo plain{"v"};
    add("vhost-none", vhost_key("v"), value_of(plain));
    plain = {"v", "about", {"a", "b"}, "quorum", true, true};
    plain.limits = {{"max-queues", 2}, {"max-connections", -1}};
    add("vhost-all", vhost_key("v"), value_of(plain));
    add("user-none", user_key("u"), value_of(UserInfo{"u", "", "", {}}));
    const UserInfo user{
        "u", "hash", "bcrypt", {"monitoring"}, {{"max-connections", 1}, {"max-channels", 2}}};
    add("user-all", user_key("u"), value_of(user));
    add("permission", permission_key("v", "u"), value_of(PermissionInfo{"u", "v", "^c", "^w", ""}));
    add("topic_permission", topic_permission_key("v", "u", "x"),
        value_of(TopicPermissionInfo{"u", "v", "x", "^w", "^r"}));
  }

  void add_topology() {
    add("exchange-none", exchange_key("v", "x"), exchange_value({}));
    add("exchange-all", exchange_key("v", std::string("x\0\xff", 3)),
        exchange_value({"x", ExchangeType::topic, true, true, false, client_table()}));
    add("binding-none", binding_key("v", "x", Destination::to_exchange("y"), "", {}),
        value_of(BindingSpec{"x", "y", "", false, {}}));
    add("binding-all",
        binding_key("v", "x", Destination::to_queue(QueueId{1}, "q"), "k", client_table()),
        value_of(BindingSpec{"x", "q", "k", true, client_table()}));
    StoredTrash trash;
    trash.queue.id = QueueId{77};
    trash.bindings.push_back({"x", "q", "key", true, {}});
    add("trash", trash_key("v", "q"), value_of(trash));
    trash.exceptions["g"] = {.paused = true};
    add("trash-exceptions", trash_key("v", "q"), value_of(trash));
    add("tombstone", tombstone_key(QueueId{77}), tombstone_value());
    add("group_exception-none", exception_key("v", "q", "g"), value_of(GroupException{}));
    add("group_exception-all", exception_key("v", "q", "g"),
        value_of(GroupException{4, Rate{300, 900'000, 50}, true}));
    add("schedule", schedule_key("v", "s"),
        value_of(ScheduleSpec{"v", "s", "@daily", "UTC", 1000, "x", "k", "{}", "p", true}));
    add("schedule_state-none", schedule_state_key("v", "s"), value_of(ScheduleState{}));
    add("schedule_state-all", schedule_state_key("v", "s"),
        value_of(ScheduleState{"u", true, 1, 2, 3, "refused", true}));
    add("schedule-id_header", schedule_key("v", "s"),
        value_of(ScheduleSpec{"v", "s", "@daily", "UTC", 1000, "x", "k", "{}", "p", true, "id"}));
    add("schedule_state-paused", schedule_state_key("v", "s"),
        value_of(ScheduleState{.paused = true}));
    using Place = StreamPlace::Kind;
    for (const auto& [name, kind] : std::map<std::string, Place>{{"end", Place::end},
                                                                 {"reader", Place::reader},
                                                                 {"feed", Place::feed},
                                                                 {"replay", Place::replay}}) {
      const StreamPlace place{kind, kind == Place::end ? "" : "8", UINT64_MAX, 6};
      add("stream_place-" + name, place_key(QueueId{7}, place), value_of(place));
    }
  }

  void add_queues() {
    QueueDeclare short_lived = queue("second");
    short_lived.auto_delete = true;
    ASSERT_TRUE(declare(queue("first")) && declare(short_lived));
    QueueEntry entry;
    entry.handle = vhost().find_queue("first");
    add("queue-none", queue_key("v", "q"), queue_value(entry));
    entry.arguments = arguments({{"x-job-due-by", FieldValue::text("header:e")}});
    entry.flow_override = SharedValue(arguments({{"group_by", FieldValue::text("type")}}));
    add("queue-jobs", queue_key("v", "q"), queue_value(entry));
    add("retry_rule-jobs", retry_rule_key("v", "r"),
        value_of(RetryRuleInfo{"v", "r", "", 0, {}, *entry.flow_override}));
    entry.flow_override = {};
    entry.arguments = arguments({{"x-job-id-by", FieldValue::text("header:i")}});
    add("queue-job_ids", queue_key("v", "q"), queue_value(entry));
    entry.handle = vhost().find_queue("second");
    entry.arguments = arguments(
        {{"x-group-by", FieldValue::text("queue")}, {"x-stream-source", FieldValue::text("s")}});
    entry.retry_override = SharedValue(all_retry_settings());
    entry.flow_override = SharedValue(some_flow_values());
    entry.changed_flow().pause = Pause{"note", 21, 22};
    add("queue-all", queue_key("v", "q"), queue_value(entry));
    entry.changed_flow().move = {Moving::in, 23};
    add("queue-moving_in", queue_key("v", "q"), queue_value(entry));
    entry.changed_flow().move = {Moving::out, 24};
    add("queue-moving_out", queue_key("v", "q"), queue_value(entry));
  }

  void add_rules() {
    add("policy", policy_key("v", "p", false),
        value_of(PolicyInfo{"v", "p", "^a", "streams", -3, client_table()}));
    add("operator_policy", policy_key("v", "p", true), value_of(PolicyInfo{}));
    add("retry_rule-none", retry_rule_key("v", "r"), value_of(RetryRuleInfo{}));
    add("retry_rule-all", retry_rule_key("v", "r"),
        value_of(RetryRuleInfo{"v", "r", "^a", -3, all_retry_settings(), some_flow_values(),
                               "quorum_queues"}));
    add("retry_rule-except", retry_rule_key("v", "r"),
        value_of(RetryRuleInfo{"v", "r", "", 0, {}, {}, "work_queues", {"a"}}));
    add("retry_rule-protects", retry_rule_key("v", "r"),
        value_of(RetryRuleInfo{"v",
                               "r",
                               "",
                               0,
                               {},
                               arguments({{"breaker_by", FieldValue::text("type")}}),
                               "queues",
                               {},
                               true}));
  }

  void add_parameters() {
    const std::string key = parameter_key("shovel", "v", "s");
    ParameterInfo parameter{"shovel", "v", "s", "{}"};
    add("parameter-none", key, value_of(parameter));
    LinkRecord& link = parameter.link.emplace();
    add("parameter-link", key, value_of(parameter));
    link = {"owner", "id", true, 31, 0, true};
    link.bookmark = {32, 33, 34};
    link.old_bindings = {{{}, "x", "k"}, {{}, "y", ""}};
    add("parameter-all", key, value_of(parameter));
  }

  void add_redrives() {
    StoredRedrive redrive;
    RedriveInfo& info = redrive.info;
    info.state = "running";
    add("redrive-none", redrive_key(9), redrive_value(redrive));
    info = {9, "v", "q", {"target", 41, 0.5, {}, false}, "running", 42, 43, 44, 45, 46, 47, "why"};
    redrive.queue = QueueId{48};
    redrive.plan = RedrivePlan::parse("2a;0-1-2;");
    FilterTerms terms{{"value", ""}, {"header", "h"}, {"reason", "expired"}, {"queue", "from"}};
    info.request.filter = *MessageFilter::parse(terms);
    info.state = "stopped";
    add("redrive-first_filter", redrive_key(9), redrive_value(redrive));
    terms.insert(terms.end(), {{"state", "dead"}, {"state", "ready"}, {"attempt_min", "2"}});
    info.request.filter = *MessageFilter::parse(terms);
    info.state = "cancelled";
    add("redrive-ended_filter", redrive_key(9), redrive_value(redrive));
    info.state = "running";
    info.request.replay.emplace();
    add("redrive-replay", redrive_key(9), redrive_value(redrive));
    info.request.replay = {{StreamPoint::Kind::time, 49}, {StreamPoint::Kind::back, 5}, "x", ""};
    add("redrive-all", redrive_key(9), redrive_value(redrive));
    info.state = "completed";
    add("redrive-ended_replay", redrive_key(9), redrive_value(redrive));
  }

  /// Reads an object and writes it again. The key comes from the object if that has its parts.
  std::pair<std::string, std::string> written_again(const Sample& sample) {
    const auto [key, table] = *decode(sample.key, sample.value);
    const std::vector<std::string>& parts = key.parts;
    switch (key.kind) {
      case Kind::vhost: {
        const auto read = object_from<VhostInfo>(parts, table);
        return {vhost_key(read.name), value_of(read)};
      }
      case Kind::user: {
        const auto read = object_from<UserInfo>(parts, table);
        return {user_key(read.name), value_of(read)};
      }
      case Kind::permission: {
        const auto read = object_from<PermissionInfo>(parts, table);
        return {permission_key(read.vhost, read.user), value_of(read)};
      }
      case Kind::topic_permission: {
        const auto read = object_from<TopicPermissionInfo>(parts, table);
        return {topic_permission_key(read.vhost, read.user, read.exchange), value_of(read)};
      }
      case Kind::exchange: {
        const auto read = object_from<ExchangeDeclare>(parts, table);
        return {exchange_key(parts[0], read.name),
                exchange_value({read.name, *exchange_type_of(read.type), true, read.auto_delete,
                                read.internal, read.arguments})};
      }
      case Kind::queue: {
        const auto read = object_from<StoredQueue>(parts, table);
        return {queue_key(parts[0], read.declare.name), queue_value(entry_of(read))};
      }
      case Kind::binding:
        return {sample.key, value_of(object_from<BindingSpec>(parts, table))};
      case Kind::policy:
      case Kind::operator_policy: {
        const auto read = object_from<PolicyInfo>(parts, table);
        return {policy_key(read.vhost, read.name, key.kind != Kind::policy), value_of(read)};
      }
      case Kind::parameter: {
        const auto read = object_from<ParameterInfo>(parts, table);
        return {parameter_key(read.component, read.vhost, read.name), value_of(read)};
      }
      case Kind::tombstone:
      case Kind::priority_lanes:
        return {sample.key, tombstone_value()};
      case Kind::redrive: {
        const StoredRedrive read = *redrive_from(parts[0], table);
        return {redrive_key(read.info.id), redrive_value(read)};
      }
      case Kind::retry_rule: {
        const auto read = object_from<RetryRuleInfo>(parts, table);
        return {retry_rule_key(read.vhost, read.name), value_of(read)};
      }
      case Kind::group_exception:
        return {sample.key, value_of(object_from<GroupException>(parts, table))};
      case Kind::schedule: {
        const auto read = object_from<ScheduleSpec>(parts, table);
        return {schedule_key(read.vhost, read.name), value_of(read)};
      }
      case Kind::trash:
        return {trash_key(parts[0], parts[1]), value_of(object_from<StoredTrash>(parts, table))};
      case Kind::schedule_state:
        return {sample.key, value_of(object_from<ScheduleState>(parts, table))};
      case Kind::stream_place: {
        const auto read = object_from<StreamPlace>(parts, table);
        return {place_key(QueueId{7}, read), value_of(read)};
      }
    }
    return {};
  }

  QueueEntry entry_of(const StoredQueue& read) {
    QueueEntry entry;
    entry.handle = vhost().find_queue(read.declare.auto_delete ? "second" : "first");
    EXPECT_EQ(read.id, entry.handle->id);
    EXPECT_TRUE(read.declare.durable);
    if (read.move.moving != Moving::no) entry.changed_flow().move = read.move;
    entry.arguments = read.declare.arguments;
    entry.retry_override = SharedValue(read.retry_override);
    entry.flow_override = SharedValue(read.flow_override);
    entry.changed_flow().pause = read.pause;
    return entry;
  }

  /// Calls `change` for each field, and for each field of a nested table that is the broker's own.
  static void each_field(FieldTable& table, const std::string& prefix, const Change& change) {
    static const std::set<std::string> kWhole{"arguments", "definition", "filter", "flow",
                                              "flow_override"};
    for (size_t i = 0; i < table.entries.size(); ++i) {
      const std::string name = table.entries[i].first;
      const FieldTable before = table;
      change(table, i, prefix + name);
      table = before;
      auto* nested = std::get_if<FieldTable>(&table.entries[i].second.value);
      if (nested && !kWhole.contains(name)) each_field(*nested, prefix + name + ".", change);
    }
  }

  static std::string refusal(const Sample& sample, const FieldTable& table) {
    const auto decoded = decode(sample.key, kVersion + table.encode());
    return decoded ? "" : decoded.error();
  }

  std::vector<Sample> samples_;
};

TEST_F(StoredBytes, AreThoseOfTheReleases) {
  std::map<std::string, std::string> released;
  std::ifstream file(test::source_path("tests/unit/broker/stored_bytes.txt"));
  for (std::string line; std::getline(file, line);) {
    const auto words = split(line, " ");
    if (!line.starts_with("older-")) {
      released[std::string(words[0])] = line;
      continue;
    }
    const Sample older{line, *percent_decode(words[1], false), *percent_decode(words[2], false)};
    EXPECT_EQ(refusal(older, *open_value(older.value)), "") << words[0];
  }
  EXPECT_EQ(released.size(), samples_.size());
  for (const auto& [name, key, value] : samples_)
    EXPECT_EQ(name + " " + printable_bytes(key) + " " + printable_bytes(value), released[name]);
}

TEST_F(StoredBytes, AreReadWithoutLoss) {
  for (const Sample& sample : samples_) {
    ASSERT_EQ(refusal(sample, *open_value(sample.value)), "");
    const auto [key, value] = written_again(sample);
    EXPECT_EQ(printable_bytes(key), printable_bytes(sample.key));
    EXPECT_EQ(printable_bytes(value), printable_bytes(sample.value)) << sample.name;
  }
}

TEST_F(StoredBytes, EachFieldIsRefusedWithAnotherNameOrTypeOrTwice) {
  for (const Sample& sample : samples_) {
    FieldTable whole = *open_value(sample.value);
    each_field(whole, "", [&](FieldTable& table, size_t i, const std::string& path) {
      const auto original = table.entries[i];
      table.entries[i].first += "2";
      EXPECT_PRED_FORMAT2(testing::IsSubstring, "the unknown field '" + path + "2'",
                          refusal(sample, whole));
      table.entries[i] = {original.first, FieldValue::int32(1)};
      EXPECT_PRED_FORMAT2(testing::IsSubstring, "unknown type of value in the field '" + path + "'",
                          refusal(sample, whole));
      table.entries[i] = original;
      table.entries.push_back(original);
      EXPECT_PRED_FORMAT2(testing::IsSubstring, "the field '" + path + "' twice",
                          refusal(sample, whole));
    });
  }
}

TEST_F(StoredBytes, OnlySomeFieldsRefuseAnUnknownValue) {
  std::set<std::string> refused;
  for (const Sample& sample : samples_) {
    FieldTable whole = *open_value(sample.value);
    each_field(whole, "", [&](FieldTable& table, size_t i, const std::string& path) {
      FieldValue& value = table.entries[i].second;
      if (value.text()) value = FieldValue::text("new");
      if (value.array()) value = FieldValue::array({FieldValue::int64(1)});
      if (path.starts_with("flow") && value.table())
        value = FieldValue::table(arguments({{"rate", FieldValue::text("new")}}));
      if (!refusal(sample, whole).empty()) refused.insert(path);
    });
  }
  EXPECT_EQ(refused, (std::set<std::string>{
                         "bindings", "except", "exceptions", "flow", "flow_override", "last_result",
                         "link.old_bindings", "rate", "replay.from", "replay.to",
                         "retry_override.type", "settings.type", "state", "tags"}));
}

TEST_F(StoredBytes, AKeyWithMoreOrFewerPartsIsRefused) {
  for (const auto& [name, key, value] : samples_) {
    EXPECT_FALSE(decode(key + std::string(4, '\0'), value)) << name;
    const size_t last_bytes = 4 + parse_key(key)->parts.back().size();
    EXPECT_FALSE(decode(key.substr(0, key.size() - last_bytes), value)) << name;
  }
}

TEST(StoredFields, AMissingOneIsEmptyUnlessReleasesLeftItOut) {
  EXPECT_EQ(object_from<UserInfo>({}, {}).hashing_algorithm, "");
  EXPECT_EQ(object_from<PolicyInfo>({}, {}).apply_to, "");
  EXPECT_FALSE(object_from<BindingSpec>({}, {}).destination_is_queue);
  EXPECT_FALSE(object_from<ParameterInfo>({}, arguments({{"link", FieldValue::table({})}})).link);
  EXPECT_EQ(object_from<RetryRuleInfo>({}, {}).apply_to, "queues");
  EXPECT_TRUE(redrive_from("1", {})->info.request.reset_budget);
}

TEST(StoredFields, ARedriveOfAnEarlyReleaseIsReadAndADamagedOneIsRefused) {
  const auto read = [](const char* id, const char* name, FieldValue value) {
    return redrive_from(id, arguments({{name, std::move(value)}}));
  };
  EXPECT_FALSE(read("1", "reason_filter", FieldValue::text(""))->info.request.filter.reason);
  const std::string long_name(5000, 'h');
  EXPECT_EQ(read("1", "header_filter", FieldValue::text(long_name))->info.request.filter.header,
            long_name);
  EXPECT_EQ(read("1", "limit", FieldValue::int64(-1))->info.request.limit, 0u);
  EXPECT_EQ(read("x", "plan", FieldValue::text("0;")).error(),
            "the redrive 'x' has an id that is not a number");
  EXPECT_EQ(read("1", "plan", FieldValue::text("")).error(),
            "the redrive 1 has a plan that cannot be read");
  const FieldValue filter = FieldValue::table(arguments({{"new", FieldValue::text("1")}}));
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "the redrive 1 has a filter that cannot be read: 'new'",
                      read("1", "filter", filter).error());
}

}  // namespace
}  // namespace tarry::definition
