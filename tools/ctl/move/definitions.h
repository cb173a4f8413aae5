// Chooses the definitions that a move copies.
#pragma once

#include <set>

#include "ctl/move/survey.h"

namespace ctl {

/// The entries of definitions by their kind, their vhost and what else tells them apart.
using Inventory = std::map<Json, Json>;
/// It has the exchanges, queues, bindings, policies, parameters and cron jobs.
Inventory inventory_of(const Json& definitions);
/// Adds to the old broker's export what its lists have besides, such as internal exchanges.
Json with_listed(Json exported, const Survey& listed);
/// Returns the part of `wanted` that is to be imported here, and adds a remark for what it leaves
/// out. `wanted` is all or part of the old broker's definitions, `there`.
Json definitions_to_copy(const Json& there, const Json& wanted, const Json& here,
                         const VhostFilter& vhosts, std::vector<std::string>& remarks);
/// Returns the fields that declare a queue or an exchange.
Json declaration_of(const Json& entry);
bool is_plain_exchange_type(const std::string& type);
/// Returns these queues with their bindings, and the exchanges that those need.
Json definitions_of(const std::set<QueuePlace>& queues, const Json& definitions);
/// Returns what is new or changed, and the definitions of these queues. The rest has been
/// copied once, and a program here may have removed it since.
Json definitions_since(const Json& before, const Json& now, const std::set<QueuePlace>& queues);
/// Returns a remark for each. A worker may unbind there as it stops, so such a binding stays here.
std::vector<std::string> removed_bindings(const Json& before, const Json& now,
                                          const VhostFilter& vhosts);

}  // namespace ctl
