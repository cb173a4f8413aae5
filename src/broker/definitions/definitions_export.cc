#include <algorithm>
#include <compare>
#include <deque>
#include <map>
#include <nlohmann/json.hpp>
#include <tuple>

#include "broker/definitions/definitions.h"
#include "broker/policy/queue_arguments.h"
#include "broker/registry/registry_reader.h"
#include "broker/vhost/declare.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/version.h"

namespace tarry {
namespace {

using nlohmann::json;

/// An exclusive queue belongs to its connection. A transient queue with a name of the server's is
/// of no use elsewhere either, and RabbitMQ refuses a file that has a binding to one.
bool is_exported(const QueueEntry& queue) {
  const QueueIdentity& identity = queue.identity();
  if (identity.exclusive || identity.type == QueueType::holding || identity.is_outbox())
    return false;
  return identity.durable || !is_reserved_name(identity.name);
}

struct ExportedQueue {
  std::string name;
  bool durable, auto_delete;
  FieldTable arguments;
  json retry_override, flow_override;  // null if there is none
  std::shared_ptr<const GroupExceptions> exceptions;
};

/// A classic queue that is older than its vhost's default type needs x-queue-type, because an
/// import would otherwise give it the default.
FieldTable exported_arguments(const VhostInfo& vhost, const QueueEntry& queue) {
  FieldTable arguments = queue.arguments;
  if (declarable_queue_type(vhost.default_queue_type).value_or(QueueType::classic) !=
          QueueType::classic &&
      !arguments.find("x-queue-type"))
    arguments.set("x-queue-type", FieldValue::text("classic"));
  // As a number, a timestamp would come back as an offset.
  const FieldValue* start = queue.arguments.find("x-stream-offset");
  if (start && start->type == 'T' && queue.arguments.find(kStreamSource))
    arguments.set("x-stream-offset",
                  FieldValue::text(feed_options_of(queue.arguments)->from.text()));
  return arguments;
}

template <class Settings>
json unless_empty(const Settings& settings) {
  return settings.empty() ? json() : to_json(settings);
}

template <class Named>
bool has_name(const std::vector<Named>& sorted, const std::string& name) {
  return std::ranges::binary_search(sorted, name, {}, &Named::name);
}

/// Keeps the entries of an export as text, because a JSON tree takes several times as much memory.
class ExportText {
 public:
  /// A visitor gets the entries of the sections, which the text then lacks.
  explicit ExportText(DefinitionVisitor visit) : visit_(std::move(visit)) {}

  void set(const std::string& key, const json& value) {
    Part& part = parts_[key] = {{""}, false};
    JsonWriter(part.texts.back(), 1).value(value);
  }
  void add_section(const std::string& section) { parts_[section]; }
  /// `fill` puts the fields of an entry, in alphabetical order.
  void add(const std::string& section, const std::function<void(JsonWriter&)>& fill) {
    constexpr size_t kTextBytes = 32 << 10;  // Growing one text would hold two copies of it.
    std::deque<std::string>& texts = parts_[section].texts;
    entry_ = texts.empty() ? "\n    " : ",\n    ";
    {
      JsonWriter out(entry_, 2);
      out.object([&] { fill(out); });
    }
    if (visit_) return visit_(section, json::parse(entry_));
    if (texts.empty() || texts.back().size() + entry_.size() > kTextBytes)
      texts.emplace_back().reserve(kTextBytes);
    texts.back() += entry_;
  }
  void add_tree(const std::string& section, const json& entry) {
    add(section, [&](JsonWriter& out) { put_fields(out, entry); });
  }

  std::string text() && {
    size_t bytes = 0;
    each_text([&](std::string_view text) { bytes += text.size(); });
    std::string whole;
    whole.reserve(bytes);
    each_text([&](std::string_view text) { whole += text; });
    return whole;
  }

 private:
  struct Part {
    std::deque<std::string> texts;
    bool is_section = true;
  };

  void each_text(const std::function<void(std::string_view)>& take) const {
    const char* before = "{\n  \"";
    for (const auto& [key, part] : parts_) {
      take(std::exchange(before, ",\n  \"") + key + (part.is_section ? "\": [" : "\": "));
      for (const std::string& text : part.texts) take(text);
      if (part.is_section) take(part.texts.empty() ? "]" : "\n  ]");
    }
    take("\n}");
  }

  const DefinitionVisitor visit_;
  std::map<std::string, Part> parts_;
  std::string entry_;
};

/// Builds the sections of an export from listings, which are in the order of their names. Two
/// exports of the same things are therefore the same text.
///
/// The broker may change between two listings. So that the file can always be imported, an entry is
/// left out if it refers to something that the export does not have.
class Export {
 public:
  /// An export of one vhost does not name it in its entries.
  Export(const Core& core, const Management& broker, bool with_vhost, DefinitionVisitor visit = {})
      : core_(core), broker_(broker), with_vhost_(with_vhost), out_(std::move(visit)) {
    for (const char* section : {"parameters", "policies", "operator_policies", "retry_rules",
                                "exchanges", "queues", "bindings", "schedules"})
      out_.add_section(section);
    out_.set("product_name", "TarryMQ");
    out_.set("product_version", kVersion);
    out_.set("rabbit_version", "4.0.0");
    out_.set("rabbitmq_version", "4.0.0");
  }

  std::string of_broker() && {
    for (const char* section :
         {"users", "vhosts", "permissions", "topic_permissions", "global_parameters"})
      out_.add_section(section);
    const std::vector<UserInfo> users = broker_.users->list();
    for (const UserInfo& user : users) add_whole("users", user);
    const std::vector<VhostInfo> vhosts = broker_.vhosts->list_without_totals();
    for (const VhostInfo& vhost : vhosts) {
      out_.add_tree("vhosts", to_json(vhost));
      add_permissions(vhost.name, users);
      add_content(vhost);
    }
    for (const ParameterInfo& parameter : broker_.parameters->list()) {
      if (parameter.component.empty() || has_name(vhosts, parameter.vhost))
        add_parameter(parameter);
    }
    return std::move(out_).text();
  }

  std::string of_vhost(const VhostInfo& vhost) && {
    add_content(vhost);
    for (const ParameterInfo& parameter : broker_.parameters->list()) {
      if (!parameter.component.empty() && parameter.vhost == vhost.name) add_parameter(parameter);
    }
    out_.set("description", vhost.description);
    out_.set("metadata", to_json(vhost)["metadata"]);
    return std::move(out_).text();
  }

 private:
  void add_entry(const char* section, const std::string& vhost, const std::string& name,
                 json entry) {
    entry["name"] = name;
    if (with_vhost_) entry["vhost"] = vhost;
    out_.add_tree(section, entry);
  }

  template <class Info>
  void add_whole(const char* section, const Info& info) {
    out_.add(section, [&](JsonWriter& out) { put_fields(out, info); });
  }

  template <class Info>
  void add_with_vhost(const char* section, const Info& info) {
    out_.add(section, [&](JsonWriter& out) {
      put_fields(out, info);
      if (with_vhost_) out.put("vhost", info.vhost);
    });
  }

  void add_permissions(const std::string& vhost, const std::vector<UserInfo>& users) {
    for (const PermissionInfo& p : broker_.permissions->list({vhost})) {
      if (has_name(users, p.user)) add_whole("permissions", p);
    }
    for (const TopicPermissionInfo& p : broker_.permissions->list_topic({vhost})) {
      if (has_name(users, p.user)) add_whole("topic_permissions", p);
    }
  }

  void add_parameter(const ParameterInfo& parameter) {
    json value = json::parse(parameter.value_json, nullptr, false);
    if (parameter.component.empty())
      out_.add_tree("global_parameters", {{"name", parameter.name}, {"value", std::move(value)}});
    else
      add_parameter(parameter.component, parameter.vhost, parameter.name, std::move(value),
                    parameter.link ? parameter.link->owner : "");
  }

  void add_parameter(const std::string& component, const std::string& vhost,
                     const std::string& name, json value, const std::string& owner = "") {
    json entry{{"component", component}, {"value", std::move(value)}};
    if (!owner.empty()) entry["tarry_owner"] = owner;
    add_entry("parameters", vhost, name, std::move(entry));
  }

  void add_content(const VhostInfo& vhost) {
    // RabbitMQ keeps the limits in a parameter.
    if (!vhost.limits.empty()) add_parameter("vhost-limits", vhost.name, "limits", vhost.limits);
    add_policies(vhost.name);
    add_retry_rules(vhost.name);
    const std::vector<ExchangeInfo> exchanges = broker_.exchanges->list({vhost.name});
    for (const ExchangeInfo& exchange : exchanges) {
      if (!is_system_exchange(exchange.name)) add_with_vhost("exchanges", exchange);
    }
    const std::vector<ExportedQueue> queues = exported_queues(vhost);
    for (const ExportedQueue& queue : queues) add_queue(vhost, queue);
    std::vector<BindingInfo> bindings =
        broker_.exchanges->bindings({vhost.name}, {.with_implicit = false});
    std::erase_if(bindings, [&](const BindingInfo& binding) {
      return !has_name(exchanges, binding.source) ||
             !(binding.destination_is_queue ? has_name(queues, binding.destination)
                                            : has_name(exchanges, binding.destination));
    });
    add_bindings(bindings);
    for (const ScheduleInfo& schedule : broker_.schedules->list({vhost.name}, 0)) {
      json entry = to_json(*schedule.spec, true);
      if (schedule.state.paused) entry["paused"] = true;
      if (!schedule.state.owner.empty()) entry["tarry_owner"] = schedule.state.owner;
      add_entry("schedules", vhost.name, schedule.spec->name, std::move(entry));
    }
  }

  void add_policies(const std::string& vhost) {
    for (const PolicyInfo& policy : broker_.policies->list({vhost}, false))
      add_entry("policies", vhost, policy.name, to_json(policy));
    for (const PolicyInfo& policy : broker_.policies->list({vhost}, true)) {
      // Other brokers read the parameter. The section is for programs that expect it there.
      add_parameter("operator_policy", vhost, policy.name, to_json(policy));
      add_entry("operator_policies", vhost, policy.name, to_json(policy));
    }
  }

  void add_retry_rules(const std::string& vhost_name) {
    const auto read = [&](RegistryReader& reader, std::vector<SharedRetryRule>& out) {
      reader.each_vhost({vhost_name}, [&](const Vhost& vhost) {
        reader.each(vhost.retry_rules, [&](const auto& named) { out.push_back(named.second); });
      });
    };
    for (const SharedRetryRule& rule : gather<SharedRetryRule>(core_, read))
      add_entry("retry_rules", vhost_name, rule->info.name, to_json(rule->info));
  }

  std::vector<ExportedQueue> exported_queues(const VhostInfo& info) const {
    const auto read = [&](RegistryReader& reader, std::vector<ExportedQueue>& out) {
      reader.each_vhost({info.name}, [&](const Vhost& vhost) {
        reader.each_queue_by_name(vhost, "", [&](const QueueEntry& queue) {
          if (!is_exported(queue)) return;
          out.push_back({queue.identity().name, queue.durable, queue.identity().auto_delete,
                         exported_arguments(info, queue), unless_empty(*queue.retry_override),
                         unless_empty(*queue.flow_override), queue.flow().exceptions});
        });
      });
    };
    return gather<ExportedQueue>(core_, read);
  }

  void add_queue(const VhostInfo& vhost, const ExportedQueue& queue) {
    out_.add("queues", [&](JsonWriter& out) {
      out.put("arguments", queue.arguments);
      out.put("auto_delete", queue.auto_delete);
      out.put("durable", queue.durable);
      if (!queue.flow_override.is_null()) out.put("flow_override", queue.flow_override);
      if (queue.exceptions && !queue.exceptions->empty()) {
        out.object("group_exceptions", [&] {
          for (const auto& [key, exception] : *queue.exceptions) out.put(key, to_json(exception));
        });
      }
      out.put("name", queue.name);
      if (!queue.retry_override.is_null()) out.put("retry_override", queue.retry_override);
      if (with_vhost_) out.put("vhost", vhost.name);
    });
  }

  void add_bindings(const std::vector<BindingInfo>& bindings) {
    using Row = std::pair<const BindingInfo*, json>;  // with its arguments, or null for none
    std::vector<Row> rows;
    rows.reserve(bindings.size());
    for (const BindingInfo& binding : bindings)
      rows.emplace_back(&binding, unless_empty(binding.arguments));
    const auto ends = [](const Row& row) {
      const BindingInfo& b = *row.first;
      return std::tie(b.source, b.destination_is_queue, b.destination, b.routing_key);
    };
    std::sort(rows.begin(), rows.end(), [&](const Row& a, const Row& b) {
      const auto order = ends(a) <=> ends(b);
      return std::is_eq(order) ? a.second < b.second : std::is_lt(order);
    });
    for (const Row& row : rows) add_with_vhost("bindings", *row.first);
  }

  const Core& core_;
  const Management& broker_;
  const bool with_vhost_;
  ExportText out_;
};

}  // namespace

Result<std::string, PeerError> export_definitions(const Core& core, const Management& broker,
                                                  const std::string& vhost_name) {
  if (vhost_name.empty()) return Export(core, broker, true).of_broker();
  const std::vector<VhostInfo> found = broker.vhosts->list_without_totals({vhost_name});
  if (found.empty()) return PeerError::not_found("no vhost '" + vhost_name + "'");
  return Export(core, broker, false).of_vhost(found.front());
}

void each_definition(const Core& core, const Management& broker, const DefinitionVisitor& visit) {
  Export(core, broker, true, visit).of_broker();
}

}  // namespace tarry
