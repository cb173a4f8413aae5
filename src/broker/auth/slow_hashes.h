#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry {

/// Passwords against hashes that are slow on purpose (bcrypt), on a thread of its own that begins
/// with the first of them. What was right once is remembered as a keyed hash, so that a client that
/// logs in with each HTTP request does not wait each time. Any thread.
class SlowHashes {
 public:
  SlowHashes() = default;
  ~SlowHashes();  // those still waiting are answered with false
  SlowHashes(const SlowHashes&) = delete;
  SlowHashes& operator=(const SlowHashes&) = delete;

  /// `answer` at once (remembered, or too many wait already: false), or later on another thread.
  void check(const std::string& hash, const std::string& password,
             std::function<void(bool)> answer);
  /// What the slowest check so far took; 0: none was made yet.
  uint32_t longest_ms() const { return longest_ms_.load(std::memory_order_relaxed); }
  /// Call it for each user that is stored. It remembers the hash if its algorithm is slow.
  void note_user(const std::string& algorithm, const std::string& hash);
  /// Returns a slow hash that a user has or had, or an empty text if there was none.
  std::string example();

 private:
  /// Returns false if the system refuses the thread. The caller holds the mutex.
  bool ensure_thread();
  bool matches(const std::string& hash, const std::string& password);
  std::string fingerprint(std::string_view hash, std::string_view password) const;

  const std::string key_ = random_bytes(32);
  std::atomic<uint32_t> longest_ms_ = 0;  // written by the thread alone
  std::mutex mutex_;  // guards what follows
  size_t waiting_ = 0;
  std::map<std::string, std::string> right_;  // hash to fingerprint
  std::string example_;
  bool stopping_ = false;
  std::optional<WorkerThread> thread_;
};

}  // namespace tarry
