// Checks the OAuth provider and its tokens, and names the owner of what a token cannot own.
#include <cstring>
#include <fstream>
#include <iostream>

#include "ctl/command.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"

namespace ctl {
namespace {

constexpr const char* kOAuthCheckPath = "/api/auth/check_oauth";

/// No error names the file, because its name may be the token.
std::string read_token_file(const std::string& name) {
  constexpr size_t kFileBytesMax = 128 << 10;
  std::ifstream file;
  if (name != "-") file.open(name, std::ios::binary);
  std::istream& input = name == "-" ? std::cin : file;
  std::string text(kFileBytesMax + 1, '\0');
  if (!input || input.read(text.data(), static_cast<std::streamsize>(text.size())).bad()) {
    throw Failure{kExitUsage, std::string("--token: cannot read the file: ") +
                                  std::strerror(errno) +
                                  "; give a file's name, or - for standard input, not the token"};
  }
  if (!input.eof()) throw Failure{kExitUsage, "--token: the file is too large for a token"};
  text.resize(static_cast<size_t>(input.gcount()));
  text = tarry::utf8_from_utf16(text).value_or(text);
  return text.starts_with("\xEF\xBB\xBF") ? text.substr(3) : text;
}

/// Takes the token out of quotes, a header or the provider's answer.
std::string bare_token(std::string_view text) {
  text = tarry::without_white_space(text);
  if (text.starts_with('{')) {
    const Json answer = Json::parse(text, nullptr, false);
    for (const char* key : {"access_token", "accessToken"}) {  // Azure's tool writes the second.
      if (answer.contains(key) && answer[key].is_string()) return answer[key];
    }
    throw Failure{kExitUsage, "--token: the file is neither a token nor JSON with an access_token"};
  }
  if (text.size() > 1 && text.find_first_of("\"'") == 0 && text.back() == text.front())
    text = text.substr(1, text.size() - 2);
  for (const std::string_view word : {"authorization:", "bearer "}) {
    if (tarry::in_lower_case(text).starts_with(word))
      text = tarry::without_white_space(text.substr(word.size()));
  }
  // jq prints null if the provider has answered with an error.
  if (text.empty() || text == "null") throw Failure{kExitUsage, "--token: the file has no token"};
  return std::string(text);
}

void require_oauth_support(Client& client, const std::string& what) {
  const int status = client.try_call("OPTIONS", kOAuthCheckPath).status;
  if (status == 404 || status == 405)
    throw Failure{kExitRefused, "this broker does not support " + what +
                                    "; it is an older TarryMQ or another product"};
}

void print_oauth_report(const Json& report) {
  Json rows = Json::array();
  const auto add = [&rows](const char* result, const Json& name, const Json& text) {
    rows.push_back({{"result", result}, {"name", name}, {"text", text}});
  };
  for (const Json& step : report.at("steps")) {
    const char* result = step.at("ok") != true      ? "FAILED"
                         : step.contains("warning") ? "WARNING"
                                                    : "ok";
    add(result, step.at("name"), step.at("text"));
  }
  if (const Json& token = report.at("token"); token.is_object()) {
    add("", "user", token.at("user"));
    if (token.contains("subject")) add("", "subject", token.at("subject"));
    add("", "expires", tarry::instant_text(token.at("expires_at")));
    for (const Json& one : token.at("scopes")) add("", "allows", one);
    for (const Json& one : token.at("vhosts")) add("", "vhost", one);
    for (const Json& one : token.at("ignored")) add("", "ignored", one);
  }
  print_rows(rows, {"result", "name", "text"}, Format::table, false);
}

void check_oauth(Session& session, const std::string& file) {
  Json body = Json::object();
  if (!file.empty()) body["token"] = bare_token(read_token_file(file));
  require_oauth_support(session.client(), "check_oauth");
  const Json report = session.client().send("POST", kOAuthCheckPath, body);
  session.format() == Format::json ? print_object(report, Format::json)
                                   : print_oauth_report(report);
  for (const Json& step : report.at("steps")) {
    if (step.at("ok") != true)
      throw Failure{kExitRefused, text_at(step, "name") + ": " + text_at(step, "text")};
  }
}

}  // namespace

void add_owner_option(CLI::App& command, Session& session) {
  command
      .add_option("--owner", session.owner,
                  "Local user with whose rights a link or schedule runs; only for administrators")
      ->check(not_empty());
}

std::string with_owner(Session& session, const std::string& at) {
  if (session.owner.empty()) return at;
  require_oauth_support(session.client(), "--owner");  // It would use the caller's rights.
  return with_query(at, {{"owner", session.owner}});
}

void add_oauth_command(CommandTree& app, Session& session) {
  const Commands<std::string> commands{app, session, "Users and permissions"};
  CLI::App* command = commands.add(
      "check_oauth",
      "Names the first thing that is wrong with the OAuth provider or a token, or says what "
      "the token allows",
      check_oauth);
  if (!command) return;
  command
      ->add_option("--token", *commands.options,
                   "File with an access token or the provider's answer, or - for standard input")
      ->type_name("FILE")
      ->check(not_empty());
}

}  // namespace ctl
