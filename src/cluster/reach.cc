#include "cluster/reach.h"

namespace tarry::cluster {
namespace {

constexpr int kAddressFailuresMin = 3;
/// Another service may listen at a wrong address, so a known problem is checked less often.
constexpr int64_t kAddressRecheckMs = 10'000;

}  // namespace

void Reach::step(const ClusterView& view, bool unsettled) {
  for (auto& [node, question] : questions_) collect(node, question);
  std::erase_if(questions_, [&](const auto& one) {
    return !one.second.link && view.find(one.first) == nullptr;
  });
  // A member that has only lost etcd may be back at any moment, and is as hard to reach as before.
  std::erase_if(unreached_, [&](const std::string& node) {
    return view.find(node) == nullptr && !(view.state && view.state->members.contains(node));
  });
  for (const auto& [node, entry] : view.nodes) {
    if (node == context_.options.node || !(unsettled || unreached_.contains(node))) continue;
    Question& question = questions_[node];
    const bool due = question.instance != entry.instance ||
                     context_.since_ms(question.asked_ms) >= kProbeIntervalMs;
    if (due && !question.link && !entry.address.empty())
      question = {entry.instance, context_.now_ms(), probe(context_, entry.address)};
  }
}

void Reach::collect(const std::string& node, Question& question) {
  if (!question.link) return;
  const auto answer = question.link->take();
  if (!answer && !question.link->end() &&
      context_.since_ms(question.asked_ms) <= context_.options.follower_timeout_ms / 2)
    return;
  std::exchange(question.link, nullptr)->close();
  if (answer && answer->message.node == node) {
    unreached_.erase(node);
    witness_.compare_clock(question.asked_ms, answer->message.system_ms);
  } else {
    unreached_.insert(node);
  }
}

void AddressCheck::step() {
  if (stopped_) return;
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
