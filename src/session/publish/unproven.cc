// Holds confirms back until the node has proved that it still leads its cluster
// (docs/reference/guarantees.md).
#include <utility>

#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {

uint64_t Channel::expect_proven_confirm(uint32_t queues) {
  const uint64_t publish_number = confirms_->add(queues + 1);
  const LeadCheck::Mark mark = connection_.settings().lead_check->mark();
  auto& waiting = unproven_->waiting;
  if (!waiting.empty() && waiting.back().last + 1 == publish_number &&
      waiting.back().mark == mark && unproven_->last_returned != publish_number) {
    ++waiting.back().last;
  } else {
    waiting.push_back({publish_number, publish_number, mark});
  }
  if (queues == 0) unproven_->answered = publish_number;
  return publish_number;
}

void Channel::return_when_proven(const PublishRequest& request) {
  auto returned = std::make_unique<Unproven::Return>();
  returned->route = as_text(request.route);
  returned->header = as_text(request.header);
  returned->body = as_text(request.body.bytes());
  if (request.body.in_file()) returned->file = request.body.file().shared_from_this();
  returned->charge.set(returned->header.size() + returned->body.size());
  unproven_->last_returned = confirms_->next_number();
  expect_proven_confirm(0);
  unproven_->waiting.back().returned = std::move(returned);
}

/// A publish that was stored has usually brought its own proof by the time that its queue answers,
/// so the followers are asked only about those that are answered and still lack it.
void Channel::release_proven() {
  LeadCheck& check = *connection_.settings().lead_check;
  auto& waiting = unproven_->waiting;
  for (; !waiting.empty() && check.led_after(waiting.front().mark); waiting.pop_front()) {
    if (const auto& one = waiting.front().returned) {
      return_unroutable(as_bytes(one->route), as_bytes(one->header),
                        one->file ? Body(*one->file) : Body(as_bytes(one->body)));
    }
    confirms_->settle(waiting.front().first, waiting.front().last, false);
  }
  // This bounds the memory of returned messages to those of one turn.
  stop_input_for_returns(!waiting.empty() && waiting.front().first <= unproven_->last_returned);
  if (waiting.empty() || waiting.front().first > unproven_->answered) return;
  if (std::exchange(unproven_->asking, true)) return;
  connection_.when_led_after(waiting.front().mark, while_open([this] {
                               unproven_->asking = false;
                               connection_.touch(*this);
                             }));
}

void Channel::stop_input_for_returns(bool stop) {
  if (std::exchange(unproven_->stops_input, stop) == stop) return;
  stop ? connection_.begin_wait() : connection_.end_wait();
}

LeadCheck::Mark ConnectionImpl::lead_mark() const {
  return settings_.lead_check != nullptr ? settings_.lead_check->mark() : 0;
}

bool ConnectionImpl::led_after(LeadCheck::Mark mark) const {
  return settings_.lead_check == nullptr || settings_.lead_check->led_after(mark);
}

void ConnectionImpl::when_led_after(LeadCheck::Mark mark, std::function<void()> then) {
  if (led_after(mark)) return then();
  settings_.lead_check->when_led_after(
      mark, [&home = shard(), then = std::move(then)]() mutable { home.post(std::move(then)); });
}

}  // namespace tarry
