#include "broker/retry_rule.h"

#include <utility>

#include "broker/wording.h"

namespace tarry {

Result<SharedRetryRule, PeerError> check_retry_rule(RetryRuleInfo info) {
  if (info.name.empty() || info.name.size() > kNameBytesMax)
    return bad_request("the name of a retry rule must be 1 to 255 bytes long");
  if (!info.settings.min_ms)
    return bad_request("min is missing: it sets the first delay in milliseconds");
  auto pattern = Pattern::compile(info.pattern);
  if (!pattern) return bad_request("pattern: " + pattern.error());
  return std::make_shared<const RetryRule>(RetryRule{std::move(info), std::move(*pattern)});
}

SharedRetryRule winning_retry_rule(const RetryRuleSet& rules, std::string_view queue) {
  const SharedRetryRule* best = nullptr;
  for (const auto& [name, rule] : rules) {
    if (best && rule->info.priority <= (*best)->info.priority) continue;
    if (rule->pattern.matches(queue)) best = &rule;
  }
  return best ? *best : nullptr;
}

}  // namespace tarry
