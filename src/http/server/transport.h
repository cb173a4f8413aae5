#pragma once

#include <memory>
#include <string>

#include "http/server/message.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/runtime/result.h"

namespace tarry::http {

/// Listeners, connections and their thread; knows HTTP, but nothing of the API behind it.
class Transport {
 public:
  /// `api` outlives the transport, and is called on its thread alone.
  static Result<std::unique_ptr<Transport>, std::string> start(const HttpSettings& settings,
                                                               Api& api);
  /// Starts a transport that only serves adopted clients.
  static std::unique_ptr<Transport> start_without_listeners(const HttpSettings& settings, Api& api);
  ~Transport();  // stops
  /// Any thread may call it. It closes the socket if it cannot serve the client.
  void adopt(PassedClient client);
  /// Ends the connections that the named node has passed on. Any thread may call it.
  void abort_clients_of(const std::string& node);
  uint16_t port() const;
  uint16_t tls_port() const;
  void stop();

 private:
  struct Impl;
  explicit Transport(std::unique_ptr<Impl> impl);
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry::http
