// Definitions: everything that is declared, as one JSON file.
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <iostream>

#include "ctl/command.h"
#include "ctl/retry_settings.h"
#include "ctl/terminal.h"
#include "tarrymq/broker/definition_words.h"
#include "tarrymq/broker/json_syntax.h"
#include "tarrymq/io/privacy.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"

namespace ctl {
namespace {

using tarry::definition_words::add_field_changes;
using tarry::definition_words::label;

struct DefinitionOptions {
  std::string file;
  bool strict = false, dry_run = false;
};

/// Writes a file that only its owner can read, because definitions contain password hashes. It
/// writes in place, so that the name may be a link, a device or a pipe.
void write_private_file(Session& session, const std::string& name, const std::string& text) {
  const auto failure = [&name](int error) {
    return Failure{kExitUsage, "cannot write " + name + ": " + std::strerror(error)};
  };
  const int fd = ::open(name.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, S_IRUSR | S_IWUSR);
  if (fd < 0) throw failure(errno);
  struct stat file {};
  if (fstat(fd, &file) == 0 && S_ISREG(file.st_mode) && fchmod(fd, S_IRUSR | S_IWUSR) != 0)
    session.say("tarrymqctl: cannot make " + name + " private: " + std::strerror(errno));
  int error = 0;
  for (size_t done = 0; done < text.size() && error == 0;) {
    const ssize_t written = ::write(fd, text.data() + done, text.size() - done);
    if (written < 0)
      error = errno;
    else
      done += static_cast<size_t>(written);
  }
  if (::close(fd) != 0 && error == 0) error = errno;
  if (error != 0) throw failure(error);
}

Json parse_definitions(const std::string& file, const std::string& bytes) {
  const std::string text = tarry::utf8_from_utf16(bytes).value_or(bytes);
  Json definitions = Json::parse(text, nullptr, false);
  if (definitions.is_object()) return definitions;
  const std::string problem =
      definitions.is_discarded() ? tarry::JsonSyntax(text).error() : "expected a JSON object";
  throw Failure{kExitUsage, file + " is not a definitions file: " + problem};
}

/// Calls with a bar that shows how much has gone over the wire.
Answer with_bar(Session& session, const std::string& what, const std::string& method,
                const std::string& at, const std::string& body = "") {
  ProgressBar bar(what);
  session.client().on_progress([&](uint64_t done, uint64_t total) {
    if (total > 1'000'000) bar.show(done, total);
  });
  Answer answer = session.client().call(method, at, body);
  session.client().on_progress({});
  return answer;
}

void export_definitions(Session& session, const VhostFilter& vhosts, const DefinitionOptions& o) {
  const std::string text =
      with_bar(session, "export", "GET", path_in(vhosts, "definitions")).body + "\n";
  if (o.file == "-") {
    tarry::keep_output_private();
    std::cout << printable_json(text);
    return;
  }
  write_private_file(session, o.file, text);
  session.say("definitions" + (vhosts.name ? " of vhost '" + *vhosts.name + "'" : "") +
              " written to " + o.file);
}

/// Says what policies and rules would do to a queue, or returns "".
std::string queue_changes(const Json& queue) {
  const Json &before = queue.at("before"), &after = queue.at("after");
  std::string words;
  const auto sources = [](const Json& state) {
    Json names;
    for (const char* key : {"policy", "operator_policy", "retry_rule"})
      names[key] = at_path(state, key);
    return names;
  };
  add_field_changes(sources(before), sources(after), before.is_null(), "", words);
  if (before.is_null() && words.empty()) return "";
  for (const std::string table : {"settings", "retry", "flow"}) {
    add_field_changes(at_path(before, table), at_path(after, table), before.is_null(),
                      table == "retry" ? "retry " : "", words);
  }
  return words;
}

std::string holdings_text(const Json& holds) {
  Json words = Json::array();
  for (const auto& [key, what] : {std::pair{"ready", "ready"},
                                  {"unacknowledged", "unacknowledged"},
                                  {"waiting", "waiting for a retry"},
                                  {"planned", "planned"},
                                  {"dead_lettering", "being dead-lettered"},
                                  {"trash", "in its trash"}}) {
    if (const uint64_t count = number_at(holds, key); count > 0)
      words.push_back(std::to_string(count) + " " + what);
  }
  return words.empty() ? "it is empty now" : "it holds " + joined(words, ", ");
}

void print_dry_run(const Json& answer) {
  const auto print = [](const std::string& line) { std::cout << printable(line) << "\n"; };
  for (const Json& change : answer.at("changes"))
    print("would " + tarry::definition_words::change(change));
  for (const Json& queue : answer.at("queues")) {
    if (const std::string words = queue_changes(queue); !words.empty())
      print(label(queue) + " would get " + words);
  }
  for (const Json& line : answer.at("skipped")) print("skipped or changed: " + cell(line));
  for (const Json& queue : answer.at("queues")) {
    if (queue.at("risks").empty()) continue;
    print(label(queue) + " can lose messages: " + joined(queue.at("risks"), ", ") + "; " +
          holdings_text(queue.at("holds")));
  }
  for (const Json& line : at_path(answer, "departures")) print(cell(line));
}

void check_import(Session& session, const VhostFilter& vhost, const std::string& text,
                  bool strict) {
  const std::string at = with_owner(session, path_in(vhost, "definitions-dry-run"));
  const Json answer = session.client().call("POST", at, text).json();
  const auto count = [&answer](const char* list, const auto& holds) {
    const Json& all = answer.at(list);
    return static_cast<uint64_t>(std::count_if(all.begin(), all.end(), holds));
  };
  const uint64_t created =
      count("changes", [](const Json& one) { return one["before"].is_null(); });
  const uint64_t at_risk = count("queues", [](const Json& one) { return !one["risks"].empty(); });
  const size_t skipped = answer.at("skipped").size();
  const std::string summary = "nothing was imported; the import would create " +
                              counted(created, "object") + " and change " +
                              std::to_string(answer.at("changes").size() - created) + ", with " +
                              std::to_string(skipped) + " skipped or changed and " +
                              counted(at_risk, "queue") + " that can lose messages";
  const bool as_json = session.format() == Format::json;
  if (as_json)
    print_object(answer, Format::json);
  else
    print_dry_run(answer);
  std::cout.flush();
  if (strict && skipped + at_risk > 0) throw Failure{kExitRefused, summary};
  if (!as_json) session.say(summary);
}

/// A dry run costs as much as the import, so a script gets one only if messages might leave.
void confirm_import(Session& session, const std::string& at, const std::string& text,
                    const Json& definitions, const std::string& plan) {
  const bool has_rules = std::ranges::any_of(
      std::array{"policies", "operator_policies", "retry_rules", "parameters"},
      [&](const char* section) { return !at_path(definitions, section).empty(); });
  const bool is_read = session.asks() || (has_rules && session.announces());
  Json trial = is_read && !plan.empty() ? session.dry_run("POST", at, text) : Json();
  if (trial.is_null()) return session.confirm([&] { return plan; });
  trial["summary"] = "This will " + plan + ".";
  session.confirm_dry_run(trial, session.asks()                     ? trial["warnings"]
                                 : number_at(trial, "messages") > 0 ? trial["risks"]
                                                                    : Json());
}

void import_definitions(Session& session, const VhostFilter& vhosts, const DefinitionOptions& o) {
  const std::string text = read_file(o.file);
  const Json definitions = parse_definitions(o.file, text);
  if (o.dry_run) return check_import(session, vhosts, text, o.strict);
  const std::string at = with_owner(session, path_in(vhosts, "definitions"));
  confirm_import(session, at, text, definitions, import_plan(definitions, vhosts.name));
  const Json answer = with_bar(session, "import", "POST", at, text).json();
  say_removed_messages(session);
  const Json skipped = answer.is_object() ? answer.value("skipped", Json::array()) : Json::array();
  const std::string summary = skipped.empty()
                                  ? "imported all definitions"
                                  : "imported the definitions, except as listed above (" +
                                        std::to_string(skipped.size()) + " skipped or changed)";
  const bool as_json = session.format() == Format::json;
  if (as_json) {
    print_object(Json{{"skipped", skipped}}, Format::json);
  } else {
    for (const Json& line : skipped) std::cout << "skipped or changed: " << cell(line) << "\n";
  }
  if (o.strict && !skipped.empty()) throw Failure{kExitRefused, summary};
  if (!as_json) session.say(summary);
}

}  // namespace

std::string import_plan(const Json& definitions, const std::optional<std::string>& vhost) {
  std::string sections;
  size_t total = 0;
  for (const auto& [section, entries] : definitions.items()) {
    if (!entries.is_array() || entries.empty()) continue;
    total += entries.size();
    tarry::add_listed(sections, section + ": " + std::to_string(entries.size()));
  }
  if (total == 0) return "";
  return "import " + counted(total, "definition") + " (" + sections + ")" +
         (vhost ? " into vhost '" + *vhost + "'" : "");
}

void add_definition_commands(CommandTree& app, Session& session) {
  const Commands<DefinitionOptions> commands{app, session, "Definitions"};
  const auto& o = commands.options;
  CLI::App* out = commands.add(
      "export_definitions",
      "Writes users, vhosts, queues, policies, retry rules and all other definitions to a file",
      export_definitions);
  if (out) {
    add_required(*out, "file", o->file,
                 "File to write, which gets mode 0600, or - for standard output");
  }
  CLI::App* in = commands.add(
      "import_definitions",
      "Imports a TarryMQ, RabbitMQ or LavinMQ definitions file; it replaces existing users, "
      "permissions, policies and retry rules, but not queues or exchanges",
      import_definitions);
  if (in) {
    add_required(*in, "file", o->file, "File to read, or - for standard input");
    add_owner_option(*in, session);
    in->add_flag("--dry-run", o->dry_run,
                 "Show what would be created and changed, and which queues can lose messages, and "
                 "import nothing");
    in->add_flag(
        "--strict", o->strict,
        "Exit with status 1 if anything was skipped or changed; the rest is still imported. "
        "With --dry-run, also if a queue can lose messages");
  }
}

}  // namespace ctl
