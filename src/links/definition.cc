#include "tarrymq/links/definition.h"

#include <algorithm>

#include "links/forward.h"
#include "links/key_reader.h"
#include "links/webhook_definition.h"
#include "tarrymq/io/texts.h"

namespace tarry {
namespace links {
namespace {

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
