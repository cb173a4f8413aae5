#pragma once

// LavinMQ stores every message of a durable queue, and its retries have no default limit. An import
// keeps both where it can, and names the rest (docs/reference/definitions.md). imported_policies.cc
// keeps the limit.

#include <string>
#include <vector>

#include "broker/core.h"
#include "broker/definitions/definitions.h"

namespace tarry {

/// Gives the default queue type quorum to the vhosts of LavinMQ that have neither a default type
/// nor queues here. Programs can still declare their queues without a type.
void keep_storage_of_lavinmq(const Core& core, Definitions& all);

/// Finds out from the settings in force what an import could not keep.
class LavinmqRemains {
 public:
  struct Queue {
    std::string vhost, name;
    bool retries_without_limit;
  };
  /// It takes the registry's lock.
  void look_at(const Core& core, const Queue& queue);
  /// Returns at most one line for each difference.
  std::vector<std::string> lines() const;

 private:
  struct Affected {
    std::vector<std::string> first_names;
    size_t count = 0;
    bool later_ones = false;

    void add(const Queue& queue);
    std::string in_words(const char* later) const;
  };
  Affected transient_, limited_;
};

}  // namespace tarry
