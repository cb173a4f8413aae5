#include "cluster/etcd/etcd_watch.h"

#include <algorithm>

namespace tarry::transport {
namespace {

// A quiet watch looks like a connection that something in between has forgotten, so it is replaced.
constexpr int64_t kQuietWatchPatiences = 15;
constexpr int64_t kWatchPauseMs = 50;

}  // namespace

EtcdWatch::EtcdWatch(EtcdMembers& members, const std::string& prefix, std::function<void()> changed)
    : members_(members),
      changed_(std::move(changed)),
      question_{"/v3/watch", etcd_watch_request(prefix), true,
                [this](std::string_view line) { return on_line(line); }},
      alarm_(members.loop()) {
  members_.on_suspicion([this](size_t member) {
    if (request_ && member == member_ && failures_ == 0) reopen_later();
  });
  open();
}

EtcdWatch::~EtcdWatch() { members_.on_suspicion(nullptr); }

void EtcdWatch::open() {
  member_ = (members_.preferred() + failures_++) % members_.count();
  alarm_.set(2 * members_.options().patience_ms, [this] { reopen_later(); });
  request_.emplace(members_, member_, question_, [this](const auto&) { reopen_later(); });
}

bool EtcdWatch::on_line(std::string_view line) {
  if (!etcd_watch_continues(line)) {
    // etcd cancels a watch whose token has expired, without the error that asks for a login.
    if (!etcd_error_in(line)) request_->forget_token();
    return false;
  }
  members_.note_answer(member_, line);
  if (members_.foreign(member_)) return false;
  failures_ = 0;
  alarm_.set(kQuietWatchPatiences * members_.options().patience_ms, [this] { reopen_later(); });
  changed_();
  return true;
}

void EtcdWatch::reopen_later() {
  request_.reset();
  const auto rounds = static_cast<int64_t>(failures_ / members_.count());
  const int64_t pause_ms = kWatchPauseMs * (1 + rounds * 4);
  alarm_.set(std::min(pause_ms, members_.options().patience_ms), [this] { open(); });
}

}  // namespace tarry::transport
