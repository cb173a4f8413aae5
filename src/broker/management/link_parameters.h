#pragma once

#include <string>
#include <vector>

#include "broker/core.h"
#include "tarrymq/links/links.h"

namespace tarry {

/// Returns 400 with all faults of a parameter that defines_link(), or 403 if its owner lacks a
/// right. It takes the registry's lock.
Result<void, PeerError> check_link_parameter(const Core& core, const ParameterInfo& parameter);
/// Turns a link's durations such as "1m30s" into seconds, and respells its queue arguments, so that
/// RabbitMQ can import what is exported here.
void resolve_link_times(ParameterInfo& parameter);
/// Returns "" or the right that the owner of an imported link lacks. It takes the registry's lock.
std::string why_link_waits(const Core& core, const ParameterInfo& parameter);
/// Gives the record of a shovel what it keeps of the source of the one that it replaces.
void inherit_place(const Core& core, ParameterInfo& shovel, const ParameterInfo& old);
/// Returns the shovels, and a link for each pair of a federated queue and one of its upstreams.
std::vector<WantedLink> list_wanted_links(const Core& core);

}  // namespace tarry
