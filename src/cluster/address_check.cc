#include "cluster/address_check.h"

namespace tarry::cluster {
namespace {

constexpr int kAddressFailuresMin = 3;
/// Another service may listen at a wrong address, so a known problem is checked less often.
constexpr int64_t kAddressRecheckMs = 10'000;

}  // namespace

void AddressCheck::step() {
  if (stopped_ || address_.empty()) return;
  if (!probe_) {
    if (context_.now_ms() >= next_probe_ms_) probe_ = probe(context_, address_);
  } else if (const auto answer = probe_->take()) {
    if (answer->message.instance == instance_) return note_success();
    note_failure("node " + answer->message.node + " answers there");
  } else if (const auto end = probe_->end()) {
    note_failure(without_address(end->text, address_));
  } else if (probe_->silent_ms() > context_.options.follower_timeout_ms) {
    note_failure("nothing answers there");
  }
}

void AddressCheck::stop() {
  stopped_ = true;
  if (const auto link = std::exchange(probe_, nullptr)) link->close();
}

void AddressCheck::note_success() {
  stop();
  if (!problem_.empty()) context_.log->info("{} can be reached at {} now", node_, address_);
  problem_.clear();
}

void AddressCheck::note_failure(const std::string& cause) {
  std::exchange(probe_, nullptr)->close();
  failures_ = std::min(failures_ + 1, kAddressFailuresMin);
  const bool is_certain = failures_ == kAddressFailuresMin;
  next_probe_ms_ = context_.now_ms() + (is_certain ? kAddressRecheckMs : kProbeIntervalMs);
  if (!is_certain || !problem_.empty()) return;
  problem_ = fmt::format("the leader cannot reach it at {}: {}; check its cluster_advertise",
                         address_, cause);
  context_.log->warn("{} follows, but would not be able to lead, because {}", node_, problem_);
}

}  // namespace tarry::cluster
