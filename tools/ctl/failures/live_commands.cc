// The commands top and tail, which keep looking at the broker.
#include <algorithm>
#include <chrono>
#include <deque>
#include <iostream>
#include <map>
#include <thread>

#include "ctl/failures/clusters.h"
#include "ctl/failures/selection.h"
#include "ctl/terminal.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

using LiveClock = std::chrono::steady_clock;

// -- top

struct TopOptions {
  bool once = false;
  size_t count = 20;
  int interval_ms = 2000;
};

using QueueKey = std::pair<std::string, std::string>;  // the vhost and the name
constexpr std::pair<const char*, const char*> kTopFigures[] = {
    {"ready", "messages_ready"},
    {"unacked", "messages_unacknowledged"},
    {"planned", "messages_planned"},
    {"consumers", "consumers"},
    {"in/s", "message_stats.publish_details.rate"},
    {"ack/s", "message_stats.ack_details.rate"},
    {"retry/s", "message_stats.retry_scheduled_details.rate"}};

void keep_top_queues(Json::array_t& rows, size_t count) {
  std::ranges::stable_sort(rows, std::greater(), [](const Json& row) {
    return std::tuple(number_at(row, "failed"), number_at(row, "ready") + number_at(row, "unacked"),
                      row.value("in/s", 0.0));
  });
  rows.resize(std::min(rows.size(), count));
}

/// Returns at most `count` rows: failing queues, then those with a backlog, then the busiest. It
/// asks only for the head of each order, because there may be very many queues.
Json top_queues(Client& client, const VhostFilter& vhosts, size_t count) {
  std::map<QueueKey, Json> found;
  const Json failures = client.get(path_in(vhosts, "failures"));
  for (const Json& cause : failures.at("causes")) {
    if (failed_in_cause(cause) == 0) continue;
    Json& row = found[{text_at(cause, "vhost"), text_at(cause, "queue")}];
    row.emplace("cause", cause.at("cause"));
    row["failed"] = number_at(row, "failed") + failed_in_cause(cause);
    row["due"] = number_at(row, "due") + number_at(cause, "failed_due");
    for (const char* key : {"dead", "dropped"})
      row[key] = number_at(row, key) + number_at(cause, key);
  }
  std::string columns = "vhost,name,type,messages_waiting,message_stats.snooze_details";
  for (const auto& figure : kTopFigures) columns += std::string(",") + figure.second;
  const auto add_figures = [](Json& row, const Json& queue) {
    for (const auto& [column, field] : kTopFigures) {
      const Json value = at_path(queue, field);
      row[column] = !value.is_null()                           ? value
                    : std::string_view(column).ends_with("/s") ? Json(0.0)
                                                               : Json(0);
    }
    row["waiting"] = number_at(queue, "messages_waiting");
    if (const Json snoozes = at_path(queue, "message_stats.snooze_details.rate");
        !snoozes.is_null())
      row["retry/s"] = std::max(row["retry/s"].get<double>() - snoozes.get<double>(), 0.0);
    if (at_path(queue, "type") == "stream") row["ready"] = 0;  // Its messages are no backlog.
  };
  for (const char* order : {"messages", "message_stats.publish_details.rate"}) {
    const Json page = client.get(path_in(vhosts, "queues"), {{"columns", columns},
                                                             {"sort", order},
                                                             {"sort_reverse", "true"},
                                                             {"hide_companions", "true"},
                                                             {"page", "1"},
                                                             {"page_size", std::to_string(count)}});
    for (const Json& queue : page.at("items"))
      add_figures(found[{text_at(queue, "vhost"), text_at(queue, "name")}], queue);
  }
  Json::array_t rows;
  for (auto& [key, row] : found) {
    row.update({{"vhost", key.first}, {"queue", key.second}});
    for (const char* state : {"failed", "due", "dead", "dropped"})
      row[state] = number_at(row, state);
    row["held_back"] = row["due"];
    rows.push_back(std::move(row));
  }
  keep_top_queues(rows, count);
  for (Json& row : rows) {
    if (row.contains("ready")) continue;
    // The origin of a dead letter may have been deleted.
    add_figures(row, client.try_get(path("queues", text_at(row, "vhost"), text_at(row, "queue")),
                                    {{"columns", columns}}));
  }
  return rows;
}

/// Appends printable text in lines of at most `width` columns, of which the later are indented. A
/// command and what follows it count as one word.
void add_wrapped(std::vector<std::string>& lines, std::string_view text, size_t width) {
  lines.emplace_back();
  while (!text.empty()) {
    const size_t end = text.find(' ', 1);
    const std::string_view word = tarry::command_start(text) < end ? text : text.substr(0, end);
    if (!lines.back().empty() && display_width(lines.back()) + display_width(word) > width)
      lines.emplace_back("   ");
    lines.back() += word;
    text.remove_prefix(word.size());
  }
}

/// Returns what is wrong in about half of `height` lines, and then the table of queues.
std::vector<std::string> top_lines(const Json& look, std::optional<size_t> width, size_t height) {
  const Json& items = look.at("attention");
  const Json& queues = look.at("queues");
  const auto names_vhost = [](const Json& row) {
    return row.at("vhost").is_string() && row.at("vhost") != "/";
  };
  std::vector<std::string> lines;
  size_t shown = 0;
  for (; shown < items.size() && lines.size() + 1 < height / 2; ++shown) {
    const Json& item = items[shown];
    std::string place = text_at(item, "queue");
    if (names_vhost(item)) tarry::add_listed(place, text_at(item, "vhost"), " in ");
    if (item.contains("cluster"))
      place.insert(0, text_at(item, "cluster") + (place.empty() ? "" : ": "));
    std::string text = (item.at("level") == "action" ? "! " : "- ") + place +
                       (place.empty() ? "" : ": ") +
                       (item.value("muted", false) ? "(muted) " : "") + text_at(item, "text");
    if (item.at("cause").is_string()) {
      // This text ends in a command, which nothing may follow on its line.
      if (item.at("kind") == "dropped") {
        add_wrapped(lines, printable(text), width.value_or(SIZE_MAX));
        text = "   ";
      }
      text += " Top cause: " + text_at(item, "cause");
    }
    add_wrapped(lines, printable(text), width.value_or(SIZE_MAX));
  }
  if (const uint64_t more = items.size() - shown + number_at(look, "more"); more > 0)
    lines.push_back("  and " + std::to_string(more) + " more");
  if (lines.empty()) lines.emplace_back("Nothing needs attention.");
  lines.emplace_back();
  std::vector<std::string> columns{"queue", "ready", "unacked", "waiting",
                                   "dead",  "in/s",  "ack/s",   "cause"};
  if (width.value_or(SIZE_MAX) >= 110) {
    columns.insert(columns.end() - 1, "retry/s");
    columns.insert(columns.begin() + 1, "consumers");
  }
  // A script may count the columns, so only a terminal gets these.
  for (const auto& [column, before] : {std::pair{"held_back", "dead"}, std::pair{"planned", "dead"},
                                       std::pair{"dropped", "in/s"}}) {
    const auto has_some = [key = column](const Json& row) { return number_at(row, key) > 0; };
    if (output_columns() && std::any_of(queues.begin(), queues.end(), has_some))
      columns.insert(std::ranges::find(columns, before), column);
  }
  if (std::any_of(queues.begin(), queues.end(), names_vhost))
    columns.insert(columns.begin(), "vhost");
  if (look.contains("clusters")) columns.insert(columns.begin(), "cluster");
  std::ranges::move(table_lines(queues, columns, true, width), std::back_inserter(lines));
  return lines;
}

Json top_of_one(Session& session, const VhostFilter& vhosts, size_t count) {
  Json attention = session.client().get(path_in(vhosts, "attention"));
  return Json{{"attention", std::move(attention["items"])},
              {"more", attention["more"]},
              {"queues", top_queues(session.client(), vhosts, count)}};
}

Json top_of_several(Clusters& clusters, const VhostFilter& vhosts, size_t count) {
  constexpr std::string_view kProgram = "tarrymqctl ";
  // The clusters take turns, so that one with many concerns does not push the others off a screen.
  std::multimap<std::pair<bool, size_t>, Json> concerns;
  Json::array_t queues, names;
  uint64_t more = 0;
  clusters.each([&](Session& one) {
    Json look = top_of_one(one, vhosts, count);
    for (const char* part : {"attention", "queues"}) mark_rows(one, look[part]);
    for (size_t rank = 0; Json & item : look["attention"]) {
      std::string text = text_at(item, "text");
      if (const size_t at = text.find(kProgram); at != std::string::npos)
        item["text"] = text.replace(at, kProgram.size(), command_for(one) + " ");
      concerns.emplace(std::pair(item.at("level") != "action", rank++), item);
    }
    queues.insert(queues.end(), look["queues"].begin(), look["queues"].end());
    more += number_at(look, "more");
    names.emplace_back(one.cluster);
  });
  keep_top_queues(queues, count);
  Json items = clusters.failures();
  if (names.empty() && items.empty()) clusters.finish();  // None has the vhost.
  for (auto& concern : concerns) items.push_back(std::move(concern.second));
  return Json{{"attention", items}, {"more", more}, {"queues", queues}, {"clusters", names}};
}

void top(Session& session, const VhostFilter& vhosts, const TopOptions& o) {
  constexpr int kLivePatienceS = 3;
  const bool is_live = !o.once && output_columns() && session.format() == Format::table;
  Clusters clusters(session, vhosts);
  const auto look = [&](size_t count) {
    if (!clusters.are_several()) return top_of_one(session, vhosts, count);
    is_live ? clusters.identify(kLivePatienceS) : clusters.identify();
    return top_of_several(clusters, vhosts, count);
  };
  Json seen = look(o.count);
  if (session.format() == Format::json) {
    print_object(seen, Format::json);
  } else if (!is_live) {
    for (const std::string& line :
         top_lines(seen, session.no_truncate ? std::nullopt : output_columns(), SIZE_MAX))
      std::cout << line << "\n";
  } else {
    const FullScreen screen;
    for (std::string trouble;;) {
      std::vector<std::string> lines{
          (clusters.are_several() ? counted(seen.at("clusters").size(), "cluster")
                                  : printable(session.target.host)) +
              " at " + tarry::instant_text(now_ms()) + ", q quits",
          ""};
      if (trouble.empty())
        std::ranges::move(top_lines(seen, output_columns(), output_rows()),
                          std::back_inserter(lines));
      else
        add_wrapped(lines, "! " + printable(trouble), output_columns().value_or(SIZE_MAX));
      screen.show(lines);
      if (!screen.wait(o.interval_ms)) break;
      trouble = try_look([&] { seen = look(std::min(o.count, output_rows())); });
    }
  }
  clusters.finish();
}

// -- tail

struct TailOptions {
  std::string queue;
  Json filter = Json::object();
};

/// Prints each failure of a queue once. All its times come from the broker's clock.
class Tail {
 public:
  Tail(Session& session, const std::string& vhost, const TailOptions& options)
      : session_(session),
        vhost_{vhost},
        options_(options),
        floor_ms_(latest_failure()),
        since_ms_(floor_ms_) {}

  void look() {
    const LiveClock::time_point start = LiveClock::now();
    const uint64_t latest_ms = latest_failure();
    if (latest_ms > floor_ms_) print_new_failures();
    // A failure shows a moment after its time, for example while it moves to a dead-letter queue.
    // So the floor follows late.
    if (latest_ms > floor_ms_) latest_.emplace_back(LiveClock::now(), latest_ms);
    for (; !latest_.empty() && latest_.front().first + kSettling <= start; latest_.pop_front())
      floor_ms_ = std::max(floor_ms_, latest_.front().second);
    for (; printed_.size() > kRememberedMax; printed_.erase(printed_.begin()))
      since_ms_ = std::max(since_ms_, printed_.begin()->first.first);
  }

 private:
  static constexpr std::chrono::seconds kSettling{1};
  static constexpr uint64_t kMessagesMax = 5000;  // in one look
  static constexpr size_t kRememberedMax = 100'000;
  /// The time and a hash. A message's id changes with each attempt, so equal failures of equal
  /// messages share a key and are counted.
  using Key = std::pair<uint64_t, size_t>;

  static Key key_of(const Json& message, const Json& failure) {
    const Json same{failure.value("event", "failed"), failure.at("attempt"),
                    at_path(message, "properties.message_id"), message.at("payload")};
    return {number_at(failure, "time"), std::hash<Json>()(same)};
  }

  /// This is cheap for the broker, unlike a list of messages.
  uint64_t latest_failure() {
    uint64_t ms = 0;
    for (const char* place : {"queue", "stored_in"}) {
      const Json answer =
          session_.client().get(path_in(vhost_, "failures"), {{place, options_.queue}});
      for (const Json& row : answer.at("causes"))
        ms = std::max({ms, number_at(row, "last_seen"), number_at(row, "last_dead_at")});
    }
    return ms;
  }

  /// The history also has the attempts that came and went between two looks.
  void add_failures_of(const Json& message, std::map<Key, std::vector<Json>>& out) {
    Json attempts = at_path(message, "attempts");
    const bool is_dead = message.at("state") == "dead" || message.at("state") == "dropped";
    if (is_dead || attempts.empty()) {
      Json last = attempts.empty() ? Json::object() : attempts.back();
      if (!attempts.empty()) {
        printed_[key_of(message, last)] =
            SIZE_MAX;  // The death stands for it, also after a redrive.
        attempts.erase(attempts.size() - 1);
      }
      last.update({{"time", message.at("failed_at")},
                   {"attempt", message.at("attempt")},
                   {"error", error_line(message)},
                   {"event", is_dead ? state_text(message) : "failed"}});
      attempts.push_back(std::move(last));
    }
    for (Json& failure : attempts) {
      if (number_at(failure, "time") <= since_ms_) continue;
      failure.emplace("event", "failed");
      failure["message_id"] = at_path(message, "properties.message_id");
      failure["task"] = at_path(message, "task");
      for (const char* field : {"id", "queue", "payload"}) failure[field] = message.at(field);
      const Key key = key_of(message, failure);
      out[key].push_back(std::move(failure));
    }
  }

  void print_new_failures() {
    std::map<Key, std::vector<Json>> failures;
    for (const std::string place : {"queue", "stored_in"}) {
      Json filter = options_.filter;
      filter.update({{place, options_.queue}, {"failed_after", floor_ms_}});
      if (place == "stored_in")
        filter["state"] = "dead";
      else
        filter["state"] = {"waiting", "dead", "dropped"};
      const uint64_t matched =
          for_each_page(session_, vhost_, filter, kMessagesMax, 200, [&](Json& messages) {
            for (const Json& message : messages) {
              if (place == "queue" || message.at("queue") != options_.queue)
                add_failures_of(message, failures);
            }
          });
      if (matched > kMessagesMax) {
        std::cerr << "tarrymqctl: cannot keep up, and left out up to " << matched - kMessagesMax
                  << " messages; narrow the filter, or see list_failures\n";
      }
    }
    for (const auto& [key, equal] : failures) {
      for (size_t& done = printed_[key]; done < equal.size(); ++done) print(equal[done]);
    }
    std::cout.flush();
  }

  void print(const Json& failure) const {
    if (session_.format() == Format::json) {
      std::cout << json_line(failure) << "\n";
      return;
    }
    const std::string error = cell(at_path(failure, "error"));
    const std::string name =
        cell(failure.at(failure.at("task").is_string() && output_columns() ? "task"
                        : failure.at("message_id").is_null()               ? "payload"
                                                                           : "message_id"));
    std::cout << tarry::instant_text(failure.at("time")).substr(output_columns() ? 11 : 0) << "  "
              << cell(failure.at("id")) << "  "
              << (failure.at("queue") == options_.queue ? "" : cell(failure.at("queue")) + "  ")
              << cut_to_width(name, 40) << "  attempt " << cell(failure.at("attempt")) << " "
              << cell(failure.at("event")) << (error.empty() ? "" : ": " + error) << "\n";
  }

  Session& session_;
  const VhostFilter vhost_;
  const TailOptions& options_;
  uint64_t floor_ms_;         // Messages that last failed up to this time have been seen.
  uint64_t since_ms_;  // `printed_` has all that was printed of the failures after this time.
  std::deque<std::pair<LiveClock::time_point, uint64_t>> latest_;
  std::map<Key, size_t> printed_;
};

void tail(Session& session, const std::string& vhost, const TailOptions& o) {
  constexpr LiveClock::duration kPause = std::chrono::milliseconds(250);
  (void)session.client().get(path("queues", vhost, o.queue), {{"columns", "name"}});
  // This checks the filter, and that the user may read the queue.
  Json trial = o.filter;
  trial.update({{"queue", o.queue}, {"limit", 0}});
  (void)session.client().get(path("messages", vhost), query_of(trial));
  Tail follower(session, vhost, o);
  session.say("following the failures of queue '" + o.queue + "'; Ctrl-C ends");
  for (std::string before;;) {
    const LiveClock::time_point start = LiveClock::now();
    const std::string trouble = try_look([&] { follower.look(); });
    if (!std::cout) throw Failure{kExitRefused, "cannot write the output"};
    if (trouble.empty() != before.empty())
      session.say("tarrymqctl: " +
                  (trouble.empty() ? "the broker answers again" : trouble + " Still trying."));
    before = trouble;
    // A slow look is followed by a long pause, so that the broker has time for its clients.
    std::this_thread::sleep_for(std::clamp(LiveClock::now() - start, kPause, 20 * kPause));
  }
}

}  // namespace

void add_live_commands(CommandTree& app, Session& session) {
  const Commands<TopOptions> tops{app, session, kFailureGroup};
  const auto& t = tops.options;
  CLI::App* view = tops.add(
      "top", "Shows what is wrong, and the failing and busiest queues; refreshes on a terminal",
      top);
  if (view) {
    add_example(*view, "  tarrymqctl top --uri http://ops@mq1:15672,http://ops@mq2:15673");
    view->add_flag("--once", t->once, "Print once, as it does into a pipe or a file");
    add_defaulted(*view, "-n,--count", t->count, "Maximum number of queues")
        ->check(CLI::Range(1, 1000));
    view->add_option("--interval", t->interval_ms,
                     "Time between refreshes, such as 5s (default 2s)")
        ->transform(duration_in(1, 200, 3'600'000).description(""));
  }

  const Commands<TailOptions> commands{app, session, kFailureGroup};
  const auto& o = commands.options;
  CLI::App* follow = commands.add(
      "tail", "Prints the new failures and dead letters of a queue, without delivering any message",
      tail);
  if (follow) {
    add_required(*follow, "queue", o->queue, "A work queue, or a dead-letter queue")
        ->check(not_empty());
    add_filter_options(
        *follow, o->filter,
        {"queue", "stored_in", "state", "age_min", "age_max", "failed_before", "failed_after"});
    follow->footer(
        "It looks at waiting, dead and dropped messages up to four times a second, and cannot see\n"
        "new messages. It shows a failure late if the message is redelivered before the next "
        "look,\n"
        "and never if the message then succeeds, is deleted or leaves its dead-letter queue.\n\n" +
        follow->get_footer());
  }
}

}  // namespace ctl
