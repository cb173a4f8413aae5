#pragma once

#include <algorithm>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// Who asks, once logged in. Tags as RabbitMQ has them.
struct Caller {
  std::string user;
  std::vector<std::string> tags;
  std::shared_ptr<const TokenGrant> token{};  // null for a local user

  /// A local user and the user of a token are two accounts, even if they have one name.
  bool is(std::string_view local_user) const { return local_user == user && !token; }
  bool has_tag(std::string_view tag) const { return std::ranges::count(tags, tag) > 0; }
  bool administrator() const { return has_tag("administrator"); }
  bool monitoring() const { return administrator() || has_tag("monitoring"); }
  bool policymaker() const { return administrator() || has_tag("policymaker"); }
  bool any_tag() const { return monitoring() || policymaker() || has_tag("management"); }
};

inline Login login_of(const Caller& caller) { return {.user = caller.user, .token = caller.token}; }

}  // namespace tarry
