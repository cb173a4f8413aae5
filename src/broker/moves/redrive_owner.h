#pragma once

#include <optional>
#include <string>

#include "broker/core.h"

namespace tarry {

/// Remembers the rights with which a local user has started a redrive or a replay. It is a plain
/// value. Its functions take the registry's lock.
class RedriveOwner {
 public:
  RedriveOwner(const Core& core, const Login& login, const RedriveInfo& info);

  const std::string& user() const { return login_.user; }
  bool has_lost_a_right(const Core& core, const RedriveInfo& info) const;

 private:
  struct Held {
    bool reads = false, writes = false;
    /// A dead-letter queue's letters are judged one by one, by this pattern.
    std::optional<std::string> letter_pattern{};
  };
  Held held_now(const Core& core, const RedriveInfo& info) const;

  Login login_;
  Held at_start_;
};

}  // namespace tarry
