// Commands that read failures: their causes, lists, the search, one message, and exports.
#include <algorithm>
#include <array>
#include <cstdio>
#include <iostream>
#include <map>
#include <sstream>

#include "ctl/failures/clusters.h"
#include "ctl/failures/selection.h"
#include "ctl/terminal.h"
#include "tarrymq/io/privacy.h"

namespace ctl {
namespace {

constexpr uint64_t kMessagesOnTerminal = 50, kHeldRowsMax = 500;
constexpr std::array kFailedStates{"waiting", "dead", "dropped"};

struct ReadOptions {
  Json filter = Json::object();
  std::optional<uint64_t> limit;
  std::string word, format = "jsonl";
};

/// Adds the cluster and the vhost if the rows can come from several.
void add_place_columns(Session& session, const VhostFilter& vhosts,
                       std::vector<std::string>& columns) {
  const bool several = !session.several.empty();
  if (several) columns.insert(std::ranges::find(columns, "queue"), "cluster");
  if (!vhosts.name &&
      (several || session.client().try_get("/api/vhosts", {{"columns", "name"}}).size() > 1))
    columns.insert(std::ranges::find(columns, "queue"), "vhost");
}

/// Prints a table whose last column is an error. Where a terminal has too little room for that, it
/// gets a line of its own.
void print_with_errors(const Session& session, const Json& rows,
                       const std::vector<std::string>& columns, bool head) {
  constexpr size_t kErrorColumnsMin = 50;
  const std::optional<size_t> width = session.no_truncate ? std::nullopt : output_columns();
  const std::vector<std::string> others(columns.begin(), columns.end() - 1);
  const auto is_long = [&](const std::string& line) {
    return display_width(line) + kErrorColumnsMin > *width;
  };
  const auto lines = width ? table_lines(rows, others, head, width) : std::vector<std::string>();
  if (std::ranges::none_of(lines, is_long))
    return print_rows(rows, columns, Format::table, head, width);
  auto line = lines.begin();
  if (head) std::cout << *line++ << "\n";
  for (const Json& row : rows) {
    const std::string error = cell(row.at(columns.back()));
    std::cout << *line++ << "\n"
              << (error.empty() ? "" : cut_to_width("  " + error, *width) + "\n");
  }
}

void sort_causes(Json::array_t& rows) {
  std::ranges::stable_sort(rows, std::greater(), [](const Json& row) {
    return number_at(row, "waiting") + number_at(row, "dead") + number_at(row, "dropped");
  });
}

/// The broker keeps counts for each queue. Any other filter needs a walk through the matches. It
/// adds the waiting messages that were snoozed to `snoozed`.
Json count_causes(Session& session, const VhostFilter& vhosts, Json filter, uint64_t& snoozed) {
  if (names_only_queues(filter)) {
    const Json counted = session.client().get(path_in(vhosts, "failures"), query_of(filter));
    say_problems(session, counted);
    snoozed += number_at(counted, "snoozed_waiting");
    return counted.at("causes");
  }
  if (!filter.contains("state")) filter["state"] = kFailedStates;
  std::map<Json, Json> found;
  for_each_page(session, vhosts, filter, 0, 0, [&](Json& messages) {
    for (Json& message : messages) {
      if (std::ranges::count(kFailedStates, text_at(message, "state")) == 0) continue;
      const bool is_snoozed = at_path(message, "snoozed") == true || message["cause"].is_null();
      snoozed += is_snoozed ? 1 : 0;
      if (message["cause"].is_null()) continue;
      const Json key{{"id", message["cause_id"]},
                     {"cause", message["cause"]},
                     {"vhost", message["vhost"]},
                     {"queue", message["queue"]}};
      Json& row = found.try_emplace(key, key).first->second;
      for (const char* state : kFailedStates)
        row[state] = number_at(row, state) + (message["state"] == state ? 1 : 0);
      row["failed_waiting"] =
          number_at(row, "failed_waiting") + (message["state"] == "waiting" && !is_snoozed ? 1 : 0);
      const Json& time = message["failed_at"];
      if (row["first_seen"].is_null() || time < row["first_seen"]) row["first_seen"] = time;
      if (row["last_seen"] < time) row["last_seen"] = time;
    }
  });
  Json::array_t rows;
  for (auto& entry : found) rows.push_back(std::move(entry.second));
  sort_causes(rows);
  return rows;
}

void say_due(const Session& session, uint64_t due) {
  if (due == 0) return;
  session.say("an open breaker holds back " + counted(due, "failed message") +
              " whose delay is over; list_messages --state ready shows them");
}

void print_causes(Session& session, const VhostFilter& vhosts, const ReadOptions& o, Json rows) {
  uint64_t dropped = 0, due = 0, only_elsewhere = 0;
  for (Json& row : rows) {
    only_elsewhere += number_at(row, "failed_waiting") + number_at(row, "dead") == 0 ? 1U : 0U;
    dropped += number_at(row, "dropped");
    row.update({{"waiting", number_at(row, "failed_waiting")},
                {"held_back", number_at(row, "failed_due")}});
    due += number_at(row, "failed_due");
    for (const char* key : {"first_seen", "last_seen"}) row[key] = time_text(row[key]);
  }
  std::vector<std::string> columns{"id",         "queue",     "waiting", "dead",
                                   "first_seen", "last_seen", "cause"};
  add_place_columns(session, vhosts, columns);
  // A script may count the columns, so it gets this one only if it asks.
  const bool shows_dropped = names_state(o.filter, "dropped") || (dropped > 0 && output_columns());
  if (shows_dropped) columns.insert(std::ranges::find(columns, "first_seen"), "dropped");
  if (due > 0 && output_columns()) columns.insert(std::ranges::find(columns, "dead"), "held_back");
  print_with_errors(session, rows, columns, !session.quiet);
  say_due(session, due);
  if (dropped > 0 && !shows_dropped)
    session.say("the trash has " + counted(dropped, "message") +
                " with these causes, which --state dropped counts");
  if (only_elsewhere > 0 && !output_columns() && !shows_dropped)
    session.say(counted(only_elsewhere, "cause") +
                " with 0 waiting and 0 dead: all such messages are due or in the trash");
}

void list_failures(Session& session, const VhostFilter& vhosts, const ReadOptions& o) {
  Clusters clusters(session, vhosts);
  clusters.identify();
  Json::array_t rows;
  std::vector<const Session*> sources;
  uint64_t snoozed = 0;
  clusters.each([&](Session& one) {
    Json causes = count_causes(one, vhosts, list_filter(o.filter), snoozed);
    mark_rows(one, causes);
    rows.insert(rows.end(), causes.begin(), causes.end());
    if (!causes.empty()) sources.push_back(&one);
  });
  if (clusters.are_several()) sort_causes(rows);
  if (session.format() == Format::json) {
    print_object(rows, Format::json);
    return clusters.finish();
  }
  std::erase_if(rows, [](const Json& row) { return failed_in_cause(row) == 0; });
  uint64_t waiting = snoozed;
  for (const Json& row : rows) waiting += number_at(row, "failed_waiting");
  if (rows.empty()) {
    clusters.each([&](Session& one) {
      one.say(o.filter.empty() ? "no failed messages" : "no failed message matches the filter");
      name_unknown_queues(one, vhosts, o.filter);
      if (o.filter.contains("state"))
        point_to_trash(one, vhosts, list_filter(o.filter));
      else
        one.say("a job whose delay is over is ready again; list_messages --state ready shows it");
    });
  } else {
    print_causes(session, vhosts, o, std::move(rows));
    for (const Session* one : sources) say_address(*one);
  }
  if (snoozed > 0)
    session.say("this leaves out " + counted(snoozed, "snoozed job") + " of the " +
                counted(waiting, "waiting message") + ", because a snooze is no failure");
  clusters.finish();
}

/// Says what else the filter would match in other states. It does not count the ready messages,
/// because a search would have to read the whole backlog.
void name_hidden_states(Session& session, const VhostFilter& vhosts, const Json& filter,
                        bool is_empty) {
  if (session.quiet || session.format() == Format::json || names_state(filter, "any")) return;
  const bool by_default = !filter.contains("state");
  if (by_default || is_empty) {
    point_to_planned(session, vhosts, filter);
    point_to_trash(session, vhosts, filter);
  }
  Json places = filter;
  places.erase("state");
  if ((by_default || names_state(filter, "waiting")) && !names_state(filter, "ready") &&
      names_only_queues(places)) {
    const Json counts = session.client().try_get(path_in(vhosts, "failures"), query_of(places));
    say_due(session, number_at(counts, "failed_due"));
  }
  if (by_default && is_empty)
    session.say("ready and unacked messages were not searched; --state any includes them");
}

/// Prints the matches page by page, so that any number of them fits in memory.
void print_messages(Session& session, const VhostFilter& vhosts, const ReadOptions& o,
                    std::vector<std::string> columns) {
  const bool as_json = session.format() == Format::json;
  const uint64_t limit = o.limit.value_or(output_columns() && !as_json ? kMessagesOnTerminal : 0);
  if (!as_json) add_place_columns(session, vhosts, columns);
  if (names_state(o.filter, "planned")) columns.insert(columns.end() - 1, "due");
  if (names_state(o.filter, "unacked")) columns.insert(columns.end() - 1, {"delivered", "holder"});
  uint64_t shown = 0;
  const auto print_json = [&](Json& messages) {
    for (const Json& message : messages)
      std::cout << (shown++ == 0 ? "[\n" : ",\n") << json_line(message);
  };
  const auto print_table = [&](Json& messages) {
    for (Json& message : messages) {
      const std::string error = error_line(message);
      const bool is_snoozed = at_path(message, "snoozed") == true;
      message["error"] = !is_snoozed ? error : error.empty() ? "snoozed" : "snoozed: " + error;
      message["failed"] = time_text(message["failed_at"]);
      message["delivered"] = time_text(message["delivered_at"]);
      message["holder"] = at_path(message, "holder.name");
      message["due"] = time_text(message["due_at"]);
      message["message_id"] = at_path(message, "properties.message_id");
      if (message["stored_in"] == message["queue"]) message["stored_in"] = nullptr;
      if (at_path(message, "halted") == true) message["state"] = "halted";
    }
    if (shown == 0) add_task_column(messages, columns);
    print_with_errors(session, messages, columns,
                      !session.quiet && shown == 0 && !messages.empty());
    shown += messages.size();
  };
  Json held = Json::array();  // The few rows of several clusters are aligned as one table.
  const auto print_held = [&] {
    as_json ? print_json(held) : print_table(held);
    held.clear();
  };
  std::map<const Session*, uint64_t> listed, matched;
  std::map<const Session*, Json> filters;
  Clusters clusters(session, vhosts);
  clusters.identify();
  clusters.each([&](Session& one) {
    const Json& filter = filters[&one] = list_filter(o.filter);
    matched[&one] =
        for_each_page(one, vhosts, filter, limit, as_json ? 1024 : 200, [&](Json& messages) {
          mark_messages(one, messages);
          listed[&one] += messages.size();
          for (Json& message : messages) held.push_back(std::move(message));
          if (!clusters.are_several() || held.size() >= kHeldRowsMax) print_held();
        });
  });
  print_held();
  if (as_json) {
    std::cout << (shown == 0 ? "[]\n" : "\n]\n");
    return clusters.finish();
  }
  std::cout.flush();
  clusters.each([&](Session& one) {
    if (shown == 0) {
      one.say("no message matches");
      name_unknown_queues(one, vhosts, o.filter);
    }
    if (listed[&one] == limit && limit != 0 && matched[&one] > limit) {
      one.say("these are " + std::to_string(limit) + " of " + std::to_string(matched[&one]) +
              " matches; narrow the filter, or list all with --count 0");
    }
    name_hidden_states(one, vhosts, filters[&one], shown == 0);
    if (listed[&one] > 0) say_address(one);
  });
  clusters.finish();
}

/// Keeps the lines of a stack trace or a body, indented so that none can pass for a field.
void print_indented(const std::string& heading, const std::string& text) {
  std::cout << "\n" << heading << ":\n";
  std::istringstream lines(text);
  for (std::string line; std::getline(lines, line);) {
    if (line.ends_with('\r')) line.pop_back();
    const size_t tabs = std::min(line.find_first_not_of('\t'), line.size());
    std::cout << std::string(2 + 4 * tabs, ' ') << printable(line.substr(tabs)) << "\n";
  }
}

void show_message(Session& session, const VhostFilter& vhosts, const ReadOptions& o) {
  constexpr uint32_t kBodyBytes = 65'536;
  Json message;
  for_each_page(session, vhosts, {{"id", plain_ids(session, o.word)}, {"state", "any"}}, 1,
                kBodyBytes, [&](Json& found) { message = found.empty() ? Json() : found.front(); });
  if (message.is_null()) throw no_such_message(o.word, "delayed_show QUEUE " + o.word);
  if (session.format() == Format::json) return print_object(message, Format::json);
  message["state"] = state_text(message) +
                     (at_path(message, "last_attempt") == true ? ", with one attempt left" : "");
  spell_out_times(message);
  for (const char* key :
       {"id", "task", "vhost", "queue", "state", "stored_in", "cause", "cause_id", "attempt",
        "published_at", "failed_at", "due_at", "delivered_at", "exchange", "routing_key"}) {
    if (!message[key].is_null()) std::cout << key << ": " << cell(message[key]) << "\n";
  }
  if (message["holder"].is_object()) print_object({{"holder", message["holder"]}}, Format::table);
  if (at_path(message, "properties.headers").is_object()) {
    // The history and the error follow, and x-death tells all about the deaths.
    std::erase_if(message["properties"]["headers"].get_ref<Json::object_t&>(),
                  [](const auto& header) {
                    const std::string& name = header.first;
                    return name == "x-last-error" || name == "x-tarry-attempts" ||
                           name.starts_with("x-first-death-") || name.starts_with("x-last-death-");
                  });
  }
  print_object({{"properties", message["properties"]}}, Format::table);
  if (Json& attempts = message["attempts"]; !attempts.empty()) {
    for (Json& attempt : attempts) attempt["failed_at"] = attempt["time"], spell_out_times(attempt);
    std::cout << "\n";
    print_rows(attempts, {"attempt", "failed_at", "kind", "consumer", "error"}, Format::table,
               true);
  }
  if (!message["last_error"].is_null()) print_indented("last error", message["last_error"]);
  const uint64_t bytes = number_at(message, "payload_bytes");
  print_indented("payload (" + counted(bytes, "byte") +
                     (message["payload_encoding"] == "base64" ? ", in base64" : "") +
                     (bytes > kBodyBytes ? "; export_messages has all of it)" : ")"),
                 text_at(message, "payload"));
}

void export_messages(Session& session, const VhostFilter& vhosts, const ReadOptions& o) {
  const Json filter = list_filter(o.filter);
  Query query = query_of(filter);
  query.emplace_back("format", o.format);
  tarry::keep_output_private();
  // A file gets the exact text of a CSV. JSON can be escaped without changing its value.
  const bool is_json = o.format == "jsonl", escapes = is_json || output_columns();
  LinePrinter printer(is_json);
  int64_t lines = is_json ? 0 : -1;  // The head of a CSV does not count.
  session.client().download(
      with_query(path_in(vhosts, "messages"), query), [&](std::string_view bytes) {
        if (lines <= 0) lines += std::ranges::count(bytes, '\n');
        return escapes ? printer.print(bytes)
                       : std::cout.write(bytes.data(), std::ssize(bytes)).good();
      });
  if (!std::cout.flush()) throw Failure{kExitRefused, "cannot write the output"};
  // Only a list can tell what was not searched, and only its count finds the large bodies.
  Json probe = filter;
  probe.update(
      {{"limit", 0}, {"skip_counts", !filter.contains("body") && !filter.contains("text")}});
  const Json page = session.client().try_get(path_in(vhosts, "messages"), query_of(probe));
  for (const char* key : {"problems", "unsearched"}) {
    for (const Json& sentence : at_path(page, key)) session.warn(cell(sentence));
  }
  if (lines <= 0) name_unknown_queues(session, vhosts, o.filter);
  name_hidden_states(session, vhosts, filter, lines <= 0);
}

}  // namespace

void add_message_commands(CommandTree& app, Session& session) {
  const Commands<ReadOptions> commands{app, session, kFailureGroup};
  const auto& o = commands.options;
  CLI::App* causes = commands.add(
      "list_failures", "Counts waiting retries, dead letters and dropped messages by cause",
      list_failures);
  if (causes) add_example(*causes, "  tarrymqctl list_failures --queue payments");
  CLI::App* list = commands.add(
      "list_messages", "Lists dead letters, newest first, and then waiting retries",
      [](Session& s, const VhostFilter& vhosts, const ReadOptions& options) {
        print_messages(s, vhosts, options,
                       {"id", "queue", "state", "attempt", "failed", "message_id", "error"});
      });
  if (list) {
    add_example(*list, "  tarrymqctl list_messages --queue payments --state dead --error timeout");
  }
  CLI::App* find = commands.add(
      "find", "Searches all stored messages for a text, without delivering any; Ctrl-C cancels",
      [](Session& s, const VhostFilter& vhosts, const ReadOptions& options) {
        ReadOptions search = options;
        search.filter["text"] = options.word;
        search.filter.emplace("state", "any");
        print_messages(s, vhosts, search,
                       {"id", "queue", "state", "stored_in", "attempt", "message_id", "error"});
      });
  if (find) {
    add_required(*find, "text", o->word,
                 "Part of a body, an id, a routing key, a header or an error")
        ->check(not_empty());
    add_filter_options(*find, o->filter, {"text"});
    find->get_option("--state")->description("Repeat it for several; the default is any");
  }
  for (CLI::App* command : without_nulls({list, find})) {
    command
        ->add_option("-n,--count", o->limit,
                     "Maximum number of messages, or 0 for all; by default a terminal gets 50, "
                     "and a script all")
        ->check(not_empty());
  }
  CLI::App* show =
      commands.add("show_message",
                   "Shows a message with its attempts, its whole error and its body", show_message);
  if (show) {
    add_required(*show, "id", o->word, "The id from list_messages, find or tail")
        ->check(not_empty());
  }
  CLI::App* save = commands.add(
      "export_messages",
      "Writes the matching messages to standard output, and leaves them where they are",
      export_messages);
  if (save) {
    add_defaulted(*save, "--format", o->format,
                  "jsonl has whole bodies, and csv is for spreadsheets")
        ->check(one_of({"jsonl", "csv"}));
    add_example(*save, "  tarrymqctl export_messages --state dead --format csv > dead.csv");
  }
  for (CLI::App* command : without_nulls({causes, list, save}))
    add_filter_options(*command, o->filter);
  if (causes) {
    causes->get_option("--state")->description(
        "Repeat it for several; the default is waiting, dead and dropped");
  }
}

}  // namespace ctl
