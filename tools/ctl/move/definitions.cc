#include "ctl/move/definitions.h"

#include <algorithm>

namespace ctl {
namespace {

constexpr const char* kOtherHash =
    " sends a key to another queue here than there, so two workers can have messages of one key at "
    "once; if their order matters, stop its publishers and let its queues run empty before the "
    "publishers switch";

Json fields_of(const Json& entry, std::initializer_list<const char*> keys) {
  Json fields = Json::object();
  for (const char* key : keys) {
    if (entry.contains(key)) fields[key] = entry.at(key);
  }
  return fields;
}

Json identity_of(const Json& entry) {
  return fields_of(entry, {"vhost", "name", "user", "exchange", "component"});
}

Json content_of(const Json& entry) {
  return fields_of(entry, {"password_hash", "pattern", "definition", "configure", "write", "read"});
}

/// Returns words such as "'orders' in vhost '/'".
std::string entry_label(const Json& entry) {
  return "'" + text_at(entry, entry.contains("name") ? "name" : "user") + "'" +
         (entry.contains("vhost") ? " in vhost '" + text_at(entry, "vhost") + "'" : "");
}

/// Returns the entries of a section that `keeps`.
Json entries_if(const Json& definitions, const char* section,
                const std::function<bool(const Json&)>& keeps) {
  Json kept = Json::array();
  for (const Json& entry : at_path(definitions, section)) {
    if (keeps(entry)) kept.push_back(entry);
  }
  return kept;
}

bool leads_into(const Json& binding, const std::set<QueuePlace>& queues) {
  return at_path(binding, "destination_type") == "queue" &&
         queues.contains({text_at(binding, "vhost"), text_at(binding, "destination")});
}

Json inventory_key(const std::string& kind, const Json& entry) {
  const auto [vhost, name] = place_of(entry);
  if (kind != "binding") return {kind, vhost, name};
  const Json arguments = at_path(entry, "arguments");  // None is null, [] or {}.
  return {kind,
          vhost,
          text_at(entry, "source"),
          text_at(entry, "destination_type"),
          text_at(entry, "destination"),
          text_at(entry, "routing_key"),
          arguments.empty() ? Json() : arguments};
}

}  // namespace

Inventory inventory_of(const Json& definitions) {
  Inventory all;
  for (const auto& [section, kind] : {std::pair{"exchanges", "exchange"},
                                      {"queues", "queue"},
                                      {"bindings", "binding"},
                                      {"policies", "policy"},
                                      {"operator_policies", "operator_policy"},
                                      {"schedules", "schedule"},
                                      {"parameters", ""}}) {
    for (const Json& entry : at_path(definitions, section)) {
      const std::string its = *kind != '\0' ? kind : text_at(entry, "component");
      const auto [place, is_new] = all.emplace(inventory_key(its, entry), entry);
      if (is_new && *kind == '\0') place->second["definition"] = at_path(entry, "value.definition");
    }
  }
  return all;
}

Json with_listed(Json exported, const Survey& listed) {
  Inventory known = inventory_of(exported);
  const auto add = [&](const char* section, const char* kind, Json entry) {
    if (known.emplace(inventory_key(kind, entry), Json()).second)
      exported[section].push_back(std::move(entry));
  };
  std::set<QueuePlace> sources;
  for (const Json& binding : listed.bindings)
    sources.emplace(text_at(binding, "vhost"), text_at(binding, "source"));
  for (const Json& one : listed.exchanges) {
    // Plugins keep internal exchanges of their own types, which route nothing without a binding.
    const bool is_idle = at_path(one, "internal") == true && !sources.contains(place_of(one)) &&
                         !is_plain_exchange_type(text_at(one, "type"));
    if (!is_brokers_name(text_at(one, "name")) && !is_idle)
      add("exchanges", "exchange", declaration_of(one));
  }
  for (const auto& [place, one] : listed.queues) {
    if (!is_brokers_name(place.second) && !is_private(one) && at_path(one, "internal") != true)
      add("queues", "queue", declaration_of(one));
  }
  for (const Json& one : listed.bindings) {
    const bool leads_nowhere =
        at_path(one, "destination_type") == "queue" &&
        !known.contains({"queue", text_at(one, "vhost"), text_at(one, "destination")});
    if (text_at(one, "source").empty() || leads_nowhere) continue;
    add("bindings", "binding",
        fields_of(one, {"vhost", "source", "destination", "destination_type", "routing_key",
                        "arguments"}));
  }
  const auto policy_of = [](const Json& one) {
    return fields_of(one, {"vhost", "name", "pattern", "apply-to", "definition", "priority"});
  };
  for (const Json& one : listed.policies) add("policies", "policy", policy_of(one));
  for (const Json& one : listed.operator_policies)
    add("operator_policies", "operator_policy", policy_of(one));
  return exported;
}

Json declaration_of(const Json& entry) {
  return fields_of(entry,
                   {"vhost", "name", "type", "durable", "auto_delete", "internal", "arguments"});
}

bool is_plain_exchange_type(const std::string& type) {
  return type == "direct" || type == "fanout" || type == "topic" || type == "headers";
}

Json definitions_to_copy(const Json& there, const Json& wanted, const Json& here,
                         const VhostFilter& vhosts, std::vector<std::string>& remarks) {
  // An auto-delete queue that no consumer comes to would never be deleted, and would fill up.
  std::set<QueuePlace> temporary;
  for (const Json& queue : at_path(there, "queues")) {
    if (at_path(queue, "auto_delete") == true) temporary.insert(place_of(queue));
  }
  std::set<QueuePlace> absent = temporary;
  for (const Json& queue : at_path(here, "queues")) absent.erase(place_of(queue));
  const bool hashes_alike = at_path(there, "product_name") == "TarryMQ";
  std::set<std::string> users;
  for (const Json& permission : vhosts.select(at_path(there, "permissions")))
    users.insert(text_at(permission, "user"));
  const auto belongs = [&](const std::string& section, const Json& entry) {
    const std::string vhost = text_at(entry, "vhost"), name = text_at(entry, "name");
    if (section == "vhosts") return vhosts.admits(name);
    if (section == "users") return !vhosts.name || users.contains(name);
    if (section == "global_parameters")
      return !vhosts.name && name != "cluster_name" && name != "internal_cluster_id";
    if (!vhosts.admits(vhost)) return false;
    if (section == "queues") return !temporary.contains({vhost, name});
    if (section == "bindings") return !leads_into(entry, absent);
    const std::string type = section == "exchanges" ? text_at(entry, "type") : "";
    if ((type == "x-consistent-hash" || type == "x-modulus-hash") && !hashes_alike) {
      remarks.push_back("exchange " + entry_label(entry) + " (" + type + ")" + kOtherHash);
    }
    const std::string component = section == "schedules" ? "schedule" : text_at(entry, "component");
    if (component != "schedule" && component != "shovel" && !component.starts_with("federation"))
      return true;
    remarks.push_back(component + " " + entry_label(entry) +
                      " is left out, because it would then run on both brokers; move it yourself");
    return false;
  };
  Json copy = Json::object();
  for (const auto& [section, entries] : wanted.items()) {
    // The import has to know whose policies these are.
    if (entries.is_string()) copy[section] = entries;
    if (!entries.is_array()) continue;
    // An import would replace the objects of the other sections, the caller's password among them.
    std::map<Json, Json> present;
    if (!std::set<std::string>{"vhosts", "exchanges", "queues", "bindings"}.contains(section)) {
      for (const Json& entry : at_path(here, section))
        present[identity_of(entry)] = content_of(entry);
    }
    for (const Json& entry : entries) {
      if (!belongs(section, entry)) continue;
      const auto found = present.find(identity_of(entry));
      if (found == present.end())
        copy[section].push_back(entry);
      else if (found->second != content_of(entry))
        remarks.push_back(section + ": " + entry_label(entry) + " exists here and stays as it is");
    }
  }
  return copy;
}

Json definitions_of(const std::set<QueuePlace>& queues, const Json& definitions) {
  const Json bindings =
      entries_if(definitions, "bindings", [&](const Json& one) { return leads_into(one, queues); });
  std::set<QueuePlace> sources;
  for (const Json& one : bindings) sources.emplace(text_at(one, "vhost"), text_at(one, "source"));
  return {
      {"exchanges", entries_if(definitions, "exchanges",
                               [&](const Json& one) { return sources.contains(place_of(one)); })},
      {"queues", entries_if(definitions, "queues",
                            [&](const Json& one) { return queues.contains(place_of(one)); })},
      {"bindings", bindings}};
}

Json definitions_since(const Json& before, const Json& now, const std::set<QueuePlace>& queues) {
  const Json again = definitions_of(queues, now);
  Json news = Json::object();
  for (const auto& [section, entries] : now.items()) {
    if (entries.is_string()) news[section] = entries;
    if (!entries.is_array()) continue;
    const Json earlier = at_path(before, section);
    std::set<Json> copied(earlier.begin(), earlier.end());
    for (const Json& entry : at_path(again, section)) copied.erase(entry);
    for (const Json& entry : entries) {
      if (!copied.contains(entry)) news[section].push_back(entry);
    }
  }
  return news;
}

std::vector<std::string> removed_bindings(const Json& before, const Json& now,
                                          const VhostFilter& vhosts) {
  const Json bindings = at_path(now, "bindings");
  const std::set<Json> present(bindings.begin(), bindings.end());
  std::set<QueuePlace> lasting;
  for (const Json& queue : at_path(now, "queues")) {
    if (at_path(queue, "auto_delete") != true) lasting.insert(place_of(queue));
  }
  std::vector<std::string> remarks;
  for (const Json& one : at_path(before, "bindings")) {
    const std::string vhost = text_at(one, "vhost");
    if (present.contains(one) || !vhosts.admits(vhost) || !leads_into(one, lasting)) continue;
    remarks.push_back(queue_label({vhost, text_at(one, "destination")}) +
                      " has lost its binding to '" + text_at(one, "source") + "' with the key '" +
                      text_at(one, "routing_key") + "' on the old broker, and keeps it here");
  }
  return remarks;
}

}  // namespace ctl
