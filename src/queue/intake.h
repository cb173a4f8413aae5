#pragma once

#include <memory>
#include <string>

#include "queue/consumers/consumers.h"
#include "queue/core/answers.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/ready/expiry.h"
#include "queue/retries/waiting_messages.h"

namespace tarry {

/// Appends published messages to their lane, or refuses them, and queues their confirms.
class Intake {
 public:
  Intake(QueueContext& queue, Lanes& lanes, WorkShare& work, Answers& answers,
         DeadLetterStage& dead_letters, Expiry& expiry, WaitingMessages& waiting,
         const Consumers& consumers);

  void publish(const PublishRequest& request);
  bool idle() const { return !deduplicator_; }

 private:
  enum class Room : uint8_t {
    enough,
    none,    // the publish has been refused
    to_die,  // it is stored only to be dead-lettered at once
  };

  bool passes_ids(const PublishRequest& request);
  Room check_room(const PublishRequest& request);
  void accept(const PublishRequest& request) {
    answers_.confirm(request, Answers::Verdict::accepted, answers_.when_stored(request.persistent));
  }
  ByteSpan header_to_store(const PublishRequest& request);
  bool seen_before(const PublishRequest& request);
  void forget_seen(const PublishRequest& request);

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  Expiry& expiry_;
  WaitingMessages& waiting_;
  const Consumers& consumers_;

  std::unique_ptr<Deduplicator> deduplicator_;
  std::string header_;  // scratch space for header_to_store()
};

}  // namespace tarry
