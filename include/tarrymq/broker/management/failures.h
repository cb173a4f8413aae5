#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "tarrymq/broker/management.h"

namespace tarry {

/// Counts the stored messages that have failed in one queue with one cause.
struct CauseRow {
  std::string vhost, queue;
  std::string cause, example;
  std::string id;  // It is "" for the errors beyond the limit of distinct causes.
  uint64_t waiting = 0, dead = 0;
  std::map<std::string, uint64_t> reasons, stored_in;    // of the dead letters
  uint64_t first_ms = 0, last_ms = 0, last_dead_ms = 0;  // in broker time; 0 if unknown
};

/// Failed messages across queues. Each operation covers the queues that the user may read.
class FailureOperations {
 public:
  virtual ~FailureOperations() = default;
  /// Answers with the largest row first. The vhost "" stands for all, and so does `stored_in` "".
  /// It looks at every queue's figures, so a shard should not call it.
  virtual void causes(const Login& login, std::string vhost, std::string stored_in,
                      Answer<std::vector<CauseRow>> answer) = 0;
};

}  // namespace tarry
