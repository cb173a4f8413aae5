#include "broker/management/link_parameters.h"

#include <nlohmann/json.hpp>

#include "broker/management/link_rights.h"
#include "broker/registry/registry_reader.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

using ParsedLink = Result<LinkDefinition, std::string>;

/// A value that is not JSON counts as null.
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

std::string fault_of_end(const Core& core, const LinkDefinition::End& end) {
  for (const LinkUri& uri : end.uris) {
    if (uri.scheme == LinkUri::Scheme::local) continue;
    // A name is checked whenever it has been resolved, and so is who may reach this machine.
    const auto numeric = resolve(uri.where, true);
    const AllowedHosts& hosts = core.options.link_hosts;
    std::string why =
        numeric ? hosts.refusal(uri.where.host, numeric->front(), true) : hosts.refusal(uri.where);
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
  const auto queue = core.registry.find_queue(vhost_name, *source.place.queue);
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

/// An import keeps a link whose owner lacks a right. The link then waits for that right.
Result<void, PeerError> check_declarer(const Core& core, const ParameterInfo& parameter,
                                       const LinkDefinition& link) {
  if (parameter.link->imported) return {};
  const std::shared_lock lock(core.registry.mutex);
  const std::string& owner = parameter.link->owner;
  auto allowed = check_link_owner(core.registry, owner, parameter.vhost, link);
  return allowed ? check_link_queues(core.registry, owner, link) : allowed;
}

/// Reports whether a link, or a member of a set, was copied from an answer that hid its secrets.
bool has_hidden_secret(const FieldValue& value) {
  if (value.text()) return value.text()->find(kHiddenSecret) != std::string::npos;
  if (value.array()) return std::ranges::any_of(*value.array(), has_hidden_secret);
  return value.table() && std::ranges::any_of(value.table()->entries, [](const auto& entry) {
           return (entry.first.ends_with("uri") || entry.first.starts_with("dest-http-")) &&
                  has_hidden_secret(entry.second);
         });
}

/// The other URIs of such a list work, so the link would not show the mistake.
void warn_of_bad_uris(const ParameterInfo& parameter, const FieldTable& value) {
  for (const auto& [key, list] : value.entries) {
    if (!key.ends_with("uri") || !list.array()) continue;
    size_t number = 0;
    for (const FieldValue& text : *list.array()) {
      ++number;
      if (const auto uri = LinkUri::parse(*text.text()); !uri) {
        log_for("links")->warn("{} leaves out entry {} of '{}': {}",
                               named(parameter.component, parameter.name, parameter.vhost), number,
                               key, uri.error());
      }
    }
  }
}

Result<void, PeerError> check_link(const Core& core, const ParameterInfo& parameter,
                                   const FieldValue& value) {
  const ParsedLink link = parse_link(core, parameter, value);
  if (!link) return bad_request(link.error());
  if (auto allowed = check_declarer(core, parameter, *link); !allowed) return allowed;
  std::string fault = fault_of_end(core, link->source);
  if (fault.empty()) fault = fault_of_end(core, link->target);
  if (fault.empty() && link->calls_url()) fault = fault_of_webhook(core, link->source);
  if (!fault.empty()) return bad_request(std::move(fault));
  warn_of_bad_uris(parameter, *value.table());
  for (const LinkDefinition::End* end : {&link->source, &link->target}) {
    for (const LinkUri& uri : end->uris) {
      if (uri.ignored.empty()) continue;
      log_for("links")->warn("{} ignores the unknown parameters of its URI: {}",
                             named(parameter.component, parameter.name, parameter.vhost),
                             uri.ignored);
    }
  }
  return {};
}

Result<void, PeerError> check_set(const Core& core, const ParameterInfo& set,
                                  const FieldValue& value) {
  if (set.name == "all") return bad_request("the set 'all' always exists and has every upstream");
  if (!value.array())
    return bad_request("'value' must be a list of objects with the key 'upstream'");
  for (const FieldValue& member : *value.array()) {
    if (!upstream_of(member)) return bad_request("each member of a set must name its 'upstream'");
    const FieldTable any{{{"uri", FieldValue::text("amqp://")}}};
    const auto parsed = parse_link(core, set, overridden(any, *member.table()));
    if (!parsed) return bad_request(parsed.error());
    if (!member.table()->find("uri")) continue;
    if (auto allowed = check_declarer(core, set, *parsed); !allowed) return allowed;
  }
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
  const auto pattern =
      Pattern::compile(key.ends_with("pattern") ? text : "", Pattern::Source::stored);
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
      const std::shared_lock lock(core.registry.mutex);
      limit_to_both_owners(core.registry, set->link->owner, *member.table(), links.back());
    }
  }
  return links;
}

}  // namespace

void resolve_link_times(ParameterInfo& parameter) {
  auto value = nlohmann::json::parse(parameter.value_json, nullptr, false);
  const auto resolve_in = [&](nlohmann::json& link) {
    for (const char* key : {"reconnect-delay", "src-delete-after-duration", "dest-timeout"}) {
      if (!link.contains(key) || !link[key].is_string()) continue;
      const auto ms = parse_duration_ms(link[key].get<std::string>(), {1000, 0, kAgeMsMax});
      if (!ms) continue;
      link[key] = *ms / 1000;
      if (*ms % 1000 != 0) link[key] = static_cast<double>(*ms) / 1000;
      parameter.value_json = value.dump();
    }
  };
  resolve_in(value);
  for (const char* key : {"src-queue-args", "dest-queue-args"}) {
    auto arguments = table_from_json(value.contains(key) ? value[key] : nlohmann::json());
    if (!arguments || !respell_arguments(*arguments)) continue;
    value[key] = to_json(*arguments);
    parameter.value_json = value.dump();
  }
  if (value.is_array()) std::for_each(value.begin(), value.end(), resolve_in);
}

Result<void, PeerError> check_link_parameter(const Core& core, const ParameterInfo& parameter) {
  constexpr size_t kValueBytesMax = 16 << 10;
  if (parameter.name.size() > kNameBytesMax) return name_too_long("name", parameter.name);
  if (parameter.value_json.size() > kValueBytesMax)
    return bad_request("'value' is larger than 16 KiB");
  const FieldValue value = parameter_fields(parameter);
  if (has_hidden_secret(value)) {
    return bad_request(std::string("'value' has ") + kHiddenSecret +
                       " in place of a secret, which only the link's owner and administrators see");
  }
  const auto check = parameter.component == kUpstreamSet ? check_set : check_link;
  return check(core, parameter, value);
}

std::string why_link_waits(const Core& core, const ParameterInfo& parameter) {
  if (parameter.component == kUpstreamSet) return {};
  WantedLink link = wanted_link(core, parameter, parameter_fields(parameter));
  if (!link.fault.empty()) return {};  // It is refused for that.
  const std::shared_lock lock(core.registry.mutex);
  apply_owners_rights(core.registry, link);
  return link.fault;
}

void inherit_place(const Core& core, ParameterInfo& shovel, const ParameterInfo& old) {
  constexpr size_t kOldBindingsMax = 100;
  const ParsedLink now = parse_link(core, shovel, parameter_fields(shovel));
  const ParsedLink before = parse_link(core, old, parameter_fields(old));
  if (shovel.component != kShovel || !old.link || !now || !before) return;
  LinkRecord& record = *shovel.link;
  if (inherits_bookmark(*now, *before)) record.bookmark = old.link->bookmark;
  if (now->source.place.exchange) {
    record.old_bindings = old.link->old_bindings;
    if (before->source.place.exchange && record.old_bindings.size() < kOldBindingsMax)
      record.old_bindings.push_back(before->source.place);
    std::erase(record.old_bindings, now->source.place);
  }
}

std::vector<WantedLink> list_wanted_links(const Core& core) {
  const Registry& registry = core.registry;
  std::vector<WantedLink> links;
  const auto add = [&](WantedLink link, std::shared_ptr<QueueHandle> queue) {
    link.queue = std::move(queue);
    const std::shared_lock lock(registry.mutex);
    apply_owners_rights(registry, links.emplace_back(std::move(link)));
  };
  std::map<std::string, std::vector<ParameterInfo>> upstreams;  // and sets, by vhost
  for (ParameterInfo& one : gather<ParameterInfo>(core, [&](RegistryReader&reader, auto&out) {
         reader.each(*registry.parameters, [&](const auto& keyed) {
           if (defines_link(keyed.second.component) && registry.find_vhost(keyed.second.vhost))
             out.push_back(keyed.second);
         });
       })) {
    if (one.component == kShovel)
      add(wanted_link(core, one, parameter_fields(one)), nullptr);
    else
      upstreams[one.vhost].push_back(std::move(one));
  }
  struct Federated {
    std::shared_ptr<QueueHandle> queue;
    std::pair<std::string, std::string> by;  // the policy's key and value
  };
  struct Federation {
    std::vector<Federated> queues;
    std::map<std::pair<std::string, std::string>, std::vector<WantedLink>> chosen;
  };
  std::map<std::string, Federation> federations;  // by vhost
  Holdings wanted, given;
  for (const WantedLink& shovel : links) {
    wanted.add(shovel.vhost);
    given.add(shovel.vhost);
  }
  for (const auto& of_vhost : upstreams) {
    auto& [queues, chosen] = federations[of_vhost.first];
    queues = gather<Federated>(core, [&](RegistryReader& reader, auto& out) {
      reader.each_vhost({of_vhost.first}, [&](const Vhost& vhost) {
        reader.each_queue_by_name(vhost, "", [&](const QueueEntry& entry) {
          const auto by = std::ranges::find_if(entry.definition().entries, is_federation_key);
          if (by != entry.definition().entries.end() && !entry.identity().exclusive)
            out.push_back({entry.handle, {by->first, *by->second.text()}});
        });
      });
    });
    for (const Federated& one : queues) {
      if (!chosen.contains(one.by))
        chosen[one.by] = upstreams_of(core, of_vhost.second, one.by.first, one.by.second);
      wanted.add(of_vhost.first, chosen[one.by].size());
    }
  }
  // Only federation gives way, because a shovel that is not wanted counts as deleted.
  const uint64_t share = wanted.share_of(core.options.links_max);
  const auto federate = [&](const std::string& vhost, const Federation& federation) {
    uint64_t count = given.of(vhost);
    for (const Federated& one : federation.queues) {
      for (const WantedLink& link : federation.chosen.at(one.by)) {
        if (count++ >= share) {
          return log_for("links")->warn(
              "{} and those after it in its vhost are not federated: memory_limit_bytes allows {} "
              "links, of which this vhost gets {}",
              queue_named(one.queue->identity.name, vhost), core.options.links_max, share);
        }
        add(link, one.queue);
      }
    }
  };
  for (const auto& [vhost, federation] : federations) federate(vhost, federation);
  return links;
}

}  // namespace tarry
