#include "links/webhook_definition.h"

#include "tarrymq/io/http_proxy.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry::links {
namespace {

/// Forms send an empty text for a field that does not apply.
bool is_given(KeyReader& in, const std::string& key) {
  const FieldValue* value = in.find(key);
  return value && *value != FieldValue::text("");
}

/// The libraries of Standard Webhooks decode a secret with or without its prefix, while other
/// receivers take its bytes. A secret without the prefix therefore gives two keys if it can.
void read_secrets(KeyReader& in, LinkDefinition& out) {
  constexpr std::string_view kEncoded = "whsec_";
  std::vector<std::string> decoded;
  for (const std::string& text : in.texts("dest-http-secret")) {
    const std::string_view secret = without_white_space(text);
    const bool has_prefix = secret.starts_with(kEncoded);
    std::string key = base64_decode(secret.substr(has_prefix ? kEncoded.size() : 0)).value_or("");
    out.secrets.emplace_back(has_prefix ? key : secret);
    if (out.secrets.back().empty())
      in.fault("dest-http-secret", "is empty, or not Base64 after whsec_");
    if (!has_prefix && !key.empty()) decoded.push_back(std::move(key));
  }
  out.secrets.insert(out.secrets.end(), decoded.begin(), decoded.end());
}

/// No error quotes a value, or a name that is not valid, since either may hold a token.
void read_headers(KeyReader& in, LinkDefinition& out) {
  constexpr std::string_view kOwn[] = {
      "host",   "content-length", "transfer-encoding", "connection",        "upgrade",
      "expect", "webhook-id",     "webhook-timestamp", "webhook-signature", "proxy-authorization"};
  const std::string key = "dest-http-headers";
  if (!is_given(in, key)) return;
  for (const FieldTable table = in.table(key); const auto& [name, value] : table.entries) {
    const std::string text(without_white_space(value.text() ? *value.text() : value.to_text()));
    if (name.empty() || percent_encode(name, "!#$%&'*+^`|") != name)
      in.fault(key, "has a name that HTTP does not allow");
    else if (std::ranges::count(kOwn, in_lower_case(name)) > 0)
      in.fault(key, "cannot set '" + name + "'");
    else if (!(value.text() || value.integer() || value.boolean()) || printable(text) != text)
      in.fault(key, "must have one line of text for '" + peer_text(name) + "'");
    out.http_headers.emplace_back(name, text);
  }
}

/// Collects what a receiver may repeat in an answer. A text that is very short is no token, and
/// hiding it would only garble the error.
void collect_hidden_texts(LinkDefinition& out) {
  std::set<std::string> hidden;
  const auto hide = [&hidden](std::string_view text, size_t bytes_min = 4) {
    if (text.size() < bytes_min) return;
    hidden.insert({std::string(text), percent_encode(text)});
    if (auto plain = percent_decode(text, false)) hidden.insert(std::move(*plain));
  };
  // JSON and HTML may escape the characters between the parts.
  const auto hide_with_parts = [&hide](std::string_view text, size_t part_bytes_min) {
    hide(text);
    for (const std::string_view part : split(text, "/?&=;, +")) hide(part, part_bytes_min);
  };
  const auto hide_login = [&hide, &hide_with_parts](const LinkUri& uri) {
    if (!uri.user) return;
    hide(*uri.user);
    hide(uri.password.value_or(""));
    hide_with_parts(base64_encode(*uri.user + ":" + uri.password.value_or("")), 8);
  };
  for (const LinkUri& url : out.target.uris) {
    hide_login(url);
    hide_with_parts(url.path, 8);
    hide_with_parts(url.query, 8);
    QueryPairs pairs;
    if (!url.query.empty()) parse_query(std::string_view(url.query).substr(1), pairs);
    for (const auto& pair : pairs) hide(pair.second);
  }
  if (out.proxy) hide_login(*out.proxy);
  for (const auto& [name, value] : out.http_headers) {
    hide_with_parts(value, 8);
    hide(value.substr(value.rfind(' ') + 1));
  }
  out.hidden_texts.assign(hidden.begin(), hidden.end());
}

}  // namespace

void read_webhook(KeyReader& in, LinkDefinition& out, bool calls_url) {
  read_secrets(in, out);
  read_headers(in, out);
  if (is_given(in, "dest-http-proxy")) {
    const std::string* text = in.find("dest-http-proxy")->text();
    if (auto proxy = text ? parse_proxy(*text) : std::string("it must be a string"))
      out.proxy = std::move(*proxy);
    else
      in.fault("dest-http-proxy", "is not valid: " + proxy.error());
  }
  out.request_timeout_ms = in.milliseconds("dest-timeout", 0.001).value_or(out.request_timeout_ms);
  if (!calls_url) {
    for (const char* key :
         {"dest-http-secret", "dest-http-headers", "dest-http-proxy", "dest-timeout"}) {
      if (is_given(in, key)) in.fault(key, "needs a URL as 'dest-uri'");
    }
    return;
  }
  for (const char* key : {"src-exchange", "dest-queue", "dest-exchange", "dest-exchange-key"}) {
    if (is_given(in, key)) in.fault(key, "cannot be used with a URL");
  }
  out.target.place = {};
  if (out.ack_mode != "on-confirm") in.fault("ack-mode", "must be on-confirm for a URL");
  collect_hidden_texts(out);
}

}  // namespace tarry::links
