#pragma once

#include <string>
#include <vector>

#include "broker/core.h"
#include "broker/stored/formats.h"
#include "tarrymq/links/links.h"

namespace tarry {

/// Returns 400 with all faults of a parameter that defines_link(), or 403 if its owner lacks a
/// right. It takes the registry's lock.
Result<void, PeerError> check_link_parameter(const Core& core, const ParameterInfo& parameter);
/// Turns a link's durations such as "1m30s" into seconds, and respells its queue arguments, because
/// older releases read no other form.
void resolve_link_times(ParameterInfo& parameter);
/// Returns "" or the right that the owner of an imported link lacks. It takes the registry's lock.
std::string why_link_waits(const Core& core, const ParameterInfo& parameter);
/// Returns what the value of a parameter that defines_link() uses.
Features link_features(const ParameterInfo& parameter);
/// Sets LinkRecord::stores_place. If the cluster's format is too old, the shovel is stored again
/// when that rises. Call it with the registry's exclusive lock, before the shovel is stored.
void store_place_when_allowed(Core& core, ParameterInfo& shovel);
/// Gives the record of a shovel what it keeps of the source of the one that it replaces.
void inherit_place(Core& core, ParameterInfo& shovel, const ParameterInfo& old);
/// Returns the shovels, and a link for each pair of a federated queue and one of its upstreams.
std::vector<WantedLink> list_wanted_links(const Core& core);

}  // namespace tarry
