#include "broker/management/link_parameters.h"

#include <nlohmann/json.hpp>

#include "broker/auth/access.h"
#include "broker/registry/link_changes.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/formats.h"
#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

using ParsedLink = Result<LinkDefinition, std::string>;

/// An older release has stored any value, so one that is not JSON counts as null.
FieldValue parameter_fields(const ParameterInfo& parameter) {
  const auto value = value_from_json(nlohmann::json::parse(parameter.value_json, nullptr, false));
  return value ? *value : FieldValue();
}

ParsedLink parse_link(const Core& core, const ParameterInfo& parameter, const FieldValue& value) {
  if (!value.table()) return std::string("'value' must be an object");
  if (parameter.component != kShovel) return parse_upstream(*value.table(), parameter.vhost);
  return parse_shovel(*value.table(), parameter.vhost, core.options.amqp_ports);
}

/// Returns an upstream's keys with those that a member of a set overrides.
FieldValue overridden(FieldTable upstream, const FieldTable& member) {
  for (const auto& [key, value] : member.entries) {
    if (key != "upstream") upstream.set(key, value);
  }
  return FieldValue::table(std::move(upstream));
}

const std::string* upstream_of(const FieldValue& member) {
  const FieldValue* name = member.table() ? member.table()->find("upstream") : nullptr;
  return name ? name->text() : nullptr;
}

std::string fault_of_set(const Core& core, const ParameterInfo& set, const FieldValue& value) {
  if (set.name == "all") return "the set 'all' always exists and has every upstream";
  if (!value.array()) return "'value' must be a list of objects with the key 'upstream'";
  for (const FieldValue& member : *value.array()) {
    if (!upstream_of(member)) return "each member of a set must name its 'upstream'";
    const FieldTable any{{{"uri", FieldValue::text("amqp://")}}};
    if (const auto parsed = parse_link(core, set, overridden(any, *member.table())); !parsed)
      return parsed.error();
  }
  return {};
}

std::string fault_of_end(const Core& core, const LinkDefinition::End& end) {
  for (const LinkUri& uri : end.uris) {
    // A name is checked whenever it has been resolved, and so is who may reach this machine.
    const auto numeric = resolve(uri.where, true);
    if (uri.scheme == LinkUri::Scheme::local || !numeric) continue;
    std::string why = core.options.link_hosts.refusal(uri.where.host, numeric->front(), true);
    if (!why.empty()) return why;
  }
  // Another broker may know other arguments.
  if (end.uris.front().scheme != LinkUri::Scheme::local || end.queue_arguments.empty()) return {};
  const auto checked = check_queue(
      *end.uris.front().vhost,
      {.name = end.place.queue.value_or(""), .durable = true, .arguments = end.queue_arguments});
  return checked ? "" : checked.error().text;
}

std::string fault_of_webhook(const Core& core, const LinkDefinition::End& source) {
  const std::shared_lock lock(core.registry.mutex);
  const std::string& vhost_name = *source.uris.front().vhost;
  const auto vhost = core.registry.find_vhost(vhost_name);
  const auto queue = vhost ? vhost->find_queue(*source.place.queue) : nullptr;
  const auto declared = check_queue(
      vhost_name,
      {.name = *source.place.queue, .durable = true, .arguments = source.queue_arguments});
  if (queue ? core.registry.effective(queue->identity(), *queue).retry_enabled
            : source.predeclared || (declared && declared->settings.retry_enabled))
    return {};
  if (queue && queue->identity().type == QueueType::stream)
    return not_on_streams(*source.place.queue, vhost_name, "retries for deliveries to a URL").text;
  return "delivery to a URL needs a queue with retries, but " +
         queue_named(*source.place.queue, vhost_name) +
         (queue ? " has none; give it a retry rule or an override" : " does not exist");
}

/// Each connection of the link checks these rights again, and those that depend on a message.
Result<void, PeerError> check_end_rights(const Core& core, const Login& owner,
                                         const LinkDefinition::End& end, Right right) {
  const std::shared_lock lock(core.registry.mutex);
  for (const LinkUri& uri : end.uris) {
    const auto vhost = core.registry.find_vhost(uri.vhost.value_or(""));
    if (uri.scheme != LinkUri::Scheme::local || !vhost) continue;
    const LinkPlace& place = end.place;
    Result<void, PeerError> allowed;
    if (place.exchange || (place.queue && right == Right::write))
      allowed = check_right(*vhost, &owner, right, "exchange", place.exchange.value_or(""));
    else if (place.queue)
      allowed = check_right(*vhost, &owner, right, "queue", *place.queue);
    if (allowed && place.queue && !end.predeclared && !vhost->find_queue(*place.queue))
      allowed = check_right(*vhost, &owner, Right::configure, "queue", *place.queue);
    if (!allowed) return allowed;
  }
  return {};
}

Result<void, PeerError> check_link(const Core& core, const ParameterInfo& parameter,
                                   const FieldValue& value) {
  const ParsedLink link = parse_link(core, parameter, value);
  if (!link) return bad_request(link.error());
  if (const Login owner{parameter.link->owner}; !owner.user.empty()) {
    if (auto allowed = check_end_rights(core, owner, link->source, Right::read); !allowed)
      return allowed;
    if (auto allowed = check_end_rights(core, owner, link->target, Right::write); !allowed)
      return allowed;
  }
  std::string fault = fault_of_end(core, link->source);
  if (fault.empty()) fault = fault_of_end(core, link->target);
  if (fault.empty() && link->calls_url()) fault = fault_of_webhook(core, link->source);
  if (!fault.empty()) return bad_request(std::move(fault));
  return {};
}

WantedLink wanted_link(const Core& core, const ParameterInfo& parameter, const FieldValue& value) {
  WantedLink link{parameter.vhost, parameter.name, nullptr, "",
                  parameter.link.value_or(LinkRecord())};
  ParsedLink parsed = parse_link(core, parameter, value);
  if (!parsed) link.fault = parsed.error();
  if (!parameter.link)
    link.fault = "a release that had no links has stored it; declare it again to start it";
  if (!parsed) parsed = LinkDefinition();
  if (parameter.component != kShovel) parsed->kind = LinkStatus::Kind::federation;
  link.definition = std::make_shared<const LinkDefinition>(std::move(*parsed));
  return link;
}

/// Returns the links, still without a queue, that a policy's key and value ask for. `parameters`
/// are the upstreams and sets of the policy's vhost.
std::vector<WantedLink> upstreams_of(const Core& core, const std::vector<ParameterInfo>& parameters,
                                     const std::string& key, const std::string& text) {
  const auto set = std::ranges::find_if(parameters, [&](const ParameterInfo& one) {
    return key == kUpstreamSet && one.component == kUpstreamSet && one.name == text && one.link;
  });
  const FieldValue members =
      set == parameters.end() ? FieldValue::array({}) : parameter_fields(*set);
  const auto pattern = Pattern::compile(key.ends_with("pattern") ? text : "");
  std::vector<WantedLink> links;
  for (const ParameterInfo& upstream : parameters) {
    if (upstream.component != kUpstream) continue;
    const FieldValue value = parameter_fields(upstream);
    if (key == kUpstream      ? upstream.name == text
        : key == kUpstreamSet ? text == "all"
                              : pattern && pattern->matches(upstream.name))
      links.push_back(wanted_link(core, upstream, value));
    for (const FieldValue& member : *members.array()) {
      if (*upstream_of(member) != upstream.name || !value.table()) continue;
      links.push_back(wanted_link(core, upstream, overridden(*value.table(), *member.table())));
      links.back().set_revision = set->link->revision + 1;
      // Whoever chooses the address lends the rights.
      if (member.table()->find("uri")) links.back().record.owner = set->link->owner;
    }
  }
  return links;
}

}  // namespace

Result<void, PeerError> check_link_parameter(const Core& core, const ParameterInfo& parameter) {
  constexpr size_t kValueBytesMax = 16 << 10;
  if (parameter.name.size() > kNameBytesMax) return name_too_long("name", parameter.name);
  if (parameter.value_json.size() > kValueBytesMax)
    return bad_request("'value' is larger than 16 KiB");
  const FieldValue value = parameter_fields(parameter);
  if (parameter.component == kUpstreamSet) {
    if (std::string fault = fault_of_set(core, parameter, value); !fault.empty())
      return bad_request(std::move(fault));
  } else if (auto checked = check_link(core, parameter, value); !checked) {
    return checked;
  }
  return check_format(core, kLinkFormat, "shovels and upstreams");
}

std::vector<WantedLink> list_wanted_links(const Core& core) {
  const Registry& registry = core.registry;
  std::vector<WantedLink> links;
  std::map<std::string, std::vector<ParameterInfo>> upstreams;  // and sets, by vhost
  for (ParameterInfo& one : gather<ParameterInfo>(core, [&](RegistryReader&reader, auto&out) {
         reader.each(registry.parameters, [&](const auto& keyed) {
           if (defines_link(keyed.second.component) && registry.find_vhost(keyed.second.vhost))
             out.push_back(keyed.second);
         });
       })) {
    if (one.component == kShovel)
      links.push_back(wanted_link(core, one, parameter_fields(one)));
    else
      upstreams[one.vhost].push_back(std::move(one));
  }
  struct Federated {
    std::shared_ptr<QueueHandle> queue;
    std::pair<std::string, std::string> by;  // the policy's key and value
  };
  for (const auto& of_vhost : upstreams) {
    std::map<std::pair<std::string, std::string>, std::vector<WantedLink>> chosen;
    for (const Federated& one : gather<Federated>(core, [&](RegistryReader&reader, auto&out) {
           reader.each_vhost({of_vhost.first}, [&](const Vhost& vhost) {
             reader.each_queue_by_name(vhost, "", [&](const QueueEntry& entry) {
               const auto by = std::ranges::find_if(entry.definition.entries, is_federation_key);
               if (by != entry.definition.entries.end() && !entry.identity().exclusive)
                 out.push_back({entry.handle, {by->first, *by->second.text()}});
             });
           });
         })) {
      if (!chosen.contains(one.by))
        chosen[one.by] = upstreams_of(core, of_vhost.second, one.by.first, one.by.second);
      for (const WantedLink& link : chosen[one.by]) {
        if (links.size() >= core.options.links_max) {
          log_for("links")->warn(
              "{} and those after it are not federated: memory_limit_bytes allows {} links",
              queue_named(one.queue->identity.name, of_vhost.first), core.options.links_max);
          return links;
        }
        links.emplace_back(link).queue = one.queue;
      }
    }
  }
  return links;
}

}  // namespace tarry
