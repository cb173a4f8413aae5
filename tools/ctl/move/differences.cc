// Finds the settings with which a queue would lose messages here that it keeps on the old broker.
#include <algorithm>

#include "ctl/move/move.h"
#include "tarrymq/broker/backtracking_regex.h"

namespace ctl {
namespace {

constexpr const char* kInForce = "effective_policy_definition";

void erase_key(Json& queue, const char* table, const char* key) {
  if (queue.contains(table) && queue[table].is_object()) queue[table].erase(key);
}

/// Returns a queue of the old broker without the settings that it lists but does not heed.
Json as_heeded(Json queue, const Json& overview) {
  if (at_path(overview, "product_name") == "TarryMQ") return queue;
  const bool is_lavinmq = overview.contains("lavinmq_version");
  const bool is_quorum = at_path(queue, "type") == "quorum";
  if ((is_lavinmq || is_quorum) && has_path(queue, std::string(kInForce) + ".overflow"))
    erase_key(queue, "arguments", "x-overflow");
  if (is_lavinmq || is_quorum) return queue;
  for (const std::string key : {"delivery-limit", "dead-letter-strategy"}) {
    erase_key(queue, "arguments", ("x-" + key).c_str());
    erase_key(queue, kInForce, key.c_str());
  }
  return queue;
}

/// Returns null if there is no limit. A retry rule's "no limit" is a very large number.
Json limit_of(const Json& queue, const std::string& key) {
  constexpr int64_t kEndlessAttempts = 1'000'000'000;
  const bool of_attempts = key == "delivery-limit";
  Json limit = of_attempts ? at_path(queue, "delivery_limit") : Json();
  if (limit.is_null()) limit = setting_of(queue, key);
  return limit.is_number() && limit >= 0 && (!of_attempts || limit < kEndlessAttempts) ? limit
                                                                                       : Json();
}

/// Returns the exchange and the key, or two nulls.
std::pair<Json, Json> dead_letter_route(const Json& queue) {
  const Json exchange = setting_of(queue, "dead-letter-exchange");
  if (exchange.is_string()) return {exchange, setting_of(queue, "dead-letter-routing-key")};
  const Json by_rule = at_path(queue, "dead_letter_queue");
  return {by_rule.is_null() ? Json() : Json(""), by_rule};
}

std::string change_text(const std::string& key, const Json& from, const Json& to) {
  const auto shown = [](const Json& value) { return value.is_null() ? "none" : json_line(value); };
  return key + " would be " + shown(to) + " instead of " + shown(from);
}

/// Returns how a new policy shortens a stream, or "". A policy overrules a stream's arguments.
std::string stream_losses(const Json& before, const Json& after) {
  const auto amount = [](const Json& limit) {
    if (limit.is_number()) return limit.get<uint64_t>();
    return tarry::parse_duration_ms(cell(limit), {0, 0, tarry::kAgeMsMax, true})
        .value_or(UINT64_MAX);
  };
  for (const std::string key : {"max-age", "max-length-bytes"}) {
    const auto limit = [&key](const Json& stream) {
      const std::string of_policy = kInForce + ("." + key);
      return at_path(stream, has_path(stream, of_policy) ? of_policy : "arguments.x-" + key);
    };
    const Json from = limit(before), to = limit(after);
    if (amount(to) < amount(from)) return change_text(key, from, to);
  }
  return "";
}

/// Returns how a queue that is like `after` can lose messages that one like `before` keeps, or "".
std::string losses(const Json& before, const Json& after) {
  std::string all;
  const auto add = [&all](const std::string& key, const Json& from, const Json& to) {
    all += (all.empty() ? "" : ", ") + change_text(key, from, to);
  };
  const auto add_if = [&](bool loses, const char* field) {
    if (loses && at_path(before, field) != at_path(after, field))
      add(field, at_path(before, field), at_path(after, field));
  };
  const bool is_stream = at_path(before, "type") == "stream";
  add_if(at_path(before, "durable") == true, "durable");
  add_if(at_path(after, "auto_delete") == true, "auto_delete");
  add_if(at_path(after, "exclusive") == true, "exclusive");
  // Only these types store a transient message, and a stream does not give it up.
  add_if(is_stream || at_path(before, "type") == "quorum" || at_path(after, "type") == "stream",
         "type");
  const auto add_if_lower = [&](const char* key) {
    const Json from = limit_of(before, key), to = limit_of(after, key);
    if (to.is_number() && (from.is_null() || to < from)) add(key, from, to);
  };
  add_if_lower("max-length-bytes");
  if (is_stream) {
    const Json age = setting_of(after, "max-age");
    if (!age.is_null() && setting_of(before, "max-age").is_null()) add("max-age", {}, age);
    return all;
  }
  for (const char* key : {"message-ttl", "expires", "max-length"}) add_if_lower(key);
  const auto [exchange, key] = dead_letter_route(before);
  const auto [next_exchange, next_key] = dead_letter_route(after);
  // Retries end at a limit on every broker, and whoever adds them here adds a place for the rest.
  const bool retries_by_default = !setting_of(before, "delayed-retry-min").is_null() &&
                                  limit_of(before, "delivery-limit").is_null();
  if (!retries_by_default && (at_path(after, "retry_enabled") != true || next_exchange.is_null()))
    add_if_lower("delivery-limit");
  const auto add_if_changed = [&](const char* name, const char* safe) {
    const Json from = setting_of(before, name), to = setting_of(after, name);
    if (cell(from).starts_with(safe) && !cell(to).starts_with(safe)) add(name, from, to);
  };
  if (!limit_of(after, "max-length").is_null() || !limit_of(after, "max-length-bytes").is_null())
    add_if_changed("overflow", "reject-publish");
  if (exchange.is_null()) return all;
  if (exchange != next_exchange)
    add("dead-letter-exchange", exchange, next_exchange);
  else if (key != next_key)
    add("dead-letter-routing-key", key, next_key);
  if (at_path(after, "dead_letter_queue").is_null())
    add_if_changed("dead-letter-strategy", "at-least-once");
  return all;
}

bool is_shared(const Json& there) {
  return at_path(there, "exclusive") != true && at_path(there, "auto_delete") != true &&
         at_path(there, "internal") != true;
}

bool is_comparable(const Json& there) { return there.contains("messages") && is_shared(there); }

bool outranks(const Json& policy, const Json& other) {
  const auto rank = [](const Json& one) {
    return std::pair(-one.value("priority", int64_t{0}), text_at(one, "name"));
  };
  return other.is_null() || rank(policy) < rank(other);
}

bool is_for_type(const Json& policy, const std::string& type) {
  const std::string to = text_at(policy, "apply-to");
  if (to != "all" && to != "queues" && to != (type == "stream" ? "streams" : type + "_queues"))
    return false;
  if (type != "stream") return true;
  // A stream skips a policy that has a key for other queues.
  Json keys = at_path(policy, "definition");
  if (!keys.is_object() || keys.contains("max-age")) return true;
  for (const char* key :
       {"max-length-bytes", "stream-max-segment-size-bytes", "stream-filter-size-bytes",
        "consumer-timeout", "alternate-exchange", "queue-leader-locator", "initial-cluster-size"})
    keys.erase(key);
  return keys.empty();
}

class PolicyList {
 public:
  /// It leaves out a pattern that PCRE2 does not understand. The comparison after the import
  /// makes up for that.
  explicit PolicyList(const Json& policies) {
    for (const Json& policy : policies) {
      if (is_of_move(text_at(policy, "name"))) continue;
      const std::string text = text_at(policy, "pattern");
      if (auto pattern = Regex::compile(text, {.utf8 = tarry::mentions_unicode(text)}))
        by_vhost_[text_at(policy, "vhost")].emplace_back(std::move(*pattern), policy);
    }
  }

  /// Returns the strongest policy that fits the queue, or null.
  Json winner(const Json& queue) {
    const std::string name = text_at(queue, "name"), type = text_at(queue, "type");
    Json best;
    for (const auto& [pattern, policy] : by_vhost_[text_at(queue, "vhost")]) {
      if (is_for_type(policy, type) && outranks(policy, best) &&
          pattern.match(name) == Regex::Match::yes)
        best = policy;
    }
    return best;
  }

 private:
  using Regex = tarry::BacktrackingRegex;
  std::map<std::string, std::vector<std::pair<Regex, Json>>> by_vhost_;
};

/// Returns the queue as it is under these keys of a policy and this operator policy.
Json under(Json queue, Json keys, const Json& operator_policy) {
  if (!keys.is_object()) keys = Json::object();
  const Json limits = at_path(operator_policy, "definition");
  for (const auto& [key, value] : limits.items()) {
    const Json own = at_path(keys, key);
    if (!own.is_number() || own < 0 || (value >= 0 && value < own)) keys[key] = value;
  }
  queue[kInForce] = std::move(keys);
  if (at_path(queue, "retry_enabled") != true) queue.erase("delivery_limit");
  return queue;
}

/// RabbitMQ exports them as parameters.
Json operator_policies_in(const Json& copy) {
  Json all = at_path(copy, "operator_policies");
  for (Json policy : at_path(copy, "parameters")) {
    const Json value = at_path(policy, "value");
    if (at_path(policy, "component") != "operator_policy" || !value.is_object()) continue;
    policy["apply-to"] = "queues";
    policy.update(value);
    all.push_back(policy);
  }
  return all;
}

}  // namespace

bool lacks_figures(const Queues& there) {
  return std::ranges::any_of(there, [](const auto& one) {
    return is_shared(one.second) &&
           !(one.second.contains("messages") && one.second.contains(kInForce));
  });
}

Differences differences(const BothSides& queues, const std::set<QueuePlace>& exchanges) {
  Differences found;
  for (const auto& [place, there] : queues.there) {
    const auto here = queues.here.find(place);
    if (here == queues.here.end() || !is_comparable(there)) continue;
    std::string how = losses(as_heeded(there, queues.overview), here->second);
    const Json exchange = setting_of(there, "dead-letter-exchange");
    if (how.empty() && exchange.is_string() && exchanges.contains({place.first, exchange}))
      how = "its dead-letter exchange " + json_line(exchange) + " does not exist here";
    if (!how.empty()) found[place] = how;
  }
  return found;
}

Differences expected_differences(const BothSides& queues, const Json& copy, Client& here) {
  PolicyList own(here.get(path("policies"))), operators(here.get(path("operator-policies")));
  std::map<QueuePlace, Json> copied;
  for (const Json& policy : at_path(copy, "policies")) copied[place_of(policy)] = policy;
  Differences found;
  for (const auto& [place, listed] : queues.there) {
    if (!is_comparable(listed) || at_path(listed, "type") == "stream") continue;
    const auto present = queues.here.find(place);
    const Json old = as_heeded(listed, queues.overview);
    Json queue = present == queues.here.end() ? listed : present->second;
    // The rules of another TarryMQ come along.
    for (const char* field : {"dead_letter_queue", "delivery_limit", "retry_enabled"}) {
      if (!at_path(old, field).is_null() && old.contains("retry_enabled") &&
          at_path(queue, "retry_enabled") != true)
        queue[field] = old.at(field);
    }
    const Json policy = own.winner(queue);
    const auto brought = copied.find({place.first, text_at(old, "policy")});
    const bool stays =
        policy.is_null() || (brought != copied.end() && outranks(brought->second, policy));
    const Json keys = stays ? at_path(old, kInForce) : at_path(policy, "definition");
    const std::string how = losses(old, under(queue, keys, operators.winner(queue)));
    if (!how.empty()) found[place] = how;
  }
  return found;
}

Differences endangered_queues(const BothSides& queues, const Json& copy, Client& here) {
  PolicyList own(here.get(path("policies"))), operators(here.get(path("operator-policies")));
  const Json policies = at_path(copy, "policies");
  PolicyList coming(policies), coming_operators(operator_policies_in(copy));
  Differences found;
  for (const auto& [place, queue] : queues.here) {
    if (messages_in(queue) == 0) continue;
    const auto add = [&found, &before = queue](const char* kind, const Json& cause,
                                               const Json& after) {
      const std::string how = at_path(before, "type") == "stream" ? stream_losses(before, after)
                                                                  : losses(before, after);
      if (how.empty()) return;
      found[place_of(before)] = std::string("it has messages here, and with the old broker's ") +
                                kind + " '" + text_at(cause, "name") + "' " + how;
    };
    const Json limits = operators.winner(queue);
    Json policy = coming.winner(queue);
    // The old broker may skip a policy because of its keys, and the import then does the same.
    const auto old = queues.there.find(place);
    if (old != queues.there.end() && at_path(old->second, "type") == at_path(queue, "type")) {
      const QueuePlace heeded{place.first, text_at(old->second, "policy")};
      if (heeded.second.empty()) policy = Json();
      for (const Json& one : policies) {
        if (place_of(one) == heeded) policy = one;
      }
    }
    if (!policy.is_null() && outranks(policy, own.winner(queue)))
      add("policy", policy, under(queue, at_path(policy, "definition"), limits));
    if (const Json next = coming_operators.winner(queue); !next.is_null() && outranks(next, limits))
      add("operator policy", next, under(queue, at_path(queue, kInForce), next));
  }
  return found;
}

}  // namespace ctl
