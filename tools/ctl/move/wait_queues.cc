// Finds the wait queues, and words a retry rule for each queue into which they lead.
#include <algorithm>
#include <charconv>

#include "ctl/move/move.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/lower_case.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {
namespace {

using tarry::shell_word;

// The less speaks for a wait queue, the less time a move spends on waiting for its messages.
constexpr uint64_t kHarmlessWaitMs = 60'000, kLikelyWaitMs = uint64_t{12} * 3'600'000,
                   kSureWaitMs = UINT32_MAX;

/// Returns whether `name` has one of the words that `other` lacks.
bool differs_by(const std::string& name, const std::string& other,
                std::initializer_list<const char*> words) {
  return std::ranges::any_of(words, [&](const char* word) {
    return tarry::in_lower_case(name).find(word) != std::string::npos &&
           tarry::in_lower_case(other).find(word) == std::string::npos;
  });
}

bool is_named_for_waiting(const std::string& name, const std::string& other) {
  return differs_by(name, other, {"wait", "retr", "delay", "backoff", "defer", "later", "schedul"});
}

bool is_named_for_failures(const std::string& name, const std::string& other) {
  return differs_by(name, other,
                    {"dead", "dlq", "dlx", "park", "fail", "error", "expired", "poison"});
}

uint64_t ttl_or_never(const Json& queue) {
  const Json ttl_ms = setting_of(queue, "message-ttl");
  return ttl_ms.is_number() ? ttl_ms.get<uint64_t>() : UINT64_MAX;
}

}  // namespace

WaitQueues::WaitQueues(const Json& definitions, const Queues& queues,
                       const std::set<QueuePlace>& consumed)
    : queues_(queues), consumed_(consumed) {
  for (const Json& exchange : at_path(definitions, "exchanges"))
    types_[place_of(exchange)] = text_at(exchange, "type");
  for (const Json& binding : at_path(definitions, "bindings")) {
    if (at_path(binding, "destination_type") != "queue") continue;
    const std::string vhost = text_at(binding, "vhost");
    from_[{vhost, text_at(binding, "source")}].push_back(binding);
    into_[{vhost, text_at(binding, "destination")}].push_back(binding);
  }
}

/// Returns the other queues that get a queue's dead letters, as far as equal keys tell.
std::set<std::string> WaitQueues::targets(const Json& queue) const {
  const QueuePlace place = place_of(queue);
  const Json name = setting_of(queue, "dead-letter-exchange");
  if (!name.is_string()) return {};
  const QueuePlace exchange{place.first, name};
  const Json key = setting_of(queue, "dead-letter-routing-key");
  std::set<std::string> keys{place.second}, entrances, found;
  if (const auto bindings = into_.find(place); bindings != into_.end()) {
    for (const Json& binding : bindings->second) {
      keys.insert(text_at(binding, "routing_key"));
      entrances.insert(text_at(binding, "source"));
    }
  }
  if (key.is_string()) keys = {key.get<std::string>()};
  if (exchange.second.empty()) found = keys;
  if (const auto bindings = from_.find(exchange); bindings != from_.end()) {
    const auto type = types_.find(exchange);
    const bool to_all = name == "amq.fanout" || (type != types_.end() && type->second == "fanout");
    for (const Json& binding : bindings->second) {
      const auto known = queues_.find({place.first, text_at(binding, "destination")});
      if (known == queues_.end()) continue;
      // A message keeps its key unless the wait queue sets one, so it returns to where it failed.
      const Json exit = setting_of(known->second, "dead-letter-exchange");
      const bool returns = !key.is_string() && exit.is_string() && entrances.contains(exit);
      const std::string bound = text_at(binding, "routing_key");
      if (returns || keys.contains(bound) || bound == "#" || to_all)
        found.insert(known->first.second);
    }
  }
  std::erase_if(found, [&](const std::string& one) {
    return one == place.second || !queues_.contains({place.first, one});
  });
  return found;
}

uint64_t WaitQueues::wait_limit_ms(const Json& queue, const Json& target) const {
  const std::string name = text_at(queue, "name"), next = text_at(target, "name");
  const bool is_worked_on =
      consumed_.contains(place_of(target)) || at_path(target, "retry_enabled") == true;
  const bool is_named_so = is_named_for_waiting(name, next);
  if (is_named_so && is_worked_on) return kSureWaitMs;
  // Of two queues that lead into each other, the one that messages leave sooner is the wait queue,
  // unless their names say otherwise.
  if (targets(target).contains(name)) {
    const bool is_sooner =
        ttl_or_never(queue) < ttl_or_never(target) && !is_named_for_waiting(next, name);
    return is_worked_on || is_named_so || is_sooner ? kSureWaitMs : 0;
  }
  if (is_named_for_failures(next, name)) return 0;
  if (is_named_so) return kSureWaitMs;
  if (next.starts_with(name) || is_named_for_waiting(next, name)) return 0;
  return is_worked_on || name.starts_with(next) ? kLikelyWaitMs : kHarmlessWaitMs;
}

uint64_t WaitQueues::wait_limit_ms(const Json& queue) const {
  const auto [vhost, name] = place_of(queue);
  const Json exchange = setting_of(queue, "dead-letter-exchange");
  if (consumed_.contains({vhost, name}) || !exchange.is_string()) return 0;
  const std::set<std::string> next = targets(queue);
  if (next.empty()) return is_named_for_waiting(name, "") ? kSureWaitMs : kHarmlessWaitMs;
  uint64_t limit_ms = 0;
  for (const std::string& one : next)
    limit_ms = std::max(limit_ms, wait_limit_ms(queue, queues_.at({vhost, one})));
  return limit_ms;
}

bool WaitQueues::waits_by_ttl(const Json& queue) const {
  return ttl_or_never(queue) < wait_limit_ms(queue);
}

bool WaitQueues::may_wait(const Json& queue) const { return wait_limit_ms(queue) >= kLikelyWaitMs; }

std::optional<uint64_t> WaitQueues::wait_of_next_message(Client& there, const Json& queue) const {
  constexpr int kAttemptsMin = 3;
  const uint64_t limit_ms = wait_limit_ms(queue);
  // Some queues count the look as an attempt, which a work queue's message should not lose.
  const Json attempts = setting_of(queue, "delivery-limit");
  const bool counts = at_path(queue, "type") == "quorum" || attempts.is_number();
  if (limit_ms < (counts ? kSureWaitMs : kHarmlessWaitMs) ||
      (attempts.is_number() && attempts >= 0 && attempts < kAttemptsMin) ||
      at_path(queue, "retry_enabled") == true)
    return std::nullopt;
  const auto [vhost, name] = place_of(queue);
  const Json get{
      {"count", 1}, {"ackmode", "ack_requeue_true"}, {"encoding", "base64"}, {"truncate", 1}};
  const Answer answer = there.try_call("POST", path("queues", vhost, name, "get"), get.dump());
  if (answer.status != 200) return std::nullopt;  // A shovel will say what is wrong.
  const Json messages = answer.json();
  if (messages.empty()) return 0;  // The figures are old, or the message has just expired.
  const std::string text = text_at(messages.front(), "properties.expiration");
  uint64_t ms = UINT64_MAX;
  std::from_chars(text.data(), text.data() + text.size(), ms);
  return ms < limit_ms ? std::optional(ms) : std::nullopt;
}

std::vector<std::string> WaitQueues::retry_proposals() const {
  std::set<QueuePlace> wait_queues;
  for (const auto& [place, queue] : queues_) {
    if (waits_by_ttl(queue) && may_wait(queue)) wait_queues.insert(place);
  }
  std::map<QueuePlace, std::set<uint64_t>> delays_ms;
  for (const QueuePlace& place : wait_queues) {
    const Json& queue = queues_.at(place);
    const uint64_t ttl_ms = ttl_or_never(queue);
    if (ttl_ms == 0 || ttl_ms > tarry::kDurationMsMax) continue;
    for (const std::string& name : targets(queue)) {
      const auto& [next, target] = *queues_.find({place.first, name});
      if (!wait_queues.contains(next) && at_path(target, "retry_enabled") != true &&
          wait_limit_ms(queue, target) >= kLikelyWaitMs)
        delays_ms[next].insert(ttl_ms);
    }
  }
  std::vector<std::string> commands;
  for (const auto& [place, steps_ms] : delays_ms) {
    const auto& [vhost, name] = place;
    std::string steps;
    for (const uint64_t ms : steps_ms)
      steps += (steps.empty() ? "" : ",") + tarry::stored_duration_text(ms);
    std::string command = "tarrymqctl retry_rule_set " + shell_word("retry." + name) + " " +
                          shell_word("^" + literal_pattern(name) + "$");
    command += steps_ms.size() > 1 ? " --delays " + steps : " --min " + steps + " --multiplier 1";
    if (!setting_of(queues_.at(place), "dead-letter-exchange").is_string()) {
      if (at_path(queues_.at(place), "dead_letter_queue").is_null())
        command += " " + shell_word("--dead-letter-queue=" + name + ".dead");
    } else {
      for (const std::string& next : targets(queues_.at(place))) {
        if (!wait_queues.contains({vhost, next})) continue;
        commands.push_back("# " + shell_word(name) + " dead-letters into " + shell_word(next) +
                           ". Remove the TTL there, or a message at its limit starts again.");
      }
    }
    if (vhost != "/") command += " " + shell_word("--vhost=" + vhost);
    commands.push_back(command);
  }
  return commands;
}

}  // namespace ctl
