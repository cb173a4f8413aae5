#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/broker/queue_setting.h"
#include "tarrymq/broker/setting_values.h"
#include "tarrymq/links/record.h"
#include "tarrymq/queue/queue_figures.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/retry/retry_override.h"

namespace tarry {

// The plain values that the broker keeps, and that the management interface takes and returns.

struct TokenGrant;

struct UserInfo {
  std::string name;
  std::string
      password_hash;  // base64(salt4 + sha256(salt4 + password)); "" = no log-in by password
  std::string hashing_algorithm =
      "rabbit_password_hashing_sha256";  // or ..._sha512, or bcrypt ($2b$..., imported)
  std::vector<std::string>
      tags;  // administrator, monitoring, policymaker, management, impersonator
  std::map<std::string, int64_t> limits{};  // max-connections, max-channels; below 0: none
  std::shared_ptr<const TokenGrant> token{};  // only in the answer to a login with a token
  bool has_tag(std::string_view tag) const { return std::ranges::count(tags, tag) > 0; }
};
/// base64(salt4 + sha256(salt4 + password)) with a new random salt. `algorithm`: also
/// rabbit_password_hashing_sha512.
std::string hash_password(std::string_view password, std::string_view algorithm = "");
struct PermissionInfo {
  std::string user, vhost, configure, write,
      read;  // regular expressions, unanchored; "" allows nothing
};
/// Of a topic exchange: which routing keys a user may publish and bind with. None for an exchange:
/// all. {username} and {vhost} in an expression stand for those of the connection.
struct TopicPermissionInfo {
  std::string user, vhost, exchange, write, read;
};
/// Log-ins that were tried. `address` (without port) and `user` only where sources are asked for.
struct LoginAttempts {
  std::string protocol{}, address{}, user{};  // protocol: amqp091 or http
  uint64_t succeeded = 0, failed = 0;
};
struct VhostInfo {
  std::string name, description{};
  std::vector<std::string> tags{};  // free words
  std::string default_queue_type{};  // of declarations that name none; "" is classic
  bool protected_from_deletion = false;
  bool tracing = false;                     // It is only listed, and has no effect.
  std::map<std::string, int64_t> limits{};  // max-connections, max-queues; below 0: none
  QueueNumbers totals{};                    // counters: of deleted queues too
  uint64_t queues = 0;
};
struct PolicyInfo {
  std::string vhost, name, pattern,
      apply_to = "all";  // all, queues, exchanges, classic_queues, quorum_queues, streams
  int64_t priority = 0;
  FieldTable definition;  // key to integer or text
};
struct ParameterInfo {
  std::string component, vhost, name;  // global ones: component and vhost are ""
  std::string value_json;
  /// Of a shovel, an upstream or a set, unless a release without links has stored it. Whoever puts
  /// such a parameter gives only the owner.
  std::optional<LinkRecord> link{};
};
/// Gives retries, flow settings or both to the queues whose names match a pattern (retry-spec 43,
/// flow-spec 4).
struct RetryRuleInfo {
  std::string vhost, name, pattern;
  int64_t priority = 0;
  RetryOverride settings;
  FlowValues flow{};
  std::string apply_to = "queues";    // or classic_queues, quorum_queues or work_queues
  std::vector<std::string> except{};  // the names of queues that it leaves out
  bool protects = false;              // the mark of the rule that `protect` writes
};
/// Returns the retry and flow settings of a rule by their names.
FieldTable values_of(const RetryRuleInfo& rule);
/// The pause of a queue (flow-spec 38). It began at a time of day, and ends in broker time.
struct Pause {
  std::string note{};
  uint64_t since_ms = 0;
  std::optional<uint64_t> until_ms{};
};
/// A queue's settings with their sources, and what follows for its retries (retry-spec 43).
struct RetryInfo {
  std::vector<QueueSetting> settings;
  RetryOverride changes, declared, rule_settings;
  RetryOverride values;  // those in effect, without the dead-letter queue
  std::string rule;      // the name of the rule or the policy that has `rule_settings`, or ""
  bool is_policy = false;
  std::string obstacle;    // why the queue cannot have retries, "" if it can
  std::string protection;  // the rule or the policy with `protect` that fills the gaps, or ""
  bool enabled = false;
  RetrySettings effective;  // only meaningful when enabled
  std::optional<std::string> dead_letter_exchange;
  std::string dead_letter_obstacle;  // why dead letters reach no queue despite an exchange, or ""
  std::vector<std::string> warnings;
  std::string dead_letter_queue, dead_letter_rule;  // in effect, and the rule that has one, or ""
  bool holds_dead_letters = false;                  // while no queue takes them
};
struct RedriveRequest {
  std::string target;             // queue; "": the one that each died in last
  std::optional<uint64_t> limit;  // >= 1
  std::optional<double> rate;     // messages a second, above 0
  MessageFilter filter;
  bool reset_budget = true;
  bool dry_run = false;
  std::optional<ReplayRange>
      replay{};  // Only a stream takes it, and replays everything without it.
  /// The answer waits this long for the end. If the redrive has moved all its messages by then, it
  /// leaves its entry in the audit record to the caller.
  uint32_t patience_ms = 0;
};
struct RedriveStarted {
  uint64_t id = 0;  // 0: a dry run
  // Of a dry run:
  uint64_t matched = 0;
  RedriveTargets missing{};  // those of them that would go to queues which do not exist
  std::string reason{};      // why nothing matches
  bool has_ended = false;    // within the request's patience
};
struct RedriveInfo {
  uint64_t id = 0;
  std::string vhost, queue;
  RedriveRequest request;
  std::string state;  // running, completed, stopped, cancelled
  uint64_t matched = 0, moved = 0, skipped = 0, failed = 0;
  uint64_t started_ms = 0, finished_ms = 0;  // the system's wall clock; 0: not yet
  std::string reason;                        // why it ended
};
struct ImportReport {
  std::vector<std::string>
      skipped;  // one line each: what was left out and why (retry-spec 7 and 21)
};
/// Says what a listing covers. The vhost "" stands for all vhosts.
struct Scope {
  std::string vhost;
  /// Narrows permissions and connections to this user's own, and consumers to the vhosts that the
  /// user is connected to. Other listings cover only the vhosts where the user has permissions.
  std::optional<std::string> user{};
  std::shared_ptr<const TokenGrant> token{};  // as in the user's Login
  bool by_name_alone = false;  // The connections of a local user and of tokens both count.
};

}  // namespace tarry
