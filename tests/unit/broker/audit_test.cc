// What the audit record hides, and what it stores when.
#include "tarrymq/broker/management/audit.h"
#include "broker/stored/definition_codec.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

TEST(AuditSecrets, AreHiddenAtAnyDepth) {
  const std::pair<const char*, const char*> cases[] = {
      {R"({"a":[{"Password":{"x":1}}],"password_hash":"h"})",
       R"js({"a":[{"Password":"(hidden)"}],"password_hash":"(hidden)"})js"},
      {R"("amqps://u:p/@ss@host/v")", R"js("amqps://(hidden)@host/v")js"},
      {R"("https://host/?a=1&token=t")", R"js("https://host/?a=1&token=(hidden)")js"},
      {R"("amqps://u:p@host?password=a@b")", R"js("amqps://(hidden)")js"},
      {R"({"dest-uri":["https://u:p@host/in?code=c"],"dest-http-secret":["s"]})",
       R"js({"dest-uri":["https://(hidden)@host/(hidden)"],"dest-http-secret":"(hidden)"})js"},
      {R"({"uri":"amqp://u:p?q@host","src-exchange-key":"k"})",
       R"js({"uri":"(hidden)","src-exchange-key":"k"})js"},
      {R"({"uri":["amqp//u:p@host","amqp://u:p:host","amqp://host/v?password=p","http://h/a@b"]})",
       R"js({"uri":["(hidden)","(hidden)","amqp://host/v?(hidden)","http://(hidden)"]})js"},
      {R"({"dest-http-headers":{"X-Shop":"s"},"dest-http-proxy":"u:p@proxy:3128"})",
       R"js({"dest-http-headers":"(hidden)","dest-http-proxy":"(hidden)"})js"},
      {R"("host=db password=p")", R"js("host=db password=(hidden)")js"},
      {R"({"header":"Authorization","value":"v"})",
       R"js({"header":"Authorization","value":"(hidden)"})js"}};
  for (const auto& [given, shown] : cases)
    EXPECT_EQ(without_secrets(nlohmann::json::parse(given)), nlohmann::json::parse(shown));
}

TEST(AuditSecrets, OrdinaryValuesStay) {
  const auto value = nlohmann::json::parse(
      R"({"dead-letter-routing-key":"k","name":"kim@example.org","value":[1,null,"http://h/?a=b"]})");
  EXPECT_EQ(without_secrets(value), value);
}

class AuditStorage : public BrokerTest {
 protected:
  AuditStorage() { options_.audit_entries_max = 2; }

  auto stored_entries() {
    store_->definitions().write_and_wait({});
    return std::ranges::count_if(store_->definitions().read_all(), [](const auto& one) {
      const auto key = definition::decode(one.first, one.second)->key;
      return key.kind == definition::Kind::parameter && key.parts[0] == "tarry-audit";
    });
  }
};

TEST_F(AuditStorage, ATransientQueueCostsNoWriteAndTheStoreKeepsTheBound) {
  QueueDeclare transient = queue("t");
  transient.durable = false;
  ASSERT_TRUE(declare(transient) && delete_queue("t"));
  EXPECT_EQ(management().audit->list({}).size(), 1u);
  EXPECT_EQ(stored_entries(), 0);
  for (int i = 0; i < 3; ++i) {
    ASSERT_TRUE(declare(queue("d")) && delete_queue("d"));
    EXPECT_EQ(stored_entries(), 2);
  }
}

}  // namespace
}  // namespace tarry
