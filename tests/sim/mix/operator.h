#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "sim/mix/client.h"
#include "tarrymq/broker/management/failures.h"

namespace tarry::sim::mix {

/// Uses the interface below HTTP, with one request at a time.
class Operator {
 public:
  explicit Operator(Scene& scene)
      : scene_(scene), random_(scene.random), replayed_until_(scene.plan.queues.size()) {}

  /// The broker has started, or has ended if `management` is null.
  void attach(Management* management);
  bool awaits_answer() const { return asked_ != nullptr; }
  /// Sends a change of settings again if it has not been answered with success.
  void repeat_change();
  /// Tells the ledger what a replay has copied, once it has ended.
  void look_at_replay();
  bool redrives_run() const;

  void act();
  void declare(const std::string& name, FieldTable arguments);
  void put_rule(size_t queue);
  void pause(size_t queue, uint64_t until_ms);
  void pause_key(size_t queue, uint64_t key, bool paused);
  void act_on(size_t queue, MessageState state, FailureOrder order);
  void remove(size_t queue);
  /// Without a definition, it removes the queue's policy.
  void put_policy(size_t queue, FieldTable definition);
  /// Only a bad disk keeps anything out of the trash.
  void expect_no_loss();
  void list_all(std::vector<FoundMessage>& listed);

 private:
  template <class Then>
  auto answer(bool may_fail, Then then);
  auto answer(bool may_fail = false);
  void change(size_t queue, const std::string& what, std::function<void()> send);
  bool act_carelessly(size_t queue, uint64_t key);
  void act_on_failures(size_t queue);
  void purge(size_t queue, uint64_t key);
  void replay(size_t queue);
  void trim();
  void trace(const std::string& text) const { scene_.report.trace("operator " + text); }

  Scene& scene_;
  Random& random_;
  const Login login_{"guest"};
  Management* management_ = nullptr;
  std::shared_ptr<bool> asked_;  // An answer counts only while this exists.
  std::function<void()> change_;
  std::vector<uint64_t> replayed_until_;  // No offset is replayed into a queue twice.
  uint64_t replay_id_ = 0;
  bool replay_interrupted_ = false;  // The broker has restarted since the replay began.
  std::vector<CopyId> replayed_;
};

}  // namespace tarry::sim::mix
