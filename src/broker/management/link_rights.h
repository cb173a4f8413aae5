#pragma once

// What the owners of links may do. The caller of each function holds the registry's lock.

#include <string>

#include "broker/core.h"
#include "tarrymq/links/links.h"

namespace tarry {

/// A link without an owner was imported by an administrator, and counts as an administrator's.
bool is_trusted_owner(const Registry& registry, const std::string& owner);
/// Returns 403 if `owner` may have no links or schedules at all.
Result<void, PeerError> check_owner_tag(const Registry& registry, const std::string& owner);
/// Returns 403 if `owner` may not have this link in `vhost` now. `federated` is the queue of a
/// federation link, if it is known.
Result<void, PeerError> check_link_owner(const Registry& registry, const std::string& owner,
                                         const std::string& vhost, const LinkDefinition& link,
                                         const std::string* federated = nullptr);
/// Returns 403 if the link would have to declare a queue that `owner` may not configure.
Result<void, PeerError> check_link_queues(const Registry& registry, const std::string& owner,
                                          const LinkDefinition& link);
/// Gives the link of an upstream the rights that it has as a `member` of a set of `set_owner`.
void limit_to_both_owners(const Registry& registry, const std::string& set_owner,
                          const FieldTable& member, WantedLink& link);
/// Sets `trusted` and `fault` according to the rights that the link's owners have now.
void apply_owners_rights(const Registry& registry, WantedLink& link);
/// Takes the links and schedules from a user who is being deleted, so that a new user of that name
/// gets neither them nor their secrets. The lock is exclusive.
void disown_links(Registry& registry, const std::string& user, DefinitionBatch& batch);

}  // namespace tarry
