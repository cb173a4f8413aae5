#include "http/server/header_fields.h"

#include <algorithm>
#include <boost/beast/http/status.hpp>

namespace tarry::http {

namespace beast = boost::beast;
namespace bhttp = boost::beast::http;

Method method_of(bhttp::verb verb) {
  switch (verb) {
    case bhttp::verb::get:
    case bhttp::verb::head:
      return Method::get;
    case bhttp::verb::put:
      return Method::put;
    case bhttp::verb::post:
      return Method::post;
    case bhttp::verb::delete_:
      return Method::del;
    default:
      return Method::other;
  }
}

const char* ambiguity_of(const bhttp::request_header<>& head) {
  const size_t encodings = head.count(bhttp::field::transfer_encoding);
  if (encodings > 0) {
    if (head.version() < 11) return "Transfer-Encoding is not allowed in HTTP/1.0";
    if (encodings > 1 || !beast::iequals(head[bhttp::field::transfer_encoding], "chunked"))
      return "the only supported Transfer-Encoding is chunked";
  }
  const size_t hosts = head.count(bhttp::field::host);
  if (hosts > 1) return "more than one Host header";
  return hosts == 0 && head.version() >= 11 ? "the Host header is missing" : nullptr;
}

void read_fields(const bhttp::request_header<>& head, Request& request) {
  static constexpr std::pair<std::string_view, std::string Request::*> kKept[] = {
      {"Host", &Request::host},
      {"Authorization", &Request::authorization},
      {"Content-Type", &Request::content_type},
      {"User-Agent", &Request::user_agent},
      {"Origin", &Request::origin},
      {"Sec-Fetch-Site", &Request::fetch_site},
      {"X-Reason", &Request::close_reason},
      {"X-Vhost", &Request::scope_vhost},
      {"If-Match", &Request::if_match},
      {"If-None-Match", &Request::if_none_match},
      {"Tarry-Confirm", &Request::confirm}};
  static constexpr std::string_view kOfProxies[] = {
      "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP"};
  for (const auto& line : head) {
    const std::string_view name = line.name_string(), value = line.value();
    const auto is = [name](std::string_view other) {
      return name.size() == other.size() && beast::iequals(name, other);
    };
    for (const auto& [kept, member] : kKept) {
      if (is(kept) && (request.*member).empty()) request.*member = value;
    }
    if (is("Cookie")) request.cookies.append(value).append(";");
    if (is("Prefer") && value == "etag") request.prefers_etag = true;
    // A proxy on this machine does not make its clients local.
    if (std::ranges::any_of(kOfProxies, is)) request.peer_loopback = false;
  }
}

std::string header_of(const Response& response, uint32_t hsts_s) {
  static constexpr std::pair<std::string_view, std::string_view> kUsual[] = {
      {"Server", "TarryMQ"},
      {"X-Content-Type-Options", "nosniff"},
      {"X-Frame-Options", "DENY"},
      {"Referrer-Policy", "no-referrer"},
      {"Cross-Origin-Resource-Policy", "same-origin"},
      {"Cache-Control", "no-store"},
      {"Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'"}};
  std::string text;
  text.reserve(512);
  const std::string_view reason =
      bhttp::obsolete_reason(static_cast<bhttp::status>(response.status));
  text.append("HTTP/1.1 ").append(std::to_string(response.status)).append(" ").append(reason);
  const auto add = [&text](std::string_view name, std::string_view value) {
    text.append("\r\n").append(name).append(": ").append(value);
  };
  for (const auto& [name, value] : kUsual) {
    if (std::ranges::none_of(response.headers, [&](const auto& own) { return own.first == name; }))
      add(name, value);
  }
  if (!response.content_type.empty()) add("Content-Type", response.content_type);
  if (hsts_s > 0) add("Strict-Transport-Security", "max-age=" + std::to_string(hsts_s));
  for (const auto& [name, value] : response.headers) {
    if (value.size() <= kFieldBytesMax && value.find_first_of("\r\n") == std::string::npos)
      add(name, value);
  }
  return text += "\r\n";
}

}  // namespace tarry::http
