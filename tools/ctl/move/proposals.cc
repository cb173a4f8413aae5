// Finds the queues into which wait queues lead, and words a retry rule for each.
#include <algorithm>

#include "ctl/move/move.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/shell_word.h"

namespace ctl {
namespace {

using tarry::shell_word;

/// The bindings to queues of one broker.
class Routes {
 public:
  explicit Routes(const Json& definitions) {
    for (const Json& exchange : at_path(definitions, "exchanges"))
      types_[place_of(exchange)] = text_at(exchange, "type");
    for (const Json& binding : at_path(definitions, "bindings")) {
      if (at_path(binding, "destination_type") != "queue") continue;
      const std::string vhost = text_at(binding, "vhost");
      from_[{vhost, text_at(binding, "source")}].push_back(binding);
      into_[{vhost, text_at(binding, "destination")}].push_back(binding);
    }
  }

  /// Returns the queues that get a queue's dead letters, as far as equal keys tell.
  std::set<std::string> targets(const Json& wait_queue, const Queues& queues) {
    const QueuePlace place = place_of(wait_queue);
    const QueuePlace exchange{place.first, setting_of(wait_queue, "dead-letter-exchange")};
    const Json key = setting_of(wait_queue, "dead-letter-routing-key");
    std::set<std::string> keys, entrances;
    for (const Json& binding : into_[place]) {
      keys.insert(text_at(binding, "routing_key"));
      entrances.insert(text_at(binding, "source"));
    }
    if (key.is_string()) keys = {key.get<std::string>()};
    if (exchange.second.empty()) return keys;
    std::set<std::string> found;
    for (const Json& binding : from_[exchange]) {
      const std::string queue = text_at(binding, "destination");
      const auto known = queues.find({place.first, queue});
      if (known == queues.end()) continue;
      // A message keeps its key unless the wait queue sets one, so it returns to where it failed.
      const Json exit = setting_of(known->second, "dead-letter-exchange");
      const bool returns = !key.is_string() && exit.is_string() && entrances.contains(exit);
      const std::string bound = text_at(binding, "routing_key");
      if (returns || keys.contains(bound) || bound == "#" || types_[exchange] == "fanout")
        found.insert(queue);
    }
    return found;
  }

 private:
  std::map<QueuePlace, std::string> types_;
  std::map<QueuePlace, Json::array_t> from_, into_;
};

}  // namespace

std::vector<std::string> retry_proposals(const Json& definitions, const Queues& queues,
                                         const std::set<QueuePlace>& wait_queues) {
  Routes routes(definitions);
  std::map<QueuePlace, std::set<uint64_t>> delays_ms;
  for (const QueuePlace& place : wait_queues) {
    const uint64_t ttl_ms = setting_of(queues.at(place), "message-ttl");
    if (ttl_ms == 0 || ttl_ms > tarry::kDurationMsMax) continue;
    for (const std::string& name : routes.targets(queues.at(place), queues)) {
      const auto target = queues.find({place.first, name});
      if (target != queues.end() && !wait_queues.contains(target->first) &&
          at_path(target->second, "retry_enabled") != true)
        delays_ms[target->first].insert(ttl_ms);
    }
  }
  std::vector<std::string> commands;
  for (const auto& [place, steps_ms] : delays_ms) {
    const auto& [vhost, name] = place;
    std::string steps;
    for (const uint64_t ms : steps_ms)
      steps += (steps.empty() ? "" : ",") + tarry::duration_text(ms);
    std::string command = "tarrymqctl retry_rule_set " + shell_word("retry." + name) + " " +
                          shell_word("^" + literal_pattern(name) + "$");
    command += steps_ms.size() > 1 ? " --delays " + steps : " --min " + steps + " --multiplier 1";
    if (!setting_of(queues.at(place), "dead-letter-exchange").is_string()) {
      if (at_path(queues.at(place), "dead_letter_queue").is_null())
        command += " " + shell_word("--dead-letter-queue=" + name + ".dead");
    } else {
      for (const std::string& next : routes.targets(queues.at(place), queues)) {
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
