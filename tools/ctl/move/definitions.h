// Chooses the definitions that a move copies.
#pragma once

#include <set>

#include "ctl/move/move.h"

namespace ctl {

/// Returns the part of `wanted` that is to be imported here, and adds a remark for what it leaves
/// out. `wanted` is all or part of the old broker's definitions, `there`.
Json definitions_to_copy(const Json& there, const Json& wanted, const Json& here,
                         const VhostFilter& vhosts, std::vector<std::string>& remarks);
/// Returns these queues with their bindings, and the exchanges that those need.
Json definitions_of(const std::set<QueuePlace>& queues, const Json& definitions);
/// Returns what is new or changed, and the definitions of these queues. The rest has been
/// copied once, and a program here may have removed it since.
Json definitions_since(const Json& before, const Json& now, const std::set<QueuePlace>& queues);
/// Returns a remark for each. A worker may unbind there as it stops, so such a binding stays here.
std::vector<std::string> removed_bindings(const Json& before, const Json& now,
                                          const VhostFilter& vhosts);

}  // namespace ctl
