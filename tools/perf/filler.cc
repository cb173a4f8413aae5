#include "perf/filler.h"

#include <unistd.h>

#include <utility>

#include "perf/process_stats.h"

namespace tarry::perf {

Filler::Filler(const Options& options)
    : publishers_(make_publishers(options, options.publishers, counters)),
      thread_([this] { run(); }) {}

Filler::~Filler() {
  stop_ = true;
  thread_.join();
}

bool Filler::wait(double seconds) const {
  const int64_t deadline = now_ns() + static_cast<int64_t>(seconds * 1e9);
  while (!done_ && now_ns() < deadline) ::usleep(1000);
  return done_;
}

void Filler::finish(double patience_seconds) const {
  for (uint64_t sent = counters.sent; !wait(patience_seconds);) {
    if (std::exchange(sent, counters.sent) == counters.sent)
      die("the broker has stopped taking messages");
  }
}

void Filler::run() {
  for (;;) {
    bool open = false, moved = false;
    for (auto& publisher : publishers_) {
      moved = publisher->pump(now_ns(), true) || moved;
      open = open || !publisher->sent_all() || !publisher->all_confirmed();
    }
    if (!open || stop_) break;
    if (!moved) ::usleep(200);
  }
  done_ = true;
}

}  // namespace tarry::perf
