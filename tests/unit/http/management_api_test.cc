#include <gtest/gtest.h>

#include <ctime>

#include "http/api/common.h"
#include "management_world.h"
#include "tarrymq/amqp/properties.h"

namespace tarry::http_test {
namespace {

using Json = nlohmann::json;

class ManagementApi : public ManagementWorld {};

// -- Who

TEST_F(ManagementApi, WrongOrNoCredentialsAre401WithAChallenge) {
  for (const std::string_view credentials : {"", "Z3Vlc3Q6d3Jvbmc=", "!!!", "Z3Vlc3Q="}) {
    const Reply reply = client->call("GET", "/api/overview", "", credentials);
    EXPECT_EQ(reply.status, 401) << credentials;
    EXPECT_EQ(reply.headers.at("www-authenticate").substr(0, 5), "Basic");
    EXPECT_EQ(reply.json()["error"], "not_authorised");
  }
  EXPECT_EQ(get("/api/overview").status, 200);
}

TEST_F(ManagementApi, TagsRule) {
  const auto status = [&](std::string_view path, std::string_view who) {
    return client->call("GET", path, "", who).status;
  };
  EXPECT_EQ(status("/api/whoami", TestClient::kNobody), 403);
  EXPECT_EQ(status("/api/whoami", TestClient::kTenant), 200);
  EXPECT_EQ(status("/api/users", TestClient::kWatcher), 403);
  EXPECT_EQ(status("/api/nodes", TestClient::kWatcher), 200);
  EXPECT_EQ(status("/api/nodes", TestClient::kMaker), 403);
  EXPECT_EQ(status("/api/policies", TestClient::kMaker), 200);
  EXPECT_EQ(status("/api/policies", TestClient::kTenant), 200);
  EXPECT_EQ(status("/api/policies/tenant/p", TestClient::kTenant), 403);
  EXPECT_EQ(status("/api/definitions", TestClient::kMaker), 403);
}

TEST_F(ManagementApi, TenantsSeeTheirVhostsOnly) {
  broker.queue_list = {make_queue("/", "a"), make_queue("tenant", "b")};
  const Json mine = client->call("GET", "/api/queues", "", TestClient::kTenant).json();
  ASSERT_EQ(mine.size(), 1u);
  EXPECT_EQ(mine[0]["name"], "b");
  EXPECT_EQ(client->call("GET", "/api/queues/%2F", "", TestClient::kTenant).status, 403);
  EXPECT_EQ(client->call("GET", "/api/queues/%2F/a", "", TestClient::kTenant).status, 403);
  EXPECT_EQ(client->call("GET", "/api/queues", "", TestClient::kWatcher).json().size(), 0u);
  EXPECT_EQ(client->call("GET", "/api/vhosts", "", TestClient::kWatcher).json().size(), 2u);
  EXPECT_EQ(client->call("GET", "/api/vhosts", "", TestClient::kTenant).json().size(), 1u);
}

TEST_F(ManagementApi, WhoamiTellsNameAndTags) {
  EXPECT_EQ(get("/api/whoami").json(), (Json{{"name", "guest"}, {"tags", {"administrator"}}}));
}

// -- Paths and errors

TEST_F(ManagementApi, UnknownPathsAre404AndWrongMethods405) {
  EXPECT_EQ(get("/api/no-such-thing").status, 404);
  const Reply wrong = client->call("POST", "/api/queues/%2F/q");
  EXPECT_EQ(wrong.status, 405);
  EXPECT_EQ(wrong.headers.at("allow"), "GET, HEAD, PUT, DELETE, OPTIONS");
  EXPECT_EQ(client->call("OPTIONS", "/api/queues").status, 204);
  EXPECT_EQ(get("/api/queues/%2").status, 400);
}

TEST_F(ManagementApi, EveryErrorHasErrorAndReason) {
  for (const char* path :
       {"/api/nothing", "/api/queues/%2F/none", "/api/queues/none", "/api/queues?page=0"}) {
    const Json body = get(path).json();
    EXPECT_TRUE(body.contains("error") && body.contains("reason")) << path;
  }
}

TEST_F(ManagementApi, NamesOfEveryKindAreFoundUnderTheirPath) {
  const std::pair<const char*, const char*> names[] = {
      {"a/b", "a%2Fb"}, {"a b", "a%20b"},       {"a%2Fb", "a%252Fb"}, {"a+b", "a%2Bb"},
      {"a+c", "a+c"},   {"q?x=1", "q%3Fx%3D1"}, {"#h", "%23h"},       {"\xC3\xBC", "%C3%BC"},
      {"..", ".."},     {"[br]", "%5Bbr%5D"}};
  for (const auto& [name, path] : names) {
    broker.queue_list = {make_queue("/", name)};
    EXPECT_EQ(get(std::string("/api/queues/%2F/") + path).json()["name"], name);
    EXPECT_EQ(client->call("DELETE", std::string("/api/queues/%2F/") + path + "/contents").status,
              204);
    EXPECT_EQ(broker.purged_queue, name);
  }
}

TEST_F(ManagementApi, PeerErrorsBecomeHttpCodes) {
  const std::pair<PeerError, int> cases[] = {
      {PeerError::access_refused("x"), 403},
      {PeerError::not_found("x"), 404},
      {PeerError::resource_locked("x"), 400},
      {PeerError::precondition_failed("inequivalent arg"), 400},
      {PeerError::soft(400, "x"), 400},
      {PeerError::soft(409, "x"), 409},
      {PeerError::connection(540, "x"), 400},
      {PeerError{}, 500}};
  for (const auto& [error, status] : cases) {
    broker.next_error = error;
    const Reply reply = client->call("PUT", "/api/queues/%2F/q", "{}");
    EXPECT_EQ(reply.status, status) << error.code;
    EXPECT_EQ(reply.json()["reason"], error.text);
  }
}

TEST_F(ManagementApi, BadBodiesAre400) {
  std::string deep;
  for (int i = 0; i < 100; ++i) deep += "{\"a\":";
  for (const std::string& body :
       {std::string("x"), std::string("[]"), std::string("{\"durable\": 3}"),
        std::string("{\"arguments\": 1}"), deep}) {
    EXPECT_EQ(client->call("PUT", "/api/queues/%2F/q", body).status, 400) << body.substr(0, 30);
  }
  EXPECT_EQ(client->call("PUT", "/api/queues/%2F/q").status, 201);  // no body: all defaults
  EXPECT_EQ(client->call("PUT", "/api/queues/%2F/k%C3%A4se").status, 201);
  EXPECT_EQ(client->call("PUT", "/api/queues/%2F/%FF").status, 400);  // the answers are JSON
}

TEST_F(ManagementApi, NoMoreArgumentsAreTakenThanAFrameHolds) {
  const auto declared = [&](size_t bytes) {
    const Json body{{"arguments", {{"a", std::string(bytes, 'x')}}}};
    return client->call("PUT", "/api/queues/%2F/q", body.dump());
  };
  constexpr size_t kAround = 4 + 2 + 1 + 4;  // of the table, the key, the type and the text
  EXPECT_EQ(declared(kArgumentBytesMax - kAround).status, 201);
  const Reply refused = declared(kArgumentBytesMax - kAround + 1);
  EXPECT_EQ(refused.status, 400);
  EXPECT_NE(refused.body.find("'arguments' must have at most 131072 bytes"), std::string::npos)
      << refused.body;
}

TEST_F(ManagementApi, DefinitionsAndMessagesMayBeLarge) {
  const std::string large = "{" + std::string(2 << 20, ' ') + "}";
  EXPECT_EQ(client->call("POST", "/api/definitions", large).status, 204);
  EXPECT_EQ(client->call("POST", "/api/definitions/upload", large).status, 204);
  EXPECT_EQ(client->call("POST", "/api/exchanges/%2F/amq.topic/publish", large).status, 400);
  EXPECT_EQ(client->call("PUT", "/api/queues/%2F/q", large).status, 413);
}

TEST_F(ManagementApi, OtherSitesMayNotChangeAnything) {
  const auto put = [&](std::string_view header) {
    return client->call("PUT", "/api/queues/%2F/q", "{}", TestClient::kGuest, header).status;
  };
  EXPECT_EQ(put("Origin: http://evil.example\r\n"), 403);
  EXPECT_EQ(put("Origin: null\r\n"), 403);
  EXPECT_EQ(put("Sec-Fetch-Site: cross-site\r\n"), 403);
  EXPECT_EQ(put("Origin: http://127.0.0.1:1\r\n"), 201);
  const Reply read = client->call("GET", "/api/overview", "", TestClient::kGuest,
                                  "Origin: http://evil.example\r\n");
  EXPECT_EQ(read.status, 200);
}

// -- Queues

TEST_F(ManagementApi, AQueueHasItsFields) {
  QueueInfo queue = make_queue("/", "q", 3);
  queue.numbers.set(Figure::unacked, 2);
  queue.numbers.set(Figure::delayed, 7);
  queue.numbers.set(Figure::next_due_ms, 1234);
  queue.numbers.set(Figure::published, 10);
  queue.numbers.set(Figure::dead_lettered, DeathReason::delivery_limit, 1);
  queue.delivery_limit = 5;
  queue.arguments.set("x-max-length", FieldValue::int64(9));
  broker.queue_list = {queue};
  ConsumerInfo consumer;
  consumer.tag = "tag";
  broker.consumer_list = {{"/", "q", consumer}};
  const Json got = get("/api/queues/%2F/q").json();
  EXPECT_EQ(got["messages"], 12);
  EXPECT_EQ(got["messages_ready"], 3);
  EXPECT_EQ(got["messages_unacknowledged"], 2);
  EXPECT_EQ(got["messages_delayed"], 7);
  EXPECT_EQ(got["next_due_at"], 1234);
  EXPECT_EQ(got["arguments"], (Json{{"x-max-length", 9}}));
  EXPECT_EQ(got["type"], "classic");
  EXPECT_EQ(got["state"], "running");
  EXPECT_EQ(got["node"], "tarrymq@test");
  EXPECT_EQ(got["internal"], false);
  EXPECT_TRUE(got["policy"].is_null());
  EXPECT_EQ(got["effective_policy_definition"], Json::object());
  EXPECT_EQ(got["delivery_limit"], 5);
  EXPECT_EQ(got["message_stats"]["publish"], 10);
  EXPECT_TRUE(got["message_stats"]["publish_details"]["rate"].is_number());
  EXPECT_EQ(got["retry_stats"]["dead_lettered"], (Json{{"delivery_limit", 1}}));
  ASSERT_EQ(got["consumer_details"].size(), 1u);
  EXPECT_EQ(got["consumer_details"][0]["consumer_tag"], "tag");
}

TEST_F(ManagementApi, WhoDoesNotMonitorSeesHisOwnConsumers) {
  uint64_t number = 0;
  for (const char* user : {"tenant", "guest"}) {
    ConnectionInfo info;
    info.id = ConnectionId{++number};
    info.user = user;
    info.vhost = "tenant";
    broker.connection_list.push_back(std::make_shared<ConnectionFigures>(info));
    ConsumerInfo consumer;
    consumer.tag = user;
    consumer.connection = ConnectionId{number};
    broker.consumer_list.push_back({"tenant", "q", consumer});
  }
  for (const char* path : {"/api/consumers", "/api/consumers/tenant"}) {
    const Json mine = client->call("GET", path, "", TestClient::kTenant).json();
    ASSERT_EQ(mine.size(), 1u) << path;
    EXPECT_EQ(mine[0]["consumer_tag"], "tenant");
    EXPECT_EQ(client->call("GET", path, "", TestClient::kWatcher).json().size(), 2u) << path;
  }
}

TEST_F(ManagementApi, AQueueNamesTheConsumerThatHasItToItself) {
  QueueInfo queue = make_queue("/", "q", 0);
  queue.arguments.set("x-single-active-consumer", FieldValue::boolean(true));
  broker.queue_list = {queue, make_queue("/", "mine", 0)};
  auto listen = [&](const char* name, const char* tag, bool active, bool exclusive) {
    ConsumerInfo consumer;
    consumer.tag = tag;
    consumer.active = active;
    consumer.exclusive = exclusive;
    broker.consumer_list.push_back({"/", name, consumer});
  };
  listen("q", "first", true, false);
  listen("q", "second", false, false);
  listen("mine", "alone", true, true);
  const Json single = get("/api/queues/%2F/q").json(),
             exclusive = get("/api/queues/%2F/mine").json();
  EXPECT_EQ(single["single_active_consumer_tag"], "first");
  EXPECT_TRUE(single["exclusive_consumer_tag"].is_null());
  EXPECT_EQ(exclusive["exclusive_consumer_tag"], "alone");
  EXPECT_TRUE(exclusive["single_active_consumer_tag"].is_null());
}

TEST_F(ManagementApi, Rule21_TheCompanionIsListedAsInternal) {
  QueueInfo companion = make_queue("/", "amq.retry-q", 4);
  companion.internal = true;
  companion.owner = "q";
  companion.numbers.set(Figure::next_due_ms, 99);
  broker.queue_list = {companion};
  const Json got = get("/api/queues/%2F/amq.retry-q").json();
  EXPECT_EQ(got["internal"], true);
  EXPECT_EQ(got["owner"], "q");
  EXPECT_EQ(got["messages"], 4);
  EXPECT_EQ(got["next_due_at"], 99);
  EXPECT_EQ(client->call("DELETE", "/api/queues/%2F/amq.retry-q/contents").status, 204);
  EXPECT_EQ(client->call("DELETE", "/api/queues/%2F/amq.retry-q").status, 204);
  EXPECT_EQ(broker.deleted_queue, "amq.retry-q");
}

TEST_F(ManagementApi, Rule20_ClientsCannotMakeBindOrFillACompanion) {
  broker.queue_list = {make_queue("/", "amq.retry-q")};
  EXPECT_EQ(client->call("PUT", "/api/queues/%2F/amq.retry-q", "{}").status, 400);
  EXPECT_EQ(client->call("POST", "/api/bindings/%2F/e/amq.direct/q/amq.retry-q", "{}").status, 400);
  const Reply publish = client->call(
      "POST", "/api/exchanges/%2F/amq.default/publish",
      R"({"properties":{},"routing_key":"amq.retry-q","payload":"x","payload_encoding":"string"})");
  EXPECT_EQ(publish.status, 200);
  EXPECT_EQ(publish.json(), (Json{{"routed", false}}));
}

TEST_F(ManagementApi, DeclaringTakesArgumentsWithTheirTypes) {
  EXPECT_EQ(
      client
          ->call(
              "PUT", "/api/queues/%2F/q",
              R"({"durable":true,"auto_delete":"true","arguments":{"x-max-length":10,"a":"b","c":true}})")
          .status,
      201);
  EXPECT_TRUE(broker.declared_queue.durable);
  EXPECT_TRUE(broker.declared_queue.auto_delete);
  EXPECT_EQ(broker.declared_queue.arguments.find("x-max-length")->integer(), 10);
  EXPECT_EQ(*broker.declared_queue.arguments.find("a")->text(), "b");
}

TEST_F(ManagementApi, ListsArePagedSortedAndCut) {
  for (uint64_t i = 0; i < 120; ++i)
    broker.queue_list.push_back(make_queue("/", "q" + std::to_string(i), i));
  const Json page =
      get("/api/queues?page=2&page_size=50&sort=messages&sort_reverse=true&columns=name,messages")
          .json();
  EXPECT_EQ(page["item_count"], 50);
  EXPECT_EQ(page["page_count"], 3);
  EXPECT_EQ(page["items"][0], (Json{{"name", "q69"}, {"messages", 69}}));
}

TEST_F(ManagementApi, APageOfTenThousandQueuesIsQuick) {
  for (int i = 0; i < 10'000; ++i)
    broker.queue_list.push_back(make_queue("/", "q" + std::to_string(i)));
  (void)get("/api/queues?page=1");
  int64_t cpu_ms = INT64_MAX;
  for (int i = 0; i < 3; ++i) {  // the least: the rest is the machine's other work
    const std::clock_t begin = std::clock();
    EXPECT_EQ(get("/api/queues?page=50&sort=messages").json()["item_count"], 100);
    cpu_ms = std::min<int64_t>(cpu_ms, (std::clock() - begin) * 1000 / CLOCKS_PER_SEC);
  }
  // Ten times the aim: this may run unoptimised, beside other tests; a hundred times with a
  // sanitizer.
#ifdef TARRY_SANITIZED
  constexpr int64_t kMostMs = 10'000;
#else
  constexpr int64_t kMostMs = 1000;
#endif
  EXPECT_LT(cpu_ms, kMostMs);
}

// -- Messages

TEST_F(ManagementApi, PublishBuildsPropertiesAndBody) {
  const Reply reply =
      client->call("POST", "/api/exchanges/%2F/amq.default/publish",
                   R"({"properties":{"delivery_mode":2,"headers":{"a":1},"message_id":"i"},)"
                   R"("routing_key":"k","payload":"AP8=","payload_encoding":"base64"})");
  EXPECT_EQ(reply.json(), (Json{{"routed", true}}));
  EXPECT_EQ(broker.published.exchange, "");
  EXPECT_EQ(broker.published.routing_key, "k");
  EXPECT_EQ(broker.published.body, std::string("\0\xFF", 2));
  const auto view = PropertiesView::parse(as_bytes(broker.published.header));
  ASSERT_TRUE(view);
  EXPECT_EQ(view->body_size, 2u);
  EXPECT_EQ(view->delivery_mode, 2);
  EXPECT_EQ(view->message_id, "i");
  EXPECT_EQ(FieldTable::decode(view->headers)->find("a")->integer(), 1);
}

TEST_F(ManagementApi, BadPublishesAre400) {
  for (
      const char* body :
      {"{}", R"({"properties":{},"routing_key":"k","payload":"x","payload_encoding":"hex"})",
       R"({"properties":{},"routing_key":"k","payload":"?","payload_encoding":"base64"})",
       R"({"properties":{"priority":256},"routing_key":"k","payload":"","payload_encoding":"string"})",
       R"({"properties":{"headers":1},"routing_key":"k","payload":"","payload_encoding":"string"})",
       R"({"routing_key":"k","payload":"","payload_encoding":"string"})"}) {
    EXPECT_EQ(client->call("POST", "/api/exchanges/%2F/amq.topic/publish", body).status, 400)
        << body;
  }
}

TEST_F(ManagementApi, GetShowsTextAsTextAndBytesAsBase64) {
  PropertiesBuilder properties;
  properties.delivery_mode = 2;
  properties.headers = FieldTable{{{"x", FieldValue::text("y")}}};
  broker.messages = {{"ex", "key", properties.build(5), "hello", 0, true, 3},
                     {"ex", "key", properties.build(2), "\xFF\xFE", 0, false, 2}};
  const Json got =
      client
          ->call("POST", "/api/queues/%2F/q/get",
                 R"({"count":2,"ackmode":"ack_requeue_true","encoding":"auto","truncate":3})")
          .json();
  ASSERT_EQ(got.size(), 2u);
  EXPECT_EQ(got[0]["payload"], "hel");
  EXPECT_EQ(got[0]["payload_bytes"], 5);
  EXPECT_EQ(got[0]["payload_encoding"], "string");
  EXPECT_EQ(got[0]["redelivered"], true);
  EXPECT_EQ(got[0]["message_count"], 3);
  EXPECT_EQ(got[0]["properties"], (Json{{"delivery_mode", 2}, {"headers", {{"x", "y"}}}}));
  EXPECT_EQ(got[1]["payload"], "//4=");
  EXPECT_EQ(got[1]["payload_encoding"], "base64");
  EXPECT_EQ(broker.got_count, 2u);
}

TEST_F(ManagementApi, GetKnowsEveryAckMode) {
  const std::pair<const char*, GetMode> modes[] = {
      {R"({"ackmode":"ack_requeue_true"})", GetMode::ack_requeue_true},
      {R"({"ackmode":"reject_requeue_true"})", GetMode::reject_requeue_true},
      {R"({"ackmode":"ack_requeue_false"})", GetMode::ack_requeue_false},
      {R"({"ack_mode":"reject_requeue_false"})", GetMode::reject_requeue_false},
      {R"({"requeue":false})", GetMode::ack_requeue_false}};
  for (const auto& [body, mode] : modes) {
    EXPECT_EQ(client->call("POST", "/api/queues/%2F/q/get", body).status, 200) << body;
    EXPECT_EQ(broker.got_mode, mode) << body;
  }
  EXPECT_EQ(client->call("POST", "/api/queues/%2F/q/get", R"({"ackmode":"maybe"})").status, 400);
}

// -- The rest

TEST_F(ManagementApi, BindingsHaveALocation) {
  broker.queue_list = {make_queue("/", "q")};
  const Reply made =
      client->call("POST", "/api/bindings/%2F/e/amq.topic/q/q", R"({"routing_key":"a.#"})");
  EXPECT_EQ(made.status, 201);
  EXPECT_EQ(made.headers.at("location"), "q/a%2Fb");
  EXPECT_EQ(broker.bound.routing_key, "a.#");
  broker.binding_list = {{"/", "amq.topic", "q", "a.#", true, {}, "a.%23"}};
  EXPECT_EQ(get("/api/bindings/%2F/e/amq.topic/q/q").json().size(), 1u);
  EXPECT_EQ(get("/api/bindings/%2F/e/amq.topic/q/q/a.%2523").json()["destination_type"], "queue");
  EXPECT_EQ(get("/api/queues/%2F/q/bindings").json().size(), 1u);
  EXPECT_EQ(get("/api/exchanges/%2F/amq.topic/bindings/source").json().size(), 1u);
  EXPECT_EQ(get("/api/exchanges/%2F/amq.direct/bindings/source").json().size(), 0u);
  EXPECT_EQ(client->call("DELETE", "/api/bindings/%2F/e/amq.topic/q/q/a.%2523").status, 204);
  EXPECT_EQ(client->call("DELETE", "/api/bindings/%2F/e/amq.topic/q/q/none").status, 404);
}

TEST_F(ManagementApi, PoliciesComeInAndOut) {
  EXPECT_EQ(
      client
          ->call(
              "PUT", "/api/policies/%2F/p",
              R"({"pattern":"^a","definition":{"max-length":5},"apply-to":"queues","priority":2})")
          .status,
      201);
  EXPECT_EQ(broker.put_policy_info.pattern, "^a");
  EXPECT_EQ(broker.put_policy_info.priority, 2);
  EXPECT_EQ(broker.put_policy_info.definition.find("max-length")->integer(), 5);
  broker.policy_list = {broker.put_policy_info};
  EXPECT_EQ(get("/api/policies/%2F/p").json()["apply-to"], "queues");
  EXPECT_EQ(client->call("PUT", "/api/policies/%2F/p", R"({"pattern":"a"})").status, 400);
  const Reply by_maker = client->call("PUT", "/api/operator-policies/%2F/p",
                                      R"({"pattern":"a","definition":{}})", TestClient::kMaker);
  EXPECT_EQ(by_maker.status, 403);
  broker.next_error =
      PeerError::soft(400, "delayed-retry-min cannot be set by a policy; use the retry override");
  const char* retry_keys = R"({"pattern":"a","definition":{"delayed-retry-min":1}})";
  EXPECT_EQ(client->call("PUT", "/api/policies/%2F/p", retry_keys).status, 400);
}

TEST_F(ManagementApi, APolicySendsNowhereWhereItsMakerMayNotWrite) {
  for (const char* key : {"dead-letter-exchange", "alternate-exchange"}) {
    const auto put = [&](const char* exchange, std::string_view who) {
      const Json body{{"pattern", "a"}, {"definition", {{key, exchange}}}};
      return client->call("PUT", "/api/policies/%2F/p", body.dump(), who);
    };
    EXPECT_EQ(put("open", TestClient::kMaker).status, 201) << key;
    const Reply refused = put("secret", TestClient::kMaker);
    EXPECT_EQ(refused.status, 403) << key;
    EXPECT_NE(refused.body.find("write access to exchange 'secret'"), std::string::npos);
    EXPECT_EQ(put("secret", TestClient::kGuest).status, 201) << "an administrator, " << key;
  }
}

TEST_F(ManagementApi, UsersTakeTagsAsTextOrList) {
  EXPECT_EQ(
      client->call("PUT", "/api/users/u", R"({"password":"x","tags":"management, policymaker"})")
          .status,
      201);
  EXPECT_EQ(broker.put_user_info.tags, (std::vector<std::string>{"management", "policymaker"}));
  EXPECT_EQ(broker.put_user_password, "x");
  EXPECT_EQ(client->call("PUT", "/api/users/u", R"({"password_hash":"h","tags":["a"]})").status,
            201);
  EXPECT_EQ(broker.put_user_info.password_hash, "h");
  EXPECT_EQ(client->call("PUT", "/api/users/u", R"({"password":"x"})").status, 400);
  EXPECT_EQ(client->call("PUT", "/api/users/u", R"({"password":"x","password_hash":"h","tags":""})")
                .status,
            400);
}

TEST_F(ManagementApi, AUserMayComeWithPermissions) {
  const std::string all = R"({"configure":".*","write":"^w","read":""})";
  EXPECT_EQ(client
                ->call("PUT", "/api/users/u",
                       R"({"password":"x","tags":"","permissions":{"/":)" + all + R"(,"tenant":)" +
                           all + "}}")
                .status,
            201);
  ASSERT_EQ(broker.put_permissions.size(), 2u);
  for (const PermissionInfo& given : broker.put_permissions) {
    EXPECT_EQ(given.user, "u");
    EXPECT_EQ(given.write, "^w");
  }
  broker.put_user_info = {};
  for (const char* bad : {R"([1])", R"({"/":{"configure":""}})", R"({"nowhere":)"}) {
    const std::string rights = bad == std::string(R"({"nowhere":)") ? bad + all + "}" : bad;
    const Reply reply =
        client->call("PUT", "/api/users/v", R"({"tags":"","permissions":)" + rights + "}");
    EXPECT_EQ(reply.status, 400) << rights;
    EXPECT_EQ(broker.put_user_info.name, "") << rights;
  }
}

TEST_F(ManagementApi, ImportTellsWhatItLeftOut) {
  EXPECT_EQ(client->call("POST", "/api/definitions", R"({"queues":[]})").status, 204);
  broker.import_report.skipped = {"policy p: delayed-retry-min"};
  const Reply reply = client->call("POST", "/api/definitions", R"({"policies":[]})");
  EXPECT_EQ(reply.status, 200);
  EXPECT_EQ(reply.json()["skipped"].size(), 1u);
}

TEST_F(ManagementApi, ALinkBelongsToTheUserWhoDeclaresIt) {
  EXPECT_EQ(client->call("PUT", "/api/parameters/shovel/%2F/s", R"({"value":{}})").status, 201);
  ASSERT_EQ(broker.parameter_list.size(), 1u);
  ASSERT_TRUE(broker.parameter_list[0].link);
  EXPECT_EQ(get("/api/whoami").json()["name"], broker.parameter_list[0].link->owner);
}

TEST_F(ManagementApi, HealthChecksFailWith503) {
  EXPECT_EQ(get("/api/health/checks/alarms").json()["status"], "ok");
  EXPECT_EQ(get("/api/health/checks/port-listener/5672").status, 503);
  broker.node->set_listeners({{"amqp", {"127.0.0.1"}, 5672}});
  broker.overview_info.disk_alarm = true;
  EXPECT_EQ(get("/api/health/checks/port-listener/5672").status, 200);
  EXPECT_EQ(get("/api/health/checks/protocol-listener/amqp091").status, 200);
  const Reply alarms = get("/api/health/checks/alarms");
  EXPECT_EQ(alarms.status, 503);
  EXPECT_EQ(alarms.json()["status"], "failed");
}

TEST_F(ManagementApi, EveryListAnswers) {
  for (const char* path : {"/api/overview",
                           "/api/nodes",
                           "/api/vhosts",
                           "/api/vhosts/%2F",
                           "/api/exchanges",
                           "/api/exchanges/%2F",
                           "/api/exchanges/%2F/amq.default",
                           "/api/queues",
                           "/api/bindings",
                           "/api/bindings/%2F",
                           "/api/connections",
                           "/api/channels",
                           "/api/consumers",
                           "/api/consumers/%2F",
                           "/api/definitions",
                           "/api/definitions/%2F",
                           "/api/policies",
                           "/api/operator-policies",
                           "/api/users",
                           "/api/users/guest",
                           "/api/permissions",
                           "/api/permissions/%2F/guest",
                           "/api/users/guest/permissions",
                           "/api/vhosts/%2F/permissions",
                           "/api/vhosts/%2F/connections",
                           "/api/vhosts/%2F/channels",
                           "/api/parameters/shovel",
                           "/api/global-parameters",
                           "/api/cluster-name",
                           "/api/aliveness-test/%2F"}) {
    EXPECT_EQ(get(path).status, 200) << path;
  }
}

TEST_F(ManagementApi, TextThatIsNoUtf8DoesNotBreakTheAnswer) {
  broker.queue_list = {make_queue("/", "a\xFF")};
  EXPECT_EQ(get("/api/queues").json()[0]["name"], "a\xEF\xBF\xBD");
}

}  // namespace
}  // namespace tarry::http_test
