#include "links/readers.h"

#include "tarrymq/queue/queue_handle.h"

namespace tarry::links {

uint64_t Readers::figure(Figure figure) const { return queue_ ? queue_->figures()[figure] : 0; }

Readers::Reads Readers::count() const {
  return {figure(Figure::delivered) + figure(Figure::delivered_no_ack),
          figure(Figure::got) + figure(Figure::got_no_ack), figure(Figure::got_empty),
          figure(Figure::acked)};
}

void Readers::look(int64_t now_ms) {
  constexpr int64_t kPauseMaxMs = 10'000;
  if (!queue_ || queue_->gone()) {
    queue_ = host_.find_queue(vhost_, name_);
    // Nobody knows how old the counts are that the link finds at its start.
    told_ = has_looked_ ? Reads() : count();
    polls_ = told_.got + told_.got_empty;
    polled_ms_ = present_ms_ = INT64_MIN;
    has_looked_ = true;
  }
  const Reads reads = count();
  const uint64_t polls = reads.got + reads.got_empty;
  if (std::exchange(polls_, polls) != polls) polled_ms_ = now_ms;
  const bool is_polled =
      polled_ms_ > now_ms - kPauseMaxMs || (polled_ms_ != INT64_MIN && figure(Figure::unacked) > 0);
  // The queue there would be deleted with its messages if the shovel stopped consuming.
  const bool must_stay = present_ms_ != INT64_MIN && queue_->identity.auto_delete;
  are_present_ = figure(Figure::consumers) > 0 || is_polled || must_stay;
  if (are_present_) present_ms_ = now_ms;
  have_left_ = present_ms_ <= now_ms - kPauseMaxMs;
}

Readers::Reads Readers::take_news() {
  const Reads now = count(), before = std::exchange(told_, now);
  return {now.delivered - before.delivered, now.got - before.got, now.got_empty - before.got_empty,
          now.acked - before.acked};
}

}  // namespace tarry::links
