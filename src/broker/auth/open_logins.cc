#include "broker/auth/open_logins.h"

#include "broker/auth/access.h"
#include "broker/auth/passwords.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

std::string open_login_text(const std::string& user) {
  return "user '" + user +
         "' can log in from other machines with the well-known password 'guest'; change its "
         "password or delete it";
}

}  // namespace

void OpenLogins::note(Core& core, const UserInfo& user) {
  const bool is_default = user.name == kGuest || user.name == core.options.default_user;
  if (!is_default || is_loopback_user(core.options, user.name) ||
      is_unchosen_login(core.options, user.name, kGuest))
    return;
  {
    std::lock_guard lock(mutex_);
    Watched& watched = users_[user.name];
    if (watched.hash == user.password_hash) return;
    watched = {user.password_hash};
  }
  if (user.password_hash.empty()) return;
  auto checked = [this, name = user.name, hash = user.password_hash](bool right) {
    if (right) found_open(name, hash);
  };
  if (is_slow_algorithm(user.hashing_algorithm))
    return core.slow_hashes.check(user.password_hash, kGuest, std::move(checked));
  checked(password_matches(user.password_hash, user.hashing_algorithm, kGuest));
}

void OpenLogins::found_open(const std::string& user, const std::string& hash) {
  std::lock_guard lock(mutex_);
  Watched& watched = users_[user];
  if (watched.hash != hash) return;  // It has changed during a slow check.
  watched.is_open = true;
  if (announced_) log_for("broker")->warn("{}", open_login_text(user));
}

void OpenLogins::announce() {
  std::lock_guard lock(mutex_);
  announced_ = true;
  for (const auto& [user, watched] : users_) {
    if (watched.is_open) log_for("broker")->warn("{}", open_login_text(user));
  }
}

std::string OpenLogins::warning() const {
  std::lock_guard lock(mutex_);
  for (const auto& [user, watched] : users_) {
    if (watched.is_open) return open_login_text(user);
  }
  return "";
}

}  // namespace tarry
