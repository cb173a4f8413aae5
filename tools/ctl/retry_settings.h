// What the commands for a queue's retries, its flow settings and retry rules have in common.
#pragma once

#include <initializer_list>
#include <string>

#include "ctl/command.h"
#include "tarrymq/queue/setting_table.h"

namespace ctl {

constexpr const char* kRetryGroup = "Retries";

/// A rule or an override keeps its dead-letter queue unless one of these options is given.
struct DeadLetterOptions {
  std::string queue;
  bool none = false;

  void add_to(CLI::App& command);
  /// Adds the key to `body`. `present` is the dead-letter queue so far, or "".
  void put(Json& body, const std::string& present) const;
};

// These options put their values into `body`, which must outlive the command. The broker checks
// them.

/// Adds a flag that can also be given as --name=false.
void add_switch_option(CLI::App& command, const std::string& name, Json& body, const char* key,
                       const char* help);
/// Adds an option for each of these settings, except the dead-letter queue.
void add_setting_options(CLI::App& command, tarry::SettingKeys keys, Json& body);
/// Returns a text such as "--limit, --rate, --paused".
std::string setting_flags(tarry::SettingKeys keys);
/// Sends a change of a policy, a rule or an override. If messages would leave queues, it first says
/// so in the broker's words, and asks on a terminal. `dry_run` gets the answer of Session::dry_run.
Json change_settings(Session& session, const char* method, const std::string& at, const Json& body,
                     Json* dry_run = nullptr);
/// Says how many messages the last request has removed.
void say_removed_messages(Session& session);
/// Sends settings with PUT, in the same way unless the body asks for a dry run. If the broker
/// refuses one, the Failure calls it by its flag.
Json put_settings(Session& session, const std::string& at, const Json& body,
                  std::initializer_list<tarry::SettingKeys> tables);

/// Returns the retry and flow settings in an object as text such as "limit=5 min=500", or "none".
std::string settings_text(const Json& settings);
/// Returns the retry and flow settings that `before` has and `after` lacks.
Json removed_settings(const Json& before, const Json& after);
/// Asks the broker for the schedule that the retry settings in this object give.
Json preview_schedule(Session& session, const Json& settings);
/// Prints the delays in an answer that has the fields schedule, total_ms and deliveries_max.
void print_schedule(const Json& answer);

/// Names the winning rule of a queue's /retry or /flow, and the one that fills its gaps.
std::string rule_names(const Json& settings);
/// Warns of the settings that the last request has taken from a queue.
void say_lost_settings(Session& session);
/// Returns a text such as "30s" for the value of a setting.
std::string value_text(const std::string& setting, const Json& value);
/// Returns a text such as "policy 'shop'" for an object with the fields source and source_name.
std::string source_text(const Json& setting);

// These take the answer of a dry run, or for the first an entry of one of its lists.

std::string queues_text(const Json& entry);
void say_losses(const Session& session, const Json& answer, bool dry_run);
void print_changes(const Json& answer);

}  // namespace ctl
