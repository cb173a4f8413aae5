#include "ctl/move/retry_proposals.h"

#include <algorithm>

#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

using tarry::shell_word;

/// Returns whether `name` has a word for waiting that `other` lacks.
bool is_named_for_waiting(const std::string& name, const std::string& other) {
  const auto words = {"wait", "retr", "delay", "backoff", "defer", "later", "schedul"};
  return std::ranges::any_of(words, [&](const char* word) {
    return tarry::in_lower_case(name).find(word) != std::string::npos &&
           tarry::in_lower_case(other).find(word) == std::string::npos;
  });
}

/// Returns a regular expression that matches this text, without anchors.
std::string literal_pattern(const std::string& name) {
  std::string pattern;
  for (const char c : name) {
    if (std::string_view("\\^$.|?*+()[]{}").find(c) != std::string_view::npos) pattern += '\\';
    pattern += c;
  }
  return pattern;
}

uint64_t ttl_or_never(const Json& queue) {
  const Json ttl_ms = setting_of(queue, "message-ttl");
  return ttl_ms.is_number() ? ttl_ms.get<uint64_t>() : UINT64_MAX;
}

class RetryProposals {
 public:
  RetryProposals(const Json& definitions, const Queues& queues, const Readers& readers);
  std::vector<std::string> commands() const;

 private:
  std::set<std::string> targets(const Json& queue) const;
  bool retries_for(const Json& queue, const Json& target) const;

  const Queues& queues_;
  const Readers& readers_;
  std::map<QueuePlace, std::string> types_;          // of the exchanges
  std::map<QueuePlace, Json::array_t> from_, into_;  // the bindings to queues
};

RetryProposals::RetryProposals(const Json& definitions, const Queues& queues,
                               const Readers& readers)
    : queues_(queues), readers_(readers) {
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
std::set<std::string> RetryProposals::targets(const Json& queue) const {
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

/// Returns whether a wait queue seems to hold the failed messages of its target, and not timers.
bool RetryProposals::retries_for(const Json& queue, const Json& target) const {
  const std::string name = text_at(queue, "name"), next = text_at(target, "name");
  if (is_named_for_waiting(name, next)) return true;
  if (!targets(target).contains(name)) return name.starts_with(next);
  // Of two queues that lead into each other, messages leave the wait queue sooner.
  return !readers_.may_be_wait_queue(target) ||
         (ttl_or_never(queue) < ttl_or_never(target) && !is_named_for_waiting(next, name));
}

std::vector<std::string> RetryProposals::commands() const {
  std::set<QueuePlace> wait_queues;
  std::map<QueuePlace, std::set<uint64_t>> delays_ms;
  for (const auto& [place, queue] : queues_) {
    const uint64_t ttl_ms = ttl_or_never(queue);
    if (!readers_.may_be_wait_queue(queue) || ttl_ms == 0 || ttl_ms > tarry::kDurationMsMax)
      continue;
    for (const std::string& name : targets(queue)) {
      const auto& [next, target] = *queues_.find({place.first, name});
      if (!retries_for(queue, target)) continue;
      wait_queues.insert(place);
      if (at_path(target, "retry_enabled") != true) delays_ms[next].insert(ttl_ms);
    }
  }
  std::erase_if(delays_ms, [&](const auto& one) { return wait_queues.contains(one.first); });
  std::vector<std::string> commands;
  for (const auto& [place, steps_ms] : delays_ms) {
    const auto& [vhost, name] = place;
    std::string steps;
    for (const uint64_t ms : steps_ms)
      tarry::add_listed(steps, tarry::stored_duration_text(ms), ",");
    std::string command = "tarrymqctl protect " + shell_word("^" + literal_pattern(name) + "$");
    command += steps_ms.size() > 1 ? " --delays " + steps : " --min " + steps + " --multiplier 1";
    if (setting_of(queues_.at(place), "dead-letter-exchange").is_string()) {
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

}  // namespace

std::vector<std::string> retry_proposals(const Json& definitions, const Queues& queues,
                                         const Readers& readers) {
  return RetryProposals(definitions, queues, readers).commands();
}

}  // namespace ctl
