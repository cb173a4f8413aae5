#include "ctl/command.h"

#include <algorithm>
#include <cstring>
#include <fstream>
#include <iostream>
#include <iterator>
#include <sstream>

#include "ctl/spelling.h"
#include "ctl/terminal.h"
#include "tarrymq/broker/json_syntax.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

constexpr std::string_view kUtf8Mark = "\xEF\xBB\xBF";

std::optional<std::string> given_vhost(const CLI::App& app) {
  const std::vector<std::string>& values = app.get_option("--vhost")->results();
  if (values.empty()) return std::nullopt;
  return values.back();
}

/// Returns --vhost after checking that it exists, so that a misspelt name never looks like an empty
/// vhost. With several addresses, Clusters checks it.
std::optional<std::string> existing_vhost(const CLI::App& app, Session& session) {
  std::optional<std::string> vhost = given_vhost(app);
  if (vhost && session.several.empty() && !has_vhost(session.client(), *vhost))
    throw Failure{kExitNotFound, "no vhost '" + *vhost + "'" + session.client().under_path()};
  return vhost;
}

CLI::App* add_subcommand(CommandTree& app, const std::string& group, const std::string& name,
                         const std::string& help, const std::string& about_vhost,
                         std::function<void()> run) {
  if (!app.wants(name)) return nullptr;
  const std::string usual(usual_way(name));
  CLI::App* command =
      app.add_subcommand(name, usual.empty() ? help : help + "; the usual way is " + usual);
  command->group(usual.empty() ? group : "Other ways to do the same");
  command->callback(std::move(run));
  command->footer(
      about_vhost +
      "\nSee tarrymqctl help for the global options, such as --uri, --user and --format.");
  return command;
}

std::string refusal(const std::string& value, std::string_view form) {
  return "got '" + value + "', expected " + std::string(form);
}

/// Numeric flags also take spellings such as +5 and 0x10, as CLI11 reads them.
std::string in_decimal(const std::string& value) {
  double number = 0;
  const bool is_odd = value.starts_with('+') || value.starts_with("0x");
  return is_odd && CLI::detail::lexical_cast(value, number) ? std::to_string(number) : value;
}

/// Replaces a duration with a number of the rule's bare unit, or returns what is wrong with it.
std::string to_units(std::string& value, const tarry::DurationRule& rule) {
  const auto ms = tarry::parse_duration_ms(in_decimal(value), rule);
  if (!ms) return refusal(value, tarry::duration_form(rule));
  value = std::to_string((*ms + rule.bare_unit_ms - 1) / rule.bare_unit_ms);
  return "";
}

/// Says which argument is missing and what it takes. A name such as "what" is not enough.
std::string missing_argument(const CLI::Option& option) {
  const std::string type = option.get_type_name();
  const size_t choices = type.find('{');
  std::string takes = option.get_description();
  if (choices != std::string::npos)
    takes = "one of " + type.substr(choices + 1, type.find('}') - choices - 1);
  return "the argument " + option.get_name() + " is required" + (takes.empty() ? "" : ": " + takes);
}

}  // namespace

Client& Session::client() {
  if (!client_) client_ = std::make_unique<Client>(target);
  return *client_;
}

void Session::say(const std::string& line) const {
  if (!quiet) std::cerr << printable(about(line)) << "\n";
}

void Session::warn(const std::string& line) const {
  if (!quiet) std::cerr << "tarrymqctl: warning: " << printable(about(line)) << "\n";
}

void Session::print_list(Json rows, const std::vector<std::string>& columns) const {
  const std::optional<size_t> width = output_columns();
  if (width && format() == Format::table) {
    for (Json& row : rows) spell_out_times(row);
  }
  print_rows(rows, columns, format(), !quiet, no_truncate ? std::nullopt : width);
}

bool Session::asks() const { return !yes && input_is_terminal(); }

// Scripts that read JSON may have merged stderr into stdout.
bool Session::announces() const { return asks() || (!quiet && format() != Format::json); }

void Session::confirm(const std::function<std::string()>& plan) const {
  if (!announces()) return;
  const std::string action = plan();
  if (!action.empty()) announce("This will " + action + ".");
}

Json Session::dry_run(const std::string& method, const std::string& at, const std::string& body) {
  const Answer answer = client().try_call(method, "/api/dry-run" + at.substr(strlen("/api")), body);
  if (answer.status == 404 || answer.status == 405) return {};
  if (answer.status == 200) return answer.json();
  // A script goes on, and the request itself reports what is wrong with it.
  if (asks()) client().fail(method, at, answer);
  return {};
}

void Session::confirm_dry_run(const Json& dry_run, const Json& warnings) {
  if (!announces()) return;
  for (const Json& line : warnings) std::cerr << printable(about(cell(line))) << "\n";
  announce(text_at(dry_run, "summary"));
  if (asks()) client().add_header("Tarry-Confirm: " + text_at(dry_run, "token"));
}

void Session::announce(const std::string& sentence) const {
  const std::string announcement = printable(sentence);
  if (!asks()) return say(announcement);
  std::string answer;
  std::istringstream(ask(announcement + " Continue? [y/N] ")) >> answer;
  answer = tarry::in_lower_case(answer);
  if (answer != "y" && answer != "yes")
    throw Failure{kExitRefused, "cancelled, and nothing was changed; --yes skips the question"};
}

Json VhostFilter::select(Json rows, const char* key) const {
  if (!name) return rows;
  Json selected = Json::array();
  for (Json& row : rows) {
    if (at_path(row, key) == *name) selected.push_back(std::move(row));
  }
  return selected;
}

/// The route of the limits is cheap and open to every user of the HTTP API.
bool has_vhost(Client& client, const std::string& vhost) {
  const std::string limits = path("vhost-limits", vhost);
  const Answer answer = client.try_call("GET", limits);
  if (answer.status == 401) client.fail("GET", limits, answer);
  return answer.status != 404;
}

std::string path_in(const VhostFilter& vhosts, std::string_view route) {
  return vhosts.name ? path(route, *vhosts.name) : path(route);
}

CommandTree::CommandTree(std::optional<std::vector<std::string>> words)
    : App("Manages a TarryMQ broker, or another broker that has RabbitMQ's HTTP API.",
          "tarrymqctl"),
      words_(std::move(words)) {}

bool CommandTree::wants(std::string_view name) const {
  return !words_ || std::ranges::find(*words_, name) != words_->end();
}

void CommandTree::resolve_alias(std::string_view alias, const char* name) {
  if (words_ && wants(alias)) words_->emplace_back(name);
}

std::vector<CLI::App*> without_nulls(std::vector<CLI::App*> commands) {
  std::erase(commands, nullptr);
  return commands;
}

CLI::App* add_command(CommandTree& app, const std::string& group, const std::string& name,
                      const std::string& help, std::function<void()> run) {
  return add_subcommand(
      app, group, name, help, "This command does not take --vhost.",
      [&app, name, work = std::move(run)] {
        if (given_vhost(app)) {
          throw Failure{kExitUsage,
                        name + " cannot be limited to a vhost; run it without -p or --vhost"};
        }
        work();
      });
}

CLI::App* add_command_in_vhost(CommandTree& app, Session& session, const std::string& group,
                               const std::string& name, const std::string& help,
                               std::function<void(const std::string& vhost)> run) {
  return add_subcommand(app, group, name, help,
                        "This command acts on --vhost, which is / by default.",
                        [&app, &session, work = std::move(run)] {
                          work(existing_vhost(app, session).value_or("/"));
                        });
}

CLI::App* add_command_across_vhosts(CommandTree& app, Session& session, const std::string& group,
                                    const std::string& name, const std::string& help,
                                    std::function<void(const VhostFilter& vhosts)> run) {
  return add_subcommand(
      app, group, name, help, "This command covers all vhosts, or only --vhost if you give it.",
      [&app, &session, work = std::move(run)] { work(VhostFilter{existing_vhost(app, session)}); });
}

CLI::App* add_command_naming_vhost(CommandTree& app, const std::string& group,
                                   const std::string& name, const std::string& help,
                                   std::function<void(const std::string& vhost)> run) {
  auto vhost = std::make_shared<std::string>();
  CLI::App* command = add_subcommand(
      app, group, name, help, "If you give --vhost, it must be the same as the name.",
      [&app, name, vhost, work = std::move(run)] {
        const std::string given = given_vhost(app).value_or(*vhost);
        if (given != *vhost) {
          throw Failure{kExitUsage,
                        name + " names vhost '" + *vhost + "', but --vhost is '" + given + "'"};
        }
        work(*vhost);
      });
  if (command) command->add_option("name", *vhost)->required()->check(not_empty());
  return command;
}

CLI::App* add_request(CommandTree& app, Session& session, const char* group, const char* name,
                      const char* help, const std::string& request,
                      const std::vector<RequestArgument>& arguments) {
  if (!app.wants(name)) return nullptr;
  auto values = std::make_shared<std::vector<std::string>>(arguments.size());
  const auto run = [=, &session](const std::string& vhost) {
    const std::string method = request.substr(0, request.find(' '));
    std::string at = path(request.substr(method.size() + 1));
    const auto fill = [&at](const std::string& key, const std::string& value) {
      const size_t place = at.find("{" + key + "}");
      if (place != std::string::npos) at.replace(place, key.size() + 2, encode(value));
      return place != std::string::npos;
    };
    fill("vhost", vhost);
    Json body;
    for (size_t i = 0; const RequestArgument& one : arguments) {
      const std::string& value = (*values)[i++];
      if (!fill(one.name, value)) body[one.name] = one.read ? one.read(value) : Json(value);
    }
    if (body.is_null())
      session.client().call(method, at);
    else
      session.client().send(method, with_owner(session, at), body);
  };
  CLI::App* command = request.find("{vhost}") == std::string::npos
                          ? add_command(app, group, name, help, [run] { run(""); })
                          : add_command_in_vhost(app, session, group, name, help, run);
  for (size_t i = 0; const RequestArgument& argument : arguments)
    add_required(*command, argument.name, (*values)[i++], argument.help);
  return command;
}

CLI::Option* add_required(CLI::App& command, const char* name, std::string& value,
                          const char* help) {
  return command.add_option(name, value, help)->required();
}

CLI::Option* add_field(CLI::App& command, const char* name, Json& object, const char* key,
                       const char* help) {
  return command.add_option_function<std::string>(
      name, [&object, key](const std::string& value) { object[key] = value; }, help);
}

CLI::Validator not_empty() {
  return {[](const std::string& value) {
            return std::string(value.empty() ? "the value must not be empty" : "");
          },
          ""};
}

CLI::Validator with_unit(const tarry::DurationRule& rule) {
  return {[rule](const std::string& value) {
            if (tarry::parse_duration_ms(value, rule)) return std::string();
            return refusal(value, tarry::duration_form(rule));
          },
          ""};
}

CLI::Validator duration_in(uint64_t unit_ms) {
  return {[unit_ms](std::string& value) {
            if (value.find_first_not_of("+-0123456789") == std::string::npos) return std::string();
            return to_units(value, {unit_ms, 0, tarry::kAgeMsMax});
          },
          ""};
}

CLI::Validator duration_in(uint64_t unit_ms, uint64_t min, uint64_t max) {
  const tarry::DurationRule rule{unit_ms, min * unit_ms, max * unit_ms};
  return {[rule](std::string& value) { return to_units(value, rule); },
          "INT in [" + std::to_string(min) + " - " + std::to_string(max) + "]"};
}

CLI::Validator instant() {
  return {[](std::string& value) {
            const auto ms = tarry::parse_instant_ms(value, static_cast<uint64_t>(now_ms()));
            if (!ms) return refusal(value, tarry::kInstantForm);
            if (value.find(':') != std::string::npos) value = std::to_string(*ms);
            return std::string();
          },
          ""};
}

CLI::Validator per_second() {
  return {[](std::string& value) {
            const auto rate = tarry::parse_pace(in_decimal(value));
            if (!rate) return refusal(value, tarry::kPaceForm);
            value = Json(*rate).dump();
            return std::string();
          },
          ""};
}

std::string refusal_as_typed(const CLI::App& app, std::string text,
                             const std::vector<std::string>& words) {
  constexpr std::string_view kUnconverted = "Could not convert: ";
  if (!app.get_subcommands().empty())
    text = refusal_as_typed(*app.get_subcommands().front(), std::move(text), words);
  for (const CLI::Option* option : app.get_options()) {
    const std::string name = option->get_name(), start = std::string(kUnconverted) + name + " = ";
    if (text.starts_with(start)) {
      const bool is_flag = option->get_items_expected_max() == 0;
      text = name + ": " +
             refusal(text.substr(start.size()),
                     is_flag ? "true or false" : "a whole number such as 10");
    }
    if (text == name + " is required") return missing_argument(*option);
    if (!text.starts_with(name + ": ")) continue;
    for (const std::string& word : words) {
      const std::string typed = word.substr(0, word.find('='));
      if (typed.starts_with('-') && option->check_name(typed))
        return typed + text.substr(name.size());
    }
  }
  return text;
}

CLI::Validator one_of(const std::vector<std::string>& words) {
  const std::string list = joined(words, ",");
  return {[words, list](const std::string& value) {
            if (std::ranges::find(words, value) != words.end()) return std::string();
            const std::string nearest = nearest_name(value, words);
            return "'" + value + "' is not one of " + list +
                   (nearest.empty() ? "" : "; did you mean '" + nearest + "'?");
          },
          "{" + list + "}"};
}

void add_example(CLI::App& command, const std::string& lines) {
  command.footer("For example:\n" + lines + "\n\n" + command.get_footer());
}

std::string try_look(const std::function<void()>& look) {
  try {
    look();
    return "";
  } catch (const Failure& failure) {
    if (failure.code != kExitUnreachable && failure.code != kExitRefused) throw;
    return failure.line;
  }
}

Json json_or_text(const std::string& text) {
  Json value = Json::parse(text, nullptr, false);
  return value.is_discarded() ? Json(text) : value;
}

Json json_object(const std::string& what, const std::string& text) {
  Json value = Json::parse(text, nullptr, false);
  if (!value.is_object()) {
    const std::string error = tarry::JsonSyntax(text).error();
    throw Failure{kExitUsage,
                  what + ": expected a JSON object such as '{\"max-length\": 1000}', got '" + text +
                      (error.empty() ? "'" : "' (" + error + ")")};
  }
  return value;
}

std::string read_file(const std::string& name) {
  if (name == "-") return {std::istreambuf_iterator<char>(std::cin), {}};
  std::ifstream file(name, std::ios::binary);
  std::stringstream text;
  if (!file || !(text << file.rdbuf())) {
    if (file && file.peek() == std::ifstream::traits_type::eof()) return "";
    throw Failure{kExitUsage, "cannot read " + name};
  }
  return std::move(text).str();
}

std::string password_or_stdin(const std::string& given) {
  if (!given.empty()) return given;
  std::string line;
  if (input_is_terminal())
    line = ask_secret("Password: ");
  else
    std::getline(std::cin, line);
  if (line.starts_with("\xFF\xFE") || line.starts_with("\xFE\xFF"))
    throw Failure{kExitUsage, "the password on standard input is in UTF-16; save it as UTF-8"};
  if (line.starts_with(kUtf8Mark)) line.erase(0, kUtf8Mark.size());
  if (line.ends_with('\r')) line.pop_back();
  if (line.empty()) {
    throw Failure{kExitUsage,
                  "a password is required; pass it as an argument or on standard input"};
  }
  return line;
}

}  // namespace ctl
