#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/preview.h"
#include "tarrymq/queue/waiting.h"

namespace tarry {

/// Overrides, waiting messages and redrives (retry-spec 36 to 38). To look at or act on waiting
/// messages, a user needs the right to read the queue. Parking and redriving also need the right to
/// write to the default exchange.
class RetryOperations {
 public:
  virtual ~RetryOperations() = default;
  /// 404: no such queue; 400: an internal one.
  virtual Result<RetryInfo, PeerError> settings(std::string_view vhost, std::string_view queue) = 0;
  /// Replaces the whole override, for rejections from then on; no value removes it. Answered
  /// when durable. Needs the right to configure the queue. Errors as above, and 400 if the queue
  /// would have no retries with the override.
  virtual void put_override(const Login& login, std::string vhost, std::string queue,
                            std::optional<RetryOverride> changes, Answer<void> answer) = 0;
  /// Says what that would do, or fails as it would. Any thread may call it.
  virtual Result<SettingsPreview, PeerError> preview_override(
      const Login& login, const std::string& vhost, const std::string& queue,
      const std::optional<RetryOverride>& changes) = 0;

  virtual void list_waiting(const Login& login, std::string vhost, std::string queue,
                            WaitingQuery query, Answer<WaitingPage> answer) = 0;
  virtual void act_on_waiting(const Login& login, std::string vhost, std::string queue,
                              WaitingOrder order, Answer<WaitingOutcome> answer) = 0;
  /// The answer: how many wait now, durably. All of them, unless there is an error.
  virtual void park(const Login& login, std::string vhost, std::string queue,
                    std::vector<GivenMessage> messages, Answer<uint64_t> answer) = 0;

  /// Answered once the order is durable (a dry run: once it has counted). 409: one is under way in
  /// that queue.
  virtual void start_redrive(const Login& login, std::string vhost, std::string queue,
                             RedriveRequest request, Answer<RedriveStarted> answer) = 0;
  /// Those under way and the latest that have ended, oldest first.
  virtual std::vector<RedriveInfo> redrives() = 0;
  virtual std::optional<RedriveInfo> redrive(uint64_t id) = 0;
  /// One that has ended stays as it is. 404: no such.
  virtual void cancel_redrive(const Login& login, uint64_t id, Answer<void> answer) = 0;
};

}  // namespace tarry
