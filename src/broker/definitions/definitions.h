#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

struct Core;
struct ImportPreview;
struct Management;

/// An object of a definitions file. The import's report calls it `label`, as in "queue 'q' in vhost
/// '/'".
template <class T>
struct Defined {
  std::string label, vhost;
  T value;
};

/// The broker that a file comes from. The values from `lavinmq` on are other brokers.
enum class FileOrigin : uint8_t { tarrymq, unknown, lavinmq, rabbitmq_3, rabbitmq_4 };
inline bool is_foreign(FileOrigin origin) { return origin >= FileOrigin::lavinmq; }

struct VhostDefinition : VhostFields {
  FileOrigin origin = FileOrigin::unknown;
};

struct UserDefinition {
  UserInfo info;
  std::optional<std::string> password;
};

/// A delivery limit from this number on stands for none.
inline constexpr uint64_t kEndlessLimit = 1'000'000'000;

/// A policy or an operator policy with all the keys that it has in the file.
struct ImportedPolicy {
  std::string label;
  PolicyInfo info;
  bool for_operators;
  FileOrigin origin;
};

struct QueueDefinition {
  FileOrigin origin = FileOrigin::unknown;
  bool retries_without_limit = false;  // The file's broker has no default delivery limit for them.
  QueueDeclare declare;
  std::string type;  // RabbitMQ exports it beside the arguments, but ignores it in an import.
  std::optional<RetryOverride> retry_override;
  std::optional<FlowValues> flow_override;
  std::optional<GroupExceptions> exceptions;
};

/// The key is the user or vhost and the name of the limit, because files have several places for a
/// limit.
using DefinedLimits = std::map<std::pair<std::string, std::string>, Defined<int64_t>>;

/// The content of one or more definitions files. One thread uses it at a time.
struct Definitions {
  std::vector<Defined<VhostDefinition>> vhosts;
  /// In an import into one vhost, this is what the file says about the vhost that it came from.
  std::optional<Defined<VhostDefinition>> source_vhost;
  std::vector<Defined<UserDefinition>> users;
  DefinedLimits vhost_limits, user_limits;
  std::vector<Defined<PermissionInfo>> permissions;
  std::vector<Defined<TopicPermissionInfo>> topic_permissions;
  std::vector<Defined<ParameterInfo>> global_parameters, links;
  std::vector<ImportedPolicy> file_policies;
  std::vector<Defined<PolicyInfo>> policies, operator_policies;  // adapt_policies() fills them.
  std::vector<Defined<RetryRuleInfo>> retry_rules;
  std::vector<Defined<ExchangeDeclare>> exchanges;
  std::vector<Defined<QueueDefinition>> queues;
  std::vector<Defined<BindingSpec>> bindings;
  std::vector<Defined<ScheduleRequest>> schedules;
  /// The first lines of the report. They name what could not be read.
  std::vector<std::string> notes;
  bool is_at_start = false;  // See store_user().
  /// If it is set, the import waits for the messages that its policies remove, and counts them.
  std::function<void(uint64_t)> tell_removed;
};

/// Adds the objects of a file to `out`. With a `vhost`, they all go into that one. Each label and
/// note begins with `prefix`. An entry that cannot be read becomes a note, and the error says why
/// the text as a whole is not a definitions file.
Result<void, std::string> parse_definitions(std::string_view text, const std::string& vhost,
                                            const std::string& prefix, Definitions& out);
/// Creates or updates the objects, and answers when they are stored and in force. It compiles
/// patterns on the calling thread, which should not be a shard. The import uses up `definitions`.
void apply_definitions(Core& core, const Management& management,
                       std::shared_ptr<Definitions> definitions, Answer<ImportReport> answer);
/// Returns what that would report and change. The calling thread does all the work, and
/// must not be a shard.
Result<ImportPreview, PeerError> dry_run_definitions(const Core& core,
                                                     std::shared_ptr<Definitions> definitions);
/// Returns the definitions of a vhost, or of the whole broker if `vhost_name` is "".
Result<std::string, PeerError> export_definitions(const Core& core, const Management& broker,
                                                  const std::string& vhost_name);
/// Visits the entries that an export of the whole broker has.
using DefinitionVisitor = std::function<void(const std::string& section, nlohmann::json entry)>;
void each_definition(const Core& core, const Management& broker, const DefinitionVisitor& visit);

}  // namespace tarry
