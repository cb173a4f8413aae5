#include "tarrymq/io/uri.h"

#include <algorithm>
#include <utility>

#include "tarrymq/io/percent.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/lower_case.h"
#include "tarrymq/runtime/spaces.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr char kBadPercent[] = "a percent sign must be followed by two hexadecimal digits";

std::string with_example(const std::string& fault, const UriForm& form) {
  return fault + "; it must have the form " + std::string(form.example);
}

/// Removes `mark` and what follows it from `text`, and returns the latter.
std::optional<std::string_view> cut_off(std::string_view& text, char mark) {
  const size_t at = text.find(mark);
  if (at == std::string_view::npos) return std::nullopt;
  return std::exchange(text, text.substr(0, at)).substr(at + 1);
}

std::optional<std::string> decode_part(std::string_view text, bool careless) {
  std::string mended;
  for (size_t i = 0; i < text.size(); ++i) {
    mended += text[i];
    if (careless && text[i] == '%' && !percent_decode(text.substr(i, 3), false)) mended += "25";
  }
  return percent_decode(mended, false);
}

std::optional<HostPort> read_server(std::string text, uint16_t port, const UriForm& form) {
  if (form.usual_host.empty()) return HostPort::parse(text, port);
  text = *decode_part(text, true);  // The zone of an IPv6 address follows %25.
  const size_t colon = text.rfind(':');
  if (text.empty() || colon == 0) {
    const auto any = HostPort::parse("host" + text, port);
    return any ? std::optional(HostPort{std::string(form.usual_host), any->port}) : std::nullopt;
  }
  if (form.careless && colon != text.find(':')) {
    if (auto v6 = HostPort::parse("[" + text.substr(0, colon) + "]" + text.substr(colon)))
      return v6;
  }
  return HostPort::parse(text, port);
}

/// This and the next two return "" or what is wrong.
std::string read_parts(Uri& uri, std::string_view text, const UriForm& form) {
  const UriParts parts = UriParts::split(text, form.careless);
  const std::string scheme = parts.scheme.value_or(std::string(form.usual_scheme));
  const bool amqp = form.scheme == "amqp";
  uri.tls = scheme == std::string(form.scheme) + "s";
  if (!uri.tls && scheme != form.scheme) return "the scheme is missing or wrong";
  if (parts.login) {
    std::string_view user = *parts.login;
    const auto password = cut_off(user, ':');
    uri.user = decode_part(user, form.careless);
    if (password) uri.password = decode_part(*password, form.careless);
    if (!uri.user || (password && !uri.password)) return kBadPercent;
  }
  // What looks like the host may then be a part of the password. Links have always taken some.
  const bool late_at = parts.path.value_or("").find('@') != text.npos ||
                       parts.query.value_or("").find('@') != text.npos;
  const bool cuts_login = !parts.login && parts.server.find(':') != text.npos;
  if (amqp && !form.careless && late_at && (cuts_login || !form.usual_host.empty()))
    return "write / ? and @ in a password or a vhost as %2F %3F and %40";
  if (!parts.server.empty() || scheme != "amqp" || !form.usual_host.empty()) {
    const auto where =
        read_server(std::string(parts.server), uri.tls ? form.tls_port : form.port, form);
    if (!where || where->port == 0) return "the host or the port is not valid";
    uri.where = *where;
  }
  uri.shown = scheme + "://" + std::string(parts.server);
  if (parts.path) (amqp ? uri.shown : uri.path) += "/" + request_target(*parts.path);
  if (parts.query) uri.query = "?" + request_target(*parts.query);
  // People write amqp://host/ and amqp://host// for the default vhost.
  if (!amqp || parts.path.value_or("").empty()) return {};
  if (!form.careless && parts.path != "/" && parts.path->find('/') != text.npos)
    return "a slash in the vhost must be written %2F";
  uri.vhost = decode_part(*parts.path, form.careless);
  if (!uri.vhost) return kBadPercent;
  return uri.vhost->size() > 255 ? "the vhost is longer than 255 bytes" : "";
}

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
    number = whole_number<int64_t>(value).value_or(-1);
    if (number < min || number > max)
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

std::string read_options(LinkUri& uri) {
  QueryPairs options;
  if (!uri.query.empty() && !parse_query(std::exchange(uri.query, {}).substr(1), options))
    return kBadPercent;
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

UriParts UriParts::split(std::string_view text, bool careless) {
  UriParts parts;
  if (const size_t end = text.find("://"); end != text.npos) {
    parts.scheme = in_lower_case(text.substr(0, end));
    text.remove_prefix(end + 3);
  }
  const bool amqp = parts.scheme.value_or("").starts_with("amqp");  // It has no fragments.
  const size_t server_end = text.find_first_of(careless ? "/" : amqp ? "/?" : "/?#");
  if (const size_t at = text.substr(0, server_end).rfind('@'); at != text.npos)
    parts.login = std::exchange(text, text.substr(at + 1)).substr(0, at);
  if (!amqp) cut_off(text, '#');
  parts.query = cut_off(text, '?');
  parts.path = cut_off(text, '/');
  parts.server = text;
  return parts;
}

Result<Uri, std::string> Uri::parse(std::string_view text, const UriForm& form) {
  Uri uri;
  const std::string fault = read_parts(uri, without_white_space(text), form);
  if (!fault.empty()) return with_example(fault, form);
  return uri;
}

Result<LinkUri, std::string> LinkUri::parse(std::string_view text) {
  const bool is_url = in_lower_case(without_white_space(text)).starts_with("http");
  UriForm form = is_url ? kUrlForm : kBrokerForm;
  form.usual_host = {};
  return parse(text, form);
}

Result<LinkUri, std::string> LinkUri::parse(std::string_view text, const UriForm& form) {
  LinkUri uri;
  std::string fault = read_parts(uri, without_white_space(text), form);
  if (fault.empty() && form.scheme == "amqp") fault = read_options(uri);
  if (!fault.empty()) return with_example(fault, form);
  if (!uri.where.host.empty()) uri.scheme = form.scheme == "amqp" ? Scheme::amqp : Scheme::http;
  return uri;
}

bool LinkUri::is_here(const std::vector<uint16_t>& ports) const {
  const std::string host = in_lower_case(where.host);
  const bool loopback = host == "localhost" || host == "127.0.0.1" || host == "::1";
  return scheme == Scheme::local ||
         (scheme == Scheme::amqp && loopback && std::ranges::count(ports, where.port) > 0);
}

}  // namespace tarry
