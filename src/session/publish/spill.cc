// Writes a channel's unfinished messages and transactions to files, and refuses what does not fit
// (docs/internals/budgets.md).
#include <utility>

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/runtime/limit_hits.h"

namespace tarry {

void Channel::spill(BodyFile& file, std::string bytes, bool wait) {
  file.write(connection_.shard(), std::move(bytes), begin_spill(wait));
}

std::function<void(const std::string&)> Channel::begin_spill(bool wait) {
  ++writes_out_;
  if (wait && !std::exchange(waits_for_writes_, true)) connection_.begin_wait();
  progressed_ = true;
  if (!stall_timer_)
    stall_timer_ = std::make_unique<ConnectionTimer>(connection_, [this] { watch_for_stall(); });
  if (!stall_timer_->scheduled()) watch_for_stall();
  return while_open([this](const std::string& failure) { spilled(failure); });
}

void Channel::spilled(const std::string& failure) {
  if (!failure.empty()) return refuse_unfinished(failure);
  if (--writes_out_ > 0 || !std::exchange(waits_for_writes_, false)) return;
  if (tx_) tx_->update_charge();
  if (content_.file && content_.received == content_.body_size) publish_content();
  connection_.touch(*this);
  connection_.end_wait();
}

/// Files of a client that sends nothing more could keep the disk alarm on for ever.
void Channel::watch_for_stall() {
  constexpr int64_t kStallMs = 5'000;
  const bool uses_disk = content_.file || (tx_ && tx_->publishes.uses_disk());
  if (!uses_disk) return;
  const bool active =
      std::exchange(progressed_, false) || writes_out_ > 0 || connection_.committing();
  if (!active && connection_.settings().body_files->disk_alarm()) {
    return refuse_unfinished(
        "it holds disk space during the disk alarm (disk_free_min_bytes) and has made no progress "
        "for 5 s");
  }
  stall_timer_->schedule_in(kStallMs);
}

void Channel::refuse_for_memory() {
  refuse_unfinished("unfinished messages and transactions hold " +
                    std::to_string(process_memory.unfinished.used()) +
                    " bytes of memory, which is more than memory_limit_bytes leaves for them");
}

void Channel::refuse_unfinished(const std::string& why) {
  count_limit_hit(Limit::unfinished);
  const bool committing = tx_ && tx_->committing;
  const std::string what = committing ? "partial tx completion: "
                           : tx_      ? "the transaction was refused: "
                                      : "the message was refused: ";
  connection_.fail(this, PeerError::precondition_failed(what + why),
                   committing ? method_id::tx_commit : method_id::basic_publish);
}

}  // namespace tarry
