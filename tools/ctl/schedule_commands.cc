// Schedules. Their list is in list_commands.cc.
#include "ctl/command.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace ctl {
namespace {

struct CronOptions {
  std::string name, payload, payload_file, properties = "{}";
  Json fields = Json::object();
};

std::string time_until_turn(int64_t ms) {
  return tarry::rough_duration_text(static_cast<uint64_t>(std::max<int64_t>(ms - now_ms(), 0)));
}

void show_schedule(Session& session, const std::string& vhost, const CronOptions& options) {
  print_object(session.client().get(path("schedules", vhost, options.name)), session.format());
}

void set_schedule(Session& session, const std::string& vhost, const CronOptions& options) {
  Json body = options.fields;
  if (!body.contains("exchange") && !body.contains("routing_key"))
    throw Failure{kExitUsage, "say where the message goes, with --queue or --exchange"};
  const std::string payload =
      options.payload_file.empty() ? options.payload : read_file(options.payload_file);
  const bool is_text = tarry::is_utf8(payload);
  body["payload"] = is_text ? payload : tarry::base64_encode(payload);
  body["payload_encoding"] = is_text ? "string" : "base64";
  body["properties"] = json_object("--properties", options.properties);
  const std::string at = path("schedules", vhost, options.name);
  const Json before = session.client().try_get(at);
  session.client().send("PUT", with_owner(session, at), body);
  const Json shown = session.client().get(at);
  const Json defaults{{"time_zone", "UTC"},
                      {"late_max", nullptr},
                      {"id_header", nullptr},
                      {"payload", ""},
                      {"properties", Json::object()}};
  for (const auto& [name, value] : defaults.items()) {
    if (before.contains(name) && before[name] != value && at_path(shown, name) == value)
      session.warn(name + "=" + cell(before[name]) + " is no longer set");
  }
  if (session.format() == Format::json) return print_object(shown, Format::json);
  if (const auto next = static_cast<int64_t>(number_at(shown, "next_at")))
    session.say("The next run is at " + tarry::instant_text(next) + ", in " +
                time_until_turn(next) + ".");
  if (at_path(shown, "paused") == true) session.say("It stays paused until schedule_resume.");
  if (const std::string problem = text_at(shown, "problem"); !problem.empty())
    session.warn("the schedule cannot publish now: " + problem);
}

void run_schedule(Session& session, const std::string& vhost, const CronOptions& options) {
  const Json answer = session.client().send("POST", path("schedules", vhost, options.name) + "/run",
                                            Json::object());
  if (at_path(answer, "routed") != true)
    throw Failure{kExitRefused, "no queue took the message: it has no route, or its queue is full"};
  if (session.format() == Format::json) return print_object(answer, Format::json);
  session.say("Published the message " + text_at(answer, "message_id") + ".");
}

void preview_turns(Session& session, const CronOptions& options) {
  Query query;
  for (const auto& item : options.fields.items())
    query.emplace_back(item.key(), item.value().get<std::string>());
  const Json answer = session.client().get(path("schedule-preview"), query);
  if (session.format() == Format::json) return print_object(answer, Format::json);
  Json rows = Json::array();
  for (const Json& turn : at_path(answer, "turns")) {
    const auto ms = turn.get<int64_t>();
    rows.push_back({{"turn", tarry::instant_text(ms)},
                    {"local_time", answer.at("local_times").at(rows.size())},
                    {"in", time_until_turn(ms)}});
  }
  session.print_list(std::move(rows), {"turn", "local_time", "in"});
}

}  // namespace

void add_schedule_commands(CommandTree& app, Session& session) {
  const Commands<CronOptions> commands{app, session, "Cron jobs (schedules)"};
  CronOptions& options = *commands.options;
  Json& fields = options.fields;
  CLI::App* show = commands.add("schedule", "Shows a cron job and its next run", show_schedule);
  CLI::App* set = commands.add("schedule_set",
                               "Adds or replaces a cron job, which publishes a message at each run",
                               set_schedule);
  add_request(app, session, commands.group, "schedule_clear", "Deletes a cron job",
              "DELETE schedules/{vhost}/{name}", {{"name"}});
  add_request(app, session, commands.group, "schedule_pause", "Pauses a cron job",
              "PUT schedules/{vhost}/{name}/pause", {{"name"}});
  add_request(app, session, commands.group, "schedule_resume",
              "Lets a paused cron job go on with its next run",
              "PUT schedules/{vhost}/{name}/resume", {{"name"}});
  CLI::App* run = commands.add("schedule_run", "Publishes a cron job's message now", run_schedule);
  CLI::App* preview =
      commands.add("schedule_preview", "Lists the next runs of a cron line", preview_turns);
  for (CLI::App* command : without_nulls({show, set, run}))
    add_required(*command, "name", options.name)->check(not_empty());
  for (CLI::App* command : without_nulls({set, preview})) {
    add_field(*command, "cron", fields, "cron", "A cron line in quotes, or a word such as @daily")
        ->required();
    add_field(*command, "--time-zone", fields, "time_zone", "Such as Europe/Berlin (default UTC)");
  }
  if (set) {
    CLI::Option* queue = add_field(*set, "--queue", fields, "routing_key", "Queue to publish to");
    add_field(*set, "--exchange", fields, "exchange", "Exchange to publish to")->excludes(queue);
    add_field(*set, "--routing-key", fields, "routing_key", "Key for --exchange")->excludes(queue);
    CLI::Option* payload = set->add_option("--payload", options.payload, "The message's body");
    set->add_option("--payload-file", options.payload_file,
                    "A file with the body, or - for the input")
        ->check(not_empty())
        ->excludes(payload);
    set->add_option("--properties", options.properties,
                    "The message's properties, as a JSON object");
    add_field(*set, "--late-max", fields, "late_max", "Leave out a run that is later, such as 10m");
    add_field(*set, "--id-header", fields, "id_header",
              "A header that gets the id of each run, such as id for Celery");
    add_owner_option(*set, session);
    add_example(
        *set,
        "tarrymqctl schedule_set nightly '30 2 * * *' --time-zone Europe/Berlin --queue reports");
  }
  if (preview) {
    add_field(*preview, "--after", fields, "after", "Begin after this time (default now)");
    add_field(*preview, "--count", fields, "count", "Number of runs (default 5)");
  }
}

}  // namespace ctl
