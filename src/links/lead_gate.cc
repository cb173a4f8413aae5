#include "links/lead_gate.h"

#include "tarrymq/runtime/lead_check.h"

namespace tarry::links {

LeadGate::LeadGate(Run& run)
    : check_(run.shared.options.lead_check), settled_(run.definition.prefetch) {
  door_->loop = &run.shared.loop;
}

LeadGate::~LeadGate() {
  const std::lock_guard lock(door_->mutex);
  door_->loop = nullptr;
}

bool LeadGate::take_room() {
  if (room_ == 0) return false;
  --room_;
  return true;
}

MessagePtr LeadGate::next() {
  if (waiting_.empty() || !take_room()) return nullptr;
  MessagePtr first = std::move(waiting_.front());
  waiting_.pop_front();
  return first;
}

void LeadGate::when_leading(std::function<void()> then) {
  check_->when_led_after(check_->mark(), on_loop(std::move(then)));
}

Task LeadGate::on_loop(std::function<void()> then) {
  return [door = door_, then = std::move(then)]() mutable {
    const std::lock_guard lock(door->mutex);
    if (!door->loop) return;
    door->loop->post([door, then = std::move(then)] {
      if (door->loop) then();
    });
  };
}

}  // namespace tarry::links
