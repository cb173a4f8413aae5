#include "tarrymq/links/definition.h"

#include "tarrymq/queue/queue_settings.h"

#include <algorithm>
#include <cmath>
#include <set>

#include "links/forward.h"
#include "tarrymq/io/http_proxy.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace links {
namespace {

/// Reads the keys of a parameter, and collects what is wrong with them. Null counts as missing.
class KeyReader {
 public:
  explicit KeyReader(const FieldTable& table) : table_(table) {}

  /// `old_key` is the name that the key once had.
  const FieldValue* find(const std::string& key, const std::string& old_key = {}) {
    const FieldValue* found = nullptr;
    for (const std::string& name : {old_key, key}) {
      const FieldValue* value = name.empty() ? nullptr : table_.find(name);
      if (value) read_.insert(name);
      if (value && value->type != 'V') found = value;
    }
    return found;
  }
  void fault(const std::string& key, const std::string& what) {
    faults_ += (faults_.empty() ? "'" : "; '") + key + "' " + what;
  }

  bool has_faults() const { return !faults_.empty(); }

  std::optional<std::string> name(const std::string& key, bool may_be_empty = true) {
    const FieldValue* value = find(key);
    if (!value) return std::nullopt;
    if (!value->text() || value->text()->size() > 255)
      fault(key, "must be a string of at most 255 bytes");
    else if (value->text()->empty() && !may_be_empty)
      fault(key, "must not be empty");
    return value->text() ? *value->text() : "";
  }
  bool flag(const std::string& key, const std::string& old_key = {}) {
    const FieldValue* value = find(key, old_key);
    if (value && !value->boolean()) fault(key, "must be true or false");
    return value && value->boolean().value_or(false);
  }
  std::optional<int64_t> milliseconds(const std::string& key, double min_s) {
    const FieldValue* value = find(key);
    if (!value) return std::nullopt;
    const auto* fraction = std::get_if<double>(&value->value);
    const double seconds =
        fraction ? *fraction : static_cast<double>(value->integer().value_or(-1));
    if (seconds >= min_s && seconds <= 1e9) return static_cast<int64_t>(std::ceil(seconds * 1000));
    fault(key, std::string(min_s == 0 ? "must be 0 or more" : "must be more than 0") +
                   " seconds, or a duration such as 1m30s");
    return std::nullopt;
  }
  FieldTable table(const std::string& key, const std::string& old_key = {}) {
    const FieldValue* value = find(key, old_key);
    if (value && value->table()) return *value->table();
    // RabbitMQ exports an empty object as an empty list.
    if (value && !(value->array() && value->array()->empty())) fault(key, "must be an object");
    return {};
  }
  /// Takes a string or a list of strings.
  std::vector<std::string> texts(const std::string& key) {
    const FieldValue* value = find(key);
    if (!value) return {};
    std::vector<std::string> all;
    const FieldArray list = value->array() ? *value->array() : FieldArray{*value};
    for (const FieldValue& one : list) {
      if (one.text()) all.push_back(*one.text());
    }
    if (all.empty() || all.size() < list.size())
      fault(key, "must be a string, or a list of strings that is not empty");
    return all;
  }

  /// One bad URI of a list does not stop the others.
  std::vector<LinkUri> uris(const std::string& key, const std::string& vhost, bool may_be_url) {
    if (!find(key)) fault(key, "is missing");
    std::vector<LinkUri> all;
    std::string error;
    for (const std::string& text : texts(key)) {
      auto uri = LinkUri::parse(text);
      if (!uri) {
        error = uri.error();
        continue;
      }
      if (!uri->vhost) uri->vhost = uri->scheme == LinkUri::Scheme::local ? vhost : "/";
      all.push_back(std::move(*uri));
    }
    if (all.empty() && !error.empty()) fault(key, "is not valid: " + error);
    const auto urls = std::ranges::count(all, LinkUri::Scheme::http, &LinkUri::scheme);
    if (urls > 0 && !may_be_url) fault(key, "must begin with amqp:// or amqps://");
    if (urls > 0 && urls < std::ssize(all)) fault(key, "must not mix URLs and brokers");
    return all;
  }

  Result<LinkDefinition, std::string> finish(LinkDefinition definition) {
    for (const auto& entry : table_.entries) {
      if (!read_.contains(entry.first)) fault(peer_text(entry.first), "is not a known key");
    }
    if (!faults_.empty()) return faults_;
    return definition;
  }

 private:
  const FieldTable& table_;
  std::set<std::string> read_;
  std::string faults_;
};

void read_common(KeyReader& in, LinkDefinition& out, const char* prefetch_key) {
  if (const FieldValue* value = in.find(prefetch_key, "prefetch-count")) {
    const int64_t count = value->integer().value_or(-1);
    if (count < 0 || count > UINT16_MAX) in.fault(prefetch_key, "must be a number from 0 to 65535");
    // In RabbitMQ, 0 sets no limit. Here it leaves the default, which bounds what a cut doubles.
    if (count > 0) out.prefetch = static_cast<uint16_t>(count);
  }
  out.ack_mode = in.name("ack-mode").value_or(out.ack_mode);
  if (out.ack_mode != "on-confirm" && out.ack_mode != "on-publish" && out.ack_mode != "no-ack")
    in.fault("ack-mode", "must be on-confirm, on-publish or no-ack");
  out.reconnect_delay_ms = in.milliseconds("reconnect-delay", 0).value_or(out.reconnect_delay_ms);
}

LinkDefinition::End read_end(KeyReader& in, const std::string& side, const std::string& vhost) {
  const bool is_target = side == "dest";
  std::vector<LinkUri> uris = in.uris(side + "-uri", vhost, is_target);
  const bool is_url = !uris.empty() && uris.front().scheme == LinkUri::Scheme::http;
  LinkDefinition::End end{std::move(uris),
                          {in.name(side + "-queue", is_url), in.name(side + "-exchange", is_target),
                           in.name(side + "-exchange-key")},
                          in.table(side + "-queue-args"),
                          in.flag(side + "-predeclared")};
  if (end.place.queue && end.place.exchange && !is_url)
    in.fault(side + "-queue", "and '" + side + "-exchange' exclude each other");
  if (end.place.queue) end.place.key.reset();  // Forms send it even if it does not apply.
  const std::string protocol = in.name(side + "-protocol").value_or("amqp091");
  if (protocol == "local") {
    for (LinkUri& uri : end.uris) {
      if (uri.scheme != LinkUri::Scheme::local && !uri.is_here({uri.where.port}))
        in.fault(side + "-uri", "must not name a host if the protocol is local");
      uri.scheme = LinkUri::Scheme::local;
    }
  } else if (protocol == "amqp10") {
    in.fault(side + "-protocol", "is amqp10, but AMQP 1.0 is not supported");
  } else if (protocol != "amqp091" && !(is_target && protocol == "http")) {
    in.fault(side + "-protocol", "must be amqp091 or local");
  }
  return end;
}

void read_ending(KeyReader& in, LinkDefinition& out) {
  constexpr int64_t kDurationMinMs = 60'000;
  if (const auto ms = in.milliseconds("src-delete-after-duration", 0))
    out.ends_after_ms = std::max(*ms, kDurationMinMs);
  const FieldValue* value = in.find("src-delete-after", "delete-after");
  if (!value || *value == FieldValue::text("never")) return;
  out.ends_after_queue_length = *value == FieldValue::text("queue-length");
  if (out.ends_after_queue_length) return;
  if (value->integer().value_or(-1) < 0)
    return in.fault("src-delete-after", "must be never, queue-length or a number of messages");
  if (out.ack_mode == "no-ack") in.fault("src-delete-after", "cannot be a number with no-ack");
  out.ends_after_count = static_cast<uint64_t>(*value->integer());
}

/// Reports whether a shovel would certainly put its messages back where it takes them.
bool leads_back(const LinkDefinition& shovel, const std::vector<uint16_t>& ports) {
  for (const LinkUri& a : shovel.source.uris) {
    for (const LinkUri& b : shovel.target.uris) {
      const bool one_broker =
          (a.is_here(ports) && b.is_here(ports)) || (a.scheme == b.scheme && a.where == b.where);
      if (!one_broker || a.vhost != b.vhost) return false;
    }
  }
  const LinkPlace &from = shovel.source.place, &to = shovel.target.place;
  if (to.queue) return to.queue == from.queue;
  if (!to.exchange && !to.key) return true;
  if (from.queue) return to.exchange.value_or("").empty() && to.key == from.queue;
  return (!to.exchange || to.exchange == from.exchange) && (!to.key || to.key == from.key);
}

void read_demand(KeyReader& in, const FieldTable& value, LinkDefinition& out) {
  constexpr const char* kKey = "dest-on-demand";
  out.on_demand = in.flag(kKey);
  if (out.as_is && out.source.place.queue && out.ack_mode == "on-confirm" &&
      !out.ends_after_queue_length && !out.ends_after_count && !out.ends_after_ms) {
    FieldTable others = value;
    others.erase(kKey);
    out.keys_besides_demand = others.encode();
  } else if (out.on_demand) {
    in.fault(kKey, "needs 'dest-as-is', 'src-queue' and confirms, and a shovel that does not end");
  }
  // The source's own consumers come first. A stream refuses this, and has no use for the key.
  if (out.on_demand && !out.consumer_arguments.find("x-priority"))
    out.consumer_arguments.set("x-priority", FieldValue::int32(-1));
}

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

/// Reads the keys of a shovel that concern delivery to a URL.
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

}  // namespace
}  // namespace links

bool LinkDefinition::End::is_local() const {
  return std::ranges::count(uris, LinkUri::Scheme::local, &LinkUri::scheme) == std::ssize(uris);
}

bool LinkDefinition::End::shares_an_address(const End& other) const {
  const auto is_same = [](const LinkUri& a, const LinkUri& b) {
    return a.scheme == b.scheme && a.where == b.where && a.vhost == b.vhost;
  };
  return std::ranges::find_first_of(uris, other.uris, is_same) != uris.end();
}

Result<LinkDefinition, std::string> parse_shovel(const FieldTable& value, const std::string& vhost,
                                                 const std::vector<uint16_t>& ports) {
  constexpr uint16_t kRequestsAtOnce = 10;
  links::KeyReader in(value);
  LinkDefinition out;
  out.source = links::read_end(in, "src", vhost);
  out.target = links::read_end(in, "dest", vhost);
  if (!out.source.place.queue && !out.source.place.exchange)
    in.fault("src-queue", "or 'src-exchange' is needed");
  if (out.source.place.exchange && !out.source.place.key) out.source.place.key = "";
  const bool calls_url = !out.target.uris.empty() && out.calls_url();
  if (calls_url) out.prefetch = kRequestsAtOnce;
  links::read_common(in, out, "src-prefetch-count");
  links::read_ending(in, out);
  links::read_webhook(in, out, calls_url);
  out.consumer_tag = in.name("src-consumer-name").value_or("");
  out.consumer_arguments = in.table("src-consumer-args");
  out.properties = in.table("dest-publish-properties", "publish-properties");
  for (const auto& [name, setting] : out.properties.entries) {
    PropertiesBuilder trial;
    if (!links::set_property(trial, name, setting))
      in.fault("dest-publish-properties", "cannot set '" + peer_text(name) + "' to this value");
  }
  out.forward_headers = in.flag("dest-add-forward-headers", "add-forward-headers");
  out.timestamp_header = in.flag("dest-add-timestamp-header", "add-timestamp-header");
  out.keeps_user_id = in.flag("dest-keep-user-id");
  out.as_is = in.flag("dest-as-is");
  out.imports = out.as_is && out.source.place.queue.value_or("").starts_with(kOutboxPrefix);
  if (out.as_is && (!out.target.place.queue || !out.target.is_local()))
    in.fault("dest-as-is", "needs 'dest-queue' and a 'dest-uri' without a host");
  if (out.as_is && (out.forward_headers || out.timestamp_header || !out.properties.empty()))
    in.fault("dest-as-is", "excludes the keys that add headers or set properties");
  links::read_demand(in, value, out);
  for (LinkUri& uri : out.source.uris) {
    if (calls_url && !uri.is_here(ports))
      in.fault("src-uri",
               "must be amqp:// for a URL, because the retries need a queue of this broker");
    if (calls_url) uri.scheme = LinkUri::Scheme::local;
  }
  if (!in.has_faults() && links::leads_back(out, ports))
    in.fault("dest-uri", "and the other dest keys lead back to the source, which would be a loop");
  return in.finish(std::move(out));
}

Result<LinkDefinition, std::string> parse_upstream(const FieldTable& value,
                                                   const std::string& vhost) {
  links::KeyReader in(value);
  LinkDefinition out;
  out.kind = LinkStatus::Kind::federation;
  out.source.uris = in.uris("uri", vhost, false);
  out.source.place.queue = in.name("queue");
  if (out.source.place.queue == "") out.source.place.queue.reset();
  out.target.uris.push_back(*LinkUri::parse("amqp://"));
  out.target.uris[0].heartbeat_s = 0;  // That end is in this process.
  out.target.uris[0].vhost = vhost;
  out.source.predeclared = out.target.predeclared = true;
  links::read_common(in, out, "prefetch-count");
  out.consumer_tag = in.name("consumer-tag").value_or("");
  out.consumer_arguments.set("x-priority", FieldValue::int32(-1));
  out.keeps_user_id = in.flag("trust-user-id");
  out.as_is = in.flag("as-is");
  // Only exchange federation would use these.
  for (const char* key : {"exchange", "max-hops", "expires", "message-ttl", "queue-type",
                          "ha-policy", "resource-cleanup-mode", "bind-nowait", "channel-use-mode"})
    in.find(key);
  return in.finish(std::move(out));
}

}  // namespace tarry
