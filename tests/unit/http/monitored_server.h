#pragma once

#include <memory>
#include <stdexcept>

#include "tarrymq/http/management_server.h"
#include "tarrymq/monitor/recorder.h"

namespace tarry::http_test {

/// A management server with the monitor and the recorder that the daemon gives it.
struct MonitoredServer {
  MonitoredServer(const HttpSettings& settings, Management& broker,
                  monitor::MonitorSettings watching = {})
      : monitor{broker, std::move(watching)} {
    auto started = ManagementServer::start(settings, monitor);
    if (!started) throw std::runtime_error(started.error());
    server = std::move(*started);
  }
  uint16_t port() const { return server->port(); }

  monitor::Monitor monitor;
  monitor::Recorder recorder{monitor};
  std::unique_ptr<ManagementServer> server;
};

}  // namespace tarry::http_test
