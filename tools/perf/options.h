#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

namespace tarry::perf {

/// What the command line says. Meanings are in main.cc, beside the flags.
struct Options {
  std::string scenario;
  std::string host = "127.0.0.1", user = "guest", password = "guest", vhost = "/";
  uint16_t port = 5672;
  bool tls = false;
  uint32_t publishers = 1, consumers = 1, queues = 1;
  uint32_t size_bytes = 16;
  double seconds = 0;
  uint64_t count = 0;
  bool persistent = false, durable = false, bare = false;
  uint32_t confirm_window = 0, ack_batch = 0, prefetch = 0;
  /// A batch that the prefetch does not allow to fill would wait for ever.
  uint32_t fitting_ack_batch() const {
    return prefetch > 0 ? std::min(ack_batch, prefetch) : ack_batch;
  }
  double rate = 0;
  uint64_t max_behind = 0;
  uint32_t keys = 0;
  bool keys_in_turn = false;
  std::vector<std::pair<std::string, std::string>> queue_arguments;
  std::string queue_prefix = "tarrymqperf";
  double drain_seconds = 30;
  int broker_pid = 0;
  bool json_only = false, keep_queues = false;
  std::string exchange_type;  // empty: the default exchange, by the queues' names
  bool stamped = false;       // the second 8 bytes of a body are the time it was sent
  // Streams.
  bool stream = false, fed = false;
  std::string offset;
  bool reads_stream() const { return stream && !fed; }
  // Scenario `retry`, and of `park` and `dead-letter` the delay.
  uint32_t rejects = 1;
  uint64_t retry_min_ms = 100, retry_multiplier = 0, retry_max_ms = 0;
  uint32_t jitter_percent = 0, failing_percent = 100;
  bool wait_queue = false, by_rule = false, own_delay = false, planned = false, fill_first = false;
  // Scenario `outage`.
  bool workers_away = false;
  // Scenario `topic`.
  uint32_t bindings = 3;
  // Scenario `churn`.
  std::string churned = "connections";
  uint32_t hold = 0;
  bool pipelined = false;
  // Scenario `backlog`.
  bool purge = false, fill_only = false, drain_only = false;
};

std::string queue_name(const Options& options, uint32_t index);

int run_throughput(const Options& options);
int run_retry(const Options& options);
int run_latency(const Options& options);
int run_confirm_latency(const Options& options);
int run_churn(const Options& options);
int run_backlog(const Options& options);
int run_dead_letter(const Options& options);
int run_outage(const Options& options);
int run_park(const Options& options);

}  // namespace tarry::perf
