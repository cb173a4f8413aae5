// What the commands that list, count and act on messages have in common.
#pragma once

#include <functional>
#include <initializer_list>
#include <string>
#include <string_view>
#include <vector>

#include "ctl/command.h"

namespace ctl {

constexpr const char* kFailureGroup = "Failures";
constexpr const char* kStreamGroup = "Streams";
constexpr const char* kPointHelp =
    "An offset, first, last, next, an age such as 2h, or a time such as 2026-01-31T12:00:00Z";

/// Returns the failure of a command of this family whose id matched nothing. `instead` is the
/// command that takes an id from list_delayed.
Failure no_such_message(const std::string& id, const std::string& instead,
                        const std::string& sought = "message");
/// Warns if an action has found some of the ids, but not all.
void warn_of_missing(const Session& session, const std::vector<std::string>& ids, uint64_t found);

/// Adds the options of the one filter, except those whose keys are in `without`. They put their
/// values into `filter`, which must outlive the command.
void add_filter_options(CLI::App& command, Json& filter,
                        std::initializer_list<std::string_view> without = {});
/// Adds those that make sense for the stored messages of one queue or stream.
inline void add_stored_filter_options(CLI::App& command, Json& filter) {
  add_filter_options(command, filter,
                     {"stored_in", "state", "due_before", "due_after", "group", "halted"});
}
/// Returns the filter as the parameters of a GET.
Query query_of(const Json& filter);

/// Prints a warning for each of the `problems` in an answer.
void say_problems(const Session& session, const Json& answer);
/// Returns whether the filter has this very word among its states.
bool names_state(const Json& filter, const char* state);
/// Tells a user what the same filter would find in the trash.
void point_to_trash(Session& session, const VhostFilter& vhosts, Json filter);
/// Does the same for planned jobs.
void point_to_planned(Session& session, const VhostFilter& vhosts, Json filter);
/// Returns the filter as a list means it, where `queue` also matches what that queue holds.
Json list_filter(Json filter);
/// Returns whether the filter only names queues, so that the route of the causes can count for it.
bool names_only_queues(const Json& filter);
/// Returns the messages of a cause in all states, without the snoozed ones.
uint64_t failed_in_cause(const Json& cause);
/// Passes the matches to `take` in pages, of which the first is passed even if it is empty. It
/// stops after `limit` messages unless that is 0, and returns how many match.
uint64_t for_each_page(Session& session, const VhostFilter& vhosts, const Json& filter,
                       uint64_t limit, uint32_t payload_bytes,
                       const std::function<void(Json& messages)>& take);
/// Returns a message's last error in one line, which for a stack trace is its cause.
std::string error_line(const Json& message);
/// Returns the state with the reason of a dead or dropped message, as in "dead (expired)".
std::string state_text(const Json& message);

/// Puts the task after the id if a message has one. A script may count the columns, so only a
/// terminal gets it.
void add_task_column(const Json& messages, std::vector<std::string>& columns);
/// Says so if a filter without matches names a queue that does not exist.
void name_unknown_queues(Session& session, const VhostFilter& vhosts, const Json& filter);

/// Shows a redrive's progress until it ends, and returns its last status.
Json wait_for_redrive(Session& session, const Json& id, uint64_t expected);
/// Throws Failure unless the redrive with this status has completed.
void require_completed(const Json& redrive);

}  // namespace ctl
