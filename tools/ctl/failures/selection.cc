#include "ctl/failures/selection.h"

#include <algorithm>
#include <iostream>
#include <set>

#include "ctl/retry_settings.h"
#include "ctl/terminal.h"

namespace ctl {
namespace {

enum class FilterValue : uint8_t { text, texts, states, number, duration, instant, flag };

struct FilterOption {
  const char* key;
  FilterValue value;
  const char* help;
};

constexpr FilterOption kFilterOptions[] = {
    {"queue", FilterValue::text, "The queue in which the message failed, or the one that holds it"},
    {"stored_in", FilterValue::text, "The queue that holds it, such as a dead-letter queue"},
    {"state", FilterValue::states,
     "Repeat it for several; dropped alone is the whole trash, and the default is waiting and "
     "dead"},
    {"cause", FilterValue::texts,
     "An id or a whole name from list_failures; repeat it for several"},
    {"error", FilterValue::text, "Part of the last error; upper and lower case differ"},
    {"reason", FilterValue::text,
     "Why it has ended, such as rejected, delivery_limit, max_age, purged, duplicate or "
     "error_queue"},
    {"attempt_min", FilterValue::number, "At least this many attempts have failed"},
    {"attempt_max", FilterValue::number, "At most this many attempts have failed"},
    {"age_min", FilterValue::duration, "It last failed at least this long ago, such as 30m"},
    {"age_max", FilterValue::duration, "It last failed at most this long ago"},
    {"failed_before", FilterValue::instant,
     "It last failed before this time, such as 2026-01-31T12:00:00Z, or 5h for five hours ago"},
    {"failed_after", FilterValue::instant, "It last failed after this time"},
    {"due_before", FilterValue::instant,
     "Its retry is due before this time, where 5h is five hours from now"},
    {"due_after", FilterValue::instant, "Its retry is due after this time"},
    {"message_id", FilterValue::text, "The message id that the publisher gave it"},
    {"correlation_id", FilterValue::text, "Its correlation id"},
    {"header", FilterValue::text, "It has this header"},
    {"value", FilterValue::text, "The header given by --header has this value"},
    {"body", FilterValue::text, "Part of its body"},
    {"text", FilterValue::text, "Part of its body, an id, its routing key, a header or its error"},
    {"exchange", FilterValue::text, "The exchange to which it was published"},
    {"routing_key", FilterValue::text, "The routing key with which it was published"},
    {"group", FilterValue::text, "The key of its group"},
    {"halted", FilterValue::flag,
     "It is halted and waits for an operator, or with =false it is not"}};

template <class Value>
CLI::Option* add_stored(CLI::App& command, const std::string& name, Json& filter,
                        const FilterOption& row) {
  const auto store = [&filter, key = row.key](const Value& value) { filter[key] = value; };
  return command.add_option_function<Value>(name, store, row.help)->check(not_empty());
}

CLI::Option* add_filter_option(CLI::App& command, Json& filter, const FilterOption& row) {
  std::string name = std::string("--") + row.key;
  std::ranges::replace(name, '_', '-');
  switch (row.value) {
    case FilterValue::texts:
    case FilterValue::states: {
      // Each value needs its own option, so that a stray word never selects more.
      CLI::Option* option =
          add_stored<std::vector<std::string>>(command, name, filter, row)->allow_extra_args(false);
      return row.value == FilterValue::texts
                 ? option
                 : option->check(one_of({"waiting", "dead", "dropped", "dropped_only", "discarded",
                                         "planned", "ready", "unacked", "any"}));
    }
    case FilterValue::number:
      return add_stored<int64_t>(command, name, filter, row);
    case FilterValue::duration:
      return add_stored<std::string>(command, name, filter, row)->check(with_unit(tarry::kAgeRule));
    case FilterValue::instant:
      return add_stored<std::string>(command, name, filter, row)->transform(instant());
    case FilterValue::flag:
      add_switch_option(command, name, filter, row.key, row.help);
      return command.get_option(name);
    case FilterValue::text:
      break;
  }
  return add_stored<std::string>(command, name, filter, row);
}

}  // namespace

void add_filter_options(CLI::App& command, Json& filter,
                        std::initializer_list<std::string_view> without) {
  for (const FilterOption& row : kFilterOptions) {
    if (std::ranges::find(without, std::string_view(row.key)) == without.end())
      add_filter_option(command, filter, row)->group("Filter (all that you give must hold)");
  }
}

Failure no_such_message(const std::string& id, const std::string& instead,
                        const std::string& sought) {
  // An id of list_delayed begins with a time. A queue's number is far smaller or larger.
  const size_t digits = id.find('-');
  if (digits >= 10 && digits <= 13) {
    return {kExitNotFound,
            "'" + id + "' is an id from list_delayed, which needs its queue; use " + instead};
  }
  return {kExitNotFound, "no " + sought + " has the id '" + id +
                             "'; an id changes when its message moves, so find it again"};
}

void warn_of_missing(const Session& session, const std::vector<std::string>& ids, uint64_t found) {
  const size_t given = std::set(ids.begin(), ids.end()).size();
  // Scripts that read JSON may have merged stderr into stdout.
  if (found == 0 || found >= given || session.format() == Format::json) return;
  session.warn("only " + std::to_string(found) + " of the " + counted(given, "id") +
               " matched; list the messages again to see where the others are");
}

Query query_of(const Json& filter) {
  Query query;
  for (const auto& [key, values] : filter.items()) {
    // A single value iterates over itself.
    for (const Json& value : values)
      query.emplace_back(key, value.is_string() ? value.get<std::string>() : value.dump());
  }
  return query;
}

void say_problems(const Session& session, const Json& answer) {
  for (const Json& problem : answer.at("problems")) session.warn(cell(problem));
}

bool names_state(const Json& filter, const char* state) {
  const Json states = at_path(filter, "state");
  return std::any_of(states.begin(), states.end(), [&](const Json& one) {
    return one == state || one == std::string(state) + "_only";
  });
}

void add_task_column(const Json& messages, std::vector<std::string>& columns) {
  const auto has_task = [](const Json& message) { return at_path(message, "task").is_string(); };
  if (output_columns() && std::ranges::any_of(messages, has_task))
    columns.insert(columns.begin() + 1, "task");
}

void name_unknown_queues(Session& session, const VhostFilter& vhosts, const Json& filter) {
  if (session.quiet || session.format() == Format::json) return;
  for (const char* key : {"queue", "stored_in"}) {
    const std::string name = text_at(filter, key);
    if (name.empty()) continue;
    const Json page = session.client().try_get(
        path_in(vhosts, "queues"), {{"name", name}, {"columns", "name"}, {"page", "1"}});
    const Json similar = at_path(page, "items");
    if (!similar.is_array() || number_at(page, "page_count") > 1 ||
        std::ranges::any_of(similar, [&](const Json& one) { return text_at(one, "name") == name; }))
      continue;
    session.say("there is no queue '" + name + "'" +
                (vhosts.name ? " in vhost '" + *vhosts.name + "'" : ""));
  }
}

void point_to_trash(Session& session, const VhostFilter& vhosts, Json filter) {
  // Scripts that read JSON may have merged stderr into stdout.
  if (session.quiet || session.format() == Format::json) return;
  const Json asked = filter;
  filter.update({{"state", "dropped"}, {"limit", 0}});  // That counts discarded messages too.
  const Json found = session.client().try_get(path_in(vhosts, "messages"), query_of(filter));
  for (const char* state : {"dropped", "discarded"}) {
    const uint64_t count = number_at(found, std::string("matched.") + state);
    if (count == 0 || names_state(asked, state)) continue;
    session.say("the trash has " + counted(count, "such message") + ", which --state " + state +
                " selects");
  }
}

void point_to_planned(Session& session, const VhostFilter& vhosts, Json filter) {
  if (session.quiet || session.format() == Format::json || names_state(filter, "planned")) return;
  filter.update({{"state", "planned"}, {"limit", 0}});
  const Json found = session.client().try_get(path_in(vhosts, "messages"), query_of(filter));
  if (const uint64_t count = number_at(found, "matched.planned"))
    session.say("this leaves out " + counted(count, "planned job") +
                ", which --state planned selects");
}

Json list_filter(Json filter) {
  if (!filter.contains("queue")) return filter;
  filter["in_queue"] = text_at(filter, "queue");
  filter.erase("queue");
  return filter;
}

bool names_only_queues(const Json& filter) {
  return filter.size() ==
         filter.count("queue") + filter.count("in_queue") + filter.count("stored_in");
}

uint64_t failed_in_cause(const Json& cause) {
  return number_at(cause, "failed_waiting") + number_at(cause, "failed_due") +
         number_at(cause, "dead") + number_at(cause, "dropped");
}

uint64_t for_each_page(Session& session, const VhostFilter& vhosts, const Json& filter,
                       uint64_t limit, uint32_t payload_bytes,
                       const std::function<void(Json& messages)>& take) {
  constexpr uint64_t kPageMax = 500;
  Json asked = filter;
  asked["payload_bytes"] = payload_bytes;
  uint64_t matched = 0;
  std::set<std::string> problems;
  for (uint64_t left = limit == 0 ? UINT64_MAX : limit; left > 0;) {
    asked["limit"] = std::min(left, kPageMax);
    Json page = session.client().get(path_in(vhosts, "messages"), query_of(asked));
    for (const Json& count : page["matched"]) matched += count.get<uint64_t>();
    left -= std::min<uint64_t>(left, page["items"].size());
    take(page["items"]);
    for (const Json& problem : page["problems"]) {
      if (problems.insert(cell(problem)).second)
        std::cerr << "tarrymqctl: warning: messages may be missing: "
                  << cell(session.about(cell(problem))) << "\n";
    }
    for (const Json& sentence : page["unsearched"]) {
      if (!asked.contains("cursor")) session.warn(cell(sentence));
    }
    if (page["next"].is_null()) break;
    asked["cursor"] = page["next"];
  }
  return matched;
}

std::string error_line(const Json& message) {
  const std::string error = text_at(message, "last_error");
  // A list has no column for the reason, and nothing else would tell why the retries ended early.
  if (error.empty() && text_at(message, "reason") == "max_age")
    return text_at(message, "cause") + " (given up at its maximum age)";
  const std::string line = text_at(message, "error_line");
  return !line.empty() ? line : error.empty() ? text_at(message, "cause") : error;
}

std::string state_text(const Json& message) {
  const std::string state = text_at(message, "state"), reason = text_at(message, "reason");
  if (at_path(message, "halted") == true) return "halted";
  return (state == "dead" || state == "dropped" || state == "discarded") && !reason.empty()
             ? state + " (" + reason + ")"
             : state;
}

}  // namespace ctl
