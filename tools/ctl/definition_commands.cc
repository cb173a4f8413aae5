// Definitions: everything that is declared, as one JSON file.
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <iostream>

#include "ctl/command.h"
#include "ctl/display_text.h"
#include "tarrymq/broker/json_syntax.h"
#include "tarrymq/runtime/utf16.h"

namespace ctl {
namespace {

struct DefinitionOptions {
  std::string file;
  bool one_vhost = false, strict = false;
};

/// Returns the vhost that --vhost names, or "/" if only --one-vhost is given.
std::optional<std::string> only_vhost(const VhostFilter& vhosts, const DefinitionOptions& options) {
  if (options.one_vhost) return vhosts.name.value_or("/");
  return vhosts.name;
}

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
  const auto vhost = only_vhost(vhosts, o);
  const std::string text =
      with_bar(session, "export", "GET", path_in({vhost}, "definitions")).body + "\n";
  if (o.file == "-") {
    std::cout << printable_json(text);
    return;
  }
  write_private_file(session, o.file, text);
  session.say("definitions" + (vhost ? " of vhost '" + *vhost + "'" : "") + " written to " +
              o.file);
}

void import_definitions(Session& session, const VhostFilter& vhosts, const DefinitionOptions& o) {
  const auto vhost = only_vhost(vhosts, o);
  const std::string text = read_file(o.file);
  const Json definitions = parse_definitions(o.file, text);
  const std::string at = with_owner(session, path_in({vhost}, "definitions"));
  session.confirm([&] { return import_plan(definitions, vhost); });
  const Json answer = with_bar(session, "import", "POST", at, text).json();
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
    sections += (sections.empty() ? "" : ", ") + section + ": " + std::to_string(entries.size());
  }
  if (total == 0) return "";
  return "import " + counted(total, "definition") + " (" + sections + ")" +
         (vhost ? " into vhost '" + *vhost + "'" : "");
}

void add_definition_commands(CLI::App& app, Session& session) {
  const Commands<DefinitionOptions> commands{app, session, "Definitions"};
  const auto& o = commands.options;
  CLI::App* out = commands.add(
      "export_definitions",
      "Writes users, vhosts, queues, policies, retry rules and all other definitions to a file",
      export_definitions);
  add_required(*out, "file", o->file,
               "File to write, which gets mode 0600, or - for standard output");
  out->add_flag("--one-vhost", o->one_vhost,
                "Export only one vhost, which is / unless --vhost is given");
  CLI::App* in = commands.add(
      "import_definitions",
      "Imports a TarryMQ, RabbitMQ or LavinMQ definitions file; it replaces existing users, "
      "permissions, policies and retry rules, but not queues or exchanges",
      import_definitions);
  add_required(*in, "file", o->file, "File to read, or - for standard input");
  add_owner_option(*in, session);
  in->add_flag("--strict", o->strict,
               "Exit with status 1 if anything was skipped or changed; the rest is still imported");
  in->add_flag("--one-vhost", o->one_vhost,
               "Import everything into one vhost, which is / unless --vhost is given");
}

}  // namespace ctl
