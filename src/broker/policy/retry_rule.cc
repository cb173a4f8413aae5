#include "broker/policy/retry_rule.h"

#include <utility>

#include "broker/wording.h"
#include "tarrymq/broker/protect_options.h"

namespace tarry {

FieldTable values_of(const RetryRuleInfo& rule) {
  FieldTable values = retry_values_of(rule.settings);
  for (const auto& [key, value] : rule.flow.entries) values.set(key, value);
  return values;
}

std::vector<std::string> words_of_pattern(std::string_view pattern) {
  std::vector<std::string> words(1);
  for (size_t i = 0; i < pattern.size(); ++i) {
    if (pattern[i] == '\\')
      words.back() += pattern.substr(++i, 1);
    else if (pattern[i] == '|')
      words.emplace_back();
    else if (std::string_view("^$()").find(pattern[i]) == std::string_view::npos)
      words.back() += pattern[i];
  }
  return words;
}

std::string source_label(QueueSetting::Source source, const std::string& name) {
  const char* kind = source == QueueSetting::Source::policy ? "policy '" : "operator policy '";
  return (source == QueueSetting::Source::rule ? "retry rule '" : kind) + name + "'";
}

std::string RetryRule::label() const { return source_label(source, info.name); }

bool RetryRule::spells_out(std::string_view queue) const {
  return info.pattern.starts_with('^') && info.pattern.ends_with('$') &&
         (info.pattern.find_first_of("*+{") == std::string::npos ||
          std::ranges::count(words, queue) > 0);
}

std::string_view RetryRule::why_left_out(const RuledQueue& queue) const {
  if (spares(queue.name)) return kRulesOwnTarget;
  if (excepts(queue.name)) return kExceptedQueue;
  if (info.apply_to == (queue.type == QueueType::quorum ? "classic_queues" : "quorum_queues"))
    return "of another type";
  const bool asks_for_work = info.apply_to == kWorkQueues
                                 ? !(info.protects && queue.lasts)
                                 : info.protects && queue.why_no_work == kExclusiveQueue;
  return asks_for_work && !spells_out(queue.name) ? queue.why_no_work : "";
}

Result<void, PeerError> check_rule_settings(const RetryRuleInfo& info) {
  const RetryOverride& settings = info.settings;
  if (info.apply_to != "queues" && info.apply_to != "classic_queues" &&
      info.apply_to != "quorum_queues" && info.apply_to != kWorkQueues) {
    return bad_request(
        "apply-to: expected queues, work_queues, classic_queues or quorum_queues, got '" +
        info.apply_to + "'");
  }
  if (info.except.size() > kExceptedQueuesMax ||
      std::ranges::any_of(info.except,
                          [](const auto& name) { return name.size() > kNameBytesMax; }))
    return bad_request("except: expected at most 1000 names of up to 255 bytes");
  if (!settings.has_first_delay() && !settings.disables() &&
      (settings.needs_retries() || (settings.empty() && info.flow.empty())))
    return bad_request(kFirstDelayMissing);
  if (info.protects && (!settings.has_first_delay() || settings.disables()))
    return bad_request("protects: such a rule must give retries, so it needs min or delays");
  return {};
}

Result<SharedRetryRule, PeerError> check_retry_rule(RetryRuleInfo info, Pattern::Source source) {
  if (info.name.empty() || info.name.size() > kNameBytesMax)
    return bad_request("the name of a retry rule must be 1 to 255 bytes long");
  if (const auto valid = check_rule_settings(info); !valid) return valid.error();
  auto pattern = Pattern::compile(info.pattern, source);
  if (!pattern) return bad_request("pattern: " + pattern.error());
  return std::make_shared<const RetryRule>(RetryRule{std::move(info), *pattern, pattern->clues()});
}

}  // namespace tarry
