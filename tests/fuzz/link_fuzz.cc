// The input has a line "KEY VALUE" for each key of a shovel or an upstream, an empty line, and the
// content header of a message for that link.
#include <algorithm>
#include <charconv>
#include <string>
#include <utility>

#include "fuzz/fuzz_support.h"
#include "links/forward.h"
#include "links/webhook.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/text.h"

namespace {
using namespace tarry;
using Outcome = links::Forwarder::Outcome;

/// Removes and returns what comes before `mark`.
std::string_view next_part(std::string_view& text, std::string_view mark) {
  const size_t end = std::min(text.find(mark), text.size());
  return std::exchange(text, text.substr(std::min(end + mark.size(), text.size()))).substr(0, end);
}

FieldValue plain_value(std::string_view text) {
  int64_t number = 0;
  if (text.empty()) return {};
  if (text == "true") return FieldValue::boolean(true);
  if (std::from_chars(text.begin(), text.end(), number).ptr == text.end())
    return FieldValue::int64(number);
  return FieldValue::text(std::string(text));
}

/// "[a b" is a list, and "{a b" is a table.
FieldValue value_of(std::string_view text) {
  if (!text.starts_with('[') && !text.starts_with('{')) return plain_value(text);
  FieldArray list;
  FieldTable table;
  for (std::string_view rest = text.substr(1); !rest.empty();) {
    const std::string_view word = next_part(rest, " ");
    text[0] == '[' ? list.push_back(plain_value(word))
                   : table.set(word, plain_value(next_part(rest, " ")));
  }
  return text[0] == '[' ? FieldValue::array(list) : FieldValue::table(table);
}

bool is_one_word(std::string_view text) {
  return std::ranges::all_of(text, [](char c) { return c > ' ' && c < '\x7f'; });
}

/// Whatever the message says, each line is the link's own or fixed, or begins with "X-".
void check_request(links::Message message, const LinkDefinition& definition, const LinkUri& url) {
  const HttpClient::Post post = links::webhook_request(message, definition, url, "a\r\nb", 1);
  FUZZ_CHECK(post.path.starts_with('/') && is_one_word(post.path));
  FUZZ_CHECK(url.path.size() > 1 ? post.path.starts_with(url.path) : !post.path.starts_with("//"));
  std::vector<std::string> unused{"user-agent",        "authorization",    "content-type",
                                  "content-encoding",  "x-message-id",     "x-shovel",
                                  "x-routing-key",     "x-delivery-count", "webhook-id",
                                  "webhook-timestamp", "webhook-signature"};
  const std::vector<std::string> own = unused;
  FUZZ_CHECK(post.headers.ends_with("\r\n"));
  for (std::string_view rest = post.headers; !rest.empty();) {
    std::string_view line = next_part(rest, "\r\n");
    FUZZ_CHECK(fuzz::is_one_line(line));
    const std::string name = in_lower_case(next_part(line, ":"));
    const auto is_it = [&name](const auto& fixed) { return in_lower_case(fixed.first) == name; };
    if (std::ranges::any_of(definition.http_headers, is_it)) continue;
    FUZZ_CHECK(is_one_word(name) && !name.starts_with("x-forwarded") && name != "x-host");
    FUZZ_CHECK(std::ranges::count(own, name) > 0 ? std::erase(unused, name) == 1
                                                 : name.starts_with("x-"));
  }
}

/// A forwarded message is well-formed and is not routed a second time. Its shovel knows it again.
void check_forwarding(links::Message message, const LinkDefinition& definition) {
  const auto before = PropertiesView::parse(as_bytes(message.header));
  if (before) message.body_bytes = before->body_size;
  LinkStatus status;
  status.source = {definition.source.uris[0].shown, "amqp091", {.queue = "q"}};
  status.target = {definition.target.uris[0].shown, "amqp091", definition.target.place};
  const std::string broker = "broker", id = "id";
  links::Forwarder forwarder{definition, status, broker, id, "guest"};
  const Outcome outcome = forwarder.prepare(message);
  FUZZ_CHECK((outcome == Outcome::malformed) == !before);
  if (outcome != Outcome::ready) return;
  const auto after = PropertiesView::parse(as_bytes(message.header));
  FUZZ_CHECK(after && after->body_size == message.body_bytes);
  FUZZ_CHECK(!after->has_bcc);
  FUZZ_CHECK(definition.as_is || (!after->has_cc && !after->has_delivery_count));
  FUZZ_CHECK(after->user_id.value_or("guest") == "guest" || definition.keeps_user_id ||
             definition.properties.find("user_id"));
  FUZZ_CHECK(forwarder.prepare(message) ==
             (definition.forward_headers ? Outcome::loop : Outcome::ready));
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  std::string_view in = as_text(fuzz::input(data, size));
  FieldTable value;
  for (std::string_view line; !(line = next_part(in, "\n")).empty();) {
    const std::string_view key = next_part(line, " ");
    value.set(key, value_of(line));
  }
  const auto definition =
      value.find("uri") ? parse_upstream(value, "vhost") : parse_shovel(value, "vhost", {5672});
  if (!definition) {
    FUZZ_CHECK(!definition.error().empty() && fuzz::is_one_line(definition.error()));
    return 0;
  }
  FUZZ_CHECK(definition->prefetch > 0 && definition->reconnect_delay_ms >= 0);
  for (const auto* end : {&definition->source, &definition->target}) {
    FUZZ_CHECK(!end->uris.empty());
    for (const LinkUri& uri : end->uris) {
      FUZZ_CHECK(is_one_word(uri.shown) && uri.vhost && uri.vhost->size() <= 255);
      const auto shown = LinkUri::parse(uri.shown);
      FUZZ_CHECK(!shown || (shown->where == uri.where && !shown->user && shown->query.empty()));
    }
  }
  links::Message message;
  message.header = message.key = in;
  if (definition->calls_url())
    check_request(message, *definition, definition->target.uris[0]);
  else
    check_forwarding(message, *definition);
  return 0;
}
