#include "links/sockets.h"

#include <algorithm>

namespace tarry::links {
namespace {

constexpr uint64_t kSocketsOfLink = 2;
constexpr int64_t kPromiseMs = 75'000;  // This outlasts the longest usual pause between attempts.

}  // namespace

SocketPlace::~SocketPlace() {
  sockets_.held_.remove(vhost_);
  sockets_.local_ -= is_local_ ? 1 : 0;
  sockets_.hold_(sockets_.count(), sockets_.local_);
}

std::unique_ptr<SocketPlace> Sockets::take(const std::string& vhost, bool is_local,
                                           int64_t now_ms) {
  const uint64_t own = held_.of(vhost), promised = owed();
  const auto promise = promises_.find(vhost);
  const uint64_t own_promise = promise == promises_.end() ? 0 : promise->second.count;
  const size_t local = local_ + (is_local ? 1 : 0);
  if ((promised == 0 || own < own_promise || has_room(promised + 1)) && hold_(count() + 1, local)) {
    local_ = local;
    held_.add(vhost);
    return std::make_unique<SocketPlace>(*this, vhost, is_local);
  }
  // While a promise is open, its places may be free or still those of another vhost.
  uint64_t room = count(), vhosts = held_.vhosts() + (own == 0 && own_promise == 0 ? 1 : 0);
  if (promised > 0 && has_room(promised)) room += promised;
  for (const auto& [name, one] : promises_) vhosts += held_.of(name) == 0 ? 1U : 0U;
  const uint64_t share = room / vhosts;
  if (own < share && vhosts > 1) {
    promises_[vhost] = {std::min(std::max(own, own_promise) + kSocketsOfLink, share),
                        now_ms + kPromiseMs};
  }
  return nullptr;
}

std::string Sockets::giving_way(int64_t now_ms) {
  std::erase_if(promises_, [now_ms](const auto& one) { return one.second.until_ms <= now_ms; });
  const uint64_t promised = owed();
  if (promised == 0 || has_room(promised)) return "";
  const std::string largest = held_.largest();
  const bool holds_more = std::ranges::any_of(promises_, [&](const auto& one) {
    return held_.of(one.first) < one.second.count && one.second.count < held_.of(largest);
  });
  return holds_more ? largest : "";
}

uint64_t Sockets::owed() const {
  uint64_t sum = 0;
  for (const auto& [vhost, one] : promises_)
    sum += one.count - std::min(one.count, held_.of(vhost));
  return sum;
}

bool Sockets::has_room(uint64_t more) {
  return hold_(count() + more, local_ + more) && hold_(count(), local_);
}

}  // namespace tarry::links
