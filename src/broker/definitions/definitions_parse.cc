// Turns the text of a definitions file into Definitions. Nothing here looks at the broker's state.
#include <algorithm>
#include <array>
#include <cctype>
#include <cstdlib>
#include <nlohmann/json.hpp>

#include "broker/auth/passwords.h"
#include "broker/definitions/definitions.h"
#include "broker/policy/policies.h"
#include "broker/wording.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/broker/alert_settings.h"
#include "tarrymq/broker/definition_files.h"
#include "tarrymq/broker/json_syntax.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/links/definition.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"

namespace tarry {
namespace {

using nlohmann::json;

/// Arguments lie three levels down: in an entry of a section of the file.
constexpr int kDumpDepthMax = kTableDepthMax + 3;

bool nested_deeper_than(const json& value, int levels) {
  if (!value.is_structured()) return false;
  return levels == 0 || std::any_of(value.begin(), value.end(), [levels](const json& inner) {
           return nested_deeper_than(inner, levels - 1);
         });
}

/// Returns the broker's name for an algorithm, which LavinMQ also writes as SHA256 or Bcrypt. Old
/// files name none. The length of the hash then decides, because no other algorithm could match it.
std::string algorithm_of_hash(const std::string& stated, const std::string& hash) {
  constexpr size_t kMd5Bytes = 4 + 16, kSha512Bytes = 4 + 64;  // The first four are the salt.
  const std::string prefix = "rabbit_password_hashing_";
  if (hash.starts_with("$2")) return "bcrypt";
  if (const std::string word = in_lower_case(stated); !word.empty())
    return word == "md5" || word == "sha256" || word == "sha512" ? prefix + word : stated;
  const std::string bytes = base64_decode(hash).value_or("");
  if (bytes.size() == kMd5Bytes) return prefix + "md5";
  return prefix + (bytes.size() == kSha512Bytes ? "sha512" : "sha256");
}

/// RabbitMQ also writes the name of a queue type's module, and "undefined" for no type.
std::string plain_queue_type(const std::string& type) {
  if (type == "rabbit_classic_queue") return "classic";
  if (type == "rabbit_quorum_queue") return "quorum";
  if (type == "rabbit_stream_queue") return "stream";
  return type == "undefined" ? "" : type;
}

/// rabbitmqctl writes the limits of a vhost as [["max-queues", 5]]. Any other list gives null.
json object_of_pairs(const json& pairs) {
  json object = json::object();
  for (const json& pair : pairs) {
    if (!pair.is_array() || pair.size() != 2 || !pair.front().is_string()) return nullptr;
    object[pair.front().get<std::string>()] = pair.back();
  }
  return object;
}

VhostDefinition vhost_fields(JsonReader& in) {
  VhostDefinition out{read_vhost(in)};
  if (out.default_queue_type) out.default_queue_type = plain_queue_type(*out.default_queue_type);
  return out;
}

/// An export of this broker also has a rabbit_version. A file that was written by hand may have no
/// version at all, but only RabbitMQ 3 mirrors queues.
FileOrigin origin_of(const json& file) {
  JsonReader in(file, JsonReader::lenient);
  if (in.text("product_name") == "TarryMQ") return FileOrigin::tarrymq;
  if (in.find("lavinmq_version")) return FileOrigin::lavinmq;
  for (const char* key : {"rabbit_version", "rabbitmq_version"}) {
    const json* value = in.find(key);
    if (!value) continue;
    const std::string text = value->is_string() ? value->get<std::string>() : value->dump();
    return std::strtol(text.c_str(), nullptr, 10) == 3 ? FileOrigin::rabbitmq_3
                                                       : FileOrigin::rabbitmq_4;
  }
  const json* policies = in.find("policies");
  const auto mirrors = [](const json& one) {
    return one.contains("definition") && one["definition"].contains("ha-mode");
  };
  return policies && std::any_of(policies->begin(), policies->end(), mirrors)
             ? FileOrigin::rabbitmq_3
             : FileOrigin::unknown;
}

/// Only the release candidate that brought retries has a default limit. Earlier versions ignore the
/// arguments of retries, and requeue for ever.
bool lavinmq_lacks_limit(const json& file) {
  return !JsonReader(file).text("lavinmq_version").starts_with("2.11.0-rc");
}

class DefinitionsParser {
 public:
  DefinitionsParser(const std::string& vhost, const std::string& prefix, Definitions& out)
      : only_vhost_(vhost), prefix_(prefix), out_(out) {}

  Result<void, std::string> parse(std::string_view text) {
    const JsonSyntax syntax(text);
    if (!syntax.error().empty()) return "the definitions are not valid JSON: " + syntax.error();
    const json file = json::parse(text, nullptr, false);
    if (!file.is_object()) return std::string("expected a JSON object");
    if (nested_deeper_than(file, kDumpDepthMax)) {
      return "the definitions are nested more than " + std::to_string(kDumpDepthMax) +
             " levels deep";
    }
    for (const std::string& key : syntax.repeated_keys())
      note_on_file("an object has the key '" + key + "' twice, and only the last value is used");
    origin_ = origin_of(file);
    retries_without_limit_ = origin_ == FileOrigin::lavinmq && lavinmq_lacks_limit(file);
    note_unused_sections(file);
    if (!only_vhost_.empty()) source_vhost(file);
    for (const Section& section : kSections) {
      const auto list = file.find(section.name);
      if (list == file.end() || is_blank_json(*list) || !uses(section)) continue;
      if (auto read = read_section(section, *list); !read)
        return std::string(section.name) + ": " + read.error();
    }
    return {};
  }

 private:
  struct Section {
    const char* name;
    void (DefinitionsParser::*read)(JsonReader&);
    bool entries_have_vhost, in_export_of_vhost;
  };
  static const std::array<Section, 13> kSections;

  bool uses(const Section& section) const {
    return only_vhost_.empty() || section.in_export_of_vhost;
  }

  void note_unused_sections(const json& file) {
    for (const auto& item : file.items()) {
      const std::string& name = item.key();
      const bool describes_vhost =
          name == "metadata" || name == "tags" || (name == "limits" && !only_vhost_.empty());
      if (!item.value().is_structured() || item.value().empty() || describes_vhost) continue;
      const auto* section =
          std::ranges::find_if(kSections, [&](const Section& known) { return name == known.name; });
      if (section == kSections.end())
        note_on_file("section '" + name + "' left out: this broker does not know it");
      else if (!uses(*section))
        note_on_file("section '" + name + "' left out: it does not belong to one vhost");
    }
  }

  Result<void, std::string> read_section(const Section& section, const json& list) {
    if (!list.is_array()) return std::string("expected a list");
    size_t number = 0;
    for (const json& entry : list) {
      if (!entry.is_object()) return std::string("expected a list of objects");
      const std::string place = "entry " + std::to_string(++number);
      label_ = prefix_ + place + " of '" + section.name + "'";
      JsonReader in(entry, JsonReader::lenient);
      vhost_ = only_vhost_;
      if (vhost_.empty() && section.entries_have_vhost) {
        vhost_ = in.text("vhost");
        if (vhost_.empty()) {
          const auto name = in.optional_text("name");
          return (name ? "'" + *name + "'" : place) +
                 " has no vhost: expected its name as a string";
        }
      }
      (this->*section.read)(in);
      if (in.reason()) leave_out(*in.reason());
      for (const std::string& sentence : in.notes()) note(sentence);
    }
    return {};
  }

  void note_on_file(const std::string& text) { out_.notes.push_back(prefix_ + text); }
  void note(const std::string& text) { out_.notes.push_back(label_ + ": " + text); }
  void leave_out(const std::string& why) { out_.notes.push_back(label_ + " left out: " + why); }

  /// Reads the entry's name and puts it into the label. An entry without one keeps its position as
  /// its label.
  std::string read_name(JsonReader& in, const std::string& kind) {
    std::string name = in.name("name");
    if (!name.empty())
      label_ = prefix_ + (vhost_.empty() ? kind + " '" + name + "'" : named(kind, name, vhost_));
    return name;
  }

  template <class T>
  void add(const JsonReader& in, std::vector<Defined<T>>& list, T value) {
    if (!in.reason()) list.push_back({label_, vhost_, std::move(value)});
  }

  void limits(const json* values, const std::string& owner, DefinedLimits& list) {
    if (!values || is_blank_json(*values)) return;
    const json by_name = values->is_array() ? object_of_pairs(*values) : *values;
    if (!by_name.is_object()) return note("limits left out: they must be an object");
    for (const auto& item : by_name.items()) {
      const std::string limit = "limit " + item.key();
      if (const auto number = integer_from_json(item.value()))
        list[{owner, item.key()}] = {label_ + ": " + limit, "", *number};
      else
        note(limit + " left out: the value is not an integer");
    }
  }

  void source_vhost(const json& file) {
    label_ = prefix_ + "vhost '" + only_vhost_ + "'";
    JsonReader in(file, JsonReader::lenient);
    JsonReader metadata(in.object("metadata"), JsonReader::lenient);
    out_.source_vhost = {label_, only_vhost_, vhost_fields(metadata)};
    in.adopt_failure("metadata", metadata);
    if (in.reason()) note(*in.reason());
    limits(in.find("limits"), only_vhost_, out_.vhost_limits);
  }

  void vhost(JsonReader& in) {
    vhost_ = read_name(in, "vhost");
    const VhostDefinition outer = vhost_fields(in);
    JsonReader metadata(in.object("metadata"), JsonReader::lenient);
    VhostDefinition about = vhost_fields(metadata);
    in.adopt_failure("metadata", metadata);
    about.tracing = outer.tracing;
    about.origin = origin_;
    const json* its_limits = in.find("limits");
    if (in.reason()) return;
    for (const std::string& sentence : metadata.notes()) note(sentence);
    // As in RabbitMQ, the metadata goes before the fields beside it.
    const auto merge = [this](const std::string& key, auto& value, const auto& beside) {
      if (!value)
        value = beside;
      else if (beside && *value != *beside)
        note("'" + key + "' has another value in 'metadata', which is used");
    };
    merge("description", about.description, outer.description);
    merge("default_queue_type", about.default_queue_type, outer.default_queue_type);
    merge("tags", about.tags, outer.tags);
    merge("protected_from_deletion", about.protected_from_deletion, outer.protected_from_deletion);
    const std::string type = about.default_queue_type.value_or("");
    if (!type.empty() && !declarable_queue_type(type)) {
      note("default queue type " + type +
           " left out: this broker supports classic, quorum and stream");
      about.default_queue_type.reset();
    }
    if (about.tracing == true) note("tracing has no effect: this broker does not trace messages");
    limits(its_limits, vhost_, out_.vhost_limits);
    add(in, out_.vhosts, std::move(about));
  }

  void user(JsonReader& in) {
    UserDefinition user;
    UserInfo& info = user.info;
    info.name = read_name(in, "user");
    info.hashing_algorithm.clear();
    user.password = read_user(in, info);
    // The base64 program wraps its output.
    std::erase_if(info.password_hash, [](unsigned char c) { return std::isspace(c) != 0; });
    info.hashing_algorithm = algorithm_of_hash(info.hashing_algorithm, info.password_hash);
    const json* its_limits = in.find("limits");
    if (in.reason()) return;
    if (info.password_hash.empty()) {
      // A new hash uses SHA-512 or the default.
      if (info.hashing_algorithm != "rabbit_password_hashing_sha512")
        info.hashing_algorithm = UserInfo().hashing_algorithm;
    } else if (std::exchange(user.password, std::nullopt)) {
      note("'password' left out: the user also has a 'password_hash', which is used");
    }
    limits(its_limits, info.name, out_.user_limits);
    add(in, out_.users, std::move(user));
  }

  std::string read_user_of(JsonReader& in, const std::string& kind) {
    std::string user = in.name("user");
    if (!user.empty()) label_ = prefix_ + named(kind + " of user", user, vhost_);
    return user;
  }

  void permission(JsonReader& in) {
    add(in, out_.permissions, read_permission(in, read_user_of(in, "permissions"), vhost_));
  }

  void topic_permission(JsonReader& in) {
    add(in, out_.topic_permissions,
        read_topic_permission(in, read_user_of(in, "topic permissions"), vhost_));
  }

  void global_parameter(JsonReader& in) {
    ParameterInfo info{"", "", read_name(in, "parameter"), ""};
    const json* value = in.find("value");
    if (!in.body().contains("value")) in.fail("'value' is missing");  // Null is a value here.
    info.value_json = value ? value->dump() : "null";
    add(in, out_.global_parameters, std::move(info));
  }

  /// RabbitMQ keeps vhost limits and operator policies as parameters, beside the links.
  void parameter(JsonReader& in) {
    const std::string component = in.name("component");
    if (component == "operator_policy") {
      const std::string name = read_name(in, "operator policy");
      JsonReader value(in.object("value"), JsonReader::lenient);
      PolicyInfo info = policy_fields(value, name, true);
      in.adopt_failure("value", value);
      for (const std::string& sentence : value.notes()) note(sentence);
      if (!in.reason()) add_operator_policy(std::move(info), true);
      return;
    }
    const std::string name = in.text("name");
    const json* value = in.require("value");
    const LinkRecord link{.owner = in.text("tarry_owner"), .imported = true};
    if (component.empty()) return;
    label_ = prefix_ + named("parameter '" + name + "' of component", component, vhost_);
    if (in.reason()) return;
    if (component == "vhost-limits")
      limits(value, vhost_, out_.vhost_limits);
    else if (defines_link(component))
      add(in, out_.links,
          ParameterInfo{component, vhost_, name, with_link_types(*value).dump(), link});
    else if (component == kQueueAlerts || component == kExchangeAlerts)
      alerts(in, {component, vhost_, name, value->dump()});
    else
      leave_out("this broker has no such component");
  }

  void alerts(JsonReader& in, ParameterInfo info) {
    if (const auto read = AlertSettings::from_json_text(info.value_json); !read)
      in.fail(read.error());
    if (info.name.empty()) in.fail("'name' must be that of a queue or an exchange");
    add(in, out_.global_parameters, std::move(info));
  }

  PolicyInfo policy_fields(JsonReader& in, const std::string& name, bool is_operator) {
    PolicyInfo info = read_policy(in, vhost_, name, is_operator);
    // RabbitMQ takes any negative number for no limit, and this broker takes -1.
    FieldValue* limit = info.definition.find("delivery-limit");
    if (limit && limit->integer().value_or(0) < 0) *limit = FieldValue::int32(-1);
    if (info.definition.empty()) in.fail("'definition' is missing or empty");
    return info;
  }

  void policy(JsonReader& in) {
    PolicyInfo info = policy_fields(in, read_name(in, "policy"), false);
    if (!in.reason()) add_policy(std::move(info), false);
  }

  void operator_policy(JsonReader& in) {
    PolicyInfo info = policy_fields(in, read_name(in, "operator policy"), true);
    if (!in.reason()) add_operator_policy(std::move(info), false);
  }

  /// An export of this broker has each operator policy in two sections. The parameter counts,
  /// because that is the one that other brokers read.
  void add_operator_policy(PolicyInfo info, bool is_parameter) {
    std::pair key{info.vhost, info.name};
    if (is_parameter) {
      policy_parameters_[std::move(key)] = info;
    } else if (const auto twin = policy_parameters_.find(key); twin != policy_parameters_.end()) {
      if (!same_policy(info, twin->second))
        note("'operator_policies' and 'parameters' differ, and the one in 'parameters' is used");
      return;
    }
    add_policy(std::move(info), true);
  }

  void add_policy(PolicyInfo info, bool for_operators) {
    out_.file_policies.push_back({label_, std::move(info), for_operators, origin_});
  }

  void retry_rule(JsonReader& in) {
    add(in, out_.retry_rules, read_retry_rule(in, vhost_, read_name(in, "retry rule")));
  }

  void exchange(JsonReader& in) {
    // Some files list the default exchange, or the exchanges of RabbitMQ's log and trace.
    const auto name = in.optional_text("name");
    if (name && (name->empty() || *name == "amq.default" || name->starts_with("amq.rabbitmq.")))
      return;
    add(in, out_.exchanges, read_exchange(in, read_name(in, "exchange"), true));
  }

  void queue(JsonReader& in) {
    QueueDefinition queue;
    queue.origin = origin_;
    queue.retries_without_limit = retries_without_limit_;
    queue.declare = read_queue(in, read_name(in, "queue"), true);
    // Some versions of RabbitMQ export this word for a queue that was declared without a type.
    const FieldValue* type = queue.declare.arguments.find("x-queue-type");
    if (type && *type == FieldValue::text("undefined"))
      queue.declare.arguments.erase("x-queue-type");
    queue.type = plain_queue_type(in.text("type"));
    if (in.flag("exclusive", false))
      note("'exclusive' is ignored: an imported queue belongs to no connection");
    if (const json* values = in.find("retry_override"))
      queue.retry_override = read_retry_override(*values);
    if (const json* values = in.find("flow_override")) {
      if (auto changes = flow_values_from_json(is_blank_json(*values) ? json::object() : *values))
        queue.flow_override = std::move(*changes);
      else
        note("flow_override left out: " + changes.error());
    }
    if (const json* values = in.find("group_exceptions"))
      queue.exceptions = read_exceptions(*values);
    add(in, out_.queues, std::move(queue));
  }

  std::optional<GroupExceptions> read_exceptions(const json& by_key) {
    GroupExceptions all;
    if (is_blank_json(by_key)) return all;
    if (!by_key.is_object() || by_key.size() > kGroupExceptionsMax) {
      note("group_exceptions left out: expected an object with at most 10000 keys");
      return std::nullopt;
    }
    for (const auto& [key, values] : by_key.items()) {
      const auto exception = exception_from_json(values);
      if (key.empty() || key.size() > kGroupKeyBytesMax)
        note("an exception left out: its key must have 1 to 255 bytes");
      else if (!exception)
        note("exception '" + key + "' left out: " + exception.error());
      else if (*exception != GroupException())
        all.emplace(key, *exception);
    }
    return all;
  }

  std::optional<RetryOverride> read_retry_override(const json& values) {
    if (is_blank_json(values)) return RetryOverride();
    auto changes = retry_override_from_json(values);
    if (changes) return *changes;
    note("retry_override left out: " + changes.error());
    return std::nullopt;
  }

  void binding(JsonReader& in) {
    BindingSpec spec;
    spec.source = in.required_text("source");
    spec.destination = in.required_text("destination");
    if (!in.reason())
      label_ = prefix_ + named("binding from '" + spec.source + "' to", spec.destination, vhost_);
    read_binding(in, spec);
    const std::string type = in_lower_case(in.text("destination_type", "queue"));
    spec.destination_is_queue = type == "queue" || type == "q";
    if (!spec.destination_is_queue && type != "exchange" && type != "e")
      in.fail("'destination_type' must be queue or exchange, got '" + type + "'");
    // Some files list the binding that each queue has to the default exchange.
    const bool implicit = spec.source.empty() && spec.destination_is_queue &&
                          (spec.routing_key.empty() || spec.routing_key == spec.destination);
    if (!implicit) add(in, out_.bindings, std::move(spec));
  }

  void schedule(JsonReader& in) {
    const std::string name = read_name(in, "schedule");
    ScheduleRequest request = read_schedule(in);
    request.owner = in.text("tarry_owner");
    request.imported = true;
    request.spec.vhost = vhost_;
    request.spec.name = name;
    add(in, out_.schedules, std::move(request));
  }

  const std::string& only_vhost_;
  const std::string& prefix_;
  Definitions& out_;
  FileOrigin origin_ = FileOrigin::unknown;
  bool retries_without_limit_ = false;
  std::string label_, vhost_;  // of the entry that is being read
  std::map<std::pair<std::string, std::string>, PolicyInfo> policy_parameters_;
};

// The parameters must come before the operator policies.
const std::array<DefinitionsParser::Section, 13> DefinitionsParser::kSections{{
    {"vhosts", &DefinitionsParser::vhost, false, false},
    {"users", &DefinitionsParser::user, false, false},
    {"permissions", &DefinitionsParser::permission, true, false},
    {"topic_permissions", &DefinitionsParser::topic_permission, true, false},
    {"global_parameters", &DefinitionsParser::global_parameter, false, false},
    {"parameters", &DefinitionsParser::parameter, true, true},
    {"policies", &DefinitionsParser::policy, true, true},
    {"operator_policies", &DefinitionsParser::operator_policy, true, true},
    {"retry_rules", &DefinitionsParser::retry_rule, true, true},
    {"exchanges", &DefinitionsParser::exchange, true, true},
    {"queues", &DefinitionsParser::queue, true, true},
    {"bindings", &DefinitionsParser::binding, true, true},
    {"schedules", &DefinitionsParser::schedule, true, true},
}};

}  // namespace

Result<void, std::string> parse_definitions(std::string_view text, const std::string& vhost,
                                            const std::string& prefix, Definitions& out) {
  const auto converted = utf8_from_utf16(text);
  return DefinitionsParser(vhost, prefix, out).parse(converted ? *converted : text);
}

Result<std::shared_ptr<Definitions>, std::string> parse_definition_files(
    const std::vector<DefinitionFile>& files) {
  auto definitions = std::make_shared<Definitions>();
  for (const DefinitionFile& file : files) {
    const std::string prefix = file.path + ": ";
    if (auto parsed = parse_definitions(file.text, "", prefix, *definitions); !parsed)
      return prefix + parsed.error();
  }
  return definitions;
}

}  // namespace tarry
