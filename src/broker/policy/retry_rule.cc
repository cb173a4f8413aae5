#include "broker/policy/retry_rule.h"

#include <utility>

#include "broker/wording.h"

namespace tarry {

Result<SharedRetryRule, PeerError> check_retry_rule(RetryRuleInfo info) {
  if (info.name.empty() || info.name.size() > kNameBytesMax)
    return bad_request("the name of a retry rule must be 1 to 255 bytes long");
  const RetryOverride& settings = info.settings;
  if (info.apply_to != "queues" && info.apply_to != "classic_queues" &&
      info.apply_to != "quorum_queues") {
    return bad_request("apply-to: expected queues, classic_queues or quorum_queues, got '" +
                       info.apply_to + "'");
  }
  if (!settings.has_first_delay() && !settings.disables() &&
      (settings.needs_retries() || (settings.empty() && info.flow.empty())))
    return bad_request(kFirstDelayMissing);
  auto pattern = Pattern::compile(info.pattern);
  if (!pattern) return bad_request("pattern: " + pattern.error());
  return std::make_shared<const RetryRule>(RetryRule{std::move(info), *pattern, pattern->clues()});
}

}  // namespace tarry
