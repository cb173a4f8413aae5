#pragma once

#include <memory>
#include <mutex>
#include <string>

#include "main/descriptor_budget.h"
#include "tarrymq/cluster/client_front.h"
#include "tarrymq/http/standby_server.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

/// The client ports of a node that does not lead. They pass clients on to the leader, and answer
/// HTTP themselves while there is none. Only the main thread calls it, except for route().
class StandbyPorts {
 public:
  /// `front` needs only its credentials and the node's name. The error is a line for the operator.
  std::string open(const Settings& settings, OAuth& oauth, const DescriptorBudget& budget,
                   ClusterControl& control, ClientFrontOptions front);
  ~StandbyPorts() { close(); }

  /// `address` is the leader's cluster port, or "". Any thread may call it.
  void route(const std::string& address);
  void reload(const Settings& settings);
  /// Frees the ports for the daemon, and goes on holding the clients that have connected.
  void stop_listening();
  /// `take` must stay valid until close().
  void release_clients(std::function<void(PassedClient)> take);
  void close();

 private:
  void serve_overdue(PassedClient client);
  void end_server();

  std::unique_ptr<TlsContext> https_tls_;
  std::mutex server_mutex_;
  std::unique_ptr<StandbyServer> server_;
  std::mutex front_mutex_;  // The main thread takes it only to change the pointer.
  std::unique_ptr<ClientFront> front_;
};

}  // namespace tarry
