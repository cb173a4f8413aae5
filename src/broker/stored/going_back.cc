#include "tarrymq/broker/going_back.h"

#include <algorithm>
#include <map>

#include "broker/policy/retry_keys.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/stored_ttls.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace going_back {

std::optional<uint32_t> minor_number(std::string_view version) {
  if (!version.starts_with("0.")) return std::nullopt;
  version.remove_prefix(2);
  return whole_number<uint32_t>(version.substr(0, version.find('.')));
}

/// Returns the newest format that a version reads as this one writes it, or 0 if there is none.
uint32_t format_of_version(uint32_t minor) {
  return minor >= 27 ? 18 : minor >= 24 ? 17 : minor >= 22 ? 16 : minor == 21 ? 15 : 0;
}

bool has_priority_lanes(const DataSurvey& data) {
  return std::ranges::any_of(data.definitions, [](const auto& stored) {
    return stored.first == definition::priority_lanes_key();
  });
}

/// Returns a line for each policy with keys of format 17.
std::string newer_policies(const DataSurvey& data) {
  using definition::Kind;
  std::string lines;
  for (const auto& [key, value] : data.definitions) {
    const auto read = definition::decode(key, value);
    if (!read || (read->key.kind != Kind::policy && read->key.kind != Kind::operator_policy))
      continue;
    const auto policy = definition::object_from<PolicyInfo>(read->key.parts, read->table);
    if (!needs_format_17(policy.definition)) continue;
    const char* kind = read->key.kind == Kind::policy ? "policy" : "operator policy";
    add_listed(lines,
               printable(named(kind, policy.name, policy.vhost)) +
                   ": the older version knows neither retry keys nor "
                   "consumer-disconnected-timeout. Remove them, and check again.",
               "\n");
  }
  return lines;
}

/// Returns a line for each queue that takes part in a move, and for each outbox.
std::string moving_queues(const DataSurvey& data) {
  std::string lines;
  for (const auto& [key, value] : data.definitions) {
    const auto read = definition::decode(key, value);
    if (!read || read->key.kind != definition::Kind::queue) continue;
    const auto& parts = read->key.parts;
    const auto queue = definition::object_from<definition::StoredQueue>(parts, read->table);
    if (queue.move.moving == Moving::no && !queue.declare.name.starts_with(kOutboxPrefix)) continue;
    add_listed(lines,
               printable(queue_named(queue.declare.name, parts[0])) +
                   ": it belongs to a move to or from another broker. Let move_from finish, and "
                   "check again.",
               "\n");
  }
  return lines;
}

/// Returns a line for each queue whose backlog only format 16 protects.
std::string protected_backlogs(const DataSurvey& data) {
  std::set<uint64_t> ids = data.with_transient_backlog;
  std::map<uint64_t, std::string> names;
  for (const auto& [key, value] : data.definitions) {
    const auto read = definition::decode(key, value);
    if (!read) continue;
    const auto& parts = read->key.parts;
    if (read->key.kind == definition::Kind::queue) {
      const auto queue = definition::object_from<definition::StoredQueue>(parts, read->table);
      names[queue.id.value] = queue_named(queue.declare.name, parts[0]);
    } else if (read->key.kind == definition::Kind::parameter &&
               parts[0] == StoredTtls::kComponent) {
      const auto parameter = definition::object_from<ParameterInfo>(parts, read->table);
      const auto ttls = StoredTtls::parse(parameter.value_json);
      if (ttls && !ttls->earlier.empty()) ids.insert(whole_number<uint64_t>(parts[2]).value_or(0));
    }
  }
  std::string lines;
  for (const auto& [id, name] : names) {
    if (!ids.contains(id)) continue;
    add_listed(lines,
               printable(name) +
                   ": the older version would lose its transient messages, or apply a "
                   "newer TTL to its backlog. Let consumers empty it, and check again.",
               "\n");
  }
  return lines;
}

}  // namespace going_back

Result<std::string, std::string> obstacle_to_going_back(std::string_view version,
                                                        const DataSurvey& data,
                                                        uint32_t cluster_format) {
  using namespace going_back;
  const auto minor = minor_number(version);
  if (!minor || minor > minor_number(kVersion)) {
    return {kAsError,
            fmt::format("expected a version up to {}, got '{}'", kVersion, printable(version))};
  }
  const uint32_t format = std::max(cluster_format, has_priority_lanes(data) ? 17U : 15U);
  const uint32_t known = format_of_version(*minor);
  if (format <= known) {
    std::string lines;
    for (const auto& [needed, find] :
         {std::pair{18U, &moving_queues}, {17U, &newer_policies}, {16U, &protected_backlogs}}) {
      if (const std::string more = known < needed ? find(data) : ""; !more.empty())
        add_listed(lines, more, "\n");
    }
    return {kAsValue, lines};
  }
  return {kAsValue, fmt::format("Version 0.{} cannot use this data, which has the format {}. To go "
                                "back, restore the backup from before the upgrade.",
                                *minor, format)};
}

}  // namespace tarry
