// What the broker adds to streams: their declarations, policies, stored places and feeds.
#include <gmock/gmock.h>

#include "broker/stored/definition_codec.h"
#include "broker/vhost/declare.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/streams.h"
#include "tarrymq/broker/management/vhosts.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

class Streams : public BrokerTest {
 protected:
  static FieldValue text(const char* value) { return FieldValue::text(value); }
  static QueueDeclare stream(std::string name, FieldTable more = {}) {
    more.set("x-queue-type", text("stream"));
    return queue(std::move(name), std::move(more));
  }
  static QueueDeclare fed(std::string name, FieldTable more = {}) {
    more.set("x-stream-source", text("s"));
    return queue(std::move(name), std::move(more));
  }
  std::string refusal(const QueueDeclare& wanted) {
    const auto declared = declare(wanted);
    return declared ? "" : std::to_string(declared.error().code) + " " + declared.error().text;
  }
  void store(std::string key, std::string value) {
    store_->definitions().write_and_wait({{{std::move(key), std::move(value)}}, {}});
  }
  /// Returns the kinds and names of the stored places, other than the streams' ends.
  std::vector<std::string> places() {
    EXPECT_TRUE(declare(queue("q" + std::to_string(++queues_))));  // It waits for earlier writes.
    std::vector<std::string> found;
    for (const auto& stored : store_->definitions().read_all()) {
      const auto key = definition::parse_key(stored.first);
      if (key->kind == definition::Kind::stream_place && key->parts[1] != "end")
        found.push_back(key->parts[1] + " " + key->parts[2]);
    }
    return found;
  }
  std::vector<std::string> import(const std::string& file) {
    const auto report = ask<Answered<ImportReport>>(
        [&](auto answer) { management().definitions->import_json("/", file, answer); });
    return report ? report->skipped : std::vector{report.error().text};
  }

  int queues_ = 0;
};

TEST_F(Streams, ST04_ARefusedArgumentPointsToWhatWorks) {
  using testing::HasSubstr;
  const FieldValue one = FieldValue::int32(1);
  EXPECT_THAT(refusal(stream("s", arguments({{"x-message-ttl", one}}))), HasSubstr("x-max-age"));
  for (const char* name : {"x-delayed-retry-min", "x-rate-limit", "x-message-deduplication"})
    EXPECT_THAT(refusal(stream("s", arguments({{name, one}}))), HasSubstr("x-stream-source"));
}

TEST_F(Streams, ST05_AConsumerTimeoutIsIgnored) {
  const QueueDeclare timed = stream("s", arguments({{"x-consumer-timeout", FieldValue::int32(9)}}));
  EXPECT_EQ(check_queue("/", timed)->settings.consumer_timeout_ms, std::nullopt);
  EXPECT_EQ(refusal(timed), "");
  EXPECT_EQ(refusal(stream("s")), "");
}

TEST_F(Streams, ST91_TheOptionsOfAFeedCountOnlyBesideItsSource) {
  const FieldTable first = arguments({{"x-stream-offset", text("first")}});
  const FieldTable nonsense = arguments({{"x-stream-offset", text("soon")}});
  EXPECT_EQ(refusal(queue("plain", nonsense)), "");
  EXPECT_EQ(refusal(queue("plain", first)), "");
  EXPECT_TRUE(refusal(fed("f", nonsense)).starts_with("406 invalid arg 'x-stream-offset'"));
  EXPECT_TRUE(refusal(fed("f", first)).starts_with("404 no stream 's'"));
  ASSERT_TRUE(declare(queue("s")));
  EXPECT_TRUE(refusal(fed("f", first)).ends_with("queue 's' is not a stream"));
}

TEST_F(Streams, ST65_APolicyRulesOverTheArgumentAndAnOperatorOnlyLowersIt) {
  const Registry registry;
  Vhost own("/", registry.mutex);
  QueueEntry entry;
  const auto checked =
      check_queue("/", stream("s", arguments({{"x-max-length-bytes", FieldValue::int32(100)}})));
  entry.set_arguments(arguments({{"x-max-length-bytes", FieldValue::int32(100)}}), *checked);
  const auto size_with = [&](bool operators, const char* key, int32_t value) {
    const PolicyInfo info{"/",      key,   ".*",
                          "queues", value, arguments({{key, FieldValue::int32(value)}})};
    (operators ? own.operator_policies : own.policies).put(*check_policy(info, operators));
    Registry::refresh_rules(own, checked->identity, entry);
    return registry.effective(checked->identity, entry).max_length_bytes;
  };
  EXPECT_EQ(size_with(true, "max-length-bytes", 500), 100u);
  EXPECT_EQ(size_with(false, "max-length-bytes", 300), 300u);
  EXPECT_EQ(size_with(false, "max-length-bytes", 900), 500u);
  EXPECT_EQ(size_with(false, "max-length-bytes", 50), 50u);
  EXPECT_EQ(size_with(false, "message-ttl", 1000), 50u) << "a policy for other queues";
}

TEST_F(Streams, AnExportKeepsATimestampAsTheStartOfAFeed) {
  const FieldTable start = arguments({{"x-stream-offset", {'T', int64_t{1'700'000'000}}}});
  EXPECT_THAT(import(R"({"queues": [{"name": "f", "arguments":
                          {"x-stream-source": "s", "x-stream-offset": "@1700000000000"}}]})"),
              testing::IsEmpty());
  const std::string exported = *management().definitions->export_json("/");
  EXPECT_THAT(import(exported), testing::IsEmpty());
  ASSERT_TRUE(delete_queue("f"));
  EXPECT_THAT(import(exported), testing::IsEmpty());
  EXPECT_EQ(refusal(fed("f", start)), "");
  EXPECT_TRUE(refusal(fed("f")).starts_with("406 inequivalent arg 'x-stream-offset'"));
}

TEST_F(Streams, APlaceOfAnUnknownKindIsNotDecoded) {
  std::string key = definition::place_key(QueueId{7}, {StreamPlace::Kind::feed, "8"});
  const std::string value = definition::value_of(StreamPlace{});
  EXPECT_TRUE(definition::decode(key, value));
  EXPECT_FALSE(definition::decode(key.replace(key.find("feed"), 4, "food"), value));
}

TEST_F(Streams, AStartErasesThePlacesThatNobodyNeeds) {
  using Kind = StreamPlace::Kind;
  const std::string tag("a\0\xff", 3);
  ASSERT_TRUE(declare(stream("s")));
  ASSERT_TRUE(declare(fed("f")));
  ASSERT_TRUE(ask<Answered<StreamOutcome>>([&](auto answer) {
    management().streams->change(guest, "/", "s", {StreamChange::Kind::move_reader, tag}, answer);
  }));
  const QueueId id = vhost().find_queue("s")->id;
  for (const StreamPlace& place : {StreamPlace{Kind::feed, "999"}, {Kind::replay, "5"}})
    store(definition::place_key(id, place), definition::value_of(place));
  store(definition::place_key(QueueId{998}, {Kind::reader, "lost"}),
        definition::value_of(StreamPlace{}));
  restart();
  EXPECT_THAT(places(),
              testing::UnorderedElementsAre(
                  "reader " + tag, "feed " + std::to_string(vhost().find_queue("f")->id.value)));
}

TEST_F(Streams, ST91_AnImportKeepsTheDeclaredStartInAnyOrder) {
  EXPECT_THAT(import(R"({"queues": [
      {"name": "f", "arguments": {"x-stream-source": "s", "x-stream-offset": 1}},
      {"name": "early", "arguments": {"x-stream-source": "later", "x-stream-offset": 1}},
      {"name": "s", "arguments": {"x-queue-type": "stream"}}]})"),
              testing::IsEmpty());
  restart();
  ASSERT_TRUE(declare(stream("later")));
  for (const char* body : {"0", "1"})
    ASSERT_TRUE(publish("", "s", body) && publish("", "later", body));
  EXPECT_EQ(need("f").body, "1");
  EXPECT_EQ(need("early").body, "0");
}

}  // namespace
}  // namespace tarry
