// Redrive: dead letters back to where they came from, or to a queue of choice. A replay is the
// same for a stretch of a stream.
#include <chrono>
#include <iostream>
#include <thread>

#include "ctl/failures/selection.h"

namespace ctl {
namespace {

constexpr const char* kRedriveGroup = "Redrive";

struct RedriveOptions {
  std::string queue, target = "origin", id;
  Json filter = Json::object(), replay = Json::object();
  uint64_t limit = 0;
  double rate = 0;
  bool keep_budget = false, dry_run = false, wait = false;
};

/// Counting the matches reads the whole queue, so it is done only for a question. The next request
/// then moves no more than that count.
std::string redrive_plan(Session& session, const std::string& vhost, const RedriveOptions& o,
                         const std::string& at, const Json& body, uint64_t ready) {
  uint64_t count = ready;
  bool exact = !body.contains("filter") && o.replay.empty();
  if (const Json plan = session.asks() ? session.dry_run("POST", at, body.dump()) : Json();
      !plan.is_null()) {
    count = number_at(plan, "messages");
    exact = true;
    for (const Json& warning : plan.at("warnings")) session.say(cell(warning));
    if (count > 0) session.client().add_header("Tarry-Confirm: " + text_at(plan, "token"));
  }
  if (o.limit > 0) count = std::min(count, o.limit);
  if (count == 0) return "";
  const bool copies = at.ends_with("/replay");
  return std::string(copies ? "copy " : "move ") + (exact ? "" : "up to ") +
         counted(count, "message") +
         (copies ? " from stream '"
          : names_state(o.filter, "dropped") || names_state(o.filter, "discarded")
              ? " from the trash of queue '"
              : " from queue '") +
         o.queue + "' in vhost '" + vhost + "' to " +
         (body.contains("exchange") ? "exchange '" + text_at(body, "exchange") + "'"
          : o.target == "origin"    ? "the original queues"
                                    : "queue '" + o.target + "'");
}

Json find_redrive(Session& session, const VhostFilter& vhosts, const std::string& id) {
  Json found = session.client().get(path("redrives", id));
  if (vhosts.name && !vhosts.admits(found.value("vhost", "")))
    throw Failure{kExitNotFound, "no redrive '" + id + "' in vhost '" + *vhosts.name + "'"};
  return found;
}

/// Says and returns how many a redrive without a filter leaves. It can tell that only at its end.
uint64_t point_to_faults(Session& session, const std::string& vhost, const std::string& queue) {
  if (session.quiet || session.format() == Format::json) return 0;
  const Json found = session.client().try_get(
      path("messages", vhost), {{"stored_in", queue}, {"reason", "error_queue"}, {"limit", "0"}});
  const uint64_t count = number_at(found, "matched.dead");
  if (count > 0)
    session.say("this leaves " + counted(count, "message") +
                " that a framework has put there, which --reason error_queue selects");
  return count;
}

void redrive(Session& session, const std::string& vhost, const RedriveOptions& o, bool is_replay) {
  const std::string at = path("queues", vhost, o.queue) + (is_replay ? "/replay" : "/redrive");
  Json body{{"target", o.target}, {"reset_budget", !o.keep_budget}, {"dry_run", o.dry_run}};
  body.update(o.replay);
  if (body.contains("exchange") && o.target == "origin") body.erase("target");
  if (o.limit > 0) body["limit"] = o.limit;
  if (o.rate > 0) body["rate"] = o.rate;
  if (!o.filter.empty()) body["filter"] = o.filter;
  const char* figure = names_state(o.filter, "dropped")     ? "trash_messages"
                       : names_state(o.filter, "discarded") ? "discarded_messages"
                                                            : "messages_ready";
  const Query columns{{"columns", figure}};
  const std::string source = path("queues", vhost, o.queue);
  // A trash may have outlived its queue.
  const uint64_t ready =
      number_at(o.filter.contains("state") ? session.client().try_get(source, columns)
                                           : session.client().get(source, columns),
                figure);
  if (ready == 0 && !is_replay) {
    Json filter = o.filter;
    filter["stored_in"] = o.queue;
    point_to_trash(session, {vhost}, std::move(filter));
  }
  uint64_t taken = ready;
  if (ready > 0 && !is_replay && !o.dry_run && o.filter.empty() && o.target == "origin")
    taken -= std::min(ready, point_to_faults(session, vhost, o.queue));
  if (!o.dry_run) session.confirm([&] { return redrive_plan(session, vhost, o, at, body, taken); });
  const Json answer = session.client().send("POST", at, body);
  if (o.dry_run) return print_object(answer, session.format());
  // The answer to a confirmed one has a warning if it has already failed.
  if (const Json& id = answer.at("id"); !o.wait && at_path(answer, "warnings").empty()) {
    print_object({{"id", id}}, session.format());
    if (session.format() == Format::table)
      session.say("it has started; tarrymqctl redrive_status " + cell(id) + " shows the progress");
    return;
  }
  const Json end = wait_for_redrive(session, at_path(answer, "id"), ready);
  print_object(end, session.format());
  require_completed(end);
}

void show_redrive(Session& session, const VhostFilter& vhosts, const RedriveOptions& o) {
  print_object(find_redrive(session, vhosts, o.id), session.format());
}

void cancel_redrive(Session& session, const VhostFilter& vhosts, const RedriveOptions& o) {
  (void)find_redrive(session, vhosts, o.id);
  session.client().remove(path("redrives", o.id));
  if (session.format() == Format::table)
    session.say(cell(at_path(session.client().try_get(path("redrives", o.id)), "summary")));
}

void add_redrive_options(CLI::App* command, RedriveOptions& o) {
  add_defaulted(
      *command, "--target", o.target,
      "Target queue, or origin to return each message to the queue that dead-lettered it");
  command->add_option("--limit", o.limit, "Maximum number of messages to move; 0 means no limit");
  command
      ->add_option("--rate", o.rate,
                   "Maximum rate of messages, per second or such as 100/m; 0 means no limit")
      ->transform(per_second())
      ->type_name("UINT|RATE");
  add_stored_filter_options(*command, o.filter);
  command->add_flag("--keep-budget", o.keep_budget,
                    "Keep the delivery counts of the messages instead of resetting them");
  command->add_flag("--dry-run", o.dry_run, "Count the matching messages without moving them");
  command->add_flag("--wait", o.wait, "Wait until the redrive ends and show its progress");
}

void add_replay_command(CommandTree& app, Session& session,
                        const std::shared_ptr<RedriveOptions>& o) {
  CLI::App* replay = add_command_in_vhost(
      app, session, kStreamGroup, "replay",
      "Copies a stretch of a stream to a queue or an exchange, as a redrive in the background",
      [=, &session](const std::string& vhost) { redrive(session, vhost, *o, true); });
  if (!replay) return;
  add_required(*replay, "stream", o->queue);
  const auto add = [&](const char* name, const char* key, const char* help) {
    add_field(*replay, name, o->replay, key, help)->check(not_empty());
  };
  add("--from", "from", kPointHelp);
  add("--to", "to", "Where it ends, in the same forms; the default is the present end");
  add("--target-exchange", "exchange", "Publish to this exchange instead of a target queue");
  add("--target-key", "routing_key",
      "The routing key for that exchange, instead of each message's own");
  add_redrive_options(replay, *o);
  add_example(*replay, "  tarrymqctl replay events --from 3h --to 1h --target billing --dry-run");
}

}  // namespace

Json wait_for_redrive(Session& session, const Json& id, uint64_t expected) {
  ProgressBar bar("redrive");
  const std::string job = "redrive " + cell(id), at = path("redrives", cell(id));
  Json now = session.client().get(at);
  for (const Json started_at = at_path(now, "started_at");; now = look_at_job(session, job, at)) {
    // Data that has gone back in time gives the same ids again.
    if (at_path(now, "started_at") != started_at)
      throw Failure{kExitRefused, "the broker has lost " + job + ", and another one has its id"};
    const uint64_t moved = number_at(now, "moved");
    bar.show(moved + number_at(now, "skipped"),
             std::max(now.contains("from") ? number_at(now, "matched") : expected, moved),
             std::to_string(moved) + " moved");
    if (text_at(now, "state") != "running") return now;
    std::this_thread::sleep_for(std::chrono::milliseconds(200));
  }
}

void require_completed(const Json& redrive) {
  const std::string state = text_at(redrive, "state");
  if (state != "completed")
    throw Failure{kExitRefused,
                  (redrive.contains("from") ? "the replay was " : "the redrive was ") + state +
                      ": " + text_at(redrive, "reason")};
  if (const uint64_t failed = number_at(redrive, "failed"); failed > 0) {
    throw Failure{kExitRefused,
                  counted(failed, "message") + " did not arrive: " + text_at(redrive, "reason")};
  }
}

void add_redrive_commands(CommandTree& app, Session& session) {
  const Commands<RedriveOptions> commands{app, session, kRedriveGroup};
  const auto& o = commands.options;
  CLI::App* start = add_command_in_vhost(
      app, session, kRedriveGroup, "redrive",
      "Moves dead letters back to their original queues, or to another queue, in the background",
      [=, &session](const std::string& vhost) { redrive(session, vhost, *o, false); });
  if (start) {
    add_required(*start, "source", o->queue, "The queue that holds the dead letters");
    add_redrive_options(start, *o);
    add_field(*start, "--state", o->filter, "state",
              "Move the messages in the source's trash instead of its ready ones")
        ->check(one_of({"dropped", "discarded"}));
    add_example(*start,
                "  tarrymqctl redrive failed-messages --rate 100 --dry-run\n"
                "  tarrymqctl redrive failed-messages --rate 100 --wait");
  }
  add_command_across_vhosts(
      app, session, kRedriveGroup, "list_redrives", "Lists running and finished redrives",
      [&session](const VhostFilter& vhosts) {
        session.print_list(vhosts.select(session.client().get("/api/redrives")),
                           {"id", "queue", "state", "moved", "skipped", "failed", "reason"});
      });
  CLI::App* show =
      commands.add("redrive_status", "Shows the progress or result of a redrive", show_redrive);
  CLI::App* cancel = commands.add(
      "cancel_redrive", "Cancels a redrive; messages that were already moved stay in their target",
      cancel_redrive);
  for (CLI::App* command : without_nulls({show, cancel})) add_required(*command, "id", o->id);
  add_replay_command(app, session, o);
}

}  // namespace ctl
