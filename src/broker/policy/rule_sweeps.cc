#include "broker/policy/rule_sweeps.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "broker/policy/dead_letter_way.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// Up to this many patterns are cheaper to try on a name than a search for its rules.
constexpr size_t kPatternsTriedFirstMax = 4;
constexpr int64_t kStepsOfNewSettings = 8;

/// Visits the names from `next` on that begin with `prefix`. Returns false if the slice ended
/// first, and then sets `next` to the name at which to go on.
template <class Names, class Visit>
bool visit_with_prefix(const Names& names, const std::string& prefix, std::string& next,
                       Slice& slice, Visit visit) {
  for (auto it = names.lower_bound(std::max(prefix, next));
       it != names.end() && it->first.starts_with(prefix); ++it) {
    if (!slice.has_room()) {
      next = it->first;
      return false;
    }
    visit(it->first, *it->second);
    slice.spend(1);
  }
  next.clear();
  return true;
}

}  // namespace

bool RuleSweeps::Sweep::may_affect(std::string_view name) const {
  return patterns.size() > kPatternsTriedFirstMax ||
         std::ranges::any_of(patterns, [&](const Pattern& one) { return one.matches(name); });
}

void RuleSweeps::request(const std::shared_ptr<Vhost>& vhost, std::vector<Pattern> changed,
                         std::function<void()> done) {
  std::erase_if(waits_, [](const auto& one) { return one.second.expired(); });
  if (changed.empty() && !sweeps_.contains(vhost.get()) && !waits_.contains(vhost.get()))
    return done();
  const auto [it, is_new] = sweeps_.try_emplace(vhost.get());
  Sweep& sweep = is_new ? it->second.running : it->second.next;
  std::ranges::move(changed, std::back_inserter(sweep.patterns));
  sweep.done.push_back(std::move(done));
  if (is_new) core_.sliced.add([this, vhost](Slice& slice) { return run_slice(*vhost, slice); });
}

bool RuleSweeps::run_slice(Vhost& vhost, Slice& slice) {
  Sweeps& both = sweeps_.at(&vhost);
  Sweep& sweep = both.running;
  for (; sweep.sorted_in < sweep.patterns.size(); slice.spend(1)) {
    if (!slice.has_room()) return false;
    sweep.prefixes.emplace(sweep.patterns[sweep.sorted_in++].prefix());
  }
  Updates updates;
  sweep_names(vhost, sweep, slice, updates);
  // A queue with tighter limits may dead-letter at once, which needs the registry's lock.
  for (auto& [handle, settings] : updates) {
    handle->apply(std::move(settings));
    sweep.wait->add(*handle);
  }
  if (!sweep.prefixes.empty()) return false;
  // These may be the last references to thousands of compiled patterns.
  for (; !sweep.patterns.empty(); slice.spend(1)) {
    if (!slice.has_room()) return false;
    sweep.patterns.pop_back();
  }
  Sweep ended = std::exchange(sweep, std::exchange(both.next, {}));
  const bool was_last = sweep.done.empty();
  if (was_last) sweeps_.erase(&vhost);
  finish(vhost, std::move(ended));
  return was_last;
}

/// Queues and exchanges that are declared meanwhile get their rules when they are declared.
void RuleSweeps::sweep_names(Vhost& vhost, Sweep& sweep, Slice& slice, Updates& updates) const {
  const std::unique_lock lock(core_.registry.mutex);
  if (!std::exchange(sweep.knows_targets, true)) {
    for (const std::string& name : vhost.refresh_rule_targets()) {
      const auto entry = vhost.find_queue(name);
      if (!entry) continue;
      ++entry->revision;
      updates.emplace_back(entry->handle, core_.registry.effective(entry->identity(), *entry));
    }
  }
  const auto visit_queue = [&](std::string_view name, QueueEntry& entry) {
    if (!sweep.may_affect(name) || !visit(vhost, entry, sweep)) return;
    updates.emplace_back(entry.handle, core_.registry.effective(entry.identity(), entry));
    slice.spend(kStepsOfNewSettings);
  };
  const auto visit_exchange = [&](std::string_view name, Exchange& exchange) {
    if (!sweep.may_affect(name)) return;
    Registry::refresh_policy(vhost, exchange);
    ++vhost.version;
  };
  for (; !sweep.prefixes.empty() && slice.has_room(); slice.spend(1)) {
    const std::string prefix = *sweep.prefixes.begin();
    sweep.at_exchanges =
        sweep.at_exchanges ||
        visit_with_prefix(vhost.queues_by_name, prefix, sweep.next_name, slice, visit_queue);
    if (!sweep.at_exchanges ||
        !visit_with_prefix(vhost.exchanges_by_name, prefix, sweep.next_name, slice, visit_exchange))
      return;
    sweep.at_exchanges = false;
    while (!sweep.prefixes.empty() && sweep.prefixes.begin()->starts_with(prefix))
      sweep.prefixes.erase(sweep.prefixes.begin());
  }
}

bool RuleSweeps::visit(const Vhost& vhost, QueueEntry& entry, Sweep& sweep) {
  const QueueIdentity& identity = entry.identity();
  const bool had_retries = has_retries(identity, entry);
  const SharedRetryRule earlier = entry.rules->retries;
  if (!Registry::refresh_rules(vhost, identity, entry)) return false;
  const SharedRetryRule& rule = entry.rules->retries;
  if (rule != earlier) log_if_rule_skips(identity, entry);
  if (!had_retries && has_retries(identity, entry)) {
    entry.companion_gone_at.reset();
    if (rule && !dead_letter_way(entry).exchange) {
      Unprotected& queues = sweep.unprotected[rule->label()];
      if (queues.count++ == 0) queues.example = identity.name;
    }
  }
  return true;
}

void RuleSweeps::finish(const Vhost& vhost, Sweep sweep) {
  // An import of thousands of rules must not flood the log.
  constexpr size_t kRulesLoggedMax = 20;
  size_t logged = 0;
  for (const auto& [rule, queues] : sweep.unprotected) {
    if (logged++ == kRulesLoggedMax) {
      log_for("broker")->warn("the same is true of {} more retry rule(s) in vhost '{}'",
                              sweep.unprotected.size() - kRulesLoggedMax, vhost.name);
      break;
    }
    log_for("broker")->warn(
        "{} in vhost '{}' has turned retries on for {} queue(s) without a dead-letter "
        "exchange, such as '{}'; they drop a message that reaches the delivery limit",
        rule, vhost.name, queues.count, queues.example);
  }
  if (const auto earlier = std::exchange(waits_[&vhost], sweep.wait).lock())
    sweep.wait->follow(*earlier);
  sweep.wait->then([all = std::move(sweep.done)] {
    for (const auto& done : all) done();
  });
}

}  // namespace tarry
