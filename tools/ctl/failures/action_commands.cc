// Commands that retry, postpone, dead-letter or erase the messages that a filter selects.
#include <iostream>

#include "ctl/failures/clusters.h"
#include "ctl/failures/selection.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

struct Action {
  const char *command, *route, *verb, *done, *help, *example;
  bool takes_letters = false;
};

constexpr Action kRetryAction{
    "retry_messages",
    "retry",
    "retry",
    "retried",
    "Retries waiting messages now, and sends dead, dropped or discarded ones back to their queues",
    "--cause 9f3a01bc77d2 --rate 100 --dry-run\n"
    "  tarrymqctl retry_messages --queue payments --state dropped_only",
    true};
constexpr Action kPostponeAction{"postpone_messages",
                                 "postpone",
                                 "postpone",
                                 "postponed",
                                 "Makes waiting messages wait longer",
                                 "--queue mail --state waiting --for 2h"};
constexpr Action kDeadLetterAction{"dead_letter_messages",
                                   "dead-letter",
                                   "dead-letter",
                                   "dead-lettered",
                                   "Dead-letters waiting messages now",
                                   "--queue payments --error CardDeclined"};
constexpr Action kDropAction{
    "drop_messages",
    "drop",
    "erase",
    "erased",
    "Erases the messages in the given states for good; they do not go to the trash",
    "--state dead --age-min 30d",
    true};
constexpr Action kEraseAction{
    "erase_messages",
    "erase",
    "erase",
    "erased",
    "Erases a person's messages in every state, and their error texts in the timeline",
    "--header customer --value c42 --dry-run",
    true};

struct ActionOptions {
  std::vector<std::string> ids;
  Json filter = Json::object(), body = Json::object();
  uint64_t expect = 0;
  bool all = false, dry_run = false, wait = false;
};

bool is(const Action& action, const Action& other) {
  return std::string_view(action.route) == other.route;
}

Json action_body(const Action& action, const ActionOptions& o) {
  Json body = o.body, filter = o.filter;
  if (!o.ids.empty()) filter["id"] = o.ids;
  if (is(action, kEraseAction) && filter.size() == filter.count("state"))
    throw Failure{kExitUsage, "select the messages with ids, or a condition other than the state"};
  if (o.all != filter.empty())
    throw Failure{kExitUsage, "select the messages either with ids or a filter, or with --all"};
  if (o.all) {
    body["all"] = true;
  } else {
    // See refuse_held_letters().
    body["filter"] =
        action.takes_letters && !is(action, kEraseAction) ? filter : list_filter(filter);
  }
  return body;
}

/// Adds up the counts by state in `matched` or `left`.
uint64_t sum_at(const Json& answer, const char* key) {
  uint64_t sum = 0;
  for (const Json& count : at_path(answer, key)) sum += count.get<uint64_t>();
  return sum;
}

/// --queue also selects the dead letters that the queue holds for other queues, but a retry or a
/// drop takes those only by --stored-in. Without such letters, both readings select the same.
void refuse_held_letters(Session& session, const std::string& route, Json body) {
  const std::string queue = text_at(body, "filter.queue");
  if (queue.empty() || body["filter"].value("stored_in", queue) != queue) return;
  body["filter"]["stored_in"] = queue;
  body["dry_run"] = true;
  const uint64_t held = number_at(session.client().send("POST", route, body), "left_stored");
  if (held == 0) return;
  throw Failure{kExitRefused, "nothing was changed: --queue also selects " +
                                  counted(held, "dead letter") + " that '" + queue +
                                  "' holds for other queues; to take what it holds, name it with "
                                  "--stored-in instead"};
}

/// Asks after a dry run, and then keeps the next request to what that has counted. An erasure is
/// not kept to it, because a message that fails meanwhile must not escape.
void confirm_action(Session& session, const std::string& vhost, const Action& action, Json& body) {
  const std::string route = path("messages", vhost, action.route);
  Json plan = is(action, kEraseAction) ? Json() : session.dry_run("POST", route, body.dump());
  if (plan.is_null()) {
    Json trial = body;
    trial["dry_run"] = true;
    plan = session.client().send("POST", route, trial);
  }
  const uint64_t count = sum_at(plan, "matched");
  session.say(text_at(plan, "summary"));
  if (count > 0 || is(action, kEraseAction)) {
    say_problems(session, plan);
    session.confirm([&] {
      return action.verb + (" " + counted(count, "message")) + " in vhost '" + vhost + "'" +
             (is(action, kEraseAction) ? ", and the error texts that the filter selects" : "");
    });
  }
  if (is(action, kEraseAction)) return;
  if (plan.contains("token"))
    return session.client().add_header("Tarry-Confirm: " + text_at(plan, "token"));
  body.erase("all");
  body["filter"]["failed_before"] = plan.at("at");
}

/// Says how the redrives go on. Returns false if one that it has waited for has left messages.
bool follow_redrives(Session& session, const Json& answer, bool waits) {
  const uint64_t dead = number_at(answer, "matched.dead"),
                 dropped =
                     number_at(answer, "matched.dropped") + number_at(answer, "matched.discarded");
  const auto say = [&](const std::string& line) {
    if (session.format() == Format::table) session.say(line);
  };
  std::vector<Json> ends;
  bool moved_all = true;
  for (const Json& id : answer.at("redrives")) {
    if (!waits) {
      say("tarrymqctl redrive_status " + cell(id) + " shows the progress");
      continue;
    }
    const Json& end = ends.emplace_back(wait_for_redrive(session, id, dead + dropped));
    say("redrive " + cell(id) + " moved " +
        counted(number_at(end, "moved"), dropped > 0 ? "message" : "dead letter"));
    // The sentences behind the first one of its reason say what is left to do.
    const std::string reason = text_at(end, "reason");
    if (const size_t at = reason.find(". ");
        text_at(end, "state") == "completed" && at != std::string::npos)
      say(cell(reason.substr(at + 2)));
    moved_all &= !reason.contains("This leaves");
  }
  for (const Json& end : ends) require_completed(end);
  return moved_all;
}

/// Says what the same conditions would select in the states that the filter leaves out.
void explain_no_match(Session& session, const std::string& vhost, const Action& action,
                      const ActionOptions& o) {
  name_unknown_queues(session, {vhost}, o.filter);
  if (!o.ids.empty() || names_state(o.filter, "any") ||
      (is(action, kEraseAction) && !o.filter.contains("state")))
    return;
  if (action.takes_letters) point_to_trash(session, {vhost}, o.filter);
  point_to_planned(session, {vhost}, o.filter);
}

/// An undo fails if it finds none of its messages, even without --expect.
void require_expected(const Action& action, const ActionOptions& o, uint64_t matched) {
  const std::string reason = text_at(o.filter, "reason");
  const bool is_undo = is(action, kRetryAction) && (reason == "purged" || reason == "deleted");
  if (matched >= std::max<uint64_t>(o.expect, is_undo ? 1 : 0)) return;
  std::string text = o.expect == 0 ? "found none of the messages"
                                   : "found " + std::to_string(matched) + " of " +
                                         counted(o.expect, "expected message");
  if (is_undo) {
    text +=
        "; the missing ones were brought back or erased before, or the trash could not keep "
        "them (tarrymqctl timeline shows which)";
  }
  throw Failure{kExitRefused, text};
}

std::string deed_of(const Action& action, const ActionOptions& o, const Json& answer) {
  const uint64_t started = number_at(answer, "started");
  return (started > 0 || o.body.contains("rate") ? "started to retry" : action.done) +
         (" " + counted(number_at(answer, "affected") + started, "message"));
}

void act(Session& session, const std::string& vhost, const Action& action, const ActionOptions& o) {
  Json body = action_body(action, o);
  const std::string route = path("messages", vhost, action.route);
  refuse_held_letters(session, route, body);
  const bool asks = !o.dry_run && session.asks() && o.ids.size() != 1;
  body["dry_run"] = o.dry_run;
  if (asks) confirm_action(session, vhost, action, body);
  Json answer = session.client().send("POST", route, body);
  const bool is_complete = answer.value("complete", true);
  if (session.format() == Format::json) {
    print_object(answer, Format::json);
  } else {
    if (!asks || !is_complete || is(action, kEraseAction))
      std::cout << cell(answer["summary"]) << "\n";
    std::cout << (o.dry_run ? "this was a dry run, and nothing was changed"
                            : deed_of(action, o, answer))
              << "\n";
  }
  std::cout.flush();
  const uint64_t matched = sum_at(answer, "matched"), selected = matched + sum_at(answer, "left");
  if (selected == 0) explain_no_match(session, vhost, action, o);
  if (o.filter.empty()) warn_of_missing(session, o.ids, selected);
  const bool moved_all =
      follow_redrives(session, answer, o.wait || at_path(answer, "started") == 0);
  if (const std::string problems = joined(answer["problems"], "; "); !problems.empty())
    throw Failure{kExitRefused, problems};
  if (!is_complete || !moved_all)
    throw Failure{kExitRefused, "this does not take all that the filter selects"};
  if (!o.ids.empty() && selected == 0) {
    const Failure none =
        no_such_message(o.ids.front(), "the delayed_* commands, or take the id from list_messages",
                        o.filter.empty() ? "message" : "message that fits the filter");
    if (!o.dry_run) throw none;
    session.say(none.line);
  }
  if (!o.dry_run) require_expected(action, o, matched);
}

/// The lists cover all vhosts unless one is named, so an erasure must not leave matches unsaid.
void require_none_elsewhere(Session& session, const std::string& vhost, const ActionOptions& o) {
  Json body = action_body(kEraseAction, o);
  body["dry_run"] = true;
  std::string places;
  for (const Json& other : session.client().get("/api/vhosts", {{"columns", "name"}})) {
    const std::string name = text_at(other, "name");
    if (name == vhost) continue;
    const Answer answer =
        session.client().try_call("POST", path("messages", name, "erase"), json_line(body));
    if (answer.status == 403 || answer.status == 404) continue;  // It is not the user's, or gone.
    if (answer.status != 200) session.client().fail("POST", path("messages", name), answer);
    const Json plan = answer.json();
    if (const uint64_t count = sum_at(plan, "matched") + sum_at(plan, "left"))
      tarry::add_listed(places, counted(count, "message") + " in vhost '" + cell(name) + "'");
  }
  if (!places.empty())
    throw Failure{kExitRefused,
                  "the filter also selects " + places + "; repeat the command there with --vhost"};
}

void add_retry_options(CLI::App& command, ActionOptions& o) {
  command
      .add_option_function<double>(
          "--rate", [&o](const double& rate) { o.body["rate"] = rate; },
          "Maximum rate of messages, per second or such as 100/m")
      ->transform(per_second());
  const auto add_budget = [&](const char* name, bool reset, const char* help) {
    return command.add_flag_function(
        name, [&o, reset](int64_t count) { o.body["reset_budget"] = (count > 0) == reset; }, help);
  };
  add_budget("--reset-budget", true,
             "Count the attempts from 0 again, which is the default for dead and dropped messages")
      ->excludes(add_budget("--keep-budget", false,
                            "Go on counting, which is the default for waiting messages"));
  command.add_option("--expect", o.expect,
                     "Fail if fewer messages than this match, after retrying those that do");
  command.add_flag("--wait", o.wait,
                   "Wait until all dead and dropped messages are back in their queues");
}

}  // namespace

void add_action_commands(CommandTree& app, Session& session) {
  auto o = std::make_shared<ActionOptions>();
  const auto add = [&](const Action& action) {
    CLI::App* command = add_command_in_vhost(
        app, session, kFailureGroup, action.command, action.help,
        [o, action, &app, &session](const std::string& vhost) {
          plain_ids(session, o->ids).get_to(o->ids);
          act(session, vhost, action, *o);
          if (is(action, kEraseAction) && o->ids.empty() && app.count("--vhost") == 0)
            require_none_elsewhere(session, vhost, *o);
        });
    if (!command) return command;
    command->add_option("ids", o->ids, "Ids from list_messages, find or tail")->check(not_empty());
    if (!is(action, kEraseAction))
      command->add_flag("--all", o->all,
                        "Select all waiting messages and dead letters in the vhost");
    command->add_flag("--dry-run", o->dry_run, "Only say what would happen");
    add_filter_options(*command, o->filter);
    add_example(*command, std::string("  tarrymqctl ") + action.command + " " + action.example);
    return command;
  };
  if (CLI::App* retry = add(kRetryAction)) add_retry_options(*retry, *o);
  if (CLI::App* postpone = add(kPostponeAction)) {
    add_field(*postpone, "--for", o->body, "delay",
              "No retry comes before this time has passed, such as 30m")
        ->required()
        ->check(with_unit());
  }
  add(kDeadLetterAction);
  if (CLI::App* drop = add(kDropAction)) {
    drop->get_option("--state")->description(
        "Name each state to erase, instead of any; the default is waiting and dead. To erase all "
        "that a queue holds, use purge_queue --erase");
  }
  if (CLI::App* erase = add(kEraseAction))
    erase->get_option("--state")->description("Repeat it for several; the default is any");
}

}  // namespace ctl
