#include "tarrymq/io/uri.h"

#include <algorithm>
#include <charconv>

#include "tarrymq/io/percent.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/lower_case.h"
#include "tarrymq/runtime/spaces.h"

namespace tarry {
namespace {

constexpr char kBadPercent[] = "a percent sign must be followed by two hexadecimal digits";

/// Removes `mark` and what follows it from `text`, and returns the latter.
std::optional<std::string_view> cut_off(std::string_view& text, char mark) {
  const size_t at = text.find(mark);
  if (at == std::string_view::npos) return std::nullopt;
  return std::exchange(text, text.substr(0, at)).substr(at + 1);
}

/// Returns "" or what is wrong.
std::string read_option(LinkUri& uri, const std::string& name, const std::string& value) {
  using Text = std::pair<const char*, std::string*>;
  for (const auto& [known, text] :
       {Text{"cacertfile", &uri.ca_file}, Text{"certfile", &uri.cert_file},
        Text{"keyfile", &uri.key_file}, Text{"password", &uri.key_password},
        Text{"server_name_indication", &uri.tls_name}}) {
    if (name != known) continue;
    *text = value;
    if (uri.tls_name == "disable") uri.tls_name.clear();
    return {};
  }
  if (name == "heartbeat" || name == "connection_timeout") {
    int64_t& number = name == "heartbeat" ? uri.heartbeat_s : uri.connection_timeout_ms;
    const int64_t min = name == "heartbeat" ? 0 : 1, max = min == 0 ? UINT16_MAX : INT32_MAX;
    const auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), number);
    if (error != std::errc() || end != value.data() + value.size() || number < min || number > max)
      return name + " must be from " + std::to_string(min) + " to " + std::to_string(max);
  } else if (name == "verify") {
    uri.verify = value != "verify_none";
    if (uri.verify && value != "verify_peer") return "verify must be verify_peer or verify_none";
  } else if (name == "auth_mechanism") {
    const std::string word = in_lower_case(value);
    if (word != "external" && word != "plain" && word != "amqplain")
      return "auth_mechanism must be plain or external";
    uri.mechanisms.emplace_back(word == "external" ? "EXTERNAL" : "PLAIN");
  } else if (name != "channel_max" && name != "frame_max" && name != "fail_if_no_peer_cert" &&
             name != "depth" && name != "customize_hostname_check") {
    // RabbitMQ ignores them too, so definitions that work there have them.
    uri.ignored += (uri.ignored.empty() ? "'" : ", '") + peer_text(name) + "'";
  }
  return {};
}

std::string read_amqp_parts(LinkUri& uri, std::string_view path, std::string_view query) {
  // People write amqp://host/ and amqp://host// for the default vhost.
  if (path != "/" && path.find('/') != std::string_view::npos)
    return "a slash in the vhost must be written %2F";
  if (!path.empty() && !(uri.vhost = percent_decode(path, false))) return kBadPercent;
  if (uri.vhost && uri.vhost->size() > 255) return "the vhost is longer than 255 bytes";
  QueryPairs options;
  if (!parse_query(query, options)) return kBadPercent;
  for (const auto& [name, value] : options) {
    if (std::string fault = read_option(uri, name, value); !fault.empty()) return fault;
  }
  if (uri.mechanisms.empty()) uri.mechanisms = {"PLAIN"};
  if (uri.key_file.empty()) uri.key_file = uri.cert_file;
  return {};
}

}  // namespace

std::string request_target(std::string_view text) {
  return percent_encode(text, "!$%&'()*+,/:;=?@[]");
}

Result<LinkUri, std::string> LinkUri::parse(std::string_view text) {
  text = without_white_space(text);
  const std::string name = in_lower_case(text.substr(0, text.find("://")));
  const bool http = name == "http" || name == "https";
  if (name.size() == text.size() || (!http && name != "amqp" && name != "amqps"))
    return std::string("a URI must begin with amqp://, amqps://, http:// or https://");
  LinkUri uri;
  uri.tls = name.ends_with('s');
  std::string_view host = text.substr(name.size() + 3);
  const bool has_at = host.find('@') != std::string_view::npos;
  if (http) cut_off(host, '#');
  const auto query = cut_off(host, '?');
  const auto path = cut_off(host, '/');
  if (const size_t at = host.rfind('@'); at != std::string_view::npos) {
    std::string_view user = std::exchange(host, host.substr(at + 1)).substr(0, at);
    const auto password = cut_off(user, ':');
    uri.user = percent_decode(user, false);
    if (password) uri.password = percent_decode(*password, false);
    if (!uri.user || (password && !uri.password)) return std::string(kBadPercent);
  } else if (has_at && !http && host.find(':') != std::string_view::npos) {
    return std::string("write / ? and @ in a password or a vhost as %2F %3F and %40");
  }
  uri.shown = name + "://" + std::string(host) + (path && !http ? "/" + request_target(*path) : "");
  if (!host.empty() || name != "amqp") {
    uri.scheme = http ? Scheme::http : Scheme::amqp;
    const auto where = HostPort::parse(host, http ? (uri.tls ? 443 : 80) : (uri.tls ? 5671 : 5672));
    if (!where || where->port == 0) return std::string("the host or the port is not valid");
    uri.where = *where;
  }
  if (http) {
    if (path) uri.path = "/" + request_target(*path);
    if (query) uri.query = "?" + request_target(*query);
    return uri;
  }
  if (std::string fault = read_amqp_parts(uri, path.value_or(""), query.value_or(""));
      !fault.empty())
    return fault;
  return uri;
}

bool LinkUri::is_here(const std::vector<uint16_t>& ports) const {
  const std::string host = in_lower_case(where.host);
  const bool loopback = host == "localhost" || host == "127.0.0.1" || host == "::1";
  return scheme == Scheme::local ||
         (scheme == Scheme::amqp && loopback && std::ranges::count(ports, where.port) > 0);
}

}  // namespace tarry
