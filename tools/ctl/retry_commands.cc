// Retries: a queue's schedule and its override, and what waits.
#include <iostream>

#include "ctl/command.h"

namespace ctl {
namespace {

constexpr const char* kRetryGroup = "Retries";

/// The keys of a retry schedule, as options.
struct Schedule {
  int64_t min = -1, multiplier = -1, max = -1, limit = -1, jitter = -1, max_age = -1;

  void add_options(CLI::App& command) {
    command.add_option("--min", min, "First delay in ms");
    command.add_option("--multiplier", multiplier,
                       "Growth of the delay: 1 is constant, 2 or more is exponential; without a "
                       "multiplier it is linear");
    command.add_option("--max", max, "Maximum length of one delay in ms");
    command.add_option("--limit", limit, "Maximum number of redeliveries");
    command.add_option("--jitter", jitter, "Random variation of each delay, in percent (0 to 100)");
    command.add_option("--max-age", max_age,
                       "Dead-letter a rejected message that is older than this many ms");
  }
  std::vector<std::pair<std::string, int64_t>> given() const {
    std::vector<std::pair<std::string, int64_t>> out;
    for (const auto& [name, value] :
         {std::pair{"min", min}, std::pair{"multiplier", multiplier}, std::pair{"max", max},
          std::pair{"limit", limit}, std::pair{"jitter", jitter}, std::pair{"max_age", max_age}}) {
      if (value >= 0) out.emplace_back(name, value);
    }
    return out;
  }
};

std::string in_seconds(int64_t ms) {
  char text[48];
  if (ms < 1000)
    std::snprintf(text, sizeof text, "%lld ms", static_cast<long long>(ms));
  else if (ms < 120'000)
    std::snprintf(text, sizeof text, "%.1f s", static_cast<double>(ms) / 1000);
  else
    std::snprintf(text, sizeof text, "%lld:%02lld:%02lld", static_cast<long long>(ms / 3'600'000),
                  static_cast<long long>(ms / 60'000 % 60), static_cast<long long>(ms / 1000 % 60));
  return text;
}

void print_schedule(const Json& answer) {
  int64_t after = 0;
  int attempt = 0;
  for (const Json& delay : answer.value("schedule", Json::array())) {
    after += delay.get<int64_t>();
    std::cout << "retry " << ++attempt << ": " << in_seconds(delay.get<int64_t>()) << " later, "
              << in_seconds(after) << " after the first rejection\n";
  }
  if (answer.value("schedule_truncated", false)) std::cout << "... and so on\n";
  const Json most = answer.value("deliveries_max", Json());
  std::cout << "maximum deliveries: " << (most.is_null() ? "no limit" : cell(most))
            << ", total delay: " << in_seconds(answer.value("total_ms", int64_t{0})) << "\n";
}

/// "3 delivery_limit, 1 rejected", or "none".
std::string by_reason(const Json& counts) {
  std::string out;
  for (const auto& [reason, count] : counts.items())
    out += (out.empty() ? "" : ", ") + cell(count) + " " + reason;
  return out.empty() ? "none" : out;
}

/// What has happened since the broker started (retry-rules 40).
void show_so_far(const Json& queue) {
  const Json stats = queue.value("retry_stats", Json::object());
  const auto number = [&](const char* key) { return cell(stats.value(key, Json(0))); };
  std::cout << "since the broker started: " << number("scheduled") << " scheduled, "
            << number("redelivered") << " came due, " << number("postponed") << " postponed, "
            << cell(queue.value("messages_delayed", Json(0))) << " waiting now\n"
            << "dead-lettered: " << by_reason(stats.value("dead_lettered", Json::object()))
            << "; dropped: " << by_reason(stats.value("dropped", Json::object())) << "\n";
  const Json lag = stats.value("lag", Json::object());
  if (lag.value("count", uint64_t{0}) == 0) return;
  std::cout << "lag behind the due time: mean " << cell(lag["mean_ms"]) << " ms, 99th percentile "
            << (lag["p99_ms"].is_null() ? "above 300000" : "at most " + cell(lag["p99_ms"]))
            << " ms\n";
}

void show_retry(Session& session, const std::string& vhost, const std::string& queue) {
  const Json answer = session.client().get(path("queues", vhost, queue) + "/retry");
  if (session.format() == Format::json) return print_object(answer, Format::json);
  for (const char* part : {"declared", "override", "effective"}) {
    std::cout << part << ":";
    const Json values = answer.value(part, Json::object());
    for (const auto& [name, value] : values.items()) {
      if (!value.is_null()) std::cout << " " << name << "=" << cell(value);
    }
    std::cout << (values.empty() ? " none\n" : "\n");
  }
  print_schedule(answer);
  show_so_far(session.client().get(path("queues", vhost, queue),
                                   {{"columns", "retry_stats,messages_delayed"}}));
}

void add_schedules(CLI::App& app, Session& session) {
  struct Options {
    std::string queue;
    Schedule schedule;
  };
  auto o = std::make_shared<Options>();
  add_command_in_vhost(
      app, session, kRetryGroup, "retry",
      "Shows the retry settings, schedule and statistics of a queue",
      [=, &session](const std::string& vhost) { show_retry(session, vhost, o->queue); })
      ->add_option("queue", o->queue)
      ->required();
  CLI::App* set = add_command_in_vhost(
      app, session, kRetryGroup, "retry_set",
      "Overrides the retry settings of a queue for future rejections",
      [=, &session](const std::string& vhost) {
        Json body = Json::object();
        for (const auto& [name, value] : o->schedule.given()) body[name] = value;
        if (body.empty()) {
          throw Failure{kExitUsage,
                        "retry_set needs at least one of --min, --multiplier, --max, --limit, "
                        "--jitter, --max-age"};
        }
        session.client().send("PUT", path("queues", vhost, o->queue) + "/retry", body);
      });
  set->add_option("queue", o->queue)->required();
  o->schedule.add_options(*set);
  add_command_in_vhost(app, session, kRetryGroup, "retry_clear",
                       "Removes the override, so that the declared retry settings apply again",
                       [=, &session](const std::string& vhost) {
                         session.client().remove(path("queues", vhost, o->queue) + "/retry");
                       })
      ->add_option("queue", o->queue)
      ->required();
  CLI::App* preview =
      add_command(app, kRetryGroup, "retry_preview",
                  "Shows the schedule that the given retry settings would produce", [=, &session] {
                    Query query;
                    for (const auto& [name, value] : o->schedule.given())
                      query.emplace_back(name, std::to_string(value));
                    const Json answer = session.client().get("/api/retry-preview", query);
                    if (session.format() == Format::json)
                      print_object(answer, Format::json);
                    else
                      print_schedule(answer);
                  });
  o->schedule.add_options(*preview);
}

struct DelayedOptions {
  std::string queue, action, filter;
  std::vector<std::string> ids;
  bool all = false;
  uint32_t count = 100;
};

void list_delayed(Session& session, const std::string& vhost, const DelayedOptions& o) {
  const Json page = session.client().get(
      path("queues", vhost, o.queue) + "/delayed",
      {{"page", "1"}, {"page_size", std::to_string(o.count)}, {"payload_bytes", "60"}});
  Json rows = page.value("items", Json::array());
  if (session.format() == Format::table) {
    for (Json& row : rows) spell_out_times(row);
  }
  session.print_list(std::move(rows),
                     {"id", "due_at", "attempt", "last_error", "routing_key", "payload"});
}

void show_delayed(Session& session, const std::string& vhost, const DelayedOptions& o) {
  print_object(session.client().get(path("queues", vhost, o.queue) + "/delayed/" + o.ids.at(0)),
               session.format());
}

std::string delayed_plan(Session& session, const std::string& vhost, const DelayedOptions& o) {
  if (o.ids.size() == 1) return "";
  std::string messages = counted(o.ids.size(), "waiting message");
  if (o.ids.empty()) {
    const Answer page = session.client().try_call(
        "GET", path("queues", vhost, o.queue) + "/delayed?page_size=1&payload_bytes=0");
    if (page.status == 401 || page.status == 404) return "";  // The action will fail as well.
    const bool known = page.status == 200;
    const uint64_t count = known ? number_at(page.json(), "total_count") : 0;
    if (known && count == 0) return "";
    messages = known ? counted(count, "waiting message") : "the waiting messages";
  }
  return o.action + (o.filter.empty() ? " " : " the matches among ") + messages + " of queue '" +
         o.queue + "' in vhost '" + vhost + "'";
}

void act_on_delayed(Session& session, const std::string& vhost, const DelayedOptions& o) {
  Json body = Json::object();
  if (o.all) body["all"] = true;
  if (!o.ids.empty()) {
    body["ids"] = Json::array();
    for (const std::string& id : o.ids) body["ids"].push_back(json_or_text(id));
  }
  if (!o.filter.empty()) body["filter"] = json_object("--filter", o.filter);
  if (body.size() != 1)
    throw Failure{kExitUsage,
                  "select the messages with exactly one of: a list of ids, --filter, --all"};
  session.confirm([&] { return delayed_plan(session, vhost, o); });
  const Json answer =
      session.client().send("POST", path("queues", vhost, o.queue) + "/delayed/" + o.action, body);
  if (session.format() == Format::json) return print_object(answer, Format::json);
  std::cout << counted(number_at(answer, "affected"), "message") << "\n";
  if (answer.contains("reason")) session.say("tarrymqctl: " + cell(answer["reason"]));
}

void add_delayed(CLI::App& app, Session& session) {
  auto o = std::make_shared<DelayedOptions>();
  CLI::App* list = add_command_in_vhost(
      app, session, kRetryGroup, "list_delayed",
      "Lists the messages of a queue that wait for a retry, ordered by due time",
      [=, &session](const std::string& vhost) { list_delayed(session, vhost, *o); });
  list->add_option("queue", o->queue)->required();
  list->add_option("-n,--count", o->count, "Maximum number of messages")
      ->capture_default_str()
      ->check(CLI::Range(1, 10000));
  CLI::App* show = add_command_in_vhost(
      app, session, kRetryGroup, "delayed_show",
      "Shows one waiting message with its payload and last error",
      [=, &session](const std::string& vhost) { show_delayed(session, vhost, *o); });
  show->add_option("queue", o->queue)->required();
  show->add_option("id", o->ids, "Message id, as list_delayed shows it")->required()->expected(1);
  for (const auto& [name, action, help] :
       {std::tuple{"delayed_redeliver", "redeliver",
                   "Makes waiting messages ready for delivery now"},
        std::tuple{"delayed_dead_letter", "dead-letter", "Dead-letters waiting messages now"},
        std::tuple{"delayed_drop", "drop", "Discards waiting messages"}}) {
    CLI::App* act =
        add_command_in_vhost(app, session, kRetryGroup, name, help,
                             [=, &session, action = std::string(action)](const std::string& vhost) {
                               o->action = action;
                               act_on_delayed(session, vhost, *o);
                             });
    act->add_option("queue", o->queue)->required();
    act->add_option("ids", o->ids, "Message ids, as list_delayed shows them");
    act->add_option(
        "--filter", o->filter,
        "Select the messages that match every key of this JSON object. The keys are exchange, "
        "routing_key, error (a substring), header with value, delivery_count_min, "
        "delivery_count_max, due_before and due_after (both in ms since 1970)");
    act->add_flag("--all", o->all, "Select all waiting messages");
    add_example(*act, std::string("  tarrymqctl list_delayed orders\n  tarrymqctl ") + name +
                          " orders --filter '{\"header\": \"tenant\", \"value\": \"t1\"}'");
  }
}

}  // namespace

void add_retry_commands(CLI::App& app, Session& session) {
  add_schedules(app, session);
  add_delayed(app, session);
}

}  // namespace ctl
