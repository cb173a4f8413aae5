#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/preview.h"
#include "tarrymq/queue/flow.h"

namespace tarry {

/// A queue's flow settings, their three sources (flow-spec 3), and what they do at present.
struct FlowInfo {
  FlowValues changes, declared, rule_values, effective;
  std::string rule;  // name, "" if none
  std::vector<SkippedSetting> skipped;
  std::optional<Pause> pause;  // It has not ended.
  size_t exceptions = 0, paused_keys = 0;
  QueueNumbers numbers;
  FlowLook look;
  std::string protection{};  // the rule of `protect` that fills the gaps of `rule`, or ""
  bool is_policy = false;    // `rule` names a policy.
  std::vector<QueueSetting> settings{};
};

/// Says who asks about which queue.
struct QueueRequest {
  Login login;
  std::string vhost, queue;
};

/// Flow overrides, pauses, breakers and groups. Reading and purging need the right to read the
/// queue, and the rest the right to configure it. A change is answered when it is durable and in
/// effect, and a change without a value removes what was set. An internal queue is error 400.
class FlowOperations {
 public:
  virtual ~FlowOperations() = default;
  virtual void show(QueueRequest of, Answer<FlowInfo> answer) = 0;
  /// Replaces the whole override. 400: one of its settings would have no effect.
  virtual void put_override(QueueRequest of, FlowValues changes, Answer<void> answer) = 0;
  /// Says what that would do, or fails as it would. Any thread may call it.
  virtual Result<SettingsPreview, PeerError> preview_override(const QueueRequest& of,
                                                              const FlowValues& changes) = 0;
  virtual void put_pause(QueueRequest of, std::optional<Pause> pause, Answer<void> answer) = 0;
  virtual void close_breakers(QueueRequest of, Answer<void> answer) = 0;

  // These three fail on a queue without groups, and for a key that no message can have.
  virtual void list_groups(QueueRequest of, GroupQuery query, Answer<GroupAnswer> answer) = 0;
  virtual void purge_group(QueueRequest of, std::string key, Answer<GroupAnswer> answer,
                           uint64_t messages_max = UINT64_MAX) = 0;
  virtual void put_exception(QueueRequest of, std::string key, GroupException exception,
                             Answer<void> answer) = 0;
};

}  // namespace tarry
