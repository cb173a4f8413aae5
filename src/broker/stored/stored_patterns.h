#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "broker/auth/access.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

/// A newer library may refuse an expression that was stored. That must not stop the start, because
/// only a running broker can replace it. `what` names its definition.
inline Pattern or_nothing(Result<Pattern, std::string> compiled, const std::string& what) {
  if (compiled) return std::move(*compiled);
  log_for("broker")->error("{} matches nothing until it is replaced: {}", what, compiled.error());
  return {};
}

/// Does the same for a policy or a retry rule that has not passed its check.
template <class Rule, class Info>
void keep_if_invalid_pattern(Result<std::shared_ptr<const Rule>, PeerError>& rule, const Info& info,
                             std::string_view kind) {
  if (rule) return;
  const auto compiled = Pattern::compile(info.pattern, Pattern::Source::stored);
  if (compiled) return;
  rule = std::make_shared<const Rule>(
      Rule{info, or_nothing(compiled, named(kind, info.name, info.vhost)), {}});
}

}  // namespace tarry
