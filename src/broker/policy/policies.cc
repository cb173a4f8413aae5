#include "broker/policy/policies.h"

#include <array>

#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/broker/policy_keys.h"
#include "tarrymq/retry/policy.h"
#include "tarrymq/runtime/edit_distance.h"

namespace tarry {
namespace {

enum class KeyKind : uint8_t { number, text, overflow, strategy, queue_mode };

struct KeyRule {
  std::string_view name;
  KeyKind kind;
  int64_t min;
  bool for_operators;
  bool has_effect = true;
  int64_t max = INT64_MAX;
};

constexpr std::array kKeys = {
    KeyRule{"message-ttl", KeyKind::number, 0, true},
    KeyRule{"expires", KeyKind::number, 1, true},
    KeyRule{"max-length", KeyKind::number, 0, true},
    KeyRule{"max-length-bytes", KeyKind::number, 0, true},
    KeyRule{"delivery-limit", KeyKind::number, -1, true},  // -1: says nothing, as in RabbitMQ
    KeyRule{"overflow", KeyKind::overflow, 0, true},
    KeyRule{"consumer-timeout", KeyKind::number, 0, false},
    KeyRule{"dead-letter-exchange", KeyKind::text, 0, false},
    KeyRule{"dead-letter-routing-key", KeyKind::text, 0, false},
    KeyRule{"dead-letter-strategy", KeyKind::strategy, 0, false},
    KeyRule{"alternate-exchange", KeyKind::text, 0, false},
    // RabbitMQ 4.2 also accepts these keys, which are about queue files, clusters and streams.
    KeyRule{"queue-mode", KeyKind::queue_mode, 0, false, false},
    KeyRule{"queue-version", KeyKind::number, 1, true, false, 2},
    KeyRule{"max-in-memory-length", KeyKind::number, 0, true, false},
    KeyRule{"max-in-memory-bytes", KeyKind::number, 0, true, false},
    KeyRule{"queue-leader-locator", KeyKind::text, 0, false, false},
    KeyRule{"queue-master-locator", KeyKind::text, 0, true, false},
    KeyRule{"target-group-size", KeyKind::number, 1, true, false},
    KeyRule{"initial-cluster-size", KeyKind::number, 0, false, false},
    KeyRule{"max-age", KeyKind::text, 0, false, false},
    KeyRule{"stream-max-segment-size-bytes", KeyKind::number, 0, false, false},
    KeyRule{"stream-filter-size-bytes", KeyKind::number, 16, false, false, 255},
};
constexpr std::array kApplyTo = {"all",           "queues", "exchanges", "classic_queues",
                                 "quorum_queues", "streams"};
constexpr std::string_view kRetryPrefix = "delayed-retry-";

const KeyRule* find_key(std::string_view name, bool operator_policy) {
  for (const KeyRule& rule : kKeys) {
    if (rule.name == name && (rule.for_operators || !operator_policy)) return &rule;
  }
  return nullptr;
}

std::string hint_at_nearest_key(std::string_view key, bool operator_policy) {
  constexpr size_t kMistakesMax = 2;
  if (key.starts_with("x-")) key.remove_prefix(2);  // The argument's name is an easy mistake.
  for (const KeyRule& rule : kKeys) {
    if ((rule.for_operators || !operator_policy) && key.size() <= rule.name.size() + kMistakesMax &&
        edit_distance(key, rule.name) <= kMistakesMax)
      return "; did you mean " + std::string(rule.name) + "?";
  }
  return "";
}

std::optional<std::string> complaint_about(std::string_view key, const FieldValue& value,
                                           bool operator_policy) {
  std::string name(key);
  if (key.starts_with(kRetryPrefix)) {
    return name +
           " is a queue argument and cannot be set by a policy; use a retry rule (PUT "
           "/api/retry-rules/{vhost}/{name}), or for one queue the retry override (PUT "
           "/api/queues/{vhost}/{queue}/retry)";
  }
  const KeyRule* rule = find_key(key, operator_policy);
  if (!rule) {
    return name + " is not a recognised " + (operator_policy ? "operator policy" : "policy") +
           " setting" + hint_at_nearest_key(key, operator_policy);
  }
  if (rule->kind == KeyKind::number) {
    auto number = value.integer();
    if (number && *number >= rule->min && *number <= rule->max) return std::nullopt;
    return name + ": expected an integer of at least " + std::to_string(rule->min) +
           (rule->max == INT64_MAX ? "" : " and at most " + std::to_string(rule->max)) + ", got " +
           (value.text() ? "the string '" + *value.text() + "'" : value.to_text());
  }
  const std::string* text = value.text();
  if (!text) return name + ": expected a string, got " + value.to_text();
  if (rule->kind == KeyKind::overflow && *text != "drop-head" && *text != "reject-publish" &&
      *text != "reject-publish-dlx") {
    return name + ": expected drop-head, reject-publish or reject-publish-dlx, got '" + *text + "'";
  }
  if (rule->kind == KeyKind::strategy && *text != "at-most-once" && *text != "at-least-once") {
    return name + ": expected at-most-once or at-least-once, got '" + *text + "'";
  }
  if (rule->kind == KeyKind::queue_mode && *text != "default" && *text != "lazy")
    return name + ": expected default or lazy, got '" + *text + "'";
  return std::nullopt;
}

bool applies(std::string_view to, PolicyTarget target) {
  if (to == "all") return true;
  if (target == PolicyTarget::exchange) return to == "exchanges";
  if (to == "queues") return true;
  return to == (target == PolicyTarget::quorum_queue ? "quorum_queues" : "classic_queues");
}

void lower(std::optional<uint64_t>& setting, const FieldTable& definition, std::string_view key) {
  const FieldValue* value = definition.find(key);
  if (!value) return;
  auto number = value->integer();
  if (!number || *number < 0) return;
  if (!setting || static_cast<uint64_t>(*number) < *setting)
    setting = static_cast<uint64_t>(*number);
}

void fill(std::optional<std::string>& setting, const FieldTable& definition, std::string_view key) {
  if (setting) return;
  const FieldValue* value = definition.find(key);
  if (value && value->text()) setting = *value->text();
}

Overflow overflow_of(const std::string& word) {
  if (word == "reject-publish") return Overflow::reject_publish;
  if (word == "reject-publish-dlx") return Overflow::reject_publish_dlx;
  return Overflow::drop_head;
}

}  // namespace

Result<SharedPolicy, PeerError> check_policy(PolicyInfo info, bool operator_policy) {
  auto pattern = Pattern::compile(info.pattern);
  if (!pattern) return bad_request("pattern: " + pattern.error());
  bool known = false;
  for (std::string_view to : kApplyTo) known = known || to == info.apply_to;
  if (!known) {
    return bad_request(
        "apply-to: expected all, queues, exchanges, classic_queues, quorum_queues or streams, got "
        "'" +
        info.apply_to + "'");
  }
  if (operator_policy && info.apply_to == "exchanges") {
    return bad_request("apply-to: an operator policy applies only to queues, got 'exchanges'");
  }
  if (info.definition.empty())
    return bad_request("definition: expected at least one setting, got none");
  for (const auto& [key, value] : info.definition.entries) {
    if (auto complaint = complaint_about(key, value, operator_policy))
      return bad_request(*complaint);
  }
  return std::make_shared<const Policy>(Policy{std::move(info), *pattern, pattern->clues()});
}

std::vector<RemovedKey> remove_unknown_keys(PolicyInfo& info, bool operator_policy) {
  std::vector<RemovedKey> removed;
  for (const auto& [key, value] : info.definition.entries) {
    // A bad value of a key without effect is no reason to lose the rest of the policy.
    const KeyRule* rule = find_key(key, operator_policy);
    if (rule && rule->has_effect) continue;
    if (auto complaint = complaint_about(key, value, operator_policy))
      removed.push_back({key, std::move(*complaint)});
  }
  for (const RemovedKey& one : removed) info.definition.erase(one.key);
  return removed;
}

std::vector<std::string> policy_keys_without_effect(const FieldTable& definition) {
  std::vector<std::string> keys;
  for (const auto& [key, value] : definition.entries) {
    const KeyRule* rule = find_key(key, false);
    if (rule && !rule->has_effect) keys.push_back(key);
  }
  return keys;
}

const Policy* ruling_policy(const PolicySet& policies, std::string_view name, PolicyTarget target) {
  const auto fits = [target](const Policy& policy) {
    return applies(policy.info.apply_to, target);
  };
  return policies.winner(name, fits).get();
}

FieldTable merge_definitions(const Policy* policy, const Policy* operator_policy) {
  FieldTable merged = policy ? policy->info.definition : FieldTable();
  if (!operator_policy) return merged;
  for (const auto& [key, value] : operator_policy->info.definition.entries) {
    const FieldValue* mine = merged.find(key);
    auto theirs = value.integer();
    // A delivery-limit of -1 on either side leaves the other side's limit in force.
    const bool mine_is_lower = mine && theirs && mine->integer() && *mine->integer() >= 0 &&
                               (*theirs < 0 || *mine->integer() <= *theirs);
    if (!mine_is_lower) merged.set(key, value);
  }
  return merged;
}

QueueSettings effective_settings(const QueueSettings& declared, bool overflow_declared,
                                 const FieldTable& definition) {
  QueueSettings out = declared;
  lower(out.message_ttl_ms, definition, "message-ttl");
  lower(out.expires_ms, definition, "expires");
  lower(out.max_length, definition, "max-length");
  lower(out.max_length_bytes, definition, "max-length-bytes");
  lower(out.delivery_limit, definition, "delivery-limit");
  lower(out.consumer_timeout_ms, definition, "consumer-timeout");
  fill(out.dead_letter_exchange, definition, "dead-letter-exchange");
  if (out.dead_letter_exchange)
    out.dead_letter_exchange = without_line_ends(*out.dead_letter_exchange);
  fill(out.dead_letter_routing_key, definition, "dead-letter-routing-key");
  const FieldValue* overflow = overflow_declared ? nullptr : definition.find("overflow");
  if (overflow && overflow->text()) out.overflow = overflow_of(*overflow->text());
  if (!out.delivery_limit && out.retry_enabled) out.delivery_limit = kDefaultDeliveryLimit;
  return out;
}

}  // namespace tarry
