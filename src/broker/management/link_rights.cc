#include "broker/management/link_rights.h"

#include "broker/auth/access.h"
#include "broker/registry/registry_reader.h"
#include "broker/registry/schedules.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"

namespace tarry {
namespace {

std::shared_ptr<Vhost> local_vhost(const Registry& registry, const LinkUri& uri) {
  return uri.scheme == LinkUri::Scheme::local ? registry.find_vhost(uri.vhost.value_or(""))
                                              : nullptr;
}

Result<void, PeerError> check_vhost_access(const Vhost& vhost, const std::string& user) {
  if (vhost.rights.contains(user)) return {};
  return PeerError::access_refused("access to vhost '" + vhost.name + "' refused for user '" +
                                   user + "'");
}

/// The link's connection checks the rights that depend on a message.
Result<void, PeerError> check_place(const Vhost& vhost, const Login& owner, const LinkPlace& place,
                                    Right right) {
  if (!place.exchange && !place.queue) return {};
  if (right == Right::write)
    return check_right(vhost, &owner, right, "exchange", place.exchange.value_or(""));
  if (place.queue) return check_right(vhost, &owner, right, "queue", *place.queue);
  auto allowed = check_right(vhost, &owner, right, "exchange", *place.exchange);
  if (!allowed) return allowed;
  return check_topic_right(vhost, &owner, right, *place.exchange, place.key.value_or(""));
}

}  // namespace

bool is_trusted_owner(const Registry& registry, const std::string& owner) {
  const UserInfo* user = find_in(*registry.users, owner);
  return owner.empty() || (user && user->has_tag("administrator"));
}

Result<void, PeerError> check_owner_tag(const Registry& registry, const std::string& owner) {
  if (is_trusted_owner(registry, owner)) return {};
  const UserInfo* user = find_in(*registry.users, owner);
  if (!user) return PeerError::access_refused("there is no user '" + owner + "'");
  if (user->has_tag("policymaker")) return {};
  return PeerError::access_refused("user '" + owner + "' does not have the tag policymaker");
}

Result<void, PeerError> check_link_owner(const Registry& registry, const std::string& owner,
                                         const std::string& vhost, const LinkDefinition& link,
                                         const std::string* federated) {
  if (owner.empty()) return {};
  if (auto tagged = check_owner_tag(registry, owner); !tagged) return tagged;
  const bool trusted = is_trusted_owner(registry, owner);
  // Such a link could give a message any exchange, and make it pass for a dead letter.
  if (!trusted && link.as_is)
    return PeerError::access_refused("only an administrator's links may move messages as they are");
  Result<void, PeerError> allowed;
  if (const auto home = registry.find_vhost(vhost); home && !trusted)
    allowed = check_vhost_access(*home, owner);
  const auto check_end = [&](const LinkDefinition::End& end, const LinkPlace& place, Right right) {
    for (const LinkUri& uri : end.uris) {
      const auto there = local_vhost(registry, uri);
      if (there && allowed) allowed = check_place(*there, Login{owner}, place, right);
      if (there && allowed && !trusted) allowed = check_vhost_access(*there, owner);
    }
  };
  LinkPlace from = link.source.place;
  if (federated && !from.queue) from.queue = *federated;
  check_end(link.source, from, Right::read);
  check_end(link.target, link.target.place, Right::write);
  return allowed;
}

Result<void, PeerError> check_link_queues(const Registry& registry, const std::string& owner,
                                          const LinkDefinition& link) {
  const Login login{owner};
  for (const LinkDefinition::End* end : {&link.source, &link.target}) {
    if (owner.empty() || !end->place.queue || end->predeclared) continue;
    for (const LinkUri& uri : end->uris) {
      const auto vhost = local_vhost(registry, uri);
      if (!vhost || vhost->find_queue(*end->place.queue)) continue;
      auto allowed = check_right(*vhost, &login, Right::configure, "queue", *end->place.queue);
      if (!allowed) return allowed;
    }
  }
  return {};
}

/// Both owners have a say in where such a link goes, so neither may borrow from the other.
void limit_to_both_owners(const Registry& registry, const std::string& set_owner,
                          const FieldTable& member, WantedLink& link) {
  const auto is_harmless = [](const auto& entry) {
    return entry.first == "upstream" || entry.first == "prefetch-count" ||
           entry.first == "reconnect-delay" || entry.first == "consumer-tag";
  };
  std::string& owner = link.record.owner;
  if (owner == set_owner || std::ranges::all_of(member.entries, is_harmless)) return;
  const bool has_uri = member.find("uri") != nullptr;
  const bool upstream_is_trusted = is_trusted_owner(registry, owner);
  if (is_trusted_owner(registry, set_owner)) {
    if (has_uri && upstream_is_trusted) owner = set_owner;
    return;
  }
  const auto is_remote = [](const LinkUri& uri) { return uri.scheme != LinkUri::Scheme::local; };
  if (!has_uri && std::ranges::any_of(link.definition->source.uris, is_remote)) {
    link.fault = "the set of user '" + set_owner +
                 "' overrides keys of another user's upstream, and may not use its login for that";
  }
  if (!upstream_is_trusted) link.second_owner = owner;
  owner = set_owner;
}

void apply_owners_rights(const Registry& registry, WantedLink& link) {
  link.trusted = is_trusted_owner(registry, link.record.owner);
  for (const std::string& owner : {link.record.owner, link.second_owner}) {
    if (!link.fault.empty()) return;
    const auto allowed = check_link_owner(registry, owner, link.vhost, *link.definition,
                                          link.queue ? &link.queue->identity.name : nullptr);
    if (allowed) continue;
    link.fault = "its owner lacks a right: " + allowed.error().text +
                 (registry.users->contains(owner) ? "; grant it, or declare" : "; declare") +
                 " the link again as another user";
  }
}

void disown_links(Registry& registry, const std::string& user, DefinitionBatch& batch) {
  const auto disown = [&user](std::string& owner) {
    if (owner != user) return false;
    owner += " (deleted)";
    return true;
  };
  change_schedules(registry, "", batch, [&](ScheduleState& state) { return disown(state.owner); });
  for (auto& [key, one] : registry.parameters.changed()) {
    if (!one.link || !disown(one.link->owner)) continue;
    batch.puts.emplace_back(definition::parameter_key(one.component, one.vhost, one.name),
                            definition::value_of(one));
  }
}

}  // namespace tarry
