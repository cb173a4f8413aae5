#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "broker/registry/registry.h"
#include "broker/stored/field_visitor.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/broker/schedule.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// The definitions as DefinitionStore keeps them. Key: the kind, a zero byte, then each part of the
/// name with its length (4 bytes, big-endian) in front, so that any byte may be in a name. Value:
/// one version byte (1), then an AMQP field table. Each kind has a row in definition_codec.cc, and
/// one function there from which its fields are written, read and checked.
namespace definition {

inline constexpr char kVersion = 1;

enum class Kind : uint8_t {
  vhost,
  user,
  permission,
  exchange,
  queue,
  binding,
  policy,
  operator_policy,
  parameter,
  tombstone,
  topic_permission,
  redrive,
  retry_rule,
  group_exception,
  stream_place,
  schedule,
  schedule_state,
  trash,
  priority_lanes
};

std::string vhost_key(std::string_view vhost);
/// This mark keeps older versions from starting on data whose quorum queues have several lanes.
std::string priority_lanes_key();
std::string user_key(std::string_view user);
std::string permission_key(std::string_view vhost, std::string_view user);
std::string topic_permission_key(std::string_view vhost, std::string_view user,
                                 std::string_view exchange);
std::string exchange_key(std::string_view vhost, std::string_view name);
std::string queue_key(std::string_view vhost, std::string_view name);
std::string binding_key(std::string_view vhost, std::string_view source, const Destination& to,
                        std::string_view key, const FieldTable& arguments);
std::string policy_key(std::string_view vhost, std::string_view name, bool operator_policy);
std::string retry_rule_key(std::string_view vhost, std::string_view name);
std::string exception_key(std::string_view vhost, std::string_view queue, std::string_view key);
std::string parameter_key(std::string_view component, std::string_view vhost,
                          std::string_view name);
/// The queue with this id was deleted; its directory may still be there.
std::string tombstone_key(QueueId id);
std::string redrive_key(uint64_t id);
std::string place_key(QueueId stream, const StreamPlace& place);
std::string schedule_key(std::string_view vhost, std::string_view name);
std::string schedule_state_key(std::string_view vhost, std::string_view name);
std::string trash_key(std::string_view vhost, std::string_view name);

struct Parsed {
  Kind kind;
  std::vector<std::string> parts;
};
/// None: no key of ours.
std::optional<Parsed> parse_key(std::string_view key);
/// Returns the part that names a vhost, or null if this kind has none.
const std::string* vhost_in(Kind kind, const std::vector<std::string>& parts);

struct Decoded {
  Parsed key;
  FieldTable table;
};
/// The table of a value. The error says what is wrong with it.
Result<FieldTable, std::string> open_value(std::string_view value);
/// Decodes a stored definition if this version understands all of it. A field that the broker
/// ignored would be lost at the next write, so it is an error. The error names the object, what is
/// unknown about it, and the format version.
Result<Decoded, std::string> decode(std::string_view key, std::string_view value);

struct StoredQueue {
  QueueId id;
  QueueDeclare declare{.name = "", .durable = true, .arguments = {}};
  RetryOverride retry_override;
  FlowValues flow_override;
  std::optional<Pause> pause;
  MoveState move{};
};
/// A trash that has outlived a queue, and what it takes to declare that queue again.
struct StoredTrash {
  StoredQueue queue;  // Its id is the one from which the ids of the trash follow.
  std::vector<BindingSpec> bindings;
  bool lacks_bindings = false;  // They were too many.
  GroupExceptions exceptions{};
};
struct StoredRedrive {
  RedriveInfo info;
  QueueId queue;
  std::optional<RedrivePlan> plan;
};

void fields(VhostInfo& vhost, Visitor& visit);
void fields(UserInfo& user, Visitor& visit);
void fields(PermissionInfo& permission, Visitor& visit);
void fields(TopicPermissionInfo& permission, Visitor& visit);
void fields(ExchangeDeclare& exchange, Visitor& visit);
void fields(StoredQueue& queue, Visitor& visit);
void fields(StoredTrash& trash, Visitor& visit);
void fields(GroupException& exception, Visitor& visit);
void fields(BindingSpec& binding, Visitor& visit);
void fields(PolicyInfo& policy, Visitor& visit);
void fields(RetryRuleInfo& rule, Visitor& visit);
void fields(ParameterInfo& parameter, Visitor& visit);
void fields(StreamPlace& place, Visitor& visit);
void fields(ScheduleSpec& schedule, Visitor& visit);
void fields(ScheduleState& state, Visitor& visit);

template <class T>
std::string value_of(T object) {
  return kVersion + write_fields([&](Visitor& visit) { fields(object, visit); }).encode();
}
/// Takes what decode() has returned.
template <class T>
T object_from(std::span<const std::string> key_parts, const FieldTable& table) {
  T object{};
  read_fields(key_parts, table, [&](Visitor& visit) { fields(object, visit); });
  return object;
}

// These are kept in another form than they are stored in.
std::string tombstone_value();
std::string exchange_value(const ExchangeSpec& spec);
std::string queue_value(const QueueEntry& entry);
/// Without `bindings`, they were too many. The exceptions of groups need format 18.
std::string trash_value(QueueId id, const QueueEntry& entry,
                        const std::optional<std::vector<BindingSpec>>& bindings,
                        bool with_exceptions);
/// Adds the queue's definition to the batch, if it has one.
void put_queue(const QueueEntry& entry, DefinitionBatch& batch);
std::string redrive_value(const StoredRedrive& redrive);
/// The error says what is wrong with it.
Result<StoredRedrive, std::string> redrive_from(const std::string& id, FieldTable table);

}  // namespace definition
}  // namespace tarry
