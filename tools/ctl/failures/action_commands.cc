// Commands that retry, postpone, dead-letter or drop the messages that a filter selects.
#include <iostream>

#include "ctl/failures/clusters.h"
#include "ctl/failures/selection.h"

namespace ctl {
namespace {

struct Action {
  const char *command, *route, *done, *help, *example;
  bool takes_dropped = false;
};

constexpr Action kRetryAction{
    "retry_messages",
    "retry",
    "started to retry",
    "Retries waiting messages now, and sends dead, dropped or discarded ones back to their queues",
    "--cause 9f3a01bc77d2 --rate 100 --dry-run\n"
    "  tarrymqctl retry_messages --queue payments --state dropped",
    true};
constexpr Action kPostponeAction{"postpone_messages", "postpone", "postponed",
                                 "Makes waiting messages wait longer", "--queue mail --for 2h"};
constexpr Action kDeadLetterAction{"dead_letter_messages", "dead-letter", "dead-lettered",
                                   "Dead-letters waiting messages now",
                                   "--queue payments --error CardDeclined"};
constexpr Action kDropAction{
    "drop_messages",
    "drop",
    "dropped",
    "Erases waiting, dead, dropped or discarded messages for good; they do not go to the trash",
    "--state dead --age-min 30d",
    true};

struct ActionOptions {
  std::vector<std::string> ids;
  Json filter = Json::object(), body = Json::object();
  uint64_t expect = 0;
  bool all = false, dry_run = false, wait = false;
};

Json action_body(const ActionOptions& o) {
  Json body = o.body, filter = o.filter;
  if (!o.ids.empty()) filter["id"] = o.ids;
  if (o.all != filter.empty())
    throw Failure{kExitUsage, "select the messages either with ids or a filter, or with --all"};
  if (o.all)
    body["all"] = true;
  else
    body["filter"] = filter;
  return body;
}

uint64_t matched_in(const Json& answer) {
  return number_at(answer, "matched.waiting") + number_at(answer, "matched.dead") +
         number_at(answer, "matched.dropped") + number_at(answer, "matched.planned") +
         number_at(answer, "matched.discarded");
}

/// Asks after a dry run, and then narrows `body` so that it covers nothing that matches only later.
void confirm_action(Session& session, const std::string& vhost, const std::string& action,
                    Json& body) {
  Json trial = body;
  trial["dry_run"] = true;
  const Json plan = session.client().send("POST", path("messages", vhost, action), trial);
  const uint64_t count = matched_in(plan);
  session.say(text_at(plan, "summary"));
  if (count > 0) {
    say_problems(session, plan);
    session.confirm(
        [&] { return action + " " + counted(count, "message") + " in vhost '" + vhost + "'"; });
  }
  body.erase("all");
  body["filter"]["failed_before"] = plan.at("at");
}

/// The sentences behind the first one of its reason say what is left to do.
void say_what_is_left(Session& session, const Json& redrive) {
  const std::string reason = text_at(redrive, "reason");
  const size_t end = reason.find(". ");
  if (text_at(redrive, "state") == "completed" && end != std::string::npos)
    session.say(cell(reason.substr(end + 2)));
}

/// An undo fails if it finds none of its messages, even without --expect.
void require_expected(const Action& action, const ActionOptions& o, uint64_t matched) {
  const std::string reason = text_at(o.filter, "reason");
  const bool is_undo = action.route == std::string_view(kRetryAction.route) &&
                       (reason == "purged" || reason == "deleted");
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

void act(Session& session, const std::string& vhost, const Action& action, const ActionOptions& o) {
  Json body = action_body(o);
  const bool asks = !o.dry_run && session.asks() && o.ids.size() != 1;
  if (asks) confirm_action(session, vhost, action.route, body);
  body["dry_run"] = o.dry_run;
  Json answer = session.client().send("POST", path("messages", vhost, action.route), body);
  if (session.format() == Format::json) {
    print_object(answer, Format::json);
  } else {
    if (!asks) std::cout << cell(answer["summary"]) << "\n";
    std::cout << (o.dry_run
                      ? "this was a dry run, and nothing was changed"
                      : action.done + (" " + counted(number_at(answer, "affected"), "message")))
              << "\n";
  }
  std::cout.flush();
  if (matched_in(answer) == 0) name_unknown_queues(session, {vhost}, o.filter);
  if (action.takes_dropped && o.ids.empty() && matched_in(answer) == 0)
    point_to_trash(session, {vhost}, o.filter);
  if (o.ids.empty() && matched_in(answer) == 0) point_to_planned(session, {vhost}, o.filter);
  const auto none_found = [&] {
    const std::string states = action.takes_dropped ? "waiting, dead or dropped" : "waiting";
    return no_such_message(
        o.ids.front(), "the delayed_* commands, or take the id from list_messages",
        states + (o.filter.empty() ? " message" : " message that fits the filter"));
  };
  if (o.filter.empty()) warn_of_missing(session, o.ids, matched_in(answer));
  if (o.dry_run && !o.ids.empty() && matched_in(answer) == 0) session.say(none_found().line);
  if (o.dry_run) return say_problems(session, answer);
  const std::string problems = joined(answer["problems"], "; ");
  const uint64_t dead = number_at(answer, "matched.dead"),
                 dropped =
                     number_at(answer, "matched.dropped") + number_at(answer, "matched.discarded");
  std::vector<Json> ends;
  for (const Json& id : answer["redrives"]) {
    if (o.wait) ends.push_back(wait_for_redrive(session, id, dead + dropped));
    if (session.format() == Format::table) {
      session.say(o.wait ? "redrive " + cell(id) + " moved " +
                               counted(number_at(ends.back(), "moved"),
                                       dropped > 0 ? "message" : "dead letter")
                         : "tarrymqctl redrive_status " + cell(id) + " shows the progress");
      if (o.wait) say_what_is_left(session, ends.back());
    }
  }
  for (const Json& end : ends) require_completed(end);
  if (!problems.empty()) throw Failure{kExitRefused, problems};
  if (!o.ids.empty() && matched_in(answer) == 0) throw none_found();
  require_expected(action, o, matched_in(answer));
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

void add_action_commands(CLI::App& app, Session& session) {
  auto o = std::make_shared<ActionOptions>();
  const auto add = [&](const Action& action) {
    CLI::App* command =
        add_command_in_vhost(app, session, kFailureGroup, action.command, action.help,
                             [o, action, &session](const std::string& vhost) {
                               plain_ids(session, o->ids).get_to(o->ids);
                               act(session, vhost, action, *o);
                             });
    command->add_option("ids", o->ids, "Ids from list_messages, find or tail")->check(not_empty());
    command->add_flag("--all", o->all,
                      "Select all such messages in the vhost, except planned ones and the trash");
    command->add_flag("--dry-run", o->dry_run, "Only say what would happen");
    add_filter_options(*command, o->filter);
    add_example(*command, std::string("  tarrymqctl ") + action.command + " " + action.example);
    return command;
  };
  add_retry_options(*add(kRetryAction), *o);
  add_field(*add(kPostponeAction), "--for", o->body, "delay",
            "No retry comes before this time has passed, such as 30m")
      ->required()
      ->check(with_unit());
  add(kDeadLetterAction);
  add(kDropAction);
}

}  // namespace ctl
