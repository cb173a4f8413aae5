#include "tarrymq/io/uri.h"

#include <absl/strings/str_replace.h>

#include <algorithm>
#include <boost/url/encode.hpp>
#include <boost/url/parse.hpp>
#include <boost/url/parse_query.hpp>
#include <boost/url/rfc/unreserved_chars.hpp>
#include <cstring>
#include <utility>

#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr char kBadPercent[] = "a percent sign must be followed by two hexadecimal digits";
constexpr char kKeptInPath[] = "!$%&'()*+,/:;=@";
constexpr char kBadServer[] = "the host or the port is not valid";

std::string with_example(const std::string& fault, const UriForm& form) {
  return fault + "; it must have the form " + std::string(form.example);
}

std::string decoded(boost::urls::pct_string_view text, bool plus_is_space = false) {
  return text.decode(boost::urls::encoding_opts(plus_is_space));
}

std::string with_stray_percents_encoded(std::string text) {
  for (size_t at = 0; (at = text.find('%', at)) != text.npos; ++at) {
    if (!percent_decode(text.substr(at, 3), false)) text.insert(at + 1, "25");
  }
  return text;
}

/// Encodes what people leave as it is, such as the @ of a mail address in the login, or a space in
/// the path. The URL of a broker that is given to a command has no query and no fragment, so its
/// login may also have ? and #.
std::string in_form_of_rfc(std::string_view text, const UriForm& form) {
  std::string uri(form.usual_scheme);
  if (const size_t end = text.find("://"); end != text.npos)
    uri = in_lower_case(std::exchange(text, text.substr(end + 3)).substr(0, end));
  uri += "://";
  const bool amqp = form.scheme == "amqp", is_typed = !amqp && !form.usual_host.empty();
  const char* const ends = amqp ? "/?" : "/?#";
  const size_t at = text.substr(0, text.find_first_of(is_typed ? "/" : ends)).rfind('@');
  if (at != text.npos) {
    const std::string login = percent_encode(text.substr(0, at), "%:");
    uri += (is_typed ? with_stray_percents_encoded(login) : login) + "@";
    text.remove_prefix(at + 1);
  }
  if (!amqp) text = text.substr(0, text.find('#'));
  const size_t path = std::min(text.find_first_of(ends), text.size());
  const size_t query = std::min(text.find('?'), text.size());
  const std::string encoded = percent_encode(text.substr(path, query - path), kKeptInPath);
  const std::string server(text.substr(0, path));
  const bool is_bare_ipv6 = std::ranges::count(server, ':') > 1 && !server.starts_with('[');
  return uri + (is_bare_ipv6 ? "[" + server + "]" : server) +
         (amqp ? encoded : with_stray_percents_encoded(encoded)) +
         request_target(text.substr(query));
}

/// This and the next two return "" or what is wrong.
std::string read_parts(Uri& uri, std::string_view given, const UriForm& form) {
  const std::string text = in_form_of_rfc(given, form), scheme = text.substr(0, text.find(':'));
  const bool amqp = form.scheme == "amqp";
  uri.tls = scheme == std::string(form.scheme) + "s";
  if (!uri.tls && scheme != form.scheme) return "the scheme is missing or wrong";
  // A query is sent on as it is, with the brackets that RFC 3986 does not allow there.
  const size_t query = std::min(text.find('?'), text.size());
  uri.query = text.substr(query);
  const auto url = boost::urls::parse_uri(std::string_view(text).substr(0, query));
  // What looks like the host may then be a part of the password.
  const bool has_late_at = text.find('@', text.find_first_of("/?", scheme.size() + 3)) != text.npos;
  if (has_late_at &&
      (!url || (amqp && (!form.usual_host.empty() || (url->has_port() && !url->has_userinfo())))))
    return "write / ? and @ in a password or a vhost as %2F %3F and %40";
  if (!url) return percent_decode(text, false) ? kBadServer : kBadPercent;
  if (url->has_userinfo()) uri.user = decoded(url->encoded_user());
  if (url->has_password()) uri.password = decoded(url->encoded_password());
  // Boost 1.81 loses the port when it decodes both at once.
  std::string server = decoded(url->encoded_host());
  if (url->has_port()) server.append(":").append(url->port());
  if (!server.empty() || scheme != "amqp" || !form.usual_host.empty()) {
    const bool has_host = !url->encoded_host().empty();
    const auto where =
        HostPort::parse(has_host ? server : "host" + server, uri.tls ? form.tls_port : form.port);
    if (!where || where->port == 0 || (!has_host && form.usual_host.empty())) return kBadServer;
    uri.where = {has_host ? where->host : std::string(form.usual_host), where->port};
  }
  const std::string path(url->encoded_path());
  if (!path.empty() && path[0] != '/') return kBadServer;  // Boost 1.81 takes host:1x.
  uri.shown = scheme + "://" + server;
  (amqp ? uri.shown : uri.path) += path;
  // People write amqp://host/ and amqp://host// for the default vhost.
  if (!amqp || path.size() <= 1) return {};
  if (path != "//" && path.find('/', 1) != path.npos)
    return "a slash in the vhost must be written %2F";
  uri.vhost = decoded(url->encoded_path()).substr(1);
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

std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space) {
  const auto valid = boost::urls::make_pct_string_view(text);
  return valid ? std::optional(decoded(*valid, plus_is_space)) : std::nullopt;
}

std::string percent_encode(std::string_view text, const char* kept) {
  // The library always encodes a percent sign.
  const std::string encoded = boost::urls::encode(text, boost::urls::unreserved_chars + kept - '%');
  return std::strchr(kept, '%') ? absl::StrReplaceAll(encoded, {{"%25", "%"}}) : encoded;
}

bool parse_query(std::string_view text, QueryPairs& out) {
  const std::string encoded = percent_encode(text, kKeptInPath);
  const auto pairs = boost::urls::parse_query(encoded);
  if (!pairs) return false;
  for (const auto& pair : *pairs) {
    if (pair.has_value || !pair.key.empty())
      out.emplace_back(decoded(pair.key, true), decoded(pair.value, true));
  }
  return true;
}

std::string request_target(std::string_view text) {
  return percent_encode(text, "!$%&'()*+,/:;=?@[]");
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
