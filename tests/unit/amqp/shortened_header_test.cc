#include "tarrymq/amqp/shortened_header.h"

#include <gtest/gtest.h>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

constexpr size_t kSmallestPayload = 4088;

/// Shortens a header with these properties, checks that it fits, and returns its header table.
FieldTable table_after_shortening(const PropertiesBuilder& properties) {
  const std::string shortened = shortened_header(as_bytes(properties.build(7)), kSmallestPayload);
  EXPECT_LE(shortened.size(), kSmallestPayload);
  const PropertiesView view = *PropertiesView::parse(as_bytes(shortened));
  PropertiesBuilder expected = properties;
  expected.headers = *FieldTable::decode(view.headers);
  EXPECT_EQ(shortened, expected.build(7)) << "only the header table may change";
  return *expected.headers;
}

FieldValue euro_signs(size_t count) {
  std::string text;
  for (size_t i = 0; i < count; ++i) text += "\xe2\x82\xac";
  return FieldValue::text(text);
}

/// The properties of a message that has died in three queues.
PropertiesBuilder dead_letter_properties() {
  FieldArray deaths;
  for (const char* queue : {"newest", "middle", "oldest"}) {
    FieldTable death;
    death.set("count", FieldValue::int64(1));
    death.set("reason", FieldValue::text("rejected"));
    death.set("queue", FieldValue::text(queue));
    death.set("exchange", FieldValue::text("orders"));
    deaths.push_back(FieldValue::table(death));
  }
  PropertiesBuilder properties;
  properties.content_type = "text/plain";
  properties.message_id = "id";
  FieldTable& headers = properties.headers.emplace();
  headers.set("x-death", FieldValue::array(deaths));
  headers.set("x-first-death-queue", FieldValue::text("oldest"));
  headers.set("x-last-death-queue", FieldValue::text("newest"));
  headers.set("x-delivery-count", FieldValue::int64(2));
  headers.set("x-last-error", euro_signs(1365));
  return properties;
}

TEST(ShortenedHeader, KeepsAnEmptyNoteOfOriginsInFront) {
  PropertiesBuilder properties;
  FieldTable& headers = properties.headers.emplace();
  headers.set("x-tarry-origins", FieldValue::array({euro_signs(2000)}));
  for (int i = 0; i < 1000; ++i) headers.set(std::to_string(i), FieldValue::int64(i));
  const auto [name, value] = table_after_shortening(properties).entries.front();
  EXPECT_EQ(name, "x-tarry-origins");
  EXPECT_TRUE(value.array()->empty());
}

/// Names the last step that has been taken.
std::string last_shortening_step(const FieldTable& headers) {
  const FieldValue *error = headers.find("x-last-error"), *deaths = headers.find("x-death");
  if (headers.find("x-tarry-shortened-from")) return "own";
  if (!headers.find("x-delivery-count")) return "no count";
  if (!deaths) return "no deaths";
  const FieldTable& newest = *deaths->array()->front().table();
  EXPECT_EQ(*newest.find("queue")->text(), "newest");
  if (!newest.find("exchange")) return "reduced death";
  if (!headers.find("x-last-death-queue")) return "no last";
  if (!headers.find("x-first-death-queue")) return "no first";
  if (!error) return "no error";
  EXPECT_TRUE(is_utf8(*error->text()));
  if (error->text()->size() < 255) return "short error";
  return deaths->array()->size() < 3 ? "fewer deaths" : "cut error";
}

TEST(ShortenedHeader, TheBrokersHeadersGiveWayInOrderBeforeThePublishers) {
  PropertiesBuilder properties = dead_letter_properties();
  std::vector<std::string> steps;
  for (size_t size = 3000; size < 4100; ++size) {
    const FieldValue own = FieldValue::text(std::string(size, 'o'));
    properties.headers->set("own", own);
    const FieldTable headers = table_after_shortening(properties);
    const std::string step = last_shortening_step(headers);
    ASSERT_EQ(*headers.find("own") == own, step != "own") << size;
    if (steps.empty() || steps.back() != step) steps.push_back(step);
  }
  EXPECT_EQ(steps, (std::vector<std::string>{"cut error", "fewer deaths", "short error", "no error",
                                             "no first", "no last", "reduced death", "no deaths",
                                             "no count", "own"}));
}

TEST(ShortenedHeader, LongTextsAreCutAlikeAndOtherLargeValuesAreDropped) {
  PropertiesBuilder properties = dead_letter_properties();
  properties.headers->set("trace", euro_signs(9000));
  properties.headers->set("cause", euro_signs(2000));
  properties.headers->set("blob", {'x', std::string(5000, 'b')});
  properties.headers->set("tenant", FieldValue::text("shop"));
  const FieldTable headers = table_after_shortening(properties);
  EXPECT_EQ(headers.find("blob"), nullptr);
  EXPECT_EQ(*headers.find("tenant")->text(), "shop");
  EXPECT_EQ(*headers.find("trace"), *headers.find("cause"));
  EXPECT_GT(headers.find("trace")->text()->size(), 1400u);
  EXPECT_TRUE(is_utf8(*headers.find("trace")->text()));
  EXPECT_EQ(headers.find("x-death")->array()->size(), 3u);
  EXPECT_EQ(headers.find("x-delivery-count")->integer(), 2);
  EXPECT_EQ(headers.find("x-tarry-shortened-from")->integer(), std::ssize(properties.build(7)));
}

TEST(ShortenedHeader, TheLongestPropertiesAndOddHeadersFitIntoTheSmallestFrame) {
  PropertiesBuilder p;
  p.content_type = p.content_encoding = p.correlation_id = p.reply_to = p.expiration =
      p.message_id = p.type = p.user_id = p.app_id = p.cluster_id = std::string(255, 'p');
  p.delivery_mode = p.priority = 1;
  p.timestamp = 1;
  const std::vector<FieldValue> values{{},
                                       FieldValue::text(std::string(5000, '\x80')),
                                       FieldValue::array({}),
                                       FieldValue::array(FieldArray(5000))};
  for (const char* name : {"", "x-death", "x-last-error", "x-tarry-shortened-from"}) {
    for (const FieldValue& value : values) {
      p.headers.emplace().entries.assign(value.type == 'V' ? 5000 : 3, {name, value});
      table_after_shortening(p);
    }
  }
}

}  // namespace
}  // namespace tarry
