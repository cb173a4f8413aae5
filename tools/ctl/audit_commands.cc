// Shows who changed what.
#include <algorithm>
#include <map>

#include "ctl/command.h"

namespace ctl {
namespace {

struct AuditOptions {
  std::map<std::string, std::string> filter;  // by the API's names
  size_t limit = 50;
  bool values = false;
};

void show_audit(Session& session, const VhostFilter& vhosts, const AuditOptions& options) {
  constexpr size_t kPageMax = 500;
  Json rows = Json::array(), next;
  do {
    Query query{{"limit", std::to_string(std::min(options.limit - rows.size(), kPageMax))}};
    for (const auto& [key, value] : options.filter) {
      if (!value.empty()) query.emplace_back(key, value);
    }
    if (vhosts.name) query.emplace_back("vhost", *vhosts.name);
    if (!next.is_null()) query.emplace_back("before", next.dump());
    const Json page = session.client().get("/api/audit", query);
    rows.insert(rows.end(), page.at("items").begin(), page.at("items").end());
    next = page.at("next");
  } while (!next.is_null() && rows.size() < options.limit);
  if (session.format() == Format::json) return print_object(rows, Format::json);
  if (rows.empty()) return session.say("The audit record has no such entries.");
  for (Json& row : rows) row["time"] = tarry::instant_text(row["time"]);
  std::vector<std::string> columns{"time",  "user", "address", "client",
                                   "vhost", "kind", "name",    "text"};
  if (options.values) columns.insert(columns.end(), {"old", "new"});
  session.print_list(std::move(rows), columns);
  if (!next.is_null()) session.say("There are older entries; raise --count to see them.");
}

}  // namespace

void add_audit_command(CLI::App& app, Session& session) {
  const Commands<AuditOptions> commands{app, session, "Status"};
  const auto& options = commands.options;
  CLI::App* audit = commands.add(
      "audit", "Shows who purged, deleted, redrove, paused or changed what, the newest first",
      show_audit);
  const auto add_filter = [&](const char* flag, const char* key, const char* help) {
    return audit->add_option(flag, options->filter[key], help)->check(not_empty());
  };
  add_filter("name", "name", "Name of a queue or another object, which need not exist any more");
  add_filter("--kind", "kind", "Only this kind of object, such as queue, policy or user");
  add_filter("--by", "user", "Only what this user did");
  add_filter("--action", "action", "Only this action, such as purge, delete, redrive or pause");
  add_filter("--since", "since",
             "Only from this time on, such as 5h for five hours ago, or 2026-01-31T12:00:00Z")
      ->transform(instant());
  add_filter("--until", "until", "Only up to this time")->transform(instant());
  audit->add_option("-n,--count,--limit", options->limit, "Maximum number of entries (default 50)")
      ->check(CLI::Range(1, 1'000'000));
  audit->add_flag("--values", options->values, "Also show the old and new values");
  add_example(*audit, "tarrymqctl audit orders --action purge --since 12h");
}

}  // namespace ctl
