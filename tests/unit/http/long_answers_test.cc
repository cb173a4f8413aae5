// Answers that are sent in pieces, and the places that limit how many are in memory.
#include <gtest/gtest.h>

#include <atomic>
#include <future>

#include "held_sink.h"
#include "http/json/message_json.h"
#include "http/server/places.h"
#include "http/server/transport.h"
#include "http/server/worker_pool.h"
#include "tarrymq/runtime/text.h"
#include "test_client.h"

namespace tarry::http {
namespace {

/// It has one place. "/N" answers with N lines, "/broken" fails after its first piece, and "/never"
/// is not answered.
class OnePlaceApi final : public Api {
 public:
  static constexpr size_t kLineBytes = 1024;

  void admit(Request&, Admitted done) override { done(std::nullopt, {}); }
  void serve(std::shared_ptr<Request> request, Responder responder) override {
    responder = pool_.adopt(std::move(responder));
    places_.ask(responder, [=, this](const auto&) { begin(request->segments.at(0), responder); });
  }

  std::atomic<size_t> lines_made{0};
  std::promise<Responder> unanswered;

 private:
  void begin(const std::string& name, const Responder& responder) {
    if (name == "never") return unanswered.set_value(responder);
    Response start;
    if (name == "broken") start.rest = [](const Responder& to) { to.send(Response::not_found()); };
    send_in_pieces(
        responder, std::move(start),
        [this, left = name == "broken" ? 1 : std::stoul(name)](std::string& text) mutable {
          text.append(kLineBytes - 1, 'x') += '\n';
          ++lines_made;
          return --left > 0;
        });
  }

  Places places_{1};
  WorkerPool pool_{1, WorkerPool::Help::of_server};
};

class LongAnswers : public ::testing::Test {
 protected:
  uint16_t port() {
    settings.port = 0;
    if (!server) server = *Transport::start(settings, api);
    return server->port();
  }
  std::unique_ptr<http_test::TestClient> asking(const std::string& path) {
    auto client = std::make_unique<http_test::TestClient>(port());
    client->send_raw("GET " + path + " HTTP/1.1\r\nHost: a\r\n\r\n");
    return client;
  }

  OnePlaceApi api;
  HttpSettings settings;
  std::unique_ptr<Transport> server;
};

TEST_F(LongAnswers, OnlyALongOneIsChunkedAndTheConnectionGoesOn) {
  http_test::TestClient client(port());
  auto reply = client.call("GET", "/2000");
  EXPECT_EQ(reply.headers["transfer-encoding"], "chunked");
  EXPECT_EQ(reply.body.size(), 2000 * OnePlaceApi::kLineBytes);
  EXPECT_EQ(client.call("HEAD", "/2000").status, 200);
  reply = client.call("GET", "/2");
  EXPECT_EQ(reply.headers["content-length"], "2048");
  EXPECT_EQ(reply.body.size(), 2048u);
}

TEST(Places, ThePartiesTakeTurns) {
  struct Client : http_test::HeldSink {
    using HeldSink::HeldSink;
    void hold(std::shared_ptr<void> given) override { place = std::move(given); }
    std::shared_ptr<void> place;
  };
  std::vector<std::function<void()>> later;
  std::optional<Response> answer;
  Places places(1);
  std::string order;
  for (const char party : std::string("aaaaabbc")) {
    const auto client = std::make_shared<Client>(later, answer);
    const auto begin = [&order, party, client](const auto&) {
      order += party;
      client->place.reset();
    };
    places.ask(Responder(client), begin, {party});
  }
  while (!later.empty()) std::exchange(later, {}).front()();
  EXPECT_EQ(order, "aabcabaa");
}

TEST_F(LongAnswers, Http10GetsNoChunks) {
  http_test::TestClient client(port());
  client.send_raw("GET /2000 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
  const std::string all = client.read_until_closed();
  EXPECT_EQ(all.size() - all.find("\r\n\r\n") - 4, 2000 * OnePlaceApi::kLineBytes);
}

TEST_F(LongAnswers, OneThatFailsHalfwayDoesNotLookWhole) {
  EXPECT_EQ(asking("/broken")->read_reply().status, 0);
  EXPECT_EQ(asking("/1")->read_reply().status, 200);
}

TEST_F(LongAnswers, AClientThatDoesNotReadKeepsItsPlaceUntilItsTimeIsUp) {
  settings.body_timeout_ms = 300;
  const auto stalled = asking("/1000000");
  ASSERT_EQ(stalled->read_reply(true).status, 200);
  EXPECT_EQ(asking("/1")->read_reply().status, 200);
  const size_t made = api.lines_made;
  EXPECT_LT(made, 100'000u) << "no more is made than the sockets take";
  EXPECT_TRUE(stalled->closed_by_peer());
  EXPECT_EQ(api.lines_made, made) << "the second began only when the first had ended";
}

TEST_F(LongAnswers, AClientThatLeavesGivesUpItsPlaceOrItsTurn) {
  settings.hang_up_check_ms = 5;
  auto first = asking("/never");
  const Responder unanswered = api.unanswered.get_future().get();
  const auto second = asking("/1000");
  second->end_writing();
  EXPECT_TRUE(second->closed_by_peer());
  const auto third = asking("/1");
  first.reset();
  EXPECT_EQ(third->read_reply().status, 200);
  EXPECT_TRUE(unanswered.abandoned());
  EXPECT_EQ(api.lines_made, 1u) << "the second never began";
}

TEST(MessagesWriter, ALongPayloadIsEncodedInSlices) {
  std::string text;
  while (text.size() < 1'000'000) text += "\x01\"\xE2\x82\xAC\xF0\x9F\x98\x80xy";
  const std::vector<std::string> payloads{text, "", text + "\xFF"};
  const auto show = [&](size_t i) {
    GotMessage message;
    message.body = payloads[i];
    return shown_message(std::move(message), false, std::nullopt);
  };
  const BodyWriter write = messages_writer(payloads.size(), show, "]");
  std::string body = "[";
  for (bool more = true; more;) {
    const size_t before = body.size();
    more = write(body);
    EXPECT_LT(body.size() - before, kPieceBytes);
  }
  const Json shown = Json::parse(body);
  ASSERT_EQ(shown.size(), 3u);
  EXPECT_TRUE(shown[0]["payload"] == text);
  EXPECT_EQ(shown[1]["payload"], "");
  EXPECT_TRUE(base64_decode(shown[2]["payload"].get<std::string>()) == payloads[2]);
}

}  // namespace
}  // namespace tarry::http
