// Keeps one connection, or a crowd of them, from making a turn long (docs/internals/scheduling.md).
#include <utility>

#include "session/connection_impl.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {
namespace {

// The first method of a turn also pays for the socket calls.
constexpr int64_t kMethodSteps = 16, kFirstMethodSteps = 48;
// An unbind makes an entry for the audit record and a line for the log.
constexpr int64_t kUnbindSteps = 96;
// An established connection may do this much in a turn although the shard has no room.
constexpr int64_t kLightSteps = 256;
// A client that reconnects sends about this many methods before it gets to work.
constexpr uint32_t kNewcomerMethods = 16;

bool is_goodbye(uint32_t method) {
  return method == method_id::connection_close || method == method_id::connection_close_ok ||
         method == method_id::channel_close;
}

}  // namespace

void ConnectionImpl::spend(int64_t steps) {
  turn_steps_ += steps;
  shard().spend(steps);
}

// -- Methods

bool ConnectionImpl::admit_method() {
  if (std::exchange(turn_number_, shard().turn_number()) != shard().turn_number()) turn_steps_ = 0;
  const bool newcomer = methods_taken_ < kNewcomerMethods && !blocked_.has_published();
  int64_t most = Slice::kSteps;
  if (!served_ && !shard().has_room()) most = newcomer || is_goodbye(method_) ? 0 : kLightSteps;
  if (turn_steps_ >= most) {
    join_line();
    return false;
  }
  spend(turn_steps_ == 0 ? kFirstMethodSteps : kMethodSteps);
  if (method_ == method_id::queue_unbind || method_ == method_id::exchange_unbind)
    spend(kUnbindSteps);
  if (newcomer) ++methods_taken_;
  return true;
}

void ConnectionImpl::join_line() {
  if (std::exchange(in_line_, true)) return;
  begin_wait();
  shard().note_postponed();
  shard().post_slice(while_alive([this] { leave_line(); }));
}

void ConnectionImpl::leave_line() {
  in_line_ = false;
  served_ = true;
  turn_steps_ = 0;
  end_wait();
  if (peer_lost_) return continue_ending();
  port_.offer_input();
}

// -- Jobs

void ConnectionImpl::start_job(SlicedJob job) {
  jobs_.push_back(std::move(job));
  if (jobs_.size() == 1) run_jobs();
}

void ConnectionImpl::after_jobs(const std::function<void()>& then) {
  if (jobs_.empty()) return then();
  jobs_.emplace_back([then](Slice&) {
    then();
    return true;
  });
}

/// A job stays in the list while it runs, so one that it starts is only appended.
void ConnectionImpl::run_jobs(Slice slice) {
  while (!jobs_.empty() && jobs_.front()(slice)) jobs_.pop_front();
  spend(slice.spent());
  queues_.flush();
  flush_later();
  if (jobs_.empty()) {
    if (!std::exchange(waits_for_jobs_, false)) return;
    touch_committer();
    return end_wait();
  }
  if (!std::exchange(waits_for_jobs_, true)) {
    begin_wait();
    update_reading();
  }
  shard().post_slice(while_alive([this] { run_jobs(); }));
}

}  // namespace tarry
