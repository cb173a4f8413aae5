// Chooses the name, the priority, the exceptions and the values of the rule that `protect` writes.
#include <algorithm>
#include <cctype>

#include "broker/management/protection.h"
#include "broker/policy/rule_changes.h"
#include "broker/policy/rule_choice.h"
#include "broker/policy/work_queues.h"
#include "broker/registry/registry_reader.h"
#include "broker/wording.h"

namespace tarry {
namespace {

/// A rule that somebody writes by hand has the priority 0, and should win.
constexpr int64_t kProtectPriority = -100, kProtectPriorityStep = 10;

/// What such a rule lacks has been turned off on purpose.
bool is_complete(const RetryRuleInfo& rule) {
  return rule.settings.has_first_delay() &&
         (rule.protects || rule.apply_to == kWorkQueues || rule.name.starts_with(kProtectPrefix));
}

class ProtectionDraft {
 public:
  ProtectionDraft(RegistryReader& reader, const Vhost& vhost, const ProtectRequest& request,
                  const Pattern& pattern)
      : reader_(reader), vhost_(vhost), request_(request), pattern_(pattern) {}

  Result<Protection, PeerError> make() && {
    rule_ = {vhost_.name, request_.name.empty() ? default_name() : request_.name, "", 0, {}};
    if (const auto present = vhost_.retry_rules.find(rule_.name))
      out_.before = rule_ = present->info;
    rule_.pattern = request_.pattern;
    if (!is_complete(rule_)) values_ = protect_defaults();
    rule_.apply_to = request_.apply_to.value_or(rule_.apply_to);
    lay_values_over(values_, values_of(rule_));
    rule_.protects = true;
    if (!out_.before) rank();
    rule_.priority = request_.priority.value_or(rule_.priority);
    if (auto merged = request_.options.apply(values_, rule_); !merged)
      return bad_request(merged.error());
    if (!rule_.settings.has_first_delay() || rule_.settings.disables())
      return bad_request("protection needs retries; to end it, remove rule '" + rule_.name + "'");
    if (std::ranges::count(request_.options.off, "except") > 0) rule_.except.clear();
    for (const std::string& name : request_.except) {
      if (std::ranges::count(rule_.except, name) == 0) rule_.except.push_back(name);
    }
    return std::move(out_);
  }

 private:
  std::string default_name() {
    std::string name, stem(kProtectPrefix);
    reader_.each(vhost_.retry_rules, [&](const auto& named) {
      const RetryRuleInfo& other = named.second->info;
      if (other.pattern == request_.pattern && is_complete(other)) name = other.name;
    });
    if (!name.empty()) return name;
    for (const char c : request_.pattern.substr(0, 100)) {
      const bool is_plain = std::isalnum(static_cast<unsigned char>(c)) != 0 || c == '_';
      if (is_plain || stem.back() != '-') stem += is_plain ? c : '-';
    }
    if (stem == kProtectPrefix) stem += pattern_.matches("any") ? "all" : "queues";
    if (stem.back() == '-') stem.pop_back();
    name = stem;
    for (int n = 2; vhost_.retry_rules.find(name); ++n) name = stem + "-" + std::to_string(n);
    return name;
  }

  /// Visits the queues that it covers. The words of all patterns stand for those to come.
  void each_sample(const std::function<void(const RuledQueue&)>& visit) {
    const RetryRule own{rule_, pattern_, {}};
    const auto offer = [&](const RuledQueue& queue) {
      if (queue.type != QueueType::stream && own.covers(queue)) visit(queue);
    };
    const auto offer_words = [&](const RetryRule& rule) {
      for (const std::string& word : rule.words) {
        for (const std::string& name : {word, word + "~"}) {
          if (!vhost_.find_queue(name)) offer({name, QueueType::classic});
        }
      }
    };
    offer_words(own);
    reader_.each(vhost_.retry_rules, [&](const auto& named) { offer_words(*named.second); });
    reader_.each_queue_by_name(vhost_, pattern_.prefix(), [&](const QueueEntry& entry) {
      offer(ruled_queue(entry.identity(), entry));
    });
  }

  /// A new rule takes nothing away. It goes below the rules that have only some of its queues, and
  /// above those that have all of them, with whose values it begins.
  void rank() {
    std::set<SharedRetryRule> rivals;
    each_sample([&](const RuledQueue& queue) {
      const ChosenRules chosen = choose_retry_rules(vhost_, {queue.name, queue.type});
      rivals.insert({chosen.retries, chosen.flow, chosen.letters});
    });
    rivals.erase(nullptr);
    std::vector<SharedRetryRule> broader(rivals.begin(), rivals.end());
    int64_t ceiling = int64_t{INT32_MAX} + 1;
    each_sample([&](const RuledQueue& queue) {
      std::erase_if(broader, [&](const SharedRetryRule& other) {
        if (other->covers({queue.name, queue.type}) || other->spares(queue.name) ||
            other->excepts(queue.name))
          return false;
        ceiling = std::min(ceiling, other->info.priority);
        return true;
      });
    });
    std::ranges::sort(broader, [](const auto& a, const auto& b) { return outranks(*b, *a); });
    int64_t priority = std::min(kProtectPriority, ceiling - kProtectPriorityStep);
    for (const SharedRetryRule& other : broader) {
      const int64_t floor = other->info.priority;
      if (ceiling - floor < 2 && !request_.priority) break;
      priority = floor + std::min(kProtectPriorityStep, (ceiling - floor) / 2);
      inherit(other->info);
    }
    rule_.priority = std::max<int64_t>(priority, INT32_MIN);
  }

  void inherit(const RetryRuleInfo& broader) {
    if (is_complete(broader)) values_ = {};
    lay_values_over(values_, values_of(broader));
    if (broader.settings.disables()) values_.erase("type");
    const RetryRule own{rule_, pattern_, {}};
    for (const std::string& name : broader.except) {
      if (pattern_.matches(name) && !own.spells_out(name) && !own.excepts(name))
        rule_.except.push_back(name);
    }
    out_.based_on.push_back(broader.name);
  }

  RegistryReader& reader_;
  const Vhost& vhost_;
  const ProtectRequest& request_;
  const Pattern& pattern_;
  Protection out_;
  RetryRuleInfo& rule_ = out_.rule;
  FieldTable values_;
};

}  // namespace

Result<Protection, PeerError> draft_protection(const Core& core, const ProtectRequest& request) {
  const auto pattern = Pattern::compile(request.pattern);
  if (!pattern) return bad_request("pattern: " + pattern.error());
  if (too_slow_on_names(core.registry, request.vhost, *pattern))
    return bad_request("pattern: " + PatternScan::too_slow(request.pattern));
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(request.vhost);
  if (!vhost) return no_vhost(request.vhost);
  return ProtectionDraft(reader, *vhost, request, *pattern).make();
}

}  // namespace tarry
