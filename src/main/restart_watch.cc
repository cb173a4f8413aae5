#include "main/restart_watch.h"

#include <unistd.h>

#include "main/process_steps.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr int64_t kRulesCheckIntervalMs = 250, kLastLogLineMs = 100;
constexpr int64_t kStalledHoldBackMs = 3000;

}  // namespace

void RestartWatch::force_after(int64_t delay_ms, const cluster::RestartNote& note) {
  thread_.post_after(delay_ms, [this, note] {
    rules_.post([] { log_for("main")->warn("the restart takes too long, so it is forced"); });
    thread_.post_after(kLastLogLineMs, [this, note] { force(note); });
  });
}

void RestartWatch::watch_rules(int64_t patience_ms) {
  thread_.post_after(kRulesCheckIntervalMs, [this, patience_ms] { check_rules(patience_ms); });
}

void RestartWatch::check_rules(int64_t patience_ms) {
  if (unanswered_ms_.fetch_add(kRulesCheckIntervalMs) >= patience_ms)
    force({kStalledHoldBackMs, 1, ""});
  rules_.post([this] { unanswered_ms_ = 0; });
  watch_rules(patience_ms);
}

void RestartWatch::force(const cluster::RestartNote& note) const {
  self_.cut_connections();
  (void)self_.execute(note);
  ::_exit(kExitFailed);
}

}  // namespace tarry
