#pragma once

#include <list>

#include "oauth/config.h"
#include "tarrymq/io/http_client.h"

namespace tarry::oauth {

/// Makes requests to the provider, a few at a time and each with a deadline. It belongs to a loop.
class Calls {
 public:
  struct Reply {
    std::string problem;  // It is empty if the status is 200 and the body a JSON object.
    unsigned status = 0;
    Json body{};
    std::string cache_control{};
  };
  using Done = std::function<void(const Reply&)>;

  explicit Calls(EventLoop& loop) : loop_(loop) {}

  /// It is a POST if there is a `form`. The answer may come at once.
  void ask(const Config& config, const std::string& url, Done done, std::string form = "",
           const std::string& headers = "");
  /// No answer comes for the requests so far.
  void cancel() { calls_.clear(); }

 private:
  struct Call {
    Call(EventLoop& loop, DialTarget target) : client(loop, std::move(target)), deadline(loop) {}
    HttpClient client;
    LoopTimer deadline;
    std::optional<HttpClient::Post> unsent;
    Done done;
  };

  void send_next();
  void finish(std::list<Call>::iterator call, const Reply& reply);

  EventLoop& loop_;
  std::list<Call> calls_;  // oldest first
};

}  // namespace tarry::oauth
