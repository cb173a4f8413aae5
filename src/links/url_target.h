#pragma once

#include <deque>
#include <list>

#include "links/routes.h"
#include "links/source.h"
#include "tarrymq/io/http_client.h"

namespace tarry::links {

/// Posts each message to a URL once, and leaves all that follows a failure to the source queue. A
/// request that could not be sent first tries the other routes.
class UrlTarget final : public Target {
 public:
  UrlTarget(Run& run, Source& source) : run_(run), source_(source), routes_(run) {}

  bool ready() const override { return !run_.finishing; }
  void take(MessagePtr message) override;
  void tick(int64_t now_ms) override;
  bool busy() const override { return !busy_.empty(); }
  bool close() override;

 private:
  struct Request {
    MessagePtr message;
    Routes::Tried tried{};
    bool hurried = false;  // It has left a route that was slow to connect.
  };
  struct Connection {
    std::unique_ptr<SocketPlace> place;
    Routes::Route* route = nullptr;
    std::unique_ptr<HttpClient> client;
    Request request{};
    int64_t since_ms = 0;  // of its request, or of its rest
  };
  using Connections = std::list<Connection>;

  bool find_connection(const Routes::Tried& tried);
  bool is_throttled() const;
  void send_waiting();
  void on_done(Connections::iterator connection,
               const Result<HttpClient::Answer, std::string>& answer);
  void on_answer(const Message& message, const HttpClient::Answer& answer, int64_t sent_ms);
  void on_unsent(Request request);
  void throttle(int64_t asked_ms, int64_t sent_ms);
  void leave_slow_routes(int64_t now_ms);
  void end_late_requests(int64_t now_ms);

  Run& run_;
  Source& source_;
  Routes routes_;
  std::shared_ptr<QueueHandle> queue_;
  Connections busy_, idle_;  // the oldest first
  std::deque<Request> waiting_;
  int64_t used_ms_ = 0;   // when it last began a request
  int refusals_ = 0;      // since the latest success
  int64_t pause_ms_ = 0;  // the limit of the latest pause, or 0 once the receiver wants none
  int64_t pause_end_ms_ = 0;
};

}  // namespace tarry::links
