#include "oauth/calls.h"

namespace tarry::oauth {
namespace {

constexpr size_t kSocketsMax = 6, kCallsMax = 128, kAnswerBytesMax = 128 << 10;
constexpr int64_t kCallMs = 10'000;

Result<DialTarget, std::string> target_of(const Uri& url, const Config& config) {
  DialTarget target{url.where, url.tls ? config.tls : nullptr, kCallMs};
  target.advice.untrusted_server = "; oauth_ca names the authorities that are trusted";
  const std::string variable = proxy_in_variables(url.where, url.tls);
  if (variable.empty() || is_on_this_machine(url)) return target;
  const auto proxy = parse_proxy(variable);
  if (!proxy) return "the variable https_proxy: " + proxy.error();
  target.proxy = HttpProxy{proxy->where, {}, proxy_login(*proxy), true};
  return target;
}

Calls::Reply reply_of(const Result<HttpClient::Answer, std::string>& answer) {
  if (!answer) return {answer.error()};
  Calls::Reply reply{"", answer->status, parse_object(answer->body), answer->cache_control};
  if (reply.status != 200)
    reply.problem = "the answer has the status " + std::to_string(reply.status);
  else if (reply.body.is_null())
    reply.problem = "the answer is not a JSON object";
  if (reply.status / 100 == 3) reply.problem += ", and the broker follows no redirect";
  return reply;
}

}  // namespace

void Calls::ask(const Config& config, const std::string& url, Done done, std::string form,
                const std::string& headers) {
  const auto parsed = parse_safe_url(url);
  if (!parsed) return done({"the address is not known, or not valid"});
  auto target = target_of(*parsed, config);
  if (!target) return done({target.error()});
  if (calls_.size() == kCallsMax) return done({"too many requests wait for the provider"});
  const auto call = calls_.emplace(calls_.end(), loop_, std::move(*target));
  call->done = std::move(done);
  call->deadline.set(kCallMs, [this, call] { finish(call, {"no answer within 10 s"}); });
  HttpClient::Post& request = call->unsent.emplace();
  if (form.empty()) request.method = "GET";
  request.path = (parsed->path.empty() ? "/" : parsed->path) + parsed->query;
  request.headers =
      "Accept: application/json, application/jwk-set+json\r\nUser-Agent: TarryMQ\r\n" + headers;
  if (!form.empty()) request.headers += "Content-Type: application/x-www-form-urlencoded\r\n";
  request.body = std::move(form);
  request.answer_bytes_max = kAnswerBytesMax;
  request.done = [this, call](const auto& answer) { finish(call, reply_of(answer)); };
  send_next();
}

void Calls::send_next() {
  size_t sockets = 0;
  for (Call& call : calls_) {
    if (++sockets > kSocketsMax) return;
    if (call.unsent) return call.client.post(*std::exchange(call.unsent, std::nullopt));
  }
}

void Calls::finish(std::list<Call>::iterator call, const Reply& reply) {
  const Done done = std::move(call->done);
  calls_.erase(call);
  send_next();
  done(reply);
}

}  // namespace tarry::oauth
