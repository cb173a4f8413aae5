#pragma once

#include <functional>
#include <memory>
#include <string>

#include "queue/consumers/deliveries.h"
#include "queue/core/answers.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/moving/import_ledger.h"
#include "queue/ready/expiry.h"
#include "queue/retries/waiting_messages.h"
#include "tarrymq/queue/message_record.h"

namespace tarry {

/// Appends published messages to their lane, or refuses them, and queues their confirms. A publish
/// waits in memory while the job ids are unknown, or while the next pass may make room for it.
class Intake {
 public:
  Intake(QueueContext& queue, Lanes& lanes, WorkShare& work, Answers& answers,
         DeadLetterStage& dead_letters, Expiry& expiry, WaitingMessages& waiting,
         const Consumers& consumers, Deliveries& deliveries);

  void publish(const PublishRequest& request);
  /// Takes an open move that a start has found, and whose origin is an ImportMark.
  void recover_import(uint8_t lane, const RecoveredOrigin& found);
  void end_turn() {
    if (ledger_) [[unlikely]]
      ledger_->end_turn();
  }
  bool idle() const { return !deduplicator_ && held_.empty() && !ledger_; }
  void close() { held_.clear(); }

  /// Returns true if a command that must follow the earlier publishes has to go to hold().
  bool holds_commands() const { return !held_.empty() && !releasing_; }
  /// That wait is brief, so even commands that only look at the queue join it.
  bool waits_for_room() const { return lacked_room_ && holds_commands(); }
  bool waits_for_ids() const;
  void hold(std::function<void()> command, uint64_t bytes = 0);
  void begin_turn();
  /// Runs the held commands until one has to wait again. Returns true if it has run any.
  bool release(bool after_pass);

 private:
  enum class Room : uint8_t {
    enough,
    none,    // the publish has been refused, or waits
    to_die,  // it is stored only to be dead-lettered at once
  };

  /// A message that is being published with its record.
  struct Arrival {
    const MessageRecord& record;
    const PublishRequest& as_sent;
    bool is_stored = false;
  };

  // intake_imports.cc
  void import(const PublishRequest& request);
  void undo(const PublishRequest& request);
  /// Publishes a message whose header has lost its record, and gives it the record's state. If it
  /// has to wait, `as_sent` is published later. Returns true if it has been stored.
  bool publish_with(const PublishRequest& plain, const MessageRecord& record,
                    const PublishRequest& as_sent);
  void restore_arrival(Lane& lane, const Position& position, const RecordParts& parts);
  void remember_id(const PublishRequest& request, const Origin& origin);
  ImportLedger& ledger();
  TimeOfDay day() { return meter_.read(queue_.shard.clock()); }

  void hold_publish(const PublishRequest& request);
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
  Deliveries& deliveries_;

  Fifo<std::function<void()>> held_;
  uint64_t held_bytes_ = 0;
  uint64_t published_at_pass_ = UINT64_MAX;  // is set during a release after a pass
  const HeldMessages* held_earlier_ = nullptr;  // by the sender of the publish that is released
  bool releasing_ = false, waits_again_ = false, lacked_room_ = false, ids_fail_ = false;
  std::unique_ptr<Deduplicator> deduplicator_;
  std::unique_ptr<ImportLedger> ledger_;
  Arrival* arrival_ = nullptr;
  TimeOfDayMeter meter_;
  std::string header_;  // scratch space for header_to_store()
};

}  // namespace tarry
