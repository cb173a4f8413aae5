#pragma once

#include "ctl/move/balance.h"

namespace ctl {

/// Prints what is left on the old broker, and how a move has ended.
class Progress {
 public:
  Progress(Session& session, const MoveOptions& options) : session_(session), options_(options) {}

  /// Prints nothing if it is the same as before, or if that was only moments ago. A table in which
  /// only figures have changed waits longer.
  void show(Json::array_t rows, const Json& clients, bool is_busy);
  void finish(const Balance& balance, const std::vector<std::string>& proposals,
              bool is_done) const;

 private:
  Session& session_;
  const MoveOptions& options_;
  Json shown_;
  std::map<QueuePlace, std::string> notes_;
  MoveClock::time_point next_at_{}, next_figures_at_{};
};

}  // namespace ctl
