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
  RetryOverride retry_override;
  FlowValues flow_override;
  std::shared_ptr<const GroupExceptions> exceptions;
};

/// A classic queue that is older than its vhost's default type needs x-queue-type, because an
/// import would otherwise give it the default.
json queue_arguments_json(const VhostInfo& vhost, const ExportedQueue& queue) {
  json arguments = to_json(queue.arguments);
  if (declarable_queue_type(vhost.default_queue_type).value_or(QueueType::classic) !=
      QueueType::classic)
    arguments.emplace("x-queue-type", "classic");
  // As a number, a timestamp would come back as an offset.
  const FieldValue* start = queue.arguments.find("x-stream-offset");
  if (start && start->type == 'T' && queue.arguments.find(kStreamSource))
    arguments["x-stream-offset"] = feed_options_of(queue.arguments)->from.text();
  return arguments;
}

template <class Named>
bool has_name(const std::vector<Named>& sorted, const std::string& name) {
  return std::ranges::binary_search(sorted, name, {}, &Named::name);
}

/// Formats a value that stands `depth` levels deep in an export.
std::string export_text(const json& value, size_t depth) {
  std::string text;
  for (const char c : value.dump(2, ' ', false, json::error_handler_t::replace)) {
    text += c;
    if (c == '\n') text.append(2 * depth, ' ');
  }
  return text;
}

/// Keeps the entries of an export as text, because a JSON tree takes several times as much memory.
class ExportText {
 public:
  /// A visitor gets the entries of the sections, which the text then lacks.
  explicit ExportText(DefinitionVisitor visit) : visit_(std::move(visit)) {}

  void set(const std::string& key, const json& value) {
    parts_[key] = {{export_text(value, 1)}, false};
  }
  void add_section(const std::string& section) { parts_[section]; }
  /// The entry may be filled until the next call.
  json& add(const std::string& section) {
    close_entry();
    open_ = &*parts_.try_emplace(section).first;
    return entry_;
  }

  std::string text() && {
    close_entry();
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

  void close_entry() {
    if (open_ == nullptr) return;
    if (visit_) return visit_(open_->first, std::exchange(entry_, json()));
    std::deque<std::string>& texts = open_->second.texts;
    texts.push_back(export_text(std::exchange(entry_, json()), 2));
    texts.back().shrink_to_fit();
  }

  void each_text(const std::function<void(std::string_view)>& take) const {
    const char* before = "{\n  \"";
    for (const auto& [key, part] : parts_) {
      take(std::exchange(before, ",\n  \"") + key + (part.is_section ? "\": [" : "\": "));
      for (const std::string& text : part.texts) {
        if (part.is_section) take(&text == &part.texts.front() ? "\n    " : ",\n    ");
        take(text);
      }
      if (part.is_section) take(part.texts.empty() ? "]" : "\n  ]");
    }
    take("\n}");
  }

  const DefinitionVisitor visit_;
  std::map<std::string, Part> parts_;
  std::pair<const std::string, Part>* open_ = nullptr;
  json entry_;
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
    for (const UserInfo& user : users) out_.add("users") = to_json(user);
    const std::vector<VhostInfo> vhosts = broker_.vhosts->list_without_totals();
    for (const VhostInfo& vhost : vhosts) {
      out_.add("vhosts") = to_json(vhost);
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
  json& add_entry(const char* section, const std::string& vhost, const std::string& name) {
    json& entry = out_.add(section);
    entry["name"] = name;
    if (with_vhost_) entry["vhost"] = vhost;
    return entry;
  }

  void add_permissions(const std::string& vhost, const std::vector<UserInfo>& users) {
    for (const PermissionInfo& p : broker_.permissions->list({vhost})) {
      if (has_name(users, p.user)) out_.add("permissions") = to_json(p);
    }
    for (const TopicPermissionInfo& p : broker_.permissions->list_topic({vhost})) {
      if (has_name(users, p.user)) out_.add("topic_permissions") = to_json(p);
    }
  }

  void add_parameter(const ParameterInfo& parameter) {
    json value = json::parse(parameter.value_json, nullptr, false);
    if (parameter.component.empty())
      out_.add("global_parameters") = {{"name", parameter.name}, {"value", std::move(value)}};
    else
      add_parameter(parameter.component, parameter.vhost, parameter.name, std::move(value),
                    parameter.link ? parameter.link->owner : "");
  }

  void add_parameter(const std::string& component, const std::string& vhost,
                     const std::string& name, json value, const std::string& owner = "") {
    json& entry = add_entry("parameters", vhost, name);
    entry["component"] = component;
    if (!owner.empty()) entry["tarry_owner"] = owner;
    entry["value"] = std::move(value);
  }

  void add_content(const VhostInfo& vhost) {
    // RabbitMQ keeps the limits in a parameter.
    if (!vhost.limits.empty()) add_parameter("vhost-limits", vhost.name, "limits", vhost.limits);
    add_policies(vhost.name);
    add_retry_rules(vhost.name);
    const std::vector<ExchangeInfo> exchanges = broker_.exchanges->list({vhost.name});
    for (const ExchangeInfo& exchange : exchanges) {
      if (!is_system_exchange(exchange.name))
        add_entry("exchanges", vhost.name, exchange.name).update(to_json(exchange));
    }
    const std::vector<ExportedQueue> queues = exported_queues(vhost.name);
    for (const ExportedQueue& queue : queues) add_queue(vhost, queue);
    std::vector<BindingInfo> bindings = broker_.exchanges->bindings({vhost.name});
    std::erase_if(bindings, [&](const BindingInfo& binding) {
      return binding.source.empty() || !has_name(exchanges, binding.source) ||
             !(binding.destination_is_queue ? has_name(queues, binding.destination)
                                            : has_name(exchanges, binding.destination));
    });
    add_bindings(bindings);
    for (const ScheduleInfo& schedule : broker_.schedules->list({vhost.name}, 0)) {
      json& entry = add_entry("schedules", vhost.name, schedule.spec->name);
      entry.update(to_json(*schedule.spec, true));
      if (schedule.state.paused) entry["paused"] = true;
      if (!schedule.state.owner.empty()) entry["tarry_owner"] = schedule.state.owner;
    }
  }

  void add_policies(const std::string& vhost) {
    for (const PolicyInfo& policy : broker_.policies->list({vhost}, false))
      add_entry("policies", vhost, policy.name).update(to_json(policy));
    for (const PolicyInfo& policy : broker_.policies->list({vhost}, true)) {
      // Other brokers read the parameter. The section is for programs that expect it there.
      add_parameter("operator_policy", vhost, policy.name, to_json(policy));
      add_entry("operator_policies", vhost, policy.name).update(to_json(policy));
    }
  }

  void add_retry_rules(const std::string& vhost_name) {
    const auto read = [&](RegistryReader& reader, std::vector<SharedRetryRule>& out) {
      reader.each_vhost({vhost_name}, [&](const Vhost& vhost) {
        reader.each(vhost.retry_rules, [&](const auto& named) { out.push_back(named.second); });
      });
    };
    for (const SharedRetryRule& rule : gather<SharedRetryRule>(core_, read))
      add_entry("retry_rules", vhost_name, rule->info.name).update(to_json(rule->info));
  }

  std::vector<ExportedQueue> exported_queues(const std::string& vhost_name) const {
    const auto read = [&](RegistryReader& reader, std::vector<ExportedQueue>& out) {
      reader.each_vhost({vhost_name}, [&](const Vhost& vhost) {
        reader.each_queue_by_name(vhost, "", [&](const QueueEntry& queue) {
          if (!is_exported(queue)) return;
          out.push_back({queue.identity().name, queue.durable, queue.identity().auto_delete,
                         queue.arguments, *queue.retry_override, *queue.flow_override,
                         queue.flow().exceptions});
        });
      });
    };
    return gather<ExportedQueue>(core_, read);
  }

  void add_queue(const VhostInfo& vhost, const ExportedQueue& queue) {
    json& entry = add_entry("queues", vhost.name, queue.name);
    entry["durable"] = queue.durable;
    entry["auto_delete"] = queue.auto_delete;
    entry["arguments"] = queue_arguments_json(vhost, queue);
    if (!queue.retry_override.empty()) entry["retry_override"] = to_json(queue.retry_override);
    if (!queue.flow_override.empty()) entry["flow_override"] = to_json(queue.flow_override);
    if (!queue.exceptions) return;
    for (const auto& [key, exception] : *queue.exceptions)
      entry["group_exceptions"][key] = to_json(exception);
  }

  void add_bindings(const std::vector<BindingInfo>& bindings) {
    using Row = std::pair<const BindingInfo*, json>;  // with its arguments
    std::vector<Row> rows;
    rows.reserve(bindings.size());
    for (const BindingInfo& binding : bindings)
      rows.emplace_back(&binding, to_json(binding.arguments));
    const auto ends = [](const Row& row) {
      const BindingInfo& b = *row.first;
      return std::tie(b.source, b.destination_is_queue, b.destination, b.routing_key);
    };
    std::sort(rows.begin(), rows.end(), [&](const Row& a, const Row& b) {
      const auto order = ends(a) <=> ends(b);
      return std::is_eq(order) ? a.second < b.second : std::is_lt(order);
    });
    for (const auto& [binding, arguments] : rows) {
      json& entry = out_.add("bindings") = to_json(*binding);
      if (with_vhost_) entry["vhost"] = binding->vhost;
    }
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
