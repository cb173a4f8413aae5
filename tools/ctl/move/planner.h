#pragma once

#include <set>

#include "ctl/move/differences.h"
#include "ctl/move/readers.h"
#include "ctl/move/shovels.h"

namespace ctl {

/// Decides at each look what each queue's shovel moves, and says what the queue waits for.
class Planner {
 public:
  /// What the move knows at one look.
  struct Situation {
    const Survey& there;
    const Queues& here;
    Readers& readers;
    const Differences& held;
    const std::map<QueuePlace, Shovels::Status>& shovels;
    const HandOvers& hand_overs;
    bool is_deserted;  // The old broker has had no client for some time.
  };
  struct Plan {
    std::map<QueuePlace, Shovels::Wish> wishes;
    Json::array_t rows;  // for the queues and exchanges that are still in use there
    bool is_busy = false;
    bool is_hindered = false;  // A difference keeps messages or clients there.
  };

  Planner(const MoveOptions& options, Client& there) : options_(options), there_(there) {}
  Plan plan(const Situation& now);

 private:
  /// A look at the first message of a queue.
  struct Peek {
    uint64_t messages = 0;
    MoveClock::time_point due_at;
  };
  /// Returns the note for a queue whose shovel can run.
  std::string choose_pace(const Situation& now, const Json& queue, const Json& here,
                          bool is_published, Pace& pace);
  /// Does the same for a queue that can move whole. Returns false if it gets no shovel yet.
  bool choose_whole_pace(const Situation& now, const Json& queue, const Json& here,
                         bool is_published, Pace& pace, std::string& note);
  void plan_exchanges(const Situation& now, Plan& plan) const;
  bool waits_by_expiration(const Json& queue, Readers& readers);
  bool is_published_to(const Json& queue);

  const MoveOptions& options_;
  Client& there_;
  std::set<QueuePlace> draining_;  // because the old broker is deserted
  std::map<QueuePlace, Peek> peeks_;
  std::map<QueuePlace, uint64_t> published_;
};

/// Returns why a queue's messages do not move, or "" if they do. `here` is null if it is missing.
std::string why_it_stays(const Json& there, const Json& here, const MoveOptions& options);

}  // namespace ctl
