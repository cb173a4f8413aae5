#include "links/url_target.h"

#include <algorithm>

#include "links/webhook.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry::links {

void UrlTarget::take(MessagePtr message) {
  waiting_.push_back({std::move(message)});
  send_waiting();
}

/// Leaves a usable connection at the end of `idle_`, if it can.
bool UrlTarget::find_connection(const Routes::Tried& tried) {
  while (!idle_.empty() &&
         !(routes_.is_good(*idle_.back().route, tried) && idle_.back().client->is_reusable()))
    idle_.pop_back();
  if (!idle_.empty()) return true;
  auto place = run_.take_socket();
  if (!place) return false;
  Routes::Route* route = routes_.choose(tried);
  // Its only other route was a spare one, which is no longer in use.
  if (!route) route = routes_.choose({});
  route->server.sockets = run_.shared.sockets.count();
  idle_.push_back(
      {std::move(place), route, std::make_unique<HttpClient>(run_.shared.loop, route->server)});
  return true;
}

/// After a pause, a single request finds out whether the receiver wants another.
bool UrlTarget::is_throttled() const {
  return pause_ms_ > 0 && (monotonic_ms() < pause_end_ms_ ||
                           (!busy_.empty() && busy_.back().since_ms >= pause_end_ms_));
}

void UrlTarget::send_waiting() {
  const std::string& name = *run_.definition.source.place.queue;
  if (!queue_ && source_.started())
    queue_ = run_.shared.host.find_queue(*run_.definition.source.uris[0].vhost, name);
  // Without delays, a message that fails would come again at once and for ever.
  if (queue_ && !queue_->figures().retry_enabled && !run_.finishing)
    run_.fail("the queue '" + name + "' has no retries, which delivery to a URL needs");
  while (!waiting_.empty() && !run_.finishing && !is_throttled() &&
         find_connection(waiting_.front().tried)) {
    const auto connection = std::prev(idle_.end());
    busy_.splice(busy_.end(), idle_, connection);
    connection->request = std::move(waiting_.front());
    waiting_.pop_front();
    connection->since_ms = used_ms_ = monotonic_ms();
    HttpClient::Post post =
        webhook_request(*connection->request.message, run_.definition, *connection->route->url,
                        run_.link.name, time_of_day_ms() / 1000);
    post.done = [this, connection](const Result<HttpClient::Answer, std::string>& answer) {
      on_done(connection, answer);
    };
    connection->client->post(std::move(post));
  }
}

void UrlTarget::on_done(Connections::iterator connection,
                        const Result<HttpClient::Answer, std::string>& answer) {
  Request request = std::move(connection->request);
  Routes::Route& route = *connection->route;
  const HttpClient& client = *connection->client;
  const int64_t sent_ms = std::exchange(connection->since_ms, monotonic_ms());
  // The server closed it just as the request left, which must not cost the message an attempt.
  const bool again = client.was_stale() && !std::exchange(request.message->suspect, true);
  const bool sent = client.may_have_sent();
  route.forbidden = client.was_forbidden();
  route.reached = route.reached || sent;
  if (!again) route.down = !answer || (answer->status >= 502 && answer->status <= 504);
  // The retry would use this connection, and never try another URL.
  const bool moves_on = answer && answer->status / 100 != 2 && !blames_message(answer->status) &&
                        run_.definition.target.uris.size() > 1;
  if (client.keeps_alive() && !moves_on)
    idle_.splice(idle_.end(), busy_, connection);
  else
    busy_.erase(connection);
  if (again) {
    idle_.clear();
    waiting_.push_front(std::move(request));
  } else if (!sent) {
    route.error = answer.error();
    request.tried.push_back(&route);
    on_unsent(std::move(request));
  } else if (answer) {
    on_answer(*request.message, *answer, sent_ms);
  } else {
    run_.status.is_failing = true;
    source_.retry(*request.message, answer.error(), {});
  }
  run_.finishing ? run_.wake() : send_waiting();
}

void UrlTarget::on_unsent(Request request) {
  const Routes::Route& latest = *request.tried.back();
  const std::string target = "target " + latest.url->shown + ": ";
  if (routes_.has_any(request.tried)) {
    run_.note(target + latest.error);
    return waiting_.push_front(std::move(request));
  }
  // No retry can help, so the link goes down and gives its messages back.
  if (std::ranges::all_of(request.tried, &Routes::Route::forbidden))
    return run_.fail(target + request.tried.front()->error);
  run_.status.is_failing = true;
  source_.retry(*request.message, routes_.failure(request.tried), {});
}

void UrlTarget::on_answer(const Message& message, const HttpClient::Answer& answer,
                          int64_t sent_ms) {
  constexpr int kRefusalsMax = 10;
  run_.status.is_failing = answer.status / 100 != 2;
  if (!run_.status.is_failing) {
    ++run_.status.forwarded;
    refusals_ = 0;
    throttle(0, sent_ms);
    return source_.accept(message);
  }
  const auto asked_ms = retry_after_ms(answer.retry_after, time_of_day_ms() / 1000);
  throttle(answer.status == 429 || answer.status == 503 ? asked_ms.value_or(0) : 0, sent_ms);
  const std::string why = answer_text(answer, run_.definition);
  // The receiver's own words are a consumer's error text.
  const std::string brief = "HTTP status " + std::to_string(answer.status);
  if (asked_ms || !blames_message(answer.status))
    return source_.retry(message, why, asked_ms, brief);
  // Many receivers also answer 400 to a wrong signature, which must not drop the whole queue.
  refusals_ = std::min(refusals_, kRefusalsMax) + 1;
  const LinkDefinition::End& from = run_.definition.source;
  if (refusals_ > kRefusalsMax &&
      !run_.shared.host.keeps_dead_letters(*from.uris[0].vhost, *from.place.queue))
    return source_.retry(message, why, {}, brief);
  source_.refuse(message, why, brief);
}

/// An answer may be about one message only, so the pauses of the whole link begin short. In a queue
/// with groups it may be about one tenant, who must not hold up the others.
void UrlTarget::throttle(int64_t asked_ms, int64_t sent_ms) {
  constexpr int64_t kFirstPauseMs = 5000, kLongestPauseMs = 60'000;
  if (sent_ms < pause_end_ms_) return;  // It left before the pause began.
  if (asked_ms == 0 || (queue_ && queue_->figures()[Figure::groups] > 1)) {
    pause_ms_ = 0;
    return;
  }
  pause_ms_ = std::clamp(2 * pause_ms_, kFirstPauseMs, kLongestPauseMs);
  pause_end_ms_ = monotonic_ms() + std::min(asked_ms, pause_ms_);
}

/// A request does not wait long for a connection while there is another route.
void UrlTarget::leave_slow_routes(int64_t now_ms) {
  constexpr int64_t kSlowMs = 2000;
  for (auto at = busy_.begin(); at != busy_.end() && now_ms > at->since_ms + kSlowMs;) {
    Request& request = at->request;
    if (at->client->may_have_sent() || request.hurried ||
        !routes_.has_other(*at->route, request.tried)) {
      ++at;
      continue;
    }
    at->route->down = request.hurried = true;
    waiting_.push_front(std::move(request));
    at = busy_.erase(at);
  }
}

/// The link keeps the consumer timeout itself, so that it counts only for requests that have begun.
void UrlTarget::end_late_requests(int64_t now_ms) {
  const FieldValue* own = run_.definition.consumer_arguments.find("x-consumer-timeout");
  const int64_t consumer_ms = own      ? own->integer().value_or(0)
                              : queue_ ? static_cast<int64_t>(queue_->figures().consumer_timeout_ms)
                                       : 0;
  const bool by_consumer = consumer_ms > 0 && consumer_ms < run_.definition.request_timeout_ms;
  const int64_t timeout_ms = by_consumer ? consumer_ms : run_.definition.request_timeout_ms;
  while (!busy_.empty() && now_ms > busy_.front().since_ms + timeout_ms) {
    HttpClient& client = *busy_.front().client;
    client.give_up(std::string("timed out: no ") +
                   (client.may_have_sent() ? "answer" : "connection") + " in " +
                   std::to_string(timeout_ms) + " ms" +
                   (by_consumer ? ", which is the queue's consumer timeout" : ""));
  }
}

void UrlTarget::tick(int64_t now_ms) {
  constexpr int64_t kIdleMs = 4000;  // Many servers close an idle connection after 5 s.
  while (!idle_.empty() && now_ms > idle_.front().since_ms + kIdleMs) idle_.pop_front();
  leave_slow_routes(now_ms);
  end_late_requests(now_ms);
  send_waiting();
  routes_.probe(now_ms, used_ms_);
  if (waiting_.empty()) return;
  run_.status.waiting_for = is_throttled() ? "the end of a pause that the receiver has asked for"
                                           : std::string("a connection: ") + kNoSocket;
}

bool UrlTarget::close() {
  busy_.clear();
  return true;
}

}  // namespace tarry::links
