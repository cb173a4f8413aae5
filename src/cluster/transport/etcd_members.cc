#include "cluster/transport/etcd_members.h"

namespace tarry::transport {

EtcdMembers::EtcdMembers(EventLoop& loop, EtcdOptions options,
                         const std::vector<EtcdEndpoint>& endpoints, TlsContext::Made tls)
    : loop_(loop), options_(std::move(options)), tls_(std::move(tls)), members_(endpoints.size()) {
  for (size_t i = 0; i < endpoints.size(); ++i) {
    members_[i].endpoint = endpoints[i];
    members_[i].login = std::make_unique<EtcdLogin>(*this, i);
  }
}

void EtcdMembers::suspect(size_t member) {
  members_[member].idle.clear();  // They may all be half-open.
  if (preferred_ == member) preferred_ = (member + 1) % count();
  if (on_suspicion_) on_suspicion_(member);
}

std::unique_ptr<EtcdConnection> EtcdMembers::new_connection(size_t member) {
  // The time allows for one lost SYN, which TCP repeats after a second.
  return std::make_unique<EtcdConnection>(loop_, members_[member].endpoint, tls_,
                                          options_.patience_ms * 3 / 2);
}

std::unique_ptr<EtcdConnection> EtcdMembers::take_idle(size_t member, int64_t idle_ms_max) {
  std::vector<Idle>& idle = members_[member].idle;
  while (!idle.empty() && monotonic_ms() - idle.back().since_ms < idle_ms_max) {
    auto connection = std::move(idle.back().connection);
    idle.pop_back();
    if (connection->is_reusable()) return connection;
  }
  return nullptr;
}

void EtcdMembers::keep(size_t member, std::unique_ptr<EtcdConnection> connection) {
  constexpr size_t kIdleConnectionsMax = 3;
  if (!connection->is_reusable()) return;
  std::vector<Idle>& idle = members_[member].idle;
  if (idle.size() == kIdleConnectionsMax) idle.erase(idle.begin());
  idle.push_back({std::move(connection), monotonic_ms()});
}

}  // namespace tarry::transport
