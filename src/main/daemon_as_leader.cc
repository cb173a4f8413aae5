// What the daemon does only as the leader of a cluster.

#include <unistd.h>

#include "main/daemon.h"
#include "main/part_settings.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

std::string Daemon::serve_as_leader(const std::function<void()>& free_ports) {
  // Most imports end within this time, and their users and queues are there for the first client.
  constexpr std::chrono::milliseconds kImportPatience(1000);
  if (import_.valid() && import_.wait_for(kImportPatience) != std::future_status::ready) {
    log_for("main")->info("the import of {} goes on, and publishers are blocked until it has ended",
                          settings_.load_definitions);
    broker_->connections().set_blocked(true, kLeaderImporting);
  }
  free_ports();
  try {
    return listen();
  } catch (const std::exception& thrown) {
    return refused_by_system(thrown);
  }
}

int64_t Daemon::time_ahead_ns() const {
  const int64_t broker_ns = clock_->wall_now().ns;
  return broker_ns - clock_->steady_now().ns;
}

void Daemon::adopt(PassedClient client) {
  const bool amqp = client.port == ClientPort::amqp || client.port == ClientPort::amqps;
  if (amqp && listener_)
    listener_->adopt(std::move(client));
  else if (!amqp && management_)
    management_->adopt(std::move(client));
  else
    ::close(client.socket);  // The other node has a port that this one does not have.
}

void Daemon::close_clients_of(const std::string& node) {
  if (listener_) listener_->abort_clients_of(node);
  if (management_) management_->abort_clients_of(node);
}

void Daemon::block_publishers(bool blocked, const std::string& reason) {
  broker_->connections().set_blocked(blocked, reason);
}

bool Daemon::await_as_leader(const std::function<bool(std::chrono::milliseconds)>& done) {
  constexpr int64_t kStallPatienceMs = 1000;
  const SteadyTime deadline =
      clock_->steady_now().plus_ms(static_cast<int64_t>(settings_.shutdown_timeout_ms));
  while (!done(std::chrono::milliseconds(5))) {
    if (clock_->steady_now() >= deadline) return false;
    if (!lead_->control->status().confirming || changes_->stalled_ms() > kStallPatienceMs)
      return done(std::chrono::milliseconds(50));
  }
  return true;
}

/// Ending a socket while its commit is giving its publishes to the queues could split the commit.
void Daemon::await_commits() {
  std::promise<void> never;
  const std::future<void> pause = never.get_future();
  (void)await_as_leader([&](std::chrono::milliseconds patience) {
    if (broker_->connections().commits != 0) pause.wait_for(patience);
    return broker_->connections().commits == 0;
  });
}

void Daemon::flush_as_leader() {
  const auto promise = std::make_shared<std::promise<void>>();
  const std::future<void> passed = promise->get_future();
  broker_->flush([promise] { promise->set_value(); });
  const bool all = await_as_leader([&, promise](std::chrono::milliseconds patience) {
    return passed.wait_for(patience) == std::future_status::ready;
  });
  if (all) return;
  flushed_ = !store_->refuses_appends();
  log_for("main")->info("the last changes have not reached all nodes; none of them was confirmed");
}

}  // namespace tarry
