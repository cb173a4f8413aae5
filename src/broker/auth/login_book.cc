#include "broker/auth/login_book.h"

namespace tarry {

void LoginBook::note(const char* protocol, const LoginOrigin& from, const std::string& user,
                     bool succeeded) {
  std::string name = user.substr(0, kUserBytesMax);
  std::lock_guard lock(mutex_);
  LoginAttempts& sum = protocols_[protocol];
  sum.protocol = protocol;
  ++(succeeded ? sum.succeeded : sum.failed);
  auto key = std::tuple(std::string(protocol), from.address, name);
  auto place = sources_.find(key);
  if (place == sources_.end()) {
    if (sources_.size() >= kLoginSourcesMax) make_room();
    place = sources_.try_emplace(std::move(key)).first;
    place->second.attempts.protocol = protocol;
    place->second.attempts.address = from.address;
    place->second.attempts.user = std::move(name);
  }
  Source& source = place->second;
  if (source.last == 0 || source.last != count_) {
    by_last_attempt_.erase(source.last);
    source.last = ++count_;
    by_last_attempt_.emplace(source.last, place);
  }
  ++(succeeded ? source.attempts.succeeded : source.attempts.failed);
}

void LoginBook::make_room() {
  sources_.erase(by_last_attempt_.begin()->second);
  by_last_attempt_.erase(by_last_attempt_.begin());
}

std::vector<LoginAttempts> LoginBook::by_protocol() const {
  std::lock_guard lock(mutex_);
  std::vector<LoginAttempts> out;
  for (const auto& [protocol, attempts] : protocols_) out.push_back(attempts);
  return out;
}

std::vector<LoginAttempts> LoginBook::by_source() const {
  std::lock_guard lock(mutex_);
  std::vector<LoginAttempts> out;
  for (const auto& [key, source] : sources_) out.push_back(source.attempts);
  return out;
}

void LoginBook::forget() {
  std::lock_guard lock(mutex_);
  protocols_.clear();
  sources_.clear();
  by_last_attempt_.clear();
}

}  // namespace tarry
