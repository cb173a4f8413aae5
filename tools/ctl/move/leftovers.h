// Finds what would be lost if the old broker were stopped now.
#pragma once

#include <set>

#include "ctl/move/survey.h"

namespace ctl {

/// Something that only the old broker has.
struct Leftover {
  std::string what;
  std::string name;  // as --leave takes it, such as "queue:events"
};

class Leftovers {
 public:
  explicit Leftovers(const MoveOptions& options) : options_(options) {}

  /// Returns the exchanges, queues, bindings and policies of `there` that have never been in
  /// `here`. One that has been here and is gone was removed on purpose. With `all`, it adds the
  /// links and cron jobs, which the user moves last.
  std::vector<Leftover> of_definitions(const Json& there, const Json& here,
                                       const VhostFilter& vhosts, bool all);
  /// Returns the queues and exchanges whose messages no shovel moves. `overview` is the old
  /// broker's.
  std::vector<Leftover> of_messages(const Survey& there, const Json& overview) const;
  /// Copies the dropped messages in the trashes of an old TarryMQ, and returns the queues for which
  /// that has failed.
  std::vector<Leftover> copy_trashes(Client& there, Client& here, const VhostFilter& vhosts) const;

 private:
  const MoveOptions& options_;
  std::set<Json> arrived_;
};

/// Returns "" if the text has the form KIND:NAME, and otherwise what is allowed.
std::string check_leftover_name(const std::string& text);

}  // namespace ctl
