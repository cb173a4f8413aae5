#pragma once

#include <deque>
#include <list>
#include <vector>

#include "links/source.h"
#include "tarrymq/io/http_client.h"

namespace tarry::links {

/// Posts each message to a URL once, and leaves all that follows a failure to the source queue.
class UrlTarget final : public Target {
 public:
  UrlTarget(Run& run, Source& source);

  bool ready() const override { return !run_.finishing; }
  void take(MessagePtr message) override;
  void tick(int64_t now_ms) override;
  bool busy() const override { return !busy_.empty(); }
  bool close() override;

 private:
  struct Connection {
    std::unique_ptr<SocketPlace> place;
    const LinkUri* url = nullptr;
    std::unique_ptr<HttpClient> client;
    MessagePtr message;
    int64_t since_ms = 0;  // of its request, or of its rest
  };
  using Connections = std::list<Connection>;

  bool find_connection();
  void send_waiting();
  void on_answer(Connections::iterator connection,
                 const Result<HttpClient::Answer, std::string>& answer);

  Run& run_;
  Source& source_;
  std::shared_ptr<QueueHandle> queue_;
  std::vector<DialTarget> servers_;  // for each URL
  size_t next_server_ = 0;
  Connections busy_, idle_;  // the oldest first
  std::deque<MessagePtr> waiting_;
};

}  // namespace tarry::links
