#include "broker/auth/slow_hashes.h"

#include <openssl/hmac.h>

#include <algorithm>
#include <chrono>
#include <system_error>

#include "broker/auth/passwords.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {
constexpr size_t kJobsMax = 64;  // each takes a tenth of a second
constexpr size_t kRememberedMax = 1'000;
}  // namespace

SlowHashes::~SlowHashes() {
  {
    std::lock_guard lock(mutex_);
    stopping_ = true;
  }
  if (thread_) thread_->stop();
}

std::string SlowHashes::fingerprint(std::string_view hash, std::string_view password) const {
  std::string input(hash);
  input += password;
  unsigned char sum[EVP_MAX_MD_SIZE];
  unsigned size = 0;
  TARRY_INVARIANT(HMAC(EVP_sha256(), key_.data(), static_cast<int>(key_.size()),
                       reinterpret_cast<const unsigned char*>(input.data()), input.size(), sum,
                       &size) != nullptr);
  return {reinterpret_cast<const char*>(sum), size};
}

void SlowHashes::note_user(const std::string& algorithm, const std::string& hash) {
  if (!is_slow_algorithm(algorithm) || hash.empty()) return;
  std::lock_guard lock(mutex_);
  example_ = hash;
}

std::string SlowHashes::example() {
  std::lock_guard lock(mutex_);
  return example_;
}

void SlowHashes::check(const std::string& hash, const std::string& password,
                       std::function<void(bool)> answer) {
  {
    std::lock_guard lock(mutex_);
    auto known = right_.find(hash);
    const bool remembered = known != right_.end() && known->second == fingerprint(hash, password);
    if (!remembered && !stopping_ && waiting_ < kJobsMax && ensure_thread()) {
      ++waiting_;
      return thread_->run([this, hash, password, answer] { answer(matches(hash, password)); });
    }
    if (!remembered) return answer(false);
  }
  answer(true);
}

bool SlowHashes::ensure_thread() {
  try {
    if (!thread_) thread_.emplace(WorkerThread::AtStop::finish);
  } catch (const std::system_error& error) {
    log_for("broker")->error("could not check a bcrypt password: cannot start a thread: {}",
                             error.code().message());
  }
  return thread_.has_value();
}

bool SlowHashes::matches(const std::string& hash, const std::string& password) {
  std::unique_lock lock(mutex_);
  --waiting_;
  if (stopping_) return false;
  lock.unlock();
  const auto began = std::chrono::steady_clock::now();
  const bool right = slow_password_matches(hash, password);
  const auto took =
      std::chrono::ceil<std::chrono::milliseconds>(std::chrono::steady_clock::now() - began);
  longest_ms_ = std::max(longest_ms_.load(), static_cast<uint32_t>(took.count()));
  if (!right) return false;
  lock.lock();
  if (right_.size() >= kRememberedMax) right_.clear();
  right_[hash] = fingerprint(hash, password);
  return true;
}

}  // namespace tarry
