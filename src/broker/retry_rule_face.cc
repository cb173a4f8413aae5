#include "broker/retry_rule_face.h"

#include <algorithm>
#include <unordered_map>
#include <utility>

#include "broker/queue_retry.h"
#include "broker/rule_changes.h"
#include "broker/wording.h"

namespace tarry {
namespace {

/// What a preview needs of a queue. It is copied, so that the matching holds no lock.
struct RuleCandidate {
  std::string name;
  std::string_view obstacle;
  std::string dead_letter_obstacle;
  bool has_exchange = false, covered_now = false;
};

RuleCandidate candidate_of(const Vhost& vhost, const QueueEntry& entry, const std::string& rule) {
  const QueueIdentity& identity = entry.identity();
  const RetryRule* ruling = ruling_retry_rule(identity, entry);
  return {identity.name, retry_rule_obstacle(identity, entry), dead_letter_obstacle(vhost, entry),
          dead_letter_exchange_of(entry) != nullptr, ruling && ruling->info.name == rule};
}

void add_to_preview(const RetryRuleSet& rules, const SharedRetryRule& rule, RuleCandidate queue,
                    RetryRulePreview& out) {
  const bool matches = rule->pattern.matches(queue.name);
  const SharedRetryRule winner = matches ? rules.winner(queue.name) : nullptr;
  if (winner != rule) {
    if (queue.covered_now) out.no_longer_covered.push_back(queue.name);
    if (winner) out.overruled.push_back({std::move(queue.name), winner->info.name});
  } else if (!queue.obstacle.empty()) {
    out.state.skipped.push_back({std::move(queue.name), std::string(queue.obstacle)});
  } else {
    if (!queue.has_exchange) out.without_dead_letter_exchange.push_back(queue.name);
    if (!queue.dead_letter_obstacle.empty())
      out.unroutable.push_back({queue.name, std::move(queue.dead_letter_obstacle)});
    out.queues.push_back(std::move(queue.name));
  }
}

void add_rule_states(const Vhost& vhost, std::vector<RetryRuleState>& out) {
  if (vhost.retry_rules.empty()) return;
  // During a sweep, a queue may still have an earlier rule of the same name.
  std::unordered_map<std::string_view, size_t> places;
  for (const auto& [name, rule] : vhost.retry_rules) {
    places.emplace(name, out.size());
    out.push_back({rule->info});
  }
  vhost.queue_index.walk({.name = true}, [&](const QueueIndex::Item& queue) {
    const QueueEntry& entry = *queue.entry;
    const auto place = entry.retry_rule ? places.find(entry.retry_rule->info.name) : places.end();
    if (place == places.end()) return;
    RetryRuleState& state = out[place->second];
    if (const auto obstacle = retry_rule_obstacle(*queue.identity, entry); !obstacle.empty())
      return state.skipped.push_back({queue.identity->name, std::string(obstacle)});
    ++state.queues;
    if (!dead_letter_exchange_of(entry)) ++state.without_dead_letter_exchange;
    if (!dead_letter_obstacle(vhost, entry).empty()) ++state.with_unroutable_dead_letters;
  });
}

}  // namespace

std::vector<RetryRuleState> RetryRuleFace::list(const std::string& vhost_name) {
  std::vector<RetryRuleState> out;
  {
    const std::shared_lock lock(core_.registry.mutex);
    for (const auto& [name, vhost] : core_.registry.vhosts) {
      if (vhost_name.empty() || name == vhost_name) add_rule_states(*vhost, out);
    }
  }
  for (RetryRuleState& state : out) std::sort(state.skipped.begin(), state.skipped.end());
  return out;
}

std::optional<RetryRuleState> RetryRuleFace::find(const std::string& vhost,
                                                  const std::string& name) {
  for (RetryRuleState& state : list(vhost)) {
    if (state.rule.name == name) return std::move(state);
  }
  return std::nullopt;
}

Result<SharedRetryRule, PeerError> RetryRuleFace::check(RetryRuleInfo info) const {
  auto rule = check_retry_rule(std::move(info));
  if (rule && too_slow_on_names(core_.registry, (*rule)->info.vhost, (*rule)->pattern))
    return bad_request("pattern: " + PatternScan::too_slow((*rule)->info.pattern));
  return rule;
}

Result<RetryRulePreview, PeerError> RetryRuleFace::preview(RetryRuleInfo info) {
  const auto checked = check(std::move(info));
  if (!checked) return checked.error();
  const SharedRetryRule& rule = *checked;
  RetryRuleSet rules;
  std::vector<RuleCandidate> queues;
  {
    const std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(rule->info.vhost);
    if (!vhost) return no_vhost(rule->info.vhost);
    for (const auto& [name, other] : vhost->retry_rules) rules.put(other);
    queues.reserve(vhost->queues.size());
    vhost->queue_index.walk({.name = true}, [&](const QueueIndex::Item& queue) {
      if (queue.identity->type != QueueType::holding)
        queues.push_back(candidate_of(*vhost, *queue.entry, rule->info.name));
    });
  }
  rules.put(rule);
  std::ranges::sort(queues, {}, &RuleCandidate::name);
  RetryRulePreview out{{rule->info}};
  for (RuleCandidate& queue : queues) add_to_preview(rules, rule, std::move(queue), out);
  out.state.queues = out.queues.size();
  out.state.without_dead_letter_exchange = out.without_dead_letter_exchange.size();
  out.state.with_unroutable_dead_letters = out.unroutable.size();
  return out;
}

void RetryRuleFace::put(RetryRuleInfo info, Answer<bool> answer) {
  const auto rule = prepare_retry_rule(core_, std::move(info));
  if (!rule) return answer(rule.error());
  put_rules(core_, (*rule)->info.vhost, {{}, {}, {*rule}}, std::move(answer));
}

void RetryRuleFace::remove(std::string vhost, std::string name, Answer<void> answer) {
  delete_retry_rule(core_, vhost, name, std::move(answer));
}

}  // namespace tarry
