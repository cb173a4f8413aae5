#include "queue/queue_actor.h"

#include <utility>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

// Waking costs about as much as a turn, so a queue that is idle only between turns stays awake.
constexpr uint8_t kSleepsPerSecondMax = 8;

}  // namespace

QueueActor::QueueActor(QueueShard& home, QueueId id, std::shared_ptr<QueueProfile> profile)
    : ShardActor(home), id_(id), profile_(std::move(profile)) {}

QueueActor::~QueueActor() {
  if (awake_ && home_is_open()) awake_->let_go();
}

void QueueActor::attach(const std::shared_ptr<QueueHandle>& handle, QueueSettings settings) {
  handle_ = handle;
  sleeping_.revision = std::exchange(settings.revision, 0);
  sleeping_.settings = SharedValue(std::move(settings));
  wake();
  join_shard();
}

void QueueActor::wake() {
  awake_ = std::make_unique<AwakeQueue>(home(), *this, id_, profile_, std::exchange(sleeping_, {}));
  awake_->attach(handle_.lock(), weak_from_this(), weak_from_this());
  if (closed_) awake_->close();
}

/// The turn lets the queue fall asleep again, even if the command needs none.
void QueueActor::wake_for_command() {
  wake();
  awake_->schedule();
}

void QueueActor::sleep_if_idle() {
  if (!awake_->idle()) return;
  const auto second = static_cast<uint32_t>(home().shard().steady_now().ns / 1'000'000'000);
  if (std::exchange(counted_second_, second) != second) sleeps_ = 0;
  if (sleeps_ == kSleepsPerSecondMax) return awake_->schedule_in(1000);
  ++sleeps_;
  sleeping_ = awake_->fall_asleep([this] { home().shard().at_turn_end(TurnStage::queues, *this); });
  awake_.reset();
}

void QueueActor::on_turn_end() {
  if (!awake_) [[unlikely]] {
    if (closed_) return;
    wake();
  }
  awake_->run_turn();
  if (!awake_->scheduled()) sleep_if_idle();
}

bool QueueActor::hand_over_all() {
  if (sleeping_.lanes.log) sleeping_.lanes.log->hand_over_all();
  return !awake_ || awake_->hand_over_all();
}

void QueueActor::close() {
  closed_ = true;
  sleeping_.lanes = {};
  if (awake_) awake_->close();
}

}  // namespace tarry
