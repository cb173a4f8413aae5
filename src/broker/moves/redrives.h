#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "broker/core.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/session/vhost_port.h"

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

/// The redrives of the broker (retry-spec 38): each order is a definition, durable before anything
/// moves, with its plan once the queue has made it, and with its result at the end. After a restart
/// those that had not ended go on. Any thread; `mutex_` is never held while a queue is called or
/// the registry's lock is taken.
class Redrives {
 public:
  explicit Redrives(Core& core) : core_(core) {}

  /// At start: one that was stored. The error says what is wrong with it.
  Result<void, std::string> restore(const std::string& id, const FieldTable& table);
  /// At start, once all queues are back.
  void resume();

  void start(const Login& login, std::shared_ptr<QueueHandle> queue, RedriveRequest request,
             Answer<RedriveStarted> answer);
  std::vector<RedriveInfo> list() const;
  std::optional<RedriveInfo> find(uint64_t id) const;
  /// `then` runs once the redrive has ended and its end is stored. Call this on the first shard,
  /// like start(), so that the cancellation cannot overtake the order.
  void cancel(uint64_t id, std::string why, Task then);
  /// Stores those of the ended ones for which `edit` returns true. It must take no lock.
  void edit_ended(const std::function<bool(RedriveInfo&)>& edit);
  /// Soon cancels those that a local user has started with a right that is gone. The caller may
  /// hold the registry's lock.
  void follow_rights(const std::string& user);

 private:
  struct Entry {
    RedriveInfo info;
    QueueId queue;
    std::optional<RedrivePlan> plan;
    std::weak_ptr<QueueHandle> handle;
    std::optional<RedriveOwner> owner{};  // It is not stored, and neither is what follows.
    Login by{};
    std::string why_cancelled{};
    Answer<RedriveStarted> awaited{};  // is set until the request's patience ends
    std::shared_ptr<RedriveProgress> progress = std::make_shared<RedriveProgress>();
  };

  static RedriveInfo shown(const Entry& entry);
  /// Returns why the redrive cannot run beside the others of its queue. It needs the mutex.
  std::optional<PeerError> obstacle_to(const Entry& entry) const;
  void store(const Entry& entry, Task then);
  void lose_patience(uint64_t id);
  void run(uint64_t id, std::shared_ptr<QueueHandle> queue);
  void planned(uint64_t id, RedrivePlan plan);
  void ended(uint64_t id, const std::string& state, std::string reason);
  void end_stored(uint64_t id);
  void forget_old();
  /// Runs a dry run, which is not stored.
  void count(std::shared_ptr<QueueHandle> queue, RedriveRequest request,
             Answer<RedriveStarted> answer);

  Core& core_;
  mutable std::mutex mutex_;
  std::map<uint64_t, Entry> entries_;  // guarded, by id
  uint64_t last_id_ = 0;               // guarded
  std::set<uint64_t> running_, ended_;  // guarded
  // The redrives that are cancelled or over but not yet stored as such, and who waits for that.
  std::map<uint64_t, std::vector<Task>> ending_;  // guarded
};

}  // namespace tarry
