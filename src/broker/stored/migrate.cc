#include "broker/stored/migrate.h"

#include <absl/strings/str_join.h>

#include <algorithm>
#include <list>
#include <map>
#include <set>

#include "broker/stored/definition_codec.h"
#include "broker/stored/stored_ttls.h"
#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace migration {

using definition::Kind;
using definition::object_from;
using definition::value_of;
using Stored = std::pair<std::string, std::string>;  // a key and its value

/// It is a parameter of the vhost "". Every version erases such a parameter if it does not know it,
/// so the data is migrated again after an older version has run on it.
std::string mark_key() { return definition::parameter_key("tarry-migrated", "", "mark"); }

void log_change(const std::string& object, const std::string& change) {
  log_for("broker")->warn("migration: {} {}", object, change);
}

// -- The arguments of one queue

/// Versions 0.19 to 0.22 stored two arguments under other names.
void undo_spellings(FieldTable& arguments) {
  FieldValue* limit = arguments.find("x-delivery-limit");
  if (limit && limit->integer() == INT64_MAX && arguments.find("x-tarry-no-delivery-limit")) {
    *limit = FieldValue::int64(-1);
    arguments.erase("x-tarry-no-delivery-limit");
  }
  if (arguments.find(kRetryTypeArgument) || queue_type_of(arguments) == QueueType::stream) return;
  for (auto& [name, value] : arguments.entries) {
    if (name == "x-tarry-retry-type" && std::ranges::count(setting_table::kTypes, value.to_text()))
      name = kRetryTypeArgument;
  }
}

/// A version stored the arguments that it did not know, unchecked and without effect. Returns the
/// field that it added if it knew this one, or null.
const char* field_that_vouches_for(std::string_view argument) {
  if (argument == kRetryDelaysArgument) return "flow_arguments";
  const SettingKey* key = find_setting(kFlowRows, argument, &SettingKey::argument);
  if (!key) return nullptr;
  if (key < find_setting(kFlowRows, "job_due_by") || key > find_setting(kFlowRows, "job_window"))
    return "flow_arguments";
  return key < find_setting(kFlowRows, "job_id_by") ? "job_arguments" : "job_ids";
}

/// `table` is what the declaration was read from. Returns true if it must be stored again.
bool migrate_arguments(const std::string& vhost, const FieldTable& table, QueueDeclare& declare) {
  FieldTable& arguments = declare.arguments;
  const FieldTable stored = arguments;
  const std::string queue = queue_named(declare.name, vhost);
  undo_spellings(arguments);
  saturate_amounts(arguments);  // The first version read the type L as unsigned.
  if (!table.find("stream_source") && arguments.find(kStreamSource)) {
    arguments.erase(kStreamSource);
    log_change(queue, "loses x-stream-source, because only a queue that is created with it is fed");
  }
  std::vector<std::string> ignored;
  for (const auto& [name, value] : arguments.entries) {
    const char* field = field_that_vouches_for(name);
    if (field && !table.find(field)) ignored.push_back(name);
  }
  if (ignored.empty()) return arguments != stored;
  respell_arguments(arguments);
  const std::string names = absl::StrJoin(ignored, ", ");
  if (const auto checked = check_queue(vhost, declare, RetriesFrom::anywhere); !checked) {
    for (const std::string& name : ignored) arguments.erase(name);
    log_change(queue, "loses " + names + ", which had no effect, because a new queue would be " +
                          "refused them: " + checked.error().text);
  } else {
    log_change(queue, "now heeds " + names + ", which had no effect");
  }
  return true;
}

// -- Rules and policies

template <class Info>
struct Matching {
  Stored* stored;
  Info info;
  Pattern pattern;
  bool has_limited_queue = false;        // It matches a queue with a TTL or a length limit.
  bool has_queue_with_exchange = false;  // It matches one with x-dead-letter-exchange.
};
using Rule = Matching<RetryRuleInfo>;
using Policy = Matching<PolicyInfo>;

struct OfVhost {
  std::list<Rule> rules;
  std::list<Policy> policies, operator_policies;
  std::multimap<std::string, BindingSpec> bindings;  // of the exchanges with kExchangePrefix
  bool has_group_exceptions = false;
};

/// Before format 10, tarrymqctl kept a rule's dead-letter queue in a policy with the rule's
/// pattern, which named a fanout exchange in front of that queue.
constexpr std::string_view kPolicyPrefix = "tarry.rule.";            // and the rule's name
constexpr std::string_view kExchangePrefix = "tarry.dead-letters.";  // and the queue's name

bool has_limit(const FieldTable& table, const std::string& prefix) {
  return table.find(prefix + "message-ttl") || table.find(prefix + "max-length") ||
         table.find(prefix + "max-length-bytes");
}

/// Before 0.17, `protect` set no mark. It always stored `isolate_suspects`, even to turn that off,
/// and a rule that was written by hand has the priority 0 unless it says otherwise.
bool is_unmarked_protection(const RetryRuleInfo& rule) {
  return !rule.protects && rule.settings.has_first_delay() && !rule.settings.disables() &&
         rule.flow.find("isolate_suspects") &&
         (rule.name.starts_with(kProtectPrefix) ||
          (rule.apply_to == kWorkQueues && rule.priority < 0));
}

/// It also put a framework's kinds of jobs into `group_by`, which makes them take turns.
bool turn_groups_into_kinds(FlowValues& flow) {
  constexpr std::string_view kFrameworkKeys[] = {
      "type",         "header:task",       "json:actor_name",
      "routing-key",  "json:displayName",  "json:messageType.0",
      "json:pattern", "header:__TypeId__", "header:type"};
  const FieldValue* key = flow.find("group_by");
  if (!key || std::ranges::count(kFrameworkKeys, key->to_text()) == 0 || asks_for_groups(flow) ||
      !flow.find("breaker_failures"))
    return false;
  flow.set("breaker_by", FieldValue(*key));
  flow.erase("group_by");
  flow = *read_settings(kFlowRows, flow, &SettingKey::name);  // The stored order is the table's.
  return true;
}

class Migration {
 public:
  explicit Migration(std::vector<Stored>& all) : all_(all) {}

  DefinitionBatch run() && {
    visit_all(&Migration::read_rules);
    visit_all(&Migration::visit_destination);
    for (auto& [name, vhost] : vhosts_) {
      for (Rule& rule : vhost.rules) {
        take_dead_letter_queue(vhost, rule);
        if (is_unmarked_protection(rule.info)) mark_protection(vhost, rule);
      }
    }
    std::erase_if(all_, [](const Stored& one) { return one.first.empty(); });
    for (Stored& one : added_.puts) {
      all_.push_back(one);
      batch_.puts.push_back(std::move(one));
    }
    put_migration_mark(batch_);
    return std::move(batch_);
  }

 private:
  using Parts = std::vector<std::string>;

  /// It skips what cannot be decoded, for which the start is refused afterwards.
  void visit_all(void (Migration::*visit)(Stored&, Kind, const Parts&, const FieldTable&)) {
    for (Stored& one : all_) {
      if (const auto read = definition::decode(one.first, one.second))
        (this->*visit)(one, read->key.kind, read->key.parts, read->table);
    }
  }

  template <class T>
  void store(Stored& one, const T& object) {
    one.second = value_of(object);
    batch_.puts.push_back(one);
  }
  void erase(Stored& one) { batch_.erases.push_back(std::exchange(one.first, {})); }

  template <class Info>
  static Matching<Info> matching(Stored& one, const Parts& parts, const FieldTable& table) {
    auto info = object_from<Info>(parts, table);
    auto pattern = Pattern::compile(info.pattern, Pattern::Source::stored);
    return {&one, std::move(info), pattern ? std::move(*pattern) : Pattern()};
  }

  void read_rules(Stored& one, Kind kind, const Parts& parts, const FieldTable& table) {
    if (kind == Kind::retry_rule) {
      vhosts_[parts[0]].rules.push_back(matching<RetryRuleInfo>(one, parts, table));
    } else if (kind == Kind::policy || kind == Kind::operator_policy) {
      OfVhost& vhost = vhosts_[parts[0]];
      auto& list = kind == Kind::policy ? vhost.policies : vhost.operator_policies;
      check_policy_keys(list.emplace_back(matching<PolicyInfo>(one, parts, table)));
    } else if (kind == Kind::binding && parts[1].starts_with(kExchangePrefix)) {
      vhosts_[parts[0]].bindings.emplace(parts[1], object_from<BindingSpec>(parts, table));
    } else if (kind == Kind::group_exception) {
      vhosts_[parts[0]].has_group_exceptions = true;
    } else if (kind == Kind::parameter && parts[0] == StoredTtls::kComponent && parts[1].empty()) {
      with_ttls_.insert(parts[2]);
      if (parts[2] == "mark") erase(one);
    }
  }

  /// Before there were streams, a policy could have any value for their keys. Those must not begin
  /// to trim, and a policy that wins must go on winning, so a key without effect replaces them.
  void check_policy_keys(Policy& policy) {
    const std::string object = named("policy", policy.info.name, policy.info.vhost);
    if (policy.info.pattern.empty())
      log_change(object, "has an empty pattern, so it applies to every name");
    FieldTable& keys = policy.info.definition;
    const size_t removed = std::erase_if(keys.entries, [&](const auto& given) {
      const QueueArgument* row = find_policy_key(given.first, false);
      if (!row || !row->is_only_for_streams()) return false;
      if (row->values.include(given.second) && !given.second.to_text().ends_with('d')) return false;
      log_change(object, "loses " + given.first + ", whose value had no effect");
      return true;
    });
    if (keys.empty()) keys.set("queue-leader-locator", FieldValue::text("client-local"));
    if (removed > 0) store(*policy.stored, policy.info);
  }

  void visit_destination(Stored& one, Kind kind, const Parts& parts, const FieldTable& table) {
    if (kind == Kind::queue) {
      auto queue = object_from<definition::StoredQueue>(parts, table);
      if (migrate_arguments(parts[0], table, queue.declare)) store(one, queue);
      note_queue(vhosts_[parts[0]], queue);
    } else if (kind == Kind::trash) {
      auto trash = object_from<definition::StoredTrash>(parts, table);
      if (migrate_arguments(parts[0], table, trash.queue.declare)) store(one, trash);
    } else if (kind == Kind::exchange) {
      auto exchange = object_from<ExchangeDeclare>(parts, table);
      if (saturate_amounts(exchange.arguments)) store(one, exchange);
    }
  }

  void note_queue(OfVhost& vhost, const definition::StoredQueue& queue) {
    const QueueDeclare& declare = queue.declare;
    bool is_limited = has_limit(declare.arguments, "x-"), may_have_ttl_by_policy = false;
    for (auto* list : {&vhost.policies, &vhost.operator_policies}) {
      for (Policy& policy : *list) {
        if (!policy.pattern.matches(declare.name)) continue;
        if (declare.arguments.find("x-dead-letter-exchange")) policy.has_queue_with_exchange = true;
        if (has_limit(policy.info.definition, "")) is_limited = true;
        if (policy.info.definition.find("message-ttl")) may_have_ttl_by_policy = true;
      }
    }
    for (Rule& rule : vhost.rules) {
      if (is_limited && is_unmarked_protection(rule.info) && rule.pattern.matches(declare.name))
        rule.has_limited_queue = true;
    }
    // Before 0.22, a policy's TTL applied to the backlog too, as any TTL does that was 0 before.
    // Version 0.22 stored a mark once the policies had changed under it.
    if (may_have_ttl_by_policy && !with_ttls_.contains("mark") &&
        !with_ttls_.contains(std::to_string(queue.id.value)))
      StoredTtls::put(queue.id, {.ttl_ms = 0}, added_);
  }

  void take_dead_letter_queue(OfVhost& vhost, Rule& rule) {
    const std::string name = std::string(kPolicyPrefix) + rule.info.name;
    const auto policy = std::ranges::find_if(vhost.policies, [&](const Policy& one) {
      return one.info.name == name && one.info.pattern == rule.info.pattern;
    });
    if (policy == vhost.policies.end()) return;
    const FieldValue* value = policy->info.definition.find("dead-letter-exchange");
    const std::string exchange = value ? value->to_text() : "";
    if (!exchange.starts_with(kExchangePrefix)) return;
    const std::string queue = exchange.substr(kExchangePrefix.size());
    // The policy's exchange also served the rule's queues for which another policy wins.
    if (!rule.info.settings.dead_letter_queue) {
      rule.info.settings.dead_letter_queue = queue;
      store(*rule.stored, rule.info);
      log_change(named("retry rule", rule.info.name, rule.info.vhost),
                 "takes the dead-letter queue '" + queue + "' from the policy '" + name + "'");
    }
    const auto [first, end] = vhost.bindings.equal_range(exchange);
    const bool leads_further = std::any_of(first, end, [&](const auto& one) {
      return !one.second.destination_is_queue || one.second.destination != queue;
    });
    const bool hides_another = std::ranges::any_of(vhost.policies, [&](const Policy& other) {
      return other.info.priority <= policy->info.priority &&
             !other.info.name.starts_with(kPolicyPrefix);
    });
    // Its second key is the strategy at-least-once, which also holds for a queue's own exchange.
    const bool does_more = policy->info.definition.entries.size() > 2 || leads_further ||
                           hides_another || policy->has_queue_with_exchange;
    if (!does_more) erase(*policy->stored);
    log_change(named("policy", name, rule.info.vhost),
               does_more
                   ? "stays as an ordinary policy, because the rule cannot do all that it does"
                   : "is removed, because its rule does the same");
  }

  void mark_protection(const OfVhost& vhost, Rule& rule) {
    const std::string object = named("retry rule", rule.info.name, rule.info.vhost);
    if (rule.has_limited_queue && rule.info.settings.dead_letter_queue) {
      return log_change(object,
                        "stays as an ordinary rule, because its dead-letter queue takes what a TTL "
                        "or a length limit removes, and that of a rule from protect does not");
    }
    rule.info.protects = true;
    const bool has_kinds = !vhost.has_group_exceptions && turn_groups_into_kinds(rule.info.flow);
    store(*rule.stored, rule.info);
    log_change(object, std::string("is now a rule from protect, which covers every durable queue") +
                           (has_kinds ? ", and its group_by has become breaker_by" : ""));
  }

  std::vector<Stored>& all_;  // An erased one has an empty key until the end.
  DefinitionBatch batch_, added_;
  std::map<std::string, OfVhost> vhosts_;
  std::set<std::string> with_ttls_;  // the names of the parameters of StoredTtls
};

}  // namespace migration

DefinitionBatch migrate(std::vector<std::pair<std::string, std::string>>& definitions) {
  const auto mark =
      std::ranges::find(definitions, migration::mark_key(), &migration::Stored::first);
  if (mark == definitions.end()) return migration::Migration(definitions).run();
  definitions.erase(mark);
  return {};
}

void put_migration_mark(DefinitionBatch& batch) {
  batch.puts.emplace_back(migration::mark_key(),
                          definition::value_of(ParameterInfo{"", "", "", "1"}));
}

}  // namespace tarry
