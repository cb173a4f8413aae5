// Retries: a queue's schedule and its override, and what waits.
#include <iostream>

#include "ctl/failures/clusters.h"
#include "ctl/failures/selection.h"
#include "ctl/retry_settings.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

/// "3 delivery_limit, 1 rejected", or "none".
std::string by_reason(const Json& counts) {
  std::string out;
  for (const auto& [reason, count] : counts.items())
    tarry::add_listed(out, cell(count) + " " + reason);
  return out.empty() ? "none" : out;
}

/// What has happened since the broker started (retry-spec 40).
void show_so_far(const Json& queue) {
  const Json stats = queue.value("retry_stats", Json::object());
  const auto number = [&](const char* key) { return cell(stats.value(key, Json(0))); };
  std::cout << "since the broker started: " << number("scheduled") << " scheduled, "
            << number("redelivered") << " came due, " << number("postponed") << " postponed, "
            << number_at(queue, "messages_waiting") << " waiting now\n"
            << "dead-lettered: " << by_reason(stats.value("dead_lettered", Json::object()))
            << "; dropped: " << by_reason(stats.value("dropped", Json::object())) << "\n";
  if (const uint64_t kept = number_at(queue, "trash_messages"),
      lost = number_at(stats, "trash_lost");
      kept + lost > 0)
    std::cout << "in the trash now: " << kept << "; lost because it could not keep them: " << lost
              << "\n";
  const Json lag = stats.value("lag", Json::object());
  if (lag.value("count", uint64_t{0}) == 0) return;
  std::cout << "lag behind the due time: mean " << cell(lag["mean_ms"]) << " ms, 99th percentile "
            << (lag["p99_ms"].is_null() ? "above 300000" : "at most " + cell(lag["p99_ms"]))
            << " ms\n";
}

/// Returns whether an answer of the route /retry shows retries as on.
bool has_retries(const Json& retry) { return at_path(retry, "enabled") == true; }

std::string retry_state(const Json& retry) {
  if (has_retries(retry)) return "on";
  const Json reason = at_path(retry, "unavailable");
  if (!reason.is_null()) return "off, and the queue cannot have them: " + cell(reason);
  if (at_path(retry, "override.type") == "disabled") return "off by the override's type";
  if (at_path(retry, "declared.type") == "disabled")
    return "off, and retry rules skip the queue; only retry_set --min or --delays turns them on";
  return "off; turn them on with protect";
}

/// Explains why the queue would drop a message at its limit, or returns "" if it would not.
std::string dead_letter_gap(const Json& retry) {
  if (retry.at("dead_letter_exchange").is_null()) return "it has no dead-letter exchange";
  if (at_path(retry, "holds_dead_letters") == true) return "";
  return cell(text_at(retry, "dead_letter_problem"));
}

void say_warnings(const Session& session, const Json& retry) {
  for (const Json& warning : at_path(retry, "warnings")) session.warn(cell(warning));
  if (const std::string problem = text_at(retry, "dead_letter_problem");
      !problem.empty() && dead_letter_gap(retry).empty())
    session.warn("the queue holds back its dead letters, because " + problem);
}

/// Prints when a failing message comes back, and warns if nothing keeps it at the end.
void print_attempts(const Json& retry) {
  print_schedule(retry);
  if (at_path(retry, "deliveries_max").is_null()) return;
  const std::string gap = dead_letter_gap(retry);
  if (!gap.empty()) std::cout << "the queue drops messages at the limit, because " << gap << "\n";
}

struct ScheduleOptions {
  std::string queue;
  Json settings = Json::object();
  DeadLetterOptions dead_letters;
};

void show_retry(Session& session, const std::string& vhost, const ScheduleOptions& o) {
  const Json retry = session.client().get(path("queues", vhost, o.queue) + "/retry");
  if (session.format() == Format::json) return print_object(retry, Format::json);
  const Json rule = at_path(retry, at_path(retry, "policy").is_null() ? "rule" : "policy");
  const Json changes = at_path(retry, "override");
  const bool dormant = !has_retries(retry) && !changes.empty() &&
                       !changes.contains("dead_letter_queue") &&
                       at_path(changes, "type") != "disabled";
  std::cout << "retries: " << retry_state(retry) << "\n"
            << "rule: " << (rule.is_null() ? "" : rule_names(retry) + " with ")
            << settings_text(rule) << "\n"
            << "declared: " << settings_text(at_path(retry, "declared")) << "\n"
            << "override: " << settings_text(changes)
            << (dormant ? " (without effect while retries are off)" : "") << "\n"
            << "effective: " << settings_text(at_path(retry, "effective")) << "\n"
            << "sources: " << settings_text(at_path(retry, "sources")) << "\n";
  print_attempts(retry);
  show_so_far(session.client().get(path("queues", vhost, o.queue),
                                   {{"columns", "retry_stats,messages_waiting,trash_messages"}}));
  say_warnings(session, retry);
}

void show_settings(Session& session, const std::string& vhost, const ScheduleOptions& o) {
  const Json answer = session.client().get(path("queues", vhost, o.queue) + "/settings");
  if (session.format() == Format::json) return print_object(answer, Format::json);
  Json rows = Json::array();
  const auto add = [&rows](const std::string& name, const Json& one) {
    const std::string reason = text_at(one, "reason");
    rows.push_back({{"setting", name},
                    {"value", value_text(name, one.at("value"))},
                    {"source", source_text(one)},
                    {"note", reason.empty() ? "" : "no effect: it " + reason}});
  };
  for (const auto& item : answer.at("settings").items()) add(item.key(), item.value());
  for (const Json& one : answer.at("unused")) add(text_at(one, "setting"), one);
  if (rows.empty()) session.say("the queue has no settings");
  if (!rows.empty()) print_rows(rows, {"setting", "value", "source", "note"}, Format::table, true);
  const Json retry =
      session.quiet ? Json() : session.client().try_get(path("queues", vhost, o.queue) + "/retry");
  if (has_retries(retry)) {
    std::cout << "\n";
    print_attempts(retry);
  }
  std::cout.flush();
  for (const Json& warning : answer.at("warnings")) session.warn(cell(warning));
  const Json queue =
      session.client().try_get(path("queues", vhost, o.queue), {{"columns", "argument_hints"}});
  for (const Json& hint : at_path(queue, "argument_hints")) session.warn("the " + cell(hint));
}

void set_override(Session& session, const std::string& vhost, const ScheduleOptions& o) {
  Json settings = o.settings;
  if (settings.empty() && o.dead_letters.queue.empty()) {
    throw Failure{kExitUsage,
                  "retry_set needs at least one of " + setting_flags(tarry::kRetryRows)};
  }
  const std::string at = path("queues", vhost, o.queue) + "/retry";
  const Json before = session.client().get(at);
  const bool had_retries = has_retries(before);
  o.dead_letters.put(settings, text_at(before, "override.dead_letter_queue"));
  put_settings(session, at, settings, {tarry::kRetryRows});
  say_lost_settings(session);
  if (const Json removed = removed_settings(at_path(before, "override"), settings);
      !removed.empty())
    session.say("this has removed from the override: " + settings_text(removed));
  const Json retry = session.client().try_get(at);
  if (retry.is_null()) return;
  if (session.format() == Format::json)
    print_object(retry, Format::json);
  else if (!session.quiet && has_retries(retry))
    print_schedule(retry);
  std::cout.flush();
  if (had_retries != has_retries(retry))
    session.say(std::string("retries are now ") + (had_retries ? "off" : "on") + " for queue '" +
                o.queue + "'");
  say_warnings(session, retry);
  const std::string gap = dead_letter_gap(retry);
  if ((had_retries && !o.dead_letters.none) || !has_retries(retry) || gap.empty() ||
      at_path(retry, "deliveries_max").is_null())
    return;
  session.warn("the queue drops a message when delivery " + cell(at_path(retry, "deliveries_max")) +
               " fails, because " + gap);
}

void clear_override(Session& session, const std::string& vhost, const ScheduleOptions& o) {
  const std::string at = path("queues", vhost, o.queue) + "/retry";
  const Json before = session.client().try_get(at);
  const bool had_retries = has_retries(before);
  change_settings(session, "DELETE", at, Json());
  say_lost_settings(session);
  if (const std::string dead = text_at(before, "override.dead_letter_queue"); !dead.empty())
    session.say("no more dead letters go to queue '" + dead +
                "' by this override; that queue and its messages stay");
  const Json retry = session.client().try_get(at);
  if (had_retries && retry.is_object() && !has_retries(retry)) {
    session.say("retries are now off for queue '" + o.queue +
                "'; waiting messages still come back at their due time");
  } else if (has_retries(retry) && (at_path(retry, "sources.min") == "rule" ||
                                    at_path(retry, "sources.delays") == "rule")) {
    session.say("queue '" + o.queue + "' still has retries from retry rule '" +
                cell(at_path(retry, "rule.name")) + "'");
  }
}

void show_preview(Session& session, const ScheduleOptions& o) {
  const Json answer = preview_schedule(session, o.settings);
  if (session.format() == Format::json) return print_object(answer, Format::json);
  print_schedule(answer);
}

void add_schedules(CommandTree& app, Session& session) {
  const Commands<ScheduleOptions> commands{app, session, kRetryGroup};
  const auto& o = commands.options;
  CLI::App* show = commands.add(
      "retry",
      "Shows the retry settings of a queue with their sources, its delays and its statistics",
      show_retry);
  CLI::App* set = commands.add("retry_set",
                               "Overrides the retry arguments that a program has declared for a "
                               "queue; for other queues, use protect",
                               set_override);
  CLI::App* clear = commands.add(
      "retry_clear",
      "Removes the override, so that only the queue's arguments and its retry rule apply",
      clear_override);
  CLI::App* all =
      commands.add("queue_settings",
                   "Shows every setting of a queue with its source, and its delays", show_settings);
  for (CLI::App* command : without_nulls({show, set, clear, all}))
    add_required(*command, "queue", o->queue);
  if (set) {
    add_setting_options(*set, tarry::kRetryRows, o->settings);
    o->dead_letters.add_to(*set);
  }
  CLI::App* preview =
      commands.add("retry_preview", "Shows the delays that the given retry settings would produce",
                   show_preview);
  if (preview) add_setting_options(*preview, tarry::kRetryRows, o->settings);
}

struct DelayedOptions {
  std::string queue, action, filter;
  std::vector<std::string> ids;
  bool all = false;
  Json more_filter = Json::object();  // from the options of the filter
  uint32_t count = 100;

  bool has_filter() const { return !filter.empty() || !more_filter.empty(); }
};

void list_delayed(Session& session, const std::string& vhost, const DelayedOptions& o) {
  const Json page = session.client().get(
      path("queues", vhost, o.queue) + "/delayed",
      {{"page", "1"}, {"page_size", std::to_string(o.count)}, {"payload_bytes", "60"}});
  Json rows = page.value("items", Json::array());
  std::vector<std::string> columns{"id",         "due_at",      "attempt",
                                   "last_error", "routing_key", "payload"};
  if (session.format() == Format::table) {
    add_task_column(rows, columns);
    for (Json& row : rows) {
      spell_out_times(row);
      if (row.value("halted", false)) row["due_at"] = "halted";
      if (row.value("planned", false)) row["attempt"] = "planned";
    }
  } else {
    columns.emplace_back("halted");
  }
  session.print_list(std::move(rows), columns);
}

void show_delayed(Session& session, const std::string& vhost, const DelayedOptions& o) {
  const auto id = plain_ids(session, o.ids.at(0)).get<std::string>();
  print_object(session.client().get(path("queues", vhost, o.queue) + "/delayed/" + id),
               session.format());
}

std::string delayed_plan(Session& session, const std::string& vhost, const DelayedOptions& o) {
  if (o.ids.size() == 1) return "";
  std::string messages = "up to " + counted(o.ids.size(), "waiting message");
  if (o.ids.empty()) {
    const Answer page = session.client().try_call(
        "GET", path("queues", vhost, o.queue) + "/delayed?page_size=1&payload_bytes=0");
    if (page.status == 401 || page.status == 404) return "";  // The action will fail as well.
    const bool known = page.status == 200;
    // That list also has the planned jobs, which these actions leave alone.
    const Json queue =
        session.client().try_get(path("queues", vhost, o.queue), {{"columns", "messages_planned"}});
    uint64_t count = known ? number_at(page.json(), "total_count") : 0;
    count -= std::min(count, number_at(queue, "messages_planned"));
    if (known && count == 0) return "";
    messages = known ? counted(count, "waiting message") : "the waiting messages";
  }
  return (o.action == "drop" ? "erase" : o.action) +
         (o.has_filter() ? " the matches among " : " ") + messages + " of queue '" + o.queue +
         "' in vhost '" + vhost + "'";
}

void act_on_delayed(Session& session, const std::string& vhost, const DelayedOptions& o) {
  Json body = Json::object();
  if (o.all) body["all"] = true;
  if (!o.ids.empty()) {
    body["ids"] = Json::array();
    for (const std::string& id : o.ids) body["ids"].push_back(json_or_text(id));
  }
  if (!o.filter.empty()) body["filter"] = json_object("--filter", o.filter);
  if (has_path(body, "filter.id")) body["filter"]["id"] = plain_ids(session, body["filter"]["id"]);
  for (const auto& [key, value] : o.more_filter.items()) {
    if (!body["filter"].emplace(key, value).second)
      throw Failure{kExitUsage, "'" + key + "' is given both as an option and in --filter"};
  }
  if (body.size() != 1)
    throw Failure{kExitUsage,
                  "select the messages with exactly one of: a list of ids, --all, or a filter"};
  session.confirm([&] { return delayed_plan(session, vhost, o); });
  const Json answer =
      session.client().send("POST", path("queues", vhost, o.queue) + "/delayed/" + o.action, body);
  if (session.format() == Format::json)
    print_object(answer, Format::json);
  else
    std::cout << counted(number_at(answer, "affected"), "message") << "\n";
  // The broker gives a reason only if it could not finish.
  if (answer.contains("reason")) throw Failure{kExitRefused, cell(answer["reason"])};
  warn_of_missing(session, o.ids, number_at(answer, "affected"));
  if (!o.ids.empty() && number_at(answer, "affected") == 0) {
    throw Failure{kExitNotFound, "no such message is waiting in queue '" + o.queue +
                                     "'; list_delayed shows those that are"};
  }
}

void add_delayed(CommandTree& app, Session& session) {
  const Commands<DelayedOptions> commands{app, session, kRetryGroup};
  const auto& o = commands.options;
  CLI::App* list = commands.add(
      "list_delayed", "Lists the waiting messages and planned jobs of a queue, ordered by due time",
      list_delayed);
  if (list) {
    add_required(*list, "queue", o->queue);
    add_defaulted(*list, "-n,--count", o->count, "Maximum number of messages")
        ->check(CLI::Range(1, 10000));
  }
  CLI::App* show = commands.add(
      "delayed_show", "Shows one waiting message with its payload and last error", show_delayed);
  if (show) {
    add_required(*show, "queue", o->queue);
    show->add_option("id", o->ids, "An id from list_delayed or list_messages")
        ->required()
        ->expected(1);
  }
  for (const auto& [name, action, help] :
       {std::tuple{"delayed_redeliver", "redeliver",
                   "Makes waiting messages ready for delivery now"},
        std::tuple{"delayed_dead_letter", "dead-letter", "Dead-letters waiting messages now"},
        std::tuple{"delayed_drop", "drop", "Erases waiting messages for good"}}) {
    CLI::App* act =
        add_command_in_vhost(app, session, kRetryGroup, name, help,
                             [=, &session, action = std::string(action)](const std::string& vhost) {
                               o->action = action;
                               plain_ids(session, o->ids).get_to(o->ids);
                               act_on_delayed(session, vhost, *o);
                             });
    if (!act) continue;
    add_required(*act, "queue", o->queue);
    act->add_option("ids", o->ids, "Ids from list_delayed or list_messages")->check(not_empty());
    act->add_option("--filter", o->filter,
                    "The filter as a JSON object with the keys of the HTTP API, such as error or "
                    "attempt_min")
        ->check(not_empty());
    add_filter_options(*act, o->more_filter, {"queue", "stored_in", "state", "reason"});
    act->add_flag("--all", o->all, "Select all waiting messages");
    add_example(*act, std::string("  tarrymqctl list_delayed orders\n  tarrymqctl ") + name +
                          " orders --header tenant --value t1");
  }
}

}  // namespace

void add_retry_commands(CommandTree& app, Session& session) {
  add_schedules(app, session);
  add_delayed(app, session);
}

}  // namespace ctl
