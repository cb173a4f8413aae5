#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <limits>
#include <string>
#include <utility>

#include "tarrymq/cluster/node.h"
#include "tarrymq/runtime/log.h"

namespace tarry::cluster {

/// An instant of steady time in milliseconds that lies before all others.
inline constexpr int64_t kLongAgo = std::numeric_limits<int64_t>::min() / 2;
inline constexpr int64_t kPingIntervalMs = 500;

/// What all parts of a node share. The parts do not react to single events. An event only changes
/// what a part knows and then causes a *step*, in which every part acts on what it knows.
///
/// All parts belong to the rules' executor, unless their comments say otherwise.
class NodeContext {
 public:
  NodeContext(NodeOptions node_options, NodePorts node_ports, std::function<void()> step)
      : options(std::move(node_options)),
        ports(std::move(node_ports)),
        instance(random_id()),
        step_(std::move(step)) {}

  const NodeOptions options;
  const NodePorts ports;
  const std::string instance;  // identifies this run of the program
  const Logger* const log = log_for("cluster");

  int64_t now_ns() const { return ports.clock.steady_now().ns; }
  int64_t now_ms() const { return now_ns() / 1'000'000; }
  int64_t system_ms() const { return ports.clock.system_now().ns / 1'000'000; }
  int64_t since_ms(int64_t instant_ms) const { return now_ms() - instant_ms; }
  std::string random_id() const { return fmt::format("{:016x}", ports.random()); }
  /// Pings come more often if the timeout is so short that it needs them.
  int64_t ping_interval_ms() const {
    return std::min(kPingIntervalMs, options.follower_timeout_ms / 4);
  }

  /// Causes a step. Any thread may call it.
  void wake() {
    if (woken_.exchange(true)) return;
    ports.rules.post([this] {
      woken_ = false;
      step_();
    });
  }
  /// Causes a step in a few milliseconds, for a part that polls the change source.
  void wake_soon() {
    if (std::exchange(polling_, true)) return;
    ports.rules.post_after(5, [this] {
      polling_ = false;
      wake();
    });
  }
  /// Returns a callback for any thread, which runs `handler` on the rules' executor before a step.
  template <class Handler>
  auto on_rules(Handler handler) {
    return [this, handler = std::move(handler)](auto result) {
      ports.rules.post([this, handler, result = std::move(result)]() mutable {
        handler(std::move(result));
        wake();
      });
    };
  }
  /// Runs `work` on the disk's executor, and then `handler` with its result as on_rules() does.
  template <class Work, class Handler>
  void on_disk(Work work, Handler handler) {
    ports.disk.post(
        [work = std::move(work), done = on_rules(std::move(handler))] { done(work()); });
  }

  /// Ends the node's work for good. The host stops the process.
  void fail(const std::string& line) {
    if (!std::exchange(failed_, true)) ports.host.fail(line);
  }
  bool failed() const { return failed_; }

 private:
  const std::function<void()> step_;
  std::atomic<bool> woken_{false};
  bool polling_ = false, failed_ = false;
};

/// Paces requests of one kind. The next one may go out when the last one was answered, or when its
/// answer is so late that another endpoint may be quicker.
class RequestPace {
 public:
  bool may_send(int64_t now_ms) const { return now_ms >= next_ms_; }
  void sent(int64_t now_ms) { next_ms_ = now_ms + 1500; }
  void answered(int64_t now_ms, bool well) { next_ms_ = now_ms + (well ? 0 : 200); }

 private:
  int64_t next_ms_ = kLongAgo;
};

/// Joins names as in "a, b and c".
template <class Names>
std::string list_names(const Names& names, const char* last = " and ") {
  std::string text;
  size_t left = names.size();
  for (const std::string& name : names) {
    text += name;
    if (--left != 0) text += left == 1 ? last : ", ";
  }
  return text;
}

}  // namespace tarry::cluster
