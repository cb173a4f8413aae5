#include "broker/moves/letter_fan_out.h"

#include <utility>

#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/slices.h"
#include "tarrymq/session/vhost_port.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {
namespace {

constexpr uint64_t kFanOutSliceBytes = uint64_t{2} << 20;

bool needs_persistent_file(const PublishRequest& request,
                           const std::vector<std::shared_ptr<QueueHandle>>& targets) {
  return request.body.in_transient_file() && any_stores_every_message(targets);
}

}  // namespace

LetterFanOut::LetterFanOut(QueueShard& home)
    : home_(home), disk_timer_([this] { publish_slice(); }) {}

uint64_t LetterFanOut::bytes_of(const PublishRequest& request) {
  return request.route.size() + request.header.size() + request.body.bytes().size();
}

bool LetterFanOut::must_slice(const PublishRequest& request,
                              const std::vector<std::shared_ptr<QueueHandle>>& targets) const {
  const size_t copies = targets.size();
  return !letters_.empty() || copies > kCopiesAtOnce || needs_persistent_file(request, targets) ||
         (copies > 1 &&
          (bytes_of(request) * copies > kFanOutSliceBytes || home_.letters_held_up()));
}

void LetterFanOut::add(const PublishRequest& request,
                       std::vector<std::shared_ptr<QueueHandle>> targets) {
  Letter& letter = letters_.emplace_back(request);
  letter.needs_file = needs_persistent_file(request, targets);
  letter.targets = std::move(targets);
  publish_slice();
}

void LetterFanOut::confirmed(uint64_t bytes) {
  unconfirmed_bytes_ -= bytes;
  publish_slice();
}

void LetterFanOut::publish_slice() {
  if (letters_.empty() || resting_) return;
  if (home_.store().disk_is_behind() && !home_.store().store().refuses_appends()) {
    Shard& shard = home_.shard();
    if (!disk_timer_.scheduled())
      shard.timers().schedule(disk_timer_, shard.steady_now().plus_ms(1));
    return;
  }
  // A full target may dead-letter what it refuses, which calls add() from within publish().
  if (std::exchange(publishing_, true)) return;
  for (size_t copies = 0; !letters_.empty() && unconfirmed_bytes_ < kFanOutSliceBytes; ++copies) {
    if (copies == kCopiesAtOnce) {
      resting_ = true;
      home_.shard().spend(Slice::kSteps);
      home_.shard().post_slice([weak = std::weak_ptr(self_)] {
        const auto self = weak.lock();
        if (!self) return;
        (*self)->resting_ = false;
        (*self)->publish_slice();
      });
      break;
    }
    Letter& letter = letters_.front();
    if (letter.needs_file) {
      copy_first_body();
      break;
    }
    unconfirmed_bytes_ += bytes_of(letter.request);
    letter.targets.back()->publish(letter.request);
    letter.targets.pop_back();
    if (letter.targets.empty()) letters_.pop_front();
  }
  publishing_ = false;
}

void LetterFanOut::copy_first_body() {
  resting_ = true;
  BodyFile& body = letters_.front().request.body.file();
  const auto copy = home_.store().store().bodies().create(body.size(), {.persistent = true});
  body.copy_to(home_.shard(), copy, [weak = std::weak_ptr(self_), copy](const auto& failure) {
    if (const auto self = weak.lock()) (*self)->on_body_copied(copy, failure);
  });
}

void LetterFanOut::on_body_copied(std::shared_ptr<BodyFile> copy, const std::string& failure) {
  Letter& letter = letters_.front();
  if (failure.empty()) {
    letter.needs_file = false;
    letter.set_file(std::move(copy));
  } else {
    // The source keeps a letter for which the disk has no room, and sends it again.
    const uint64_t number = letter.request.publish_number;
    const std::vector<ConfirmRange> refusals(letter.targets.size(),
                                             ConfirmRange{0, 0, number, number, true, true});
    unconfirmed_bytes_ += bytes_of(letter.request) * refusals.size();
    DeliverySink& router = *home_.find_sink(letter.request.from.connection);
    letters_.pop_front();
    router.on_confirm(refusals);
  }
  resting_ = false;
  publish_slice();
}

}  // namespace tarry
