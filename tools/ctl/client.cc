#include "ctl/client.h"

#include <algorithm>
#include <map>

#include "tarrymq/io/http_client.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/version.h"

namespace ctl {
namespace {

constexpr int64_t kConnectTimeoutMs = 10'000;
constexpr int kDeadPeerS = 120;  // Otherwise a short gap in the network would end a long request.
constexpr char kTrustAdvice[] =
    ". Use --cacert FILE to trust the broker's CA, or --insecure to skip the check.";

/// The broker's own words, or what there is of them.
std::string reason_in(const Answer& answer) {
  const Json body = Json::parse(answer.body, nullptr, false);
  if (body.is_object()) {
    std::string reason = body.value("reason", "");
    if (!reason.empty() && reason != "Not Found") return reason;
  }
  if (answer.status == 404) return "not found";
  return "HTTP status " + std::to_string(answer.status);
}

/// As it stands in a URL: an IPv6 address in brackets.
std::string url_host(const std::string& host) {
  return host.find(':') != std::string::npos && host[0] != '[' ? "[" + host + "]" : host;
}

[[noreturn]] void fail_to_reach(const Target& target, const std::string& why_and_advice) {
  throw Failure{kExitUnreachable, "cannot reach the broker's HTTP API at " + target.scheme + "://" +
                                      target.address() + ": " + why_and_advice};
}

/// Only https starts OpenSSL, which takes longer than most commands.
tarry::DialTarget server_of(const Target& target) {
  tarry::DialTarget server;
  server.where = {target.host, static_cast<uint16_t>(target.port)};
  if (target.host.starts_with('[') && target.host.ends_with(']'))
    server.where.host = target.host.substr(1, target.host.size() - 2);
  server.timeout_ms = kConnectTimeoutMs;
  server.silence_s = kDeadPeerS;
  if (target.scheme != "https") return server;
  const std::string ca_file = target.insecure ? "" : target.ca_file;
  auto tls = tarry::open_client_tls({"--cacert", "", "", ca_file, "", "", "", !target.insecure});
  if (!tls) fail_to_reach(target, tls.error());
  server.tls = std::move(*tls);
  if (!target.insecure) server.advice.untrusted_server = kTrustAdvice;
  return server;
}

/// Returns the header lines of every request. The audit record shows the user agent.
std::string usual_headers(const Target& target) {
  std::string lines = std::string("User-Agent: tarrymqctl/") + tarry::kVersion +
                      "\r\nAccept: */*\r\nContent-Type: application/json\r\n";
  if (!target.cluster_secret.empty()) {
    lines += "Authorization: Bearer " + target.cluster_secret + "\r\n";
  } else if (!target.user.empty() || has_token(target.password)) {
    lines += "Authorization: Basic " + tarry::base64_encode(target.user + ":" + target.password) +
             "\r\n";
  }
  return lines;
}

/// What a path names that is not there, in words.
std::string missing_thing(const std::string& path) {
  std::vector<std::string> parts;  // of the path behind /api/, decoded
  const std::string route = path.substr(1, path.find('?') - 1);
  for (const std::string_view part : tarry::split(route, "/"))
    parts.push_back(tarry::percent_decode(part, false).value_or(""));
  if (parts.size() < 3 || parts[0] != "api") return "not found: " + path;
  const std::string& kind = parts[1];
  if (kind == "bindings" && parts.size() >= 7) {  // /api/bindings/VHOST/e/SOURCE/q/DESTINATION
    return "no exchange '" + parts[4] + (parts.size() > 7 ? "', no " : "' or no ") +
           (parts[5] == "q" ? "queue '" : "exchange '") + parts[6] +
           (parts.size() > 7 ? "' or no such binding" : "'") + " in vhost '" + parts[2] + "'";
  }
  for (const auto& [list, thing] :
       {std::pair{"queues", "queue"}, std::pair{"exchanges", "exchange"},
        std::pair{"policies", "policy"}, std::pair{"operator-policies", "operator policy"},
        std::pair{"retry-rules", "retry rule"}}) {
    if (kind == list && parts.size() == 3) return "no vhost '" + parts[2] + "'";
    if (kind == list)
      return std::string("no ") + thing + " '" + parts[3] + "' in vhost '" + parts[2] + "'";
  }
  for (const auto& [list, thing] :
       {std::pair{"connections", "connection"}, std::pair{"users", "user"},
        std::pair{"vhosts", "vhost"}, std::pair{"bindings", "vhost"},
        std::pair{"consumers", "vhost"}}) {
    if (kind == list) return std::string("no ") + thing + " '" + parts[2] + "'";
  }
  return "not found: " + path;
}

}  // namespace

Json Answer::json() const {
  if (body.empty()) return nullptr;
  Json value = Json::parse(body, nullptr, false);
  if (value.is_discarded())
    throw Failure{kExitRefused,
                  "the response is not JSON; check that --uri names the HTTP API of a broker"};
  return value;
}

void Target::read_uri(const std::string& text) {
  constexpr const char* kExample = "http://user:password@host:15672";
  const auto usual = static_cast<uint16_t>(port);
  const auto uri = tarry::Uri::parse(text, {"http", kExample, usual, usual, scheme, host});
  const bool has_comma = text.find(',') != text.npos;
  if (!uri) throw Failure{kExitUsage, option + ": " + (has_comma ? kListRule : uri.error())};
  if (uri->path.find('@') != std::string::npos)
    throw Failure{kExitUsage,
                  option + ": write / in a password as %2F; it must have the form " + kExample};
  scheme = uri->tls ? "https" : "http";
  host = uri->where.host;
  port = uri->where.port;
  user = uri->user.value_or(user);
  password = uri->password.value_or(password);
  may_be_list = (user + password).find(',') != text.npos && has_comma;
  prefix = uri->path.substr(0, uri->path.find_last_not_of('/') + 1);
  if (prefix.ends_with("/api")) prefix.resize(prefix.rfind('/'));
}

std::string Target::address() const { return url_host(host) + ":" + std::to_string(port) + prefix; }

struct Client::Wire {
  struct Outcome {
    std::optional<tarry::Result<tarry::HttpClient::Answer, std::string>> answer;
    bool timed_out = false, may_have_sent = false, was_stale = false;
  };

  /// For a stream, the timeout counts from the latest bytes. Otherwise it limits the whole request.
  Outcome exchange(tarry::HttpClient::Post request, int64_t timeout_ms, const Progress& progress) {
    std::unique_ptr<tarry::HttpClient> connection = std::move(kept);
    if (!connection || !connection->is_reusable())
      connection = std::make_unique<tarry::HttpClient>(*loop, server);
    Outcome outcome;
    int64_t deadline_ms = tarry::monotonic_ms() + timeout_ms;
    tarry::LoopTimer timer(*loop);
    const std::function<void()> check_time = [&] {
      const int64_t left_ms = deadline_ms - tarry::monotonic_ms();
      if (left_ms > 0) return timer.set(left_ms, check_time);
      outcome.timed_out = true;
      connection->give_up("the broker has sent nothing for too long");
    };
    timer.set(timeout_ms, check_time);
    request.on_progress = [&, is_stream = bool(request.on_bytes)](uint64_t done, uint64_t total) {
      if (is_stream) deadline_ms = tarry::monotonic_ms() + timeout_ms;
      if (progress) progress(done, total);
    };
    fields.clear();
    request.on_field = [this](const std::string& name, std::string_view value) {
      fields.emplace(name, value);
    };
    request.done = [&outcome](auto answer) { outcome.answer.emplace(std::move(answer)); };
    connection->post(std::move(request));
    loop->run_until([&outcome] { return outcome.answer.has_value(); });
    outcome.may_have_sent = connection->may_have_sent();
    outcome.was_stale = connection->was_stale();
    if (connection->keeps_alive()) kept = std::move(connection);
    return outcome;
  }

  tarry::DialTarget server;
  std::unique_ptr<tarry::EventLoop> loop;
  std::unique_ptr<tarry::HttpClient> kept{};
  std::map<std::string, std::string> fields{};  // of the last answer
};

Client::Client(Target target) : target_(std::move(target)) {}

Client::~Client() = default;

Answer Client::try_call(const std::string& method, const std::string& path, const std::string& body,
                        const Sink& sink) {
  if (!wire_) {
    auto loop = tarry::EventLoop::make();
    if (!loop) fail_to_reach(target_, loop.error());
    wire_ = std::make_unique<Wire>(Wire{server_of(target_), std::move(*loop)});
  }
  std::string headers = usual_headers(target_);
  if (!next_header_.empty()) headers += std::exchange(next_header_, {}) + "\r\n";
  bool streamed = false, taken = true;
  const auto exchange = [&] {
    tarry::HttpClient::Post request{target_.prefix + path, headers, body, {}, {}};
    request.method = method;
    request.answer_bytes_max = SIZE_MAX;
    if (sink) {
      request.on_bytes = [&](std::string_view bytes) {
        streamed = true;
        return taken = sink(bytes);
      };
    }
    return wire_->exchange(std::move(request), int64_t{target_.timeout_s} * 1000, progress_);
  };
  // A server may close a kept connection just as a request sets out. A change could then not be
  // repeated, since even a second DELETE could purge further messages.
  const bool changes = method != "GET";
  if (changes) wire_->kept.reset();
  Wire::Outcome outcome = exchange();
  if (outcome.was_stale) outcome = exchange();
  auto& answer = *outcome.answer;
  if (answer) return {static_cast<int>(answer->status), std::move(answer->body)};

  const std::string at = target_.scheme + "://" + target_.address(), &why = answer.error();
  if (!taken) throw Failure{kExitRefused, "cannot write the output"};
  if (streamed)
    throw Failure{kExitUnreachable, "the download broke off, so the output is incomplete: " + why};
  if (outcome.timed_out) {
    throw Failure{kExitUnreachable, "no response from " + at + " within " +
                                        std::to_string(target_.timeout_s) +
                                        " s; use --timeout to wait longer"};
  }
  if (changes && outcome.may_have_sent) {
    throw Failure{kExitUnreachable,
                  "no answer from " + at + ": " + why +
                      ". The request may have been carried out, so check before you repeat it."};
  }
  if (why.ends_with(kTrustAdvice)) fail_to_reach(target_, why);
  fail_to_reach(target_, why + ". Check that the broker is running and that " + target_.option +
                             " names its " + target_.scheme + "_port.");
}

std::string Client::under_path() const {
  if (target_.prefix.empty()) return "";
  return " (under the path " + target_.prefix + " of " + target_.option + ")";
}

void Client::fail(const std::string& method, const std::string& path, const Answer& answer) const {
  const std::string reason = reason_in(answer);
  if (answer.status == 401 && !target_.cluster_secret.empty()) {
    throw Failure{kExitForbidden,
                  "the broker refused the secret; --secret-file must have the content of its "
                  "cluster_secret_file"};
  }
  const bool by_token = has_token(target_.password);
  if (answer.status == 401 && by_token) {
    const std::string what =
        reason == "Not management user"
            ? "the token is valid, but has no tag such as management for the HTTP API"
            : "the broker refused the token, which may have expired, or it lacks the provider's "
              "keys; its log says why";
    throw Failure{kExitForbidden,
                  what + ". With another login, check_oauth --token FILE explains a token."};
  }
  if (answer.status == 403 && by_token)
    throw Failure{kExitForbidden, "permission denied for the token: " + reason};
  // The broker says more only if it can name the remedy.
  if (constexpr std::string_view kUsual = "Login failed";
      answer.status == 401 && reason.starts_with(std::string(kUsual) + ". ")) {
    throw Failure{kExitForbidden,
                  "login failed for user '" + target_.user + "'" + reason.substr(kUsual.size())};
  }
  if (answer.status == 401) {
    const char* others =
        target_.option == "--uri" ? "--user, --password and " : "its password, its tags and ";
    throw Failure{kExitForbidden,
                  "login failed for user '" + target_.user + "'; check " + others + target_.option +
                      (target_.may_be_list ? std::string(". In a list, ") + kListRule : "")};
  }
  if (answer.status == 403)
    throw Failure{kExitForbidden, "permission denied for user '" + target_.user + "': " + reason};
  if (answer.status == 404 && reason != "not found") throw Failure{kExitNotFound, reason};
  if (answer.status == 404) throw Failure{kExitNotFound, missing_thing(path) + under_path()};
  if (answer.status == 405)
    throw Failure{kExitRefused, method + " " + path + ": this broker does not support the request"};
  throw Failure{kExitRefused, reason};
}

Answer Client::call(const std::string& method, const std::string& path, const std::string& body) {
  Answer answer = try_call(method, path, body);
  if (answer.status < 200 || answer.status > 299) fail(method, path, answer);
  return answer;
}

void Client::download(const std::string& path, const Sink& sink) {
  const Answer answer = try_call("GET", path, "", sink);
  if (answer.status != 200) fail("GET", path, answer);
}

Json Client::get(const std::string& path, const Query& query) {
  return call("GET", with_query(path, query)).json();
}
Json Client::try_get(const std::string& path, const Query& query) {
  const Answer answer = try_call("GET", with_query(path, query));
  if (answer.status == 401) fail("GET", path, answer);
  return answer.status == 200 ? answer.json() : Json();
}
Json Client::send(const std::string& method, const std::string& path, const Json& body) {
  return call(method, path, body.dump(-1, ' ', false, Json::error_handler_t::replace)).json();
}
void Client::remove(const std::string& path) { (void)call("DELETE", path); }

std::string Client::last_header(const char* name) const {
  if (!wire_) return "";
  const auto found = wire_->fields.find(tarry::in_lower_case(name));
  return found == wire_->fields.end() ? "" : found->second;
}

std::string without_password(const std::string& uri) {
  const size_t scheme_end = uri.find("://");
  const size_t colon = uri.find(':', scheme_end == std::string::npos ? 0 : scheme_end + 1);
  const size_t at = uri.rfind('@');
  if (at == std::string::npos || colon > at) return uri;
  return uri.substr(0, colon) + ":***" + uri.substr(at);
}

bool has_token(std::string_view text) {
  constexpr size_t kTokenBytesMin = 40;
  text.remove_prefix(std::min(text.find("eyJ"), text.size()));
  return text.size() >= kTokenBytesMin && std::ranges::count(text, '.') >= 2;
}

std::string encode(std::string_view part) {
  // A proxy would take these two for steps in the path.
  return part == "." ? "%2E" : part == ".." ? "%2E%2E" : tarry::percent_encode(part);
}

std::string with_query(std::string path, const Query& query) {
  char separator = path.find('?') == std::string::npos ? '?' : '&';
  for (const auto& [name, value] : query) {
    path += separator + encode(name) + "=" + encode(value);
    separator = '&';
  }
  return path;
}

}  // namespace ctl
