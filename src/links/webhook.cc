#include "links/webhook.h"

#include <absl/strings/escaping.h>
#include <absl/strings/str_replace.h>
#include <openssl/core_names.h>
#include <openssl/evp.h>

#include <algorithm>
#include <array>
#include <cctype>
#include <charconv>
#include <ctime>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"

namespace tarry::links {
namespace {

std::string hmac_sha256(std::string_view key, std::string_view first, std::string_view second) {
  static EVP_MAC* const hmac = EVP_MAC_fetch(nullptr, "HMAC", nullptr);
  const std::unique_ptr<EVP_MAC_CTX, void (*)(EVP_MAC_CTX*)> context(EVP_MAC_CTX_new(hmac),
                                                                     EVP_MAC_CTX_free);
  std::string digest = "SHA256", mac(32, '\0');
  const std::array options{
      OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, digest.data(), 0),
      OSSL_PARAM_construct_end()};
  const auto raw = [](std::string_view text) {
    return reinterpret_cast<const unsigned char*>(text.data());
  };
  size_t size = 0;
  TARRY_INVARIANT(
      context && EVP_MAC_init(context.get(), raw(key), key.size(), options.data()) == 1 &&
      EVP_MAC_update(context.get(), raw(first), first.size()) == 1 &&
      EVP_MAC_update(context.get(), raw(second), second.size()) == 1 &&
      EVP_MAC_final(context.get(), reinterpret_cast<unsigned char*>(mac.data()), &size, 32) == 1);
  return mac;
}

/// The exchange is the message's birthmark. That has only 56 bits, so the body counts too.
std::string made_id(const Message& message) {
  constexpr size_t kIdBytes = 16;
  const std::string mac = hmac_sha256(message.exchange, message.body, "");
  return "msg_" + absl::BytesToHexString(mac.substr(0, kIdBytes));
}

/// Some servers take "_" for "-".
std::string plain_header(std::string_view name) {
  std::string plain = in_lower_case(name);
  std::ranges::replace(plain, '_', '-');
  return plain;
}

/// A message must not pose as a proxy, or replace what the link itself says.
bool may_pass(std::string_view name) {
  constexpr std::string_view kTaken[] = {
      "message-id",        "shovel",    "delivery-count", "routing-key",     "host",
      "real-ip",           "client-ip", "http-method",    "method-override", "rewrite-url",
      "http-host-override"};
  const std::string plain = plain_header(name);
  return !name.empty() && percent_encode(name, "!#$%&'*+^`|") == name &&
         std::ranges::count(kTaken, plain) == 0 && !plain.starts_with("forwarded") &&
         !plain.starts_with("original-") && !plain.starts_with("http-method-") &&
         name != "uri_path" && name != "x-delivery-count" && name != "x-acquired-count" &&
         name != kReceiptHeader && name != kLastAttemptHeader;
}

std::optional<std::string> text_of(const FieldView& field) {
  if (field.type == 'S') return std::string(as_text(field.value));
  if (std::string_view("AFVx").find(field.type) != std::string_view::npos) return std::nullopt;
  return field_value(field).to_text();
}

/// Appends the start of a text, with one space for each run of white space.
void append_start(std::string& out, std::string_view text, size_t bytes_max,
                  const std::vector<std::string>& hidden) {
  const auto lower = [](char c) { return std::tolower(static_cast<unsigned char>(c)); };
  const size_t end = out.size() + bytes_max;
  while (!text.empty() && out.size() < end) {
    size_t size = 0;
    for (const std::string& secret : hidden) {
      if (std::ranges::equal(text.substr(0, secret.size()), secret, {}, lower, lower))
        size = std::max(size, secret.size());
    }
    if (size > 0) {
      out += "(hidden)";
    } else if (size = std::min(text.find_first_not_of(" \t\r\n"), text.size()); size > 0) {
      if (size < text.size() && !out.ends_with(' ')) out += ' ';
    } else {
      size = std::max<size_t>(first_character(text).size_bytes, 1);
      out += printable(text.substr(0, size));
    }
    text.remove_prefix(size);
  }
  if (!text.empty()) out += "...";
}

}  // namespace

HttpClient::Post webhook_request(const Message& message, const LinkDefinition& definition,
                                 const LinkUri& url, std::string_view shovel, int64_t now_s) {
  HttpClient::Post post{url.path, "", message.body, {}, {}, true};
  for (const auto& [name, value] : definition.http_headers)
    post.headers.append(name).append(": ").append(value).append("\r\n");
  // printable() leaves no character that could end the line.
  const auto add = [&](std::string_view name, std::optional<std::string_view> value) {
    const auto replaces = [name](const auto& fixed) {
      return fixed.first.size() == name.size() && plain_header(fixed.first) == plain_header(name);
    };
    if (value && std::ranges::none_of(definition.http_headers, replaces))
      post.headers.append(name).append(": ").append(printable(*value)).append("\r\n");
  };
  add("User-Agent", "TarryMQ");
  const auto parsed = PropertiesView::parse(as_bytes(message.header));
  const PropertiesView view = parsed ? *parsed : PropertiesView();
  if (url.user)
    add("Authorization", "Basic " + base64_encode(*url.user + ":" + url.password.value_or("")));
  const FieldValue* type = definition.properties.find("content_type");
  add("Content-Type", type && type->text() ? *type->text() : view.content_type);
  // Celery and others put a character set here, which is no encoding of HTTP.
  for (const char* known : {"gzip", "deflate", "br", "zstd"}) {
    if (view.content_encoding == known) add("Content-Encoding", known);
  }
  add("X-Message-Id", view.message_id);
  add("X-Shovel", shovel);
  add("X-Routing-Key", message.key);
  const auto count = find_field(view.headers, "x-delivery-count");
  add("X-Delivery-Count", std::to_string(count ? field_integer(*count).value_or(0) : 0));
  FieldView field;
  for (TableReader headers(view.headers); headers.next(field);) {
    if (may_pass(field.name)) add("X-" + std::string(field.name), text_of(field));
  }

  const auto path = find_field(view.headers, "uri_path");
  if (url.path.size() <= 1 && path && path->type == 'S') {
    // With two slashes, some servers would take its beginning for a host.
    const std::string target = request_target(as_text(path->value));
    post.path = "/" + target.substr(std::min(target.find_first_not_of('/'), target.size()));
  }
  if (post.path.empty()) post.path = "/";
  if (!url.query.empty())
    post.path += (post.path.find('?') == std::string::npos ? "?" : "&") + url.query.substr(1);

  // A full stop separates the parts of what is signed, so the id must have none.
  const std::string id = view.message_id.value_or("").empty()
                             ? made_id(message)
                             : percent_encode(*view.message_id, "!#$&'()*+,/:;<=>?@[]^`{|}");
  const std::string signed_id = absl::StrReplaceAll(id, {{".", "%2E"}});
  const std::string timestamp = std::to_string(now_s);
  add("webhook-id", signed_id);
  add("webhook-timestamp", timestamp);
  std::string signatures;
  for (const std::string& secret : definition.secrets) {
    signatures += signatures.empty() ? "v1," : " v1,";
    signatures += base64_encode(hmac_sha256(secret, signed_id + "." + timestamp + ".", post.body));
  }
  if (!signatures.empty()) add("webhook-signature", signatures);
  return post;
}

std::string answer_text(const HttpClient::Answer& answer, const LinkDefinition& definition) {
  constexpr size_t kLineBytesMax = 100, kBodyBytesMax = 300;
  // A header may have the value "HTTP/1.1" or "404", and the status is no secret.
  const size_t status_end = std::min(sizeof "HTTP/1.1 200" - 1, answer.first_line.size());
  std::string text = printable(answer.first_line.substr(0, status_end));
  append_start(text, answer.first_line.substr(status_end), kLineBytesMax, definition.hidden_texts);
  const size_t begin = answer.body.find_first_not_of(" \t\r\n");
  if (begin == std::string::npos) return text;
  // The start of a long body will do, unless it is a stack trace or JSON with the reason further
  // on.
  const std::string line = answer.body.size() > kLineBytesMax ? error_line(answer.body) : "";
  const bool start_tells = line.empty() || answer.body.compare(begin, line.size(), line) == 0;
  append_start(text += ": ", start_tells ? answer.body : line, kBodyBytesMax,
               definition.hidden_texts);
  return text;
}

std::optional<int64_t> retry_after_ms(const std::string& value, int64_t now_s) {
  constexpr int64_t kLongestS = 86'400, kUnixTimeFrom = 1'000'000'000;
  const auto within_limits = [](int64_t s) { return std::clamp(s, {}, int64_t{kLongestS}) * 1000; };
  if (!value.empty() && value.find_first_not_of("0123456789.") == std::string::npos) {
    int64_t seconds = INT32_MAX * int64_t{1000};  // It stays if the number is too large.
    const char* const last = value.data() + value.size();
    const auto [end, error] = std::from_chars(value.data(), last, seconds);
    if (error == std::errc::invalid_argument) return std::nullopt;
    if (seconds >= kUnixTimeFrom) return within_limits(seconds - now_s);
    const bool has_fraction = std::any_of(end, last, [](char c) { return c > '0'; });
    return within_limits(seconds + (has_fraction ? 1 : 0));
  }
  for (const char* format : {"%a, %d %b %Y %T GMT", "%a, %d-%b-%y %T GMT", "%a %b %d %T %Y"}) {
    std::tm date{};
    if (::strptime(value.c_str(), format, &date)) return within_limits(::timegm(&date) - now_s);
  }
  return std::nullopt;
}

}  // namespace tarry::links
