#include "links/forward.h"

#include <algorithm>

#include "links/run.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry::links {
namespace {

constexpr std::string_view kShovelled = "x-shovelled", kReceivedFrom = "x-received-from";

struct TextProperty {
  std::string_view name;
  std::optional<std::string> PropertiesBuilder::*built;
  std::optional<std::string_view> PropertiesView::*viewed;
};
constexpr TextProperty kTextProperties[] = {
    {"content_type", &PropertiesBuilder::content_type, &PropertiesView::content_type},
    {"content_encoding", &PropertiesBuilder::content_encoding, &PropertiesView::content_encoding},
    {"correlation_id", &PropertiesBuilder::correlation_id, &PropertiesView::correlation_id},
    {"reply_to", &PropertiesBuilder::reply_to, &PropertiesView::reply_to},
    {"expiration", &PropertiesBuilder::expiration, &PropertiesView::expiration},
    {"message_id", &PropertiesBuilder::message_id, &PropertiesView::message_id},
    {"type", &PropertiesBuilder::type, &PropertiesView::type},
    {"user_id", &PropertiesBuilder::user_id, &PropertiesView::user_id},
    {"app_id", &PropertiesBuilder::app_id, &PropertiesView::app_id},
    {"cluster_id", &PropertiesBuilder::cluster_id, &PropertiesView::cluster_id}};

/// It leaves out the headers.
PropertiesBuilder copy_of(const PropertiesView& view) {
  PropertiesBuilder copy;
  for (const TextProperty& one : kTextProperties) copy.*one.built = view.*one.viewed;
  if ((view.flags & property_flag::delivery_mode) != 0) copy.delivery_mode = view.delivery_mode;
  copy.priority = view.priority;
  copy.timestamp = view.timestamp;
  return copy;
}

/// Returns the list in a header, and replaces a value of another kind.
FieldArray& list_in(FieldTable& headers, std::string_view name) {
  if (const FieldValue* there = headers.find(name); !there || !there->array())
    headers.set(name, FieldValue::array({}));
  return std::get<FieldArray>(headers.find(name)->value);
}

bool has_text(const FieldValue& table, std::string_view name, const std::string& text) {
  const FieldValue* value = table.table() ? table.table()->find(name) : nullptr;
  return value && value->text() && *value->text() == text;
}

/// A dead-letter key replaces all keys. RabbitMQ 4 then leaves the CC header but no longer routes
/// by it, which shows in a death that had other keys.
bool has_lost_its_copies(const FieldTable& headers, const std::string& key) {
  const FieldValue* deaths = headers.find("x-death");
  return deaths && deaths->array() &&
         std::ranges::any_of(*deaths->array(), [&](const FieldValue& death) {
           const FieldValue* keys = death.table() ? death.table()->find("routing-keys") : nullptr;
           return keys && keys->array() &&
                  (keys->array()->size() < 2 || keys->array()->front() != FieldValue::text(key));
         });
}

/// Returns true if the link can carry messages from one vhost of this broker to another.
bool crosses_vhosts(const LinkDefinition& link) {
  return std::ranges::any_of(link.source.uris, [&](const LinkUri& from) {
    return std::ranges::any_of(link.target.uris, [&](const LinkUri& to) {
      return from.scheme == LinkUri::Scheme::local && to.scheme == LinkUri::Scheme::local &&
             from.vhost != to.vhost;
    });
  });
}

/// These headers describe a delivery from the source, so the copy does not get them.
constexpr std::string_view kAcquiredCount = "x-acquired-count";
constexpr std::string_view kOfDelivery[] = {"BCC", kAcquiredCount, kReceiptHeader,
                                            kLastAttemptHeader};
bool describes_delivery(const Message& message, const PropertiesView& view) {
  return view.has_receipt || (message.redelivered && find_field(view.headers, kAcquiredCount));
}

}  // namespace

bool set_property(PropertiesBuilder& properties, std::string_view name, const FieldValue& value) {
  const int64_t number = value.integer().value_or(-1);
  if (name == "timestamp") {
    properties.timestamp = number;
    return number >= 0;
  }
  if (name == "delivery_mode" || name == "priority") {
    (name == "priority" ? properties.priority : properties.delivery_mode) =
        static_cast<uint8_t>(number);
    return name == "priority" ? number >= 0 && number <= UINT8_MAX : number == 1 || number == 2;
  }
  const auto* known = std::ranges::find(kTextProperties, name, &TextProperty::name);
  if (known == std::end(kTextProperties) || (!value.text() && number < 0)) return false;
  const std::string text = value.text() ? *value.text() : std::to_string(number);
  properties.*known->built = text;
  return text.size() <= 255;
}

/// Many brokers have the same name, so the id decides if the entry has one.
bool Forwarder::was_here(const FieldTable& headers) const {
  const FieldValue* hops = headers.find(kShovelled);
  return hops && hops->array() && std::ranges::any_of(*hops->array(), [&](const FieldValue& hop) {
           return has_text(hop, "shovelled-by", broker) &&
                  has_text(hop, "shovel-name", status.name) &&
                  has_text(hop, "shovel-vhost", status.vhost) &&
                  (has_text(hop, "shovel-id", link_id) || !hop.table()->find("shovel-id"));
         });
}

void Forwarder::add_shovel_headers(FieldTable& headers) const {
  if (definition.timestamp_header)
    headers.set("x-shovelled-timestamp", FieldValue::int64(time_of_day_ms() / 1000));
  if (!definition.forward_headers) return;
  FieldTable hop;
  const auto put = [&hop](const std::string& name, const std::optional<std::string>& text) {
    if (text) hop.set(name, FieldValue::text(*text));
  };
  put("shovelled-by", broker);
  put("shovel-type", "dynamic");
  put("shovel-name", status.name);
  put("shovel-vhost", status.vhost);
  put("src-uri", status.source.uri);
  put("dest-uri", status.target.uri);
  for (const auto& [side, place] :
       {std::pair{"src", &status.source.place}, std::pair{"dest", &status.target.place}}) {
    put(side + std::string("-queue"), place->queue);
    put(side + std::string("-exchange"), place->exchange);
    put(side + std::string("-exchange-key"), place->key);
  }
  put("shovel-id", link_id);
  FieldArray& hops = list_in(headers, kShovelled);
  hops.insert(hops.begin(), FieldValue::table(std::move(hop)));
}

/// A message that comes the same way again moves its entry to the front, so the list stays short.
void Forwarder::add_federation_headers(FieldTable& headers, const Message& message) const {
  FieldArray& hops = list_in(headers, kReceivedFrom);
  const bool first = hops.empty();
  const std::string& queue = *status.source.place.queue;
  int64_t visits = 0;
  std::erase_if(hops, [&](const FieldValue& hop) {
    if (!has_text(hop, "uri", status.source.uri) || !has_text(hop, "queue", queue)) return false;
    const FieldValue* count = hop.table()->find("visit-count");
    visits = std::clamp<int64_t>(count ? count->integer().value_or(1) : 1, 1, INT32_MAX);
    return true;
  });
  hops.insert(hops.begin(),
              FieldValue::table({{{"uri", FieldValue::text(status.source.uri)},
                                  {"queue", FieldValue::text(queue)},
                                  {"redelivered", FieldValue::boolean(message.redelivered)},
                                  {"visit-count", FieldValue::int64(visits + 1)}}}));
  if (!first) return;
  headers.set("x-original-exchange", FieldValue::text(message.exchange));
  headers.set("x-original-routing-key", FieldValue::text(message.key));
}

Forwarder::Outcome Forwarder::prepare_as_is(Message& message, bool drops_user) const {
  // The count may be a publisher's, and on RabbitMQ a dead letter shows that of an earlier queue.
  const bool drops_count = view.has_delivery_count && (!message.redelivered || view.has_death);
  if (!drops_user && !drops_count && !describes_delivery(message, view) && !view.has_bcc &&
      !(view.has_cc && view.has_death))
    return Outcome::ready;
  PropertiesBuilder properties = copy_of(view);
  auto headers = view.headers.empty() ? FieldTable() : FieldTable::decode(view.headers);
  if (!headers) return Outcome::malformed;
  for (const std::string_view name : kOfDelivery) headers->erase(name);
  if (drops_count) headers->erase("x-delivery-count");
  if (view.has_cc && has_lost_its_copies(*headers, message.key)) {
    headers->set("x-original-cc", *headers->find("CC"));
    headers->erase("CC");
  }
  if (!view.headers.empty()) properties.headers = std::move(*headers);
  if (drops_user) properties.user_id.reset();
  message.header = properties.build(message.body_bytes);
  return Outcome::ready;
}

Forwarder::Outcome Forwarder::prepare(Message& message) {
  std::string fault;
  if (!PropertiesView::parse_into(as_bytes(message.header), view, fault)) return Outcome::malformed;
  const bool drops_user = view.user_id && !definition.keeps_user_id && *view.user_id != target_user;
  if (definition.imports && !drops_user) return Outcome::ready;
  if (definition.as_is) return prepare_as_is(message, drops_user);
  const bool names_origin = view.has_death || view.has_fault;
  if (drops_user || view.has_cc || view.has_bcc || view.has_delivery_count ||
      describes_delivery(message, view) || definition.is_federation() ||
      definition.forward_headers || definition.timestamp_header || !definition.properties.empty() ||
      find_field(view.headers, kShovelled)) {
    PropertiesBuilder properties = copy_of(view);
    auto headers = view.headers.empty() ? FieldTable() : FieldTable::decode(view.headers);
    if (!headers) return Outcome::malformed;
    if (!definition.is_federation() && was_here(*headers)) return Outcome::loop;
    if (const FieldValue* copies = headers->find("CC")) headers->set("x-original-cc", *copies);
    for (const char* name : {"CC", "x-delivery-count"}) headers->erase(name);
    for (const std::string_view name : kOfDelivery) headers->erase(name);
    definition.is_federation() ? add_federation_headers(*headers, message)
                               : add_shovel_headers(*headers);
    if (!view.headers.empty() || !headers->empty()) properties.headers = std::move(*headers);
    if (drops_user) properties.user_id.reset();
    for (const auto& [name, value] : definition.properties.entries)
      set_property(properties, name, value);
    message.header = properties.build(message.body_bytes);
  }
  // The rights of its publisher, and the queues in which it has failed, are of another vhost.
  if (names_origin && crosses_vhosts(definition))
    message.header = with_origin_note(as_bytes(message.header), {});
  const LinkPlace& to = status.target.place;
  if (to.queue || to.exchange) message.exchange = to.exchange.value_or("");
  if (to.queue || to.key) message.key = to.queue ? *to.queue : *to.key;
  return Outcome::ready;
}

}  // namespace tarry::links
