#include "links/url_target.h"

#include "links/webhook.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry::links {

UrlTarget::UrlTarget(Run& run, Source& source) : run_(run), source_(source) {
  for (const LinkUri& url : run.definition.target.uris) {
    auto server = run.dial_target(url);
    if (!server) {
      run.fail(server.error());
      return;
    }
    servers_.push_back(std::move(*server));
  }
}

void UrlTarget::take(MessagePtr message) {
  waiting_.push_back(std::move(message));
  send_waiting();
}

/// Leaves a usable connection at the end of `idle_`, if it can.
bool UrlTarget::find_connection() {
  while (!idle_.empty() && !idle_.back().client->is_reusable()) idle_.pop_back();
  if (!idle_.empty()) return true;
  auto place = SocketPlace::take(run_.shared);
  if (!place) return false;
  const size_t server = next_server_++ % servers_.size();
  servers_[server].sockets = run_.shared.sockets;
  idle_.push_back({std::move(place), &run_.definition.target.uris[server],
                   std::make_unique<HttpClient>(run_.shared.loop, servers_[server]), nullptr});
  return true;
}

void UrlTarget::send_waiting() {
  const std::string& name = *run_.definition.source.place.queue;
  if (!queue_ && source_.started())
    queue_ = run_.shared.host.find_queue(*run_.definition.source.uris[0].vhost, name);
  // Without delays, a message that fails would come again at once and for ever.
  if (queue_ && !queue_->figures().retry_enabled && !run_.finishing)
    run_.fail("the queue '" + name + "' has no retries, which delivery to a URL needs");
  for (; !waiting_.empty() && !run_.finishing && find_connection(); waiting_.pop_front()) {
    const auto connection = std::prev(idle_.end());
    busy_.splice(busy_.end(), idle_, connection);
    connection->message = std::move(waiting_.front());
    connection->since_ms = monotonic_ms();
    HttpClient::Post post = webhook_request(*connection->message, run_.definition, *connection->url,
                                            run_.link.name, time_of_day_ms() / 1000);
    post.done = [this, connection](const Result<HttpClient::Answer, std::string>& answer) {
      on_answer(connection, answer);
    };
    connection->client->post(std::move(post));
  }
}

void UrlTarget::on_answer(Connections::iterator connection,
                          const Result<HttpClient::Answer, std::string>& answer) {
  const MessagePtr message = std::move(connection->message);
  connection->since_ms = monotonic_ms();
  // The server closed it just as the request left, which must not cost the message an attempt.
  const bool again = connection->client->was_stale() && !std::exchange(message->suspect, true);
  if (connection->client->keeps_alive())
    idle_.splice(idle_.end(), busy_, connection);
  else
    busy_.erase(connection);
  const unsigned status = answer ? answer->status : 0;
  if (again) {
    idle_.clear();
    waiting_.push_front(message);
  } else if (!answer) {
    source_.retry(*message, answer.error(), {});
  } else if (status / 100 == 2) {
    ++run_.status.forwarded;
    source_.accept(*message);
  } else if (status / 100 == 4 && status != 408 && status != 425 && status != 429) {
    source_.refuse(*message, peer_text(answer->first_line));
  } else {
    source_.retry(*message, peer_text(answer->first_line),
                  retry_after_ms(answer->retry_after, time_of_day_ms() / 1000));
  }
  run_.finishing ? run_.wake() : send_waiting();
}

void UrlTarget::tick(int64_t now_ms) {
  constexpr int64_t kIdleMs = 4000;  // Many servers close an idle connection after 5 s.
  while (!idle_.empty() && now_ms > idle_.front().since_ms + kIdleMs) idle_.pop_front();
  const int64_t timeout_ms = run_.definition.request_timeout_ms;
  while (!busy_.empty() && now_ms > busy_.front().since_ms + timeout_ms)
    busy_.front().client->give_up("timed out: no answer in " + std::to_string(timeout_ms) + " ms");
  send_waiting();
  if (!waiting_.empty()) run_.status.waiting_for = std::string("a connection: ") + kNoSocket;
}

bool UrlTarget::close() {
  busy_.clear();
  return true;
}

}  // namespace tarry::links
