// Dead-letters the publishes that a full reject-publish-dlx queue refuses (retry-rules 15 and 41).
#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"

namespace tarry {

/// Returns true if the letter was appended to the queue's log.
bool QueueActor::dead_letter_refused(const PublishRequest& request) {
  if (!settings_.dead_letter_exchange || sink_of_letters() == nullptr) {
    // The source of a move decides whether the message is dropped, and counts it.
    if (request.origin == nullptr)
      count_drop(DeathReason::maxlen, 1, "no dead-letter exchange is set");
    return false;
  }
  // A refusal cannot wait for room, so the publishers wait instead.
  if (home_.letters_held_up() || (holds() && !death_room()))
    home_.impl().gate.slow_down(1, request.body.size());
  if (holds() && store_refused(request)) return true;
  RecordView record;
  record.persistent = request.persistent;
  record.hops = request.hops;
  record.route = request.route;
  record.header = without_delivery_count(request);
  record.body = request.body;
  Rewritten rewritten = rewrite(record, DeathReason::maxlen, 0, {});
  const uint64_t token = next_token_++;
  moves_[token] = {0, {}, DeathReason::maxlen, 0, false};
  DeadLetter letter;  // It has no origin, because there is no source record.
  send_letter(letter, token, DeathReason::maxlen, record, rewritten);
  return false;
}

/// The record and its dying event go to different files, and a crash can keep the record alone. The
/// record therefore carries an origin with queue id 0, which recover_refused() recognizes.
bool QueueActor::store_refused(const PublishRequest& request) {
  Lane* lane = lane_for(request.priority);
  if (lane == nullptr) return false;
  // The two numbers only keep the origins of one log apart.
  const Origin nowhere{QueueId{}, lane->number, static_cast<uint32_t>(now_ceil_ms_),
                       static_cast<uint32_t>(next_token_++)};
  RecordParts parts;
  parts.published_ms = now_ceil_ms_;
  parts.persistent = request.persistent;
  parts.hops = request.hops;
  parts.origin = &nowhere;
  parts.route = request.route;
  parts.header = without_delivery_count(request);
  parts.body = request.body;
  const auto position = lane->log->append(parts);
  if (!position) return false;
  ++(request.persistent ? persistent_seen_ : transient_seen_);
  (void)lane->log->take_fresh(*position, static_cast<uint32_t>(request.body.size()));
  mark_dying(*lane, *position, DeathReason::maxlen, 0, {});
  lane->log->close_move(nowhere);
  return true;
}

/// Finds the refused publishes whose dying event a crash has lost. The event is written again
/// before the broker closes their origins, as it does for any source that does not exist.
void QueueActor::recover_refused(uint8_t lane, MessageLog& log) {
  constexpr auto kReason = static_cast<uint8_t>(DeathReason::maxlen);
  for (const RecoveredOrigin& found : log.recovered_origins()) {
    if (found.origin.queue != QueueId{} || !log.take_fresh(found.position, found.origin.body_bytes))
      continue;
    log.mark_dying(found.position, {kReason, 0, now_floor_ms_, {}});
    found_dying_.emplace(
        std::pair(lane, position_key(found.position)),
        RecoveredDying{found.position, kReason, 0, now_floor_ms_, found.origin.body_bytes});
  }
}

}  // namespace tarry
