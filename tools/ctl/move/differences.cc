#include "ctl/move/differences.h"

#include <algorithm>

#include "ctl/terminal.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

constexpr const char* kInForce = "effective_policy_definition";
constexpr const char* kStoresEveryMessage = "stores_every_message";  // No broker lists it.

void erase_key(Json& queue, const char* table, const char* key) {
  if (queue.contains(table) && queue[table].is_object()) queue[table].erase(key);
}

/// Adds what LavinMQ does without being asked. The import makes the same exception for its version.
void add_habits_of_lavinmq(Json& queue, const std::string& version) {
  if (at_path(queue, "arguments.x-queue-type") == "stream") queue["type"] = "stream";
  queue[kStoresEveryMessage] = at_path(queue, "durable") == true;
  if (setting_of(queue, "delivery-limit").is_null() && !version.starts_with("2.11.0-rc"))
    queue["delivery_limit"] = "unlimited";
}

/// Returns a queue of the old broker with the settings that it heeds, which it may list otherwise.
Json as_heeded(Json queue, const Json& overview) {
  if (at_path(overview, "product_name") == "TarryMQ") return queue;
  const bool is_lavinmq = overview.contains("lavinmq_version");
  const bool is_quorum = at_path(queue, "type") == "quorum";
  if ((is_lavinmq || is_quorum) && has_path(queue, std::string(kInForce) + ".overflow"))
    erase_key(queue, "arguments", "x-overflow");
  if (is_lavinmq) add_habits_of_lavinmq(queue, text_at(overview, "lavinmq_version"));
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

/// Returns how a queue that is like `after` can lose messages that one like `before` keeps, or "".
std::string losses(const Json& before, const Json& after) {
  std::string all;
  const auto add = [&all](const std::string& key, const Json& from, const Json& to) {
    tarry::add_listed(all, change_text(key, from, to));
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
  if (at_path(before, kStoresEveryMessage) == true && at_path(after, "type") == "classic" &&
      at_path(after, "keeps_jobs") != true) {
    tarry::add_listed(all, "a restart would lose its messages without delivery_mode 2");
  }
  for (const char* key : {"message-ttl", "expires", "max-length"}) add_if_lower(key);
  const auto [exchange, key] = dead_letter_route(before);
  const auto [next_exchange, next_key] = dead_letter_route(after);
  // Unless a broker says otherwise, retries end at a limit like ours. Whoever adds them here
  // together with a place for the rest loses nothing.
  const bool retries_by_default = !setting_of(before, "delayed-retry-min").is_null() &&
                                  setting_of(before, "delivery-limit").is_null() &&
                                  at_path(before, "delivery_limit").is_null();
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

/// Returns words such as "policy 'p'" for what a queue of a dry run has not had before.
std::string new_sources(const Json& queue) {
  std::string all;
  for (const auto& [field, kind] : {std::pair{"policy", "policy"},
                                    {"operator_policy", "operator policy"},
                                    {"retry_rule", "retry rule"}}) {
    const std::string name = text_at(queue.at("after"), field);
    if (!name.empty() && name != text_at(queue.at("before"), field))
      tarry::add_listed(all, kind + (" '" + name + "'"), " and ");
  }
  return all.empty() ? "definitions" : all;
}

bool holds_messages(const Json& queue) {
  const Json& counts = queue.at("holds");
  return std::any_of(counts.begin(), counts.end(), [](const Json& count) { return count > 0; });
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

std::string about_lost_limits(const BothSides& queues) {
  constexpr size_t kNamesMax = 3;
  Json names = Json::array();
  size_t count = 0;
  for (const auto& [place, here] : queues.here) {
    const Json& there = queue_at(queues.there, place);
    if (at_path(there, "type") == "quorum" && at_path(there, "delivery_limit").is_number() &&
        at_path(here, "delivery_limit").is_null() && ++count <= kNamesMax)
      names.push_back(queue_label(place));
  }
  if (count == 0) return "";
  return "RabbitMQ's default delivery limit does not apply here, so a message that always fails "
         "keeps coming back to " +
         printable(joined(names, ", ")) +
         (count > kNamesMax ? " and " + counted(count - kNamesMax, "more quorum queue") : "") +
         "; set a retry rule or a policy with delivery-limit";
}

Prediction predict(const BothSides& queues, const Json& copy, Client& here) {
  const Json answer = here.send("POST", path("definitions-dry-run"), copy);
  Prediction found;
  found.skipped = at_path(answer, "skipped");
  Queues after = queues.here;
  for (const Json& queue : answer.at("queues")) {
    after[place_of(queue)] = queue.at("after");
    Json risks = Json::array();
    for (const Json& risk : queue.at("risks")) {
      // A new TTL leaves the messages that are here alone.
      if (!cell(risk).starts_with("message-ttl ")) risks.push_back(risk);
    }
    if (risks.empty() || !holds_messages(queue)) continue;
    found.endangered[place_of(queue)] = "it has messages here, and with the old broker's " +
                                        new_sources(queue) + " " + joined(risks, ", ");
  }
  found.expected = differences({queues.overview, queues.there, after}, {});
  found.lost_limits = about_lost_limits({queues.overview, queues.there, after});
  return found;
}

}  // namespace ctl
