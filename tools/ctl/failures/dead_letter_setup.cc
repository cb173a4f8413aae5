#include "ctl/failures/dead_letter_setup.h"

#include <algorithm>

#include "tarrymq/runtime/rule_policy.h"

namespace ctl {
namespace {

// These policies rank among themselves as their rules do, and below those that people write.
constexpr int64_t kSetupPriority = -1'000'000;

std::string exchange_before(const std::string& queue) {
  return std::string(tarry::kRuleExchangePrefix) + queue;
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

}  // namespace

DeadLetterSetup::DeadLetterSetup(Session& session, std::string vhost, std::string rule)
    : session_(session),
      vhost_(std::move(vhost)),
      rule_(std::move(rule)),
      policy_(std::string(tarry::kRulePolicyPrefix) + rule_) {}

std::string DeadLetterSetup::present_queue() const {
  const std::string exchange = text_at(session_.client().try_get(path("policies", vhost_, policy_)),
                                       "definition.dead-letter-exchange");
  return exchange.starts_with(tarry::kRuleExchangePrefix)
             ? exchange.substr(tarry::kRuleExchangePrefix.size())
             : "";
}

Json DeadLetterSetup::preview(Json body) const {
  body["dry_run"] = true;
  return session_.client().send("PUT", path("retry-rules", vhost_, rule_), body);
}

bool DeadLetterSetup::is_needed(const Json& body) const {
  Client& client = session_.client();
  const std::string queue = body.at("dead_letter_queue");
  if (present_queue() == queue &&
      client.try_get(path("exchanges", vhost_, exchange_before(queue), "bindings", "source"))
              .size() > 1)
    return true;
  try {
    preview(body);
    return false;
  } catch (const Failure& refusal) {
    if (!refusal.line.ends_with("finish-upgrade") &&
        !refusal.line.starts_with("unknown key 'dead_letter_queue'"))
      throw;
  }
  session_.warn(
      "the broker cannot store a rule's dead-letter queue until its upgrade is finished, so policy "
      "'" +
      policy_ + "' stands in; an older version ignores it for a queue with another policy");
  return true;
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

}  // namespace ctl
