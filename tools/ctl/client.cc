#include "ctl/client.h"

#include <curl/curl.h>

#include <algorithm>

#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/version.h"

namespace ctl {
namespace {

struct Receiver {
  CURL* curl;
  std::string& body;
  const Client::Sink& sink;
  bool streamed = false;
};

size_t take(char* bytes, size_t size, size_t count, void* into) {
  auto& receiver = *static_cast<Receiver*>(into);
  const std::string_view part(bytes, size * count);
  long status = 0;
  curl_easy_getinfo(receiver.curl, CURLINFO_RESPONSE_CODE, &status);
  receiver.streamed = receiver.sink && status == 200;
  if (receiver.streamed) return receiver.sink(part) ? part.size() : 0;
  receiver.body += part;
  return part.size();
}

int report(void* progress, curl_off_t down_total, curl_off_t down, curl_off_t up_total,
           curl_off_t up) {
  const auto& tell = *static_cast<Client::Progress*>(progress);
  if (!tell) return 0;
  const bool sending = up_total > 0 && up < up_total;
  tell(static_cast<uint64_t>(sending ? up : down),
       static_cast<uint64_t>(sending ? up_total : down_total));
  return 0;
}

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

/// What to look at when no answer came.
std::string advice(CURLcode failure, const Target& target) {
  if (failure == CURLE_PEER_FAILED_VERIFICATION)
    return "Use --cacert FILE to trust the broker's CA, or --insecure to skip the check.";
  if (failure == CURLE_SSL_CACERT_BADFILE)
    return "Check that " + target.ca_file + " (--cacert) contains a PEM certificate.";
  return "Check that the broker is running and that " + target.option + " names its " +
         target.scheme + "_port.";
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

Client::Client(Target target) : target_(std::move(target)) {
  curl_global_init(CURL_GLOBAL_DEFAULT);
  curl_ = curl_easy_init();
  if (curl_ == nullptr) throw Failure{kExitUnreachable, "cannot initialize the HTTP library"};
}

Client::~Client() {
  curl_easy_cleanup(curl_);
  curl_global_cleanup();
}

Answer Client::try_call(const std::string& method, const std::string& path, const std::string& body,
                        const Sink& sink) {
  Answer answer;
  Receiver receiver{curl_, answer.body, sink};
  const std::string at = target_.scheme + "://" + target_.address();
  const std::string url = at + path;
  curl_easy_reset(curl_);
  const auto set = [this](CURLoption option, auto value) {
    curl_easy_setopt(curl_, option, value);
  };
  char trouble[CURL_ERROR_SIZE] = "";  // says more than the code of the failure
  set(CURLOPT_ERRORBUFFER, trouble);
  set(CURLOPT_URL, url.c_str());
  set(CURLOPT_CUSTOMREQUEST, method.c_str());
  if (!target_.cluster_secret.empty()) {
    set(CURLOPT_HTTPAUTH, CURLAUTH_BEARER);
    set(CURLOPT_XOAUTH2_BEARER, target_.cluster_secret.c_str());
  } else if (!target_.user.empty() || has_token(target_.password)) {
    set(CURLOPT_HTTPAUTH, CURLAUTH_BASIC);
    set(CURLOPT_USERNAME, target_.user.c_str());
    set(CURLOPT_PASSWORD, target_.password.c_str());
  }
  set(CURLOPT_WRITEFUNCTION, &take);
  set(CURLOPT_WRITEDATA, static_cast<void*>(&receiver));
  set(CURLOPT_CONNECTTIMEOUT, 10L);
  if (sink) set(CURLOPT_LOW_SPEED_LIMIT, 1L);
  set(sink ? CURLOPT_LOW_SPEED_TIME : CURLOPT_TIMEOUT, static_cast<long>(target_.timeout_s));
  set(CURLOPT_NOPROXY, "*");  // a broker is not reached through a proxy of the web
  set(CURLOPT_PATH_AS_IS, 1L);
  const std::string agent = std::string("tarrymqctl/") + tarry::kVersion;
  set(CURLOPT_USERAGENT, agent.c_str());  // The audit record shows it.
  // libcurl repeats any request if a reused connection ends before the answer. Even a repeated
  // DELETE could purge further messages.
  const bool changes = method != "GET";
  set(CURLOPT_FRESH_CONNECT, changes ? 1L : 0L);
  if (!target_.ca_file.empty()) set(CURLOPT_CAINFO, target_.ca_file.c_str());
  if (target_.insecure) set(CURLOPT_SSL_VERIFYPEER, 0L), set(CURLOPT_SSL_VERIFYHOST, 0L);
  set(CURLOPT_NOPROGRESS, 0L);
  set(CURLOPT_XFERINFOFUNCTION, &report);
  set(CURLOPT_XFERINFODATA, static_cast<void*>(&progress_));
  curl_slist* headers = curl_slist_append(nullptr, "Content-Type: application/json");
  headers = curl_slist_append(headers, "Expect:");
  if (const std::string line = std::exchange(next_header_, {}); !line.empty())
    headers = curl_slist_append(headers, line.c_str());
  set(CURLOPT_HTTPHEADER, headers);
  if (!body.empty() || method == "PUT" || method == "POST") {
    set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(body.size()));
    set(CURLOPT_POSTFIELDS, body.data());
  }
  const CURLcode done = curl_easy_perform(curl_);
  set(CURLOPT_ERRORBUFFER, static_cast<char*>(nullptr));  // it ends with this call
  curl_slist_free_all(headers);
  if (done == CURLE_WRITE_ERROR) throw Failure{kExitRefused, "cannot write the output"};
  if (done != CURLE_OK && receiver.streamed) {
    throw Failure{kExitUnreachable,
                  std::string("the download broke off, so the output is incomplete: ") +
                      curl_easy_strerror(done)};
  }
  if (done == CURLE_OPERATION_TIMEDOUT) {
    throw Failure{kExitUnreachable, "no response from " + at + " within " +
                                        std::to_string(target_.timeout_s) +
                                        " s; use --timeout to wait longer"};
  }
  if (done != CURLE_OK) {
    const std::string why = trouble[0] != '\0' ? trouble : curl_easy_strerror(done);
    long sent_bytes = 0;
    curl_easy_getinfo(curl_, CURLINFO_REQUEST_SIZE, &sent_bytes);
    if (changes && sent_bytes > 0) {
      throw Failure{kExitUnreachable,
                    "no answer from " + at + ": " + why +
                        ". The request may have been carried out, so check before you repeat it."};
    }
    throw Failure{kExitUnreachable, "cannot reach the broker's HTTP API at " + at + ": " + why +
                                        ". " + advice(done, target_)};
  }
  long status = 0;
  curl_easy_getinfo(curl_, CURLINFO_RESPONSE_CODE, &status);
  answer.status = static_cast<int>(status);
  return answer;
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
  if (answer.status == 404) {
    const std::string under = target_.prefix.empty() ? ""
                                                     : " (under the path " + target_.prefix +
                                                           " of " + target_.option + ")";
    throw Failure{kExitNotFound, missing_thing(path) + under};
  }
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
  curl_header* found = nullptr;
  return curl_easy_header(curl_, name, 0, CURLH_HEADER, -1, &found) == CURLHE_OK ? found->value
                                                                                 : "";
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
