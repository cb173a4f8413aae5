// Shows who changed what, and what has happened.
#include <algorithm>
#include <iostream>
#include <map>
#include <utility>

#include "ctl/command.h"
#include "tarrymq/runtime/printable.h"

namespace ctl {
namespace {

struct AuditOptions {
  std::map<std::string, std::string> filter;  // by the API's names
  size_t limit = 50;
  bool values = false;
};

/// Returns the wanted entries of a route, and whether there are more.
std::pair<Json, bool> read_entries(Session& session, const VhostFilter& vhosts,
                                   const AuditOptions& options, const char* path) {
  constexpr size_t kPageMax = 500;
  Json rows = Json::array(), next;
  do {
    Query query{{"limit", std::to_string(std::min(options.limit - rows.size(), kPageMax))}};
    for (const auto& [key, value] : options.filter) {
      if (!value.empty()) query.emplace_back(key, value);
    }
    if (vhosts.name) query.emplace_back("vhost", *vhosts.name);
    if (next.is_number()) query.emplace_back("before", next.dump());
    if (next.is_string()) query.emplace_back("cursor", next.get<std::string>());
    const Json page = session.client().get(path, query);
    rows.insert(rows.end(), page.at("items").begin(), page.at("items").end());
    next = page.at("next");
  } while (!next.is_null() && rows.size() < options.limit);
  return {std::move(rows), !next.is_null()};
}

constexpr const char* kOlderEntries = "There are older entries; raise --count to see them.";

/// Returns a line such as "02:58:10 to 03:41:05, payments: ...", for an entry of the day `date`.
std::string timeline_line(const Json& entry, const std::string& date) {
  const auto text = [&entry](const char* key) { return text_at(entry, key); };
  const auto clock = [&](const char* key) {
    const std::string time = tarry::instant_text(entry.at(key));
    return (time.starts_with(date) ? "" : time.substr(0, 10) + " ") + time.substr(11, 8);
  };
  const bool is_change = text("type") == "change";
  std::string line = (text("level") == "action" ? "! " : "  ") + clock("time");
  if (!is_change && entry.at("ended").is_null()) {
    line += " until now";
  } else if (!is_change && clock("ended") != clock("time")) {
    line += " to " + clock("ended");
  }
  if (const std::string name = text(is_change ? "name" : "queue"); !name.empty())
    line += ", " + name;
  if (!text("vhost").empty() && text("vhost") != "/" && text("kind") != "vhost")
    line += " in " + text("vhost");
  if (!is_change) return line + ": " + text("text");
  // The text of a purge may end with a command.
  return line + ": " + (text("user").empty() ? "The cluster" : text("user")) +
         (is_by_token(entry) ? " (oauth) " : " ") + text("text") +
         (has_path(entry, "new.undo") ? "" : ".");
}

void show_timeline(Session& session, const VhostFilter& vhosts, const AuditOptions& options) {
  const auto [rows, has_more] = read_entries(session, vhosts, options, "/api/timeline");
  if (session.format() == Format::json) return print_object(rows, Format::json);
  if (rows.empty()) return session.say("The timeline has no such entries.");
  std::string shown_date;
  for (const Json& row : rows) {
    const std::string date = tarry::instant_text(row.at("time")).substr(0, 10);
    if (std::exchange(shown_date, date) != date) std::cout << date << " (UTC)\n";
    std::cout << tarry::printable(timeline_line(row, date)) << '\n';
  }
  if (has_more) session.say(kOlderEntries);
}

void show_audit(Session& session, const VhostFilter& vhosts, const AuditOptions& options) {
  auto [rows, has_more] = read_entries(session, vhosts, options, "/api/audit");
  if (session.format() == Format::json) return print_object(rows, Format::json);
  if (rows.empty()) return session.say("The audit record has no such entries.");
  for (Json& row : rows) row["time"] = tarry::instant_text(row["time"]);
  std::vector<std::string> columns{"time",  "user", "address", "client",
                                   "vhost", "kind", "name",    "text"};
  if (std::ranges::any_of(rows, is_by_token)) columns.insert(columns.begin() + 2, "auth");
  if (std::ranges::any_of(rows, [](const Json& row) { return row.contains("subject"); }))
    columns.insert(columns.begin() + 3, "subject");
  if (options.values) columns.insert(columns.end(), {"old", "new"});
  session.print_list(std::move(rows), columns);
  if (has_more) session.say(kOlderEntries);
}

}  // namespace

void add_audit_command(CommandTree& app, Session& session) {
  const Commands<AuditOptions> commands{app, session, "Status"};
  const auto& options = commands.options;
  CLI::App* audit = commands.add(
      "audit", "Shows who purged, deleted, redrove, paused or changed what, the newest first",
      show_audit);
  CLI::App* timeline = commands.add(
      "timeline", "Shows outages, stuck workers, crashes and changes, the newest first",
      show_timeline);
  const auto add_filter = [&](CLI::App* command, const char* flag, const char* key,
                              const char* help) {
    return command->add_option(flag, options->filter[key], help)->check(not_empty());
  };
  if (audit) {
    add_filter(audit, "--kind", "kind", "Only this kind of object, such as queue, policy or user");
    add_filter(audit, "--by", "user", "Only what this user did");
    add_filter(audit, "--action", "action",
               "Only this action, such as purge, delete, redrive or pause");
  }
  if (timeline) {
    add_filter(timeline, "--type", "type", "Only incidents, or only changes")
        ->check(CLI::IsMember({"incident", "change"}));
    add_filter(timeline, "--level", "level",
               "Only incidents that needed action, or only the others")
        ->check(CLI::IsMember({"action", "notice"}));
  }
  for (CLI::App* command : without_nulls({audit, timeline})) {
    add_filter(command, "name", "name",
               "Name of a queue or another object, which need not exist any more");
    add_filter(command, "--since", "since",
               "Only from this time on, such as 5h for five hours ago, or 2026-01-31T12:00:00Z")
        ->transform(instant());
    add_filter(command, "--until", "until", "Only up to this time")->transform(instant());
    command->add_option("-n,--count", options->limit, "Maximum number of entries (default 50)")
        ->check(CLI::Range(1, 1'000'000));
  }
  if (timeline) add_example(*timeline, "tarrymqctl timeline --since 12h --level action");
  if (audit) {
    audit->add_flag("--values", options->values, "Also show the old and new values");
    add_example(*audit, "tarrymqctl audit orders --action purge --since 12h");
  }
}

}  // namespace ctl
