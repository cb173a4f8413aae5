// Finds the settings with which a queue would lose messages here that it keeps on the old broker.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>

#include "ctl/move/move.h"

namespace ctl {

/// Says for each queue how its settings here can lose messages that are safe today.
using Differences = std::map<QueuePlace, std::string>;

/// The queues of both brokers. `overview` is the old broker's.
struct BothSides {
  const Json& overview;
  const Queues &there, &here;
};
/// Compares the queues that both brokers have. `exchanges` are those that only the old one has.
Differences differences(const BothSides& queues, const std::set<QueuePlace>& exchanges);
/// Returns a remark about the quorum queues that have a delivery limit only there, or "".
std::string about_lost_limits(const BothSides& queues);
/// RabbitMQ shows a new queue's policy only together with its figures, some seconds later.
bool lacks_figures(const Queues& there);

/// What an import means for the messages that are still there, and for those that are here already.
struct Prediction {
  Differences expected, endangered;
  std::string lost_limits;
  Json skipped;  // the import's report
};
/// Asks this broker for a dry run of the import of `copy`.
Prediction predict(const BothSides& queues, const Json& copy, Client& here);

}  // namespace ctl
