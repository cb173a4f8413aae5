#include "ctl/failures/dead_letter_setup.h"

#include <algorithm>
#include <map>
#include <set>

namespace ctl {
namespace {

constexpr std::string_view kSetupPolicyPrefix = "tarry.rule.";
// A routing key in the policy would also apply to queues that declare a dead-letter exchange of
// their own, and misroute their letters. An exchange for each dead-letter queue needs none.
constexpr std::string_view kSetupExchangePrefix = "tarry.dead-letters.";
// These policies rank among themselves as their rules do, and below those that people write.
constexpr int64_t kSetupPriority = -1'000'000;

std::string exchange_before(const std::string& queue) {
  return std::string(kSetupExchangePrefix) + queue;
}

Json dead_letter_keys(const std::string& queue) {
  return {{"dead-letter-exchange", exchange_before(queue)},
          {"dead-letter-strategy", "at-least-once"}};
}

/// Returns a pattern that matches what `pattern` matches, except `name`.
std::string pattern_without(const std::string& name, std::string pattern) {
  std::string start;
  while (pattern.starts_with("(*") && pattern.find(')') != std::string::npos) {
    const size_t size = pattern.find(')') + 1;  // An option such as (*UTF8) has to stay in front.
    start += pattern.substr(0, size);
    pattern.erase(0, size);
  }
  return start + "^(?!" + literal_pattern(name) + "$).*?(?:" + pattern + ")";
}

bool preview_matches(const Json& preview, const std::string& queue) {
  for (const char* list : {"queue_names", "overruled", "skipped"}) {
    for (const Json& entry : preview.at(list)) {
      if ((entry.is_object() ? entry.at("queue") : entry) == queue) return true;
    }
  }
  return false;
}

/// Returns words such as "4 queues ('a', 'b', 'c', ...)".
std::string some_names(const std::vector<std::string>& names, const std::string& noun) {
  constexpr size_t kShown = 3;
  std::string list;
  for (size_t i = 0; i < std::min(names.size(), kShown); ++i)
    list += (i == 0 ? "'" : ", '") + names[i] + "'";
  if (names.size() == 1) return noun + " " + list;
  return counted(names.size(), noun) + " (" + list + (names.size() > kShown ? ", ...)" : ")");
}

}  // namespace

DeadLetterSetup::DeadLetterSetup(Session& session, std::string vhost, std::string rule)
    : session_(session),
      vhost_(std::move(vhost)),
      rule_(std::move(rule)),
      policy_(std::string(kSetupPolicyPrefix) + rule_) {}

std::string DeadLetterSetup::present_queue() const {
  const std::string exchange = text_at(session_.client().try_get(path("policies", vhost_, policy_)),
                                       "definition.dead-letter-exchange");
  return exchange.starts_with(kSetupExchangePrefix) ? exchange.substr(kSetupExchangePrefix.size())
                                                    : "";
}

Json DeadLetterSetup::preview(Json body) const {
  body["dry_run"] = true;
  return session_.client().send("PUT", path("retry-rules", vhost_, rule_), body);
}

void DeadLetterSetup::check_other_policies(const std::string& queue, const Json& covered,
                                           int64_t priority) const {
  std::map<std::string, Json> policies;
  for (const Json& one : session_.client().get(path("policies", vhost_))) {
    if (one.at("name") != policy_ && one.at("apply-to") != "exchanges")
      policies[one.at("name")] = one;
  }
  std::set<std::string> names = covered;
  names.erase(queue);
  std::map<std::string, std::vector<std::string>> ruled_by;
  std::vector<std::string> declaring;
  for (const Json& one :
       session_.client().get(path("queues", vhost_), {{"columns", "name,policy,arguments"}})) {
    if (!names.contains(one.at("name"))) continue;
    if (has_path(one, "arguments.x-dead-letter-exchange"))
      declaring.push_back(one.at("name"));
    else
      ruled_by[text_at(one, "policy")].push_back(one.at("name"));
  }
  std::vector<std::string> warnings;
  if (!declaring.empty()) {
    warnings.push_back("the dead-letter exchange in the arguments of " +
                       some_names(declaring, "queue") + " takes precedence");
  }
  for (const auto& [name, other] : policies) {
    const int64_t rank = other.at("priority");
    const bool wins = rank > priority || (rank == priority && name < policy_);
    const bool has_exchange = has_path(other, "definition.dead-letter-exchange");
    const Json& definition = other.at("definition");
    const auto ruled = ruled_by.find(name);
    if (!wins && name.starts_with(kSetupPolicyPrefix)) continue;
    if (ruled == ruled_by.end()) {
      if (wins && has_exchange) continue;
      warnings.push_back("a later queue that also matches policy '" + name + "' (" +
                         text_at(other, "pattern") + ") gets " +
                         (wins ? "no dead-letter exchange" : "none of that policy's keys"));
      continue;
    }
    const std::string applies =
        "policy '" + name + "' applies to " + some_names(ruled->second, "queue");
    const std::string exchange = text_at(definition, "dead-letter-exchange");
    const bool same_target = exchange.empty()
                                 ? text_at(definition, "dead-letter-routing-key") == queue
                                 : exchange == exchange_before(queue);
    // The option would take keys away, leave a queue to drop messages, or have no effect at all.
    if (!wins || !has_exchange || (!same_target && ruled->second.size() == names.size())) {
      throw Failure{kExitRefused,
                    applies + ", and a queue has only one policy, so nothing was changed. " +
                        (wins ? "Add " + dead_letter_keys(queue).dump() + " to that policy"
                              : "Raise its priority") +
                        ", and repeat this command."};
    }
    Json with_keys = definition;
    with_keys.update(dead_letter_keys(queue));
    if (with_keys != definition)
      warnings.push_back(applies + ", whose dead letters follow it instead: " + definition.dump());
  }
  for (const std::string& warning : warnings) session_.say("tarrymqctl: warning: " + warning);
}

void DeadLetterSetup::apply(const std::string& queue, Json& body, bool dry_run) const {
  Client& client = session_.client();
  Json covers = preview(body);  // This also checks the rule and the user's tag.
  const std::string at = path("queues", vhost_, queue);
  const Json found = client.try_get(at, {{"columns", "durable,auto_delete,exclusive"}});
  if (found.is_object() && (!found.value("durable", false) || found.value("auto_delete", false) ||
                            found.value("exclusive", false))) {
    throw Failure{kExitRefused, "queue '" + queue +
                                    "' is transient, exclusive or auto-delete, so it would lose "
                                    "dead letters; name a durable queue or a new one"};
  }
  const int64_t priority = std::max<int64_t>(
      INT32_MIN,
      kSetupPriority + std::min(body.at("priority").get<int64_t>(), -kSetupPriority - 1));
  check_other_policies(queue, covers.at("queue_names"), priority);
  if (!dry_run) {
    if (found.is_null()) {
      client.send("PUT", at, {{"durable", true}});
      covers = preview(body);
    }
    const std::string exchange = exchange_before(queue);
    client.send("PUT", path("exchanges", vhost_, exchange),
                {{"type", "fanout"}, {"durable", true}});
    client.send("POST", path("bindings", vhost_, "e", exchange, "q", queue), Json::object());
  }
  if (preview_matches(covers, queue)) body["pattern"] = pattern_without(queue, body.at("pattern"));
  if (dry_run) return;
  // The policy comes before the rule, because a message may be over the new limit already.
  client.send("PUT", path("policies", vhost_, policy_),
              {{"pattern", body.at("pattern")},
               {"apply-to", "queues"},
               {"priority", priority},
               {"definition", dead_letter_keys(queue)}});
}

void warn_of_defeated_setups(Session& session, const std::string& vhost) {
  for (const Json& policy :
       session.client().try_get(path("policies", vhost), {{"columns", "name"}})) {
    const std::string name = text_at(policy, "name");
    if (!name.starts_with(kSetupPolicyPrefix)) continue;
    const std::string rule = name.substr(kSetupPolicyPrefix.size());
    const uint64_t dropping = number_at(session.client().try_get(path("retry-rules", vhost, rule)),
                                        "without_dead_letter_exchange");
    if (dropping == 0) continue;
    session.say("tarrymqctl: warning: retry rule '" + rule + "' now drops the messages of " +
                counted(dropping, "queue") +
                " at the limit, because a queue has only one policy; " +
                "copy the keys of policy '" + name + "' into yours");
  }
}

}  // namespace ctl
