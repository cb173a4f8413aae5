#include <algorithm>
#include <deque>
#include <iterator>
#include <unordered_map>
#include <utility>

#include "broker/management/managers.h"
#include "broker/policy/queue_retry.h"
#include "broker/policy/rule_changes.h"
#include "broker/registry/registry_reader.h"
#include "broker/wording.h"
#include "tarrymq/broker/management/retry_rules.h"

namespace tarry {
namespace {

/// What a preview needs of a queue. It is copied, so that the new pattern is tried under no lock.
struct RuleCandidate {
  std::string name;
  std::string_view obstacle;
  std::string dead_letter_obstacle;
  SharedRetryRule stronger;  // It matches the name, and outranks the new rule.
  bool has_exchange = false, covered_now = false, asks_for_no_limit = false, is_own_target = false;
};

RuleCandidate candidate_of(const Vhost& vhost, const QueueEntry& entry, const RetryRule& rule) {
  const QueueIdentity& identity = entry.identity();
  const RetryRule* ruling = ruling_retry_rule(identity, entry);
  const auto stronger = [&](const RetryRule& other) {
    return other.info.name != rule.info.name && outranks(other, rule);
  };
  return {identity.name,
          retry_rule_obstacle(identity, entry),
          dead_letter_obstacle(vhost, entry),
          vhost.retry_rules.winner(identity.name, stronger),
          dead_letter_exchange_of(entry) != nullptr,
          ruling && ruling->info.name == rule.info.name,
          asks_for_no_limit(entry),
          dead_letters_to_itself(vhost, entry)};
}

/// Returns, in order and without overlap, the prefixes of the names that `rule` or the rule that it
/// replaces may match.
std::vector<std::string> affected_prefixes(const Vhost& vhost, const RetryRule& rule) {
  std::vector<std::string> prefixes{std::string(rule.pattern.prefix())};
  const SharedRetryRule replaced = vhost.retry_rules.find(rule.info.name);
  if (!replaced) return prefixes;
  prefixes.emplace_back(replaced->pattern.prefix());
  std::ranges::sort(prefixes);
  if (prefixes[1].starts_with(prefixes[0])) prefixes.pop_back();
  return prefixes;
}

void add_to_preview(const RetryRule& rule, RuleCandidate queue, RetryRulePreview& out) {
  const bool matches = rule.pattern.matches(queue.name);
  if (!matches || queue.stronger) {
    if (queue.covered_now) out.no_longer_covered.push_back(queue.name);
    if (matches) out.overruled.push_back({std::move(queue.name), queue.stronger->info.name});
  } else if (!queue.obstacle.empty()) {
    out.state.skipped.push_back({std::move(queue.name), std::string(queue.obstacle)});
  } else {
    if (!queue.has_exchange) out.without_dead_letter_exchange.push_back(queue.name);
    if (queue.asks_for_no_limit) out.state.asking_for_no_limit.add(queue.name);
    if (queue.is_own_target) out.state.dead_lettering_to_themselves.add(queue.name);
    if (!queue.dead_letter_obstacle.empty())
      out.unroutable.push_back({queue.name, std::move(queue.dead_letter_obstacle)});
    out.queues.push_back(std::move(queue.name));
  }
}

void count_ruled_queue(const Vhost& vhost, const QueueEntry& entry, RetryRuleState& state) {
  const QueueIdentity& identity = entry.identity();
  if (const auto obstacle = retry_rule_obstacle(identity, entry); !obstacle.empty())
    return state.skipped.push_back({identity.name, std::string(obstacle)});
  ++state.queues;
  if (!dead_letter_exchange_of(entry)) ++state.without_dead_letter_exchange;
  if (!dead_letter_obstacle(vhost, entry).empty()) ++state.with_unroutable_dead_letters;
  if (asks_for_no_limit(entry)) state.asking_for_no_limit.add(identity.name);
  if (dead_letters_to_itself(vhost, entry)) state.dead_lettering_to_themselves.add(identity.name);
}

void add_rule_states(RegistryReader& reader, const Vhost& vhost, std::deque<RetryRuleState>& out) {
  if (vhost.retry_rules.empty()) return;
  // During a sweep, a queue may still have an earlier rule of the same name.
  std::unordered_map<std::string_view, RetryRuleState*> states;
  reader.each(vhost.retry_rules, [&](const auto& named) {
    RetryRuleState& state = out.emplace_back(RetryRuleState{named.second->info});
    states.emplace(state.rule.name, &state);
  });
  reader.each_queue(vhost, {.name = true}, [&](const QueueIndex::Item& queue) {
    const QueueEntry& entry = *queue.entry;
    const auto state = entry.retry_rule ? states.find(entry.retry_rule->info.name) : states.end();
    if (state != states.end()) count_ruled_queue(vhost, entry, *state->second);
  });
}

class RetryRuleManager final : public RetryRuleOperations {
 public:
  explicit RetryRuleManager(Core& core) : core_(core) {}

  std::vector<RetryRuleState> list(const std::string& vhost_name) override {
    std::deque<RetryRuleState> states;
    {
      RegistryReader reader(core_);
      reader.each_vhost({vhost_name},
                        [&](const Vhost& vhost) { add_rule_states(reader, vhost, states); });
    }
    for (RetryRuleState& state : states) std::sort(state.skipped.begin(), state.skipped.end());
    return {std::make_move_iterator(states.begin()), std::make_move_iterator(states.end())};
  }

  std::optional<RetryRuleState> find(const std::string& vhost_name,
                                     const std::string& name) override {
    RegistryReader reader(core_);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    const SharedRetryRule rule = vhost ? vhost->retry_rules.find(name) : nullptr;
    if (!rule) return std::nullopt;
    RetryRuleState state{rule->info};
    reader.each_queue_by_name(*vhost, rule->pattern.prefix(), [&](const QueueEntry& entry) {
      if (entry.retry_rule && entry.retry_rule->info.name == name)
        count_ruled_queue(*vhost, entry, state);
    });
    return state;
  }

  Result<RetryRulePreview, PeerError> preview(RetryRuleInfo info) override {
    const auto checked = check(std::move(info));
    if (!checked) return checked.error();
    const RetryRule& rule = **checked;
    bool has_vhost = false;
    auto queues = gather<RuleCandidate>(core_, [&](RegistryReader& reader, auto& found) {
      const auto vhost = core_.registry.find_vhost(rule.info.vhost);
      has_vhost = vhost != nullptr;
      if (!has_vhost) return;
      for (const std::string& prefix : affected_prefixes(*vhost, rule)) {
        reader.each_queue_by_name(*vhost, prefix, [&](const QueueEntry& entry) {
          if (entry.identity().type != QueueType::holding)
            found.push_back(candidate_of(*vhost, entry, rule));
        });
      }
    });
    if (!has_vhost) return no_vhost(rule.info.vhost);
    RetryRulePreview out{{rule.info}};
    for (RuleCandidate& queue : queues) add_to_preview(rule, std::move(queue), out);
    out.state.queues = out.queues.size();
    out.state.without_dead_letter_exchange = out.without_dead_letter_exchange.size();
    out.state.with_unroutable_dead_letters = out.unroutable.size();
    return out;
  }

  void put(RetryRuleInfo info, Answer<bool> answer) override {
    const auto rule = prepare_retry_rule(core_, std::move(info));
    if (!rule) return answer(rule.error());
    put_rules(core_, (*rule)->info.vhost, {{}, {}, {*rule}}, std::move(answer));
  }

  void remove(std::string vhost, std::string name, Answer<void> answer) override {
    delete_retry_rule(core_, vhost, name, std::move(answer));
  }

 private:
  Result<SharedRetryRule, PeerError> check(RetryRuleInfo info) const {
    auto rule = check_retry_rule(std::move(info));
    if (rule && too_slow_on_names(core_.registry, (*rule)->info.vhost, (*rule)->pattern))
      return bad_request("pattern: " + PatternScan::too_slow((*rule)->info.pattern));
    return rule;
  }

  Core& core_;
};

}  // namespace

std::shared_ptr<RetryRuleOperations> make_retry_rule_manager(Core& core) {
  return std::make_shared<RetryRuleManager>(core);
}

}  // namespace tarry
