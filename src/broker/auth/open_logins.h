#pragma once

#include <map>
#include <mutex>
#include <string>

#include "tarrymq/broker/objects.h"

namespace tarry {

struct Core;

/// Knows whether `guest` or the default user can log in from other machines with the password
/// `guest`, which needs settings that give it. Any thread may use it.
class OpenLogins {
 public:
  /// Call it under the registry's lock for each user that is loaded, stored or deleted. A deleted
  /// user has no hash.
  void note(Core& core, const UserInfo& user);
  /// Logs the warning, if there is one, and from now on each new one.
  void announce();
  /// Returns a sentence for operators, or "" if no such login works.
  std::string warning() const;

 private:
  struct Watched {
    std::string hash;
    bool is_open = false;
  };

  void found_open(const std::string& user, const std::string& hash);

  mutable std::mutex mutex_;  // guards what follows
  std::map<std::string, Watched> users_;
  bool announced_ = false;
};

}  // namespace tarry
