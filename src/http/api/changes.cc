#include "http/api/changes.h"

#include <absl/strings/str_cat.h>

#include <algorithm>

#include "http/api/change_words.h"
#include "http/api/common.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

/// Gives the answer to a function, and runs later work where `request` is served.
class InterceptingSink final : public Responder::Sink {
 public:
  InterceptingSink(Responder request, std::function<void(Response)> then)
      : request_(std::move(request)), then_(std::move(then)) {}
  void deliver(Response response) override { then_(std::move(response)); }
  void run_later(std::function<void()> work) override { request_.go_on_later(std::move(work)); }
  bool abandoned() const override { return request_.abandoned(); }

 private:
  const Responder request_;
  const std::function<void(Response)> then_;
};

Responder intercepted(const Responder& request, std::function<void(Response)> then) {
  return Responder(std::make_shared<InterceptingSink>(request, std::move(then)));
}

std::string etag_of(const ShownValue& shown) {
  const std::string all = json_text(or_null(shown.value)) + shown.version;
  return absl::StrCat("\"", absl::Hex(stable_hash(all)), "\"");
}

/// What a dry run has shown. It is no secret, because the caller may make the change without it.
struct Token {
  uint64_t hash = 0;
  Confirmed limits;

  std::string text() const {
    return absl::StrCat(hash, ".", limits.at_ms, ".", limits.messages, ".", limits.messages_lost);
  }
  static std::optional<Token> parse(std::string_view text) {
    std::vector<uint64_t> numbers;
    for (const std::string_view part : split(text, ".")) {
      const auto number = whole_number<uint64_t>(part);
      if (!number) return std::nullopt;
      numbers.push_back(*number);
    }
    if (numbers.size() != 4 || numbers[1] > INT64_MAX) return std::nullopt;
    return Token{numbers[0], {static_cast<int64_t>(numbers[1]), numbers[2], numbers[3]}};
  }
};

Response outdated(std::string_view error, const std::string& reason) {
  return Response::error(412, error, "Nothing was changed, because " + reason + ".");
}

/// Adds the fields to an answer that is empty or a JSON object.
Response with_fields(Response response, const Json& fields) {
  if (response.rest) return response;
  Json all = response.body.empty() ? Json::object() : Json::parse(response.body, nullptr, false);
  if (!all.is_object()) return response;
  all.update(fields);
  Response out = Response::json(all);
  out.headers = std::move(response.headers);
  return out;
}

/// Unknown parameters are ignored, as in RabbitMQ, but whoever sends this one expects no change.
bool is_misspelt_dry_run(const std::string& parameter) {
  return parameter != "dry_run" && in_lower_case(parameter).starts_with("dry");
}

/// A route that does not know the parameter must not make the change that it was to try out.
bool has_foreign_dry_run_parameter(const Request& request) {
  const std::string* value = request.query_value("dry_run");
  return value != nullptr && *value != "false" && *value != "0" &&
         std::ranges::count(request.route->query, "dry_run", &Field::name) == 0;
}

}  // namespace

void take_dry_run_prefix(Request& head) {
  auto& path = head.segments;
  if (head.method == Method::get || path.size() < 3 || path[0] != "api" || path[1] != "dry-run")
    return;
  path.erase(path.begin() + 1);
  head.audit.is_dry_run = true;
}

/// One dry run, or one change with a confirmation or a precondition, on its way.
class Changes::Guarded : public std::enable_shared_from_this<Guarded> {
 public:
  Guarded(Changes& changes, std::shared_ptr<Request> request, Responder responder)
      : changes_(changes),
        route_(*request->route),
        request_(std::move(request)),
        responder_(std::move(responder)) {}

  void begin();

 private:
  std::optional<Response> failed_precondition() const;
  /// Hashes the request, before a handler takes it apart, with the stored value.
  uint64_t hash_of_request() const;
  Token token_of(const Report& report) const;
  void go_on();
  void answer_dry_run(Response response) const;
  void check_and_change();
  std::optional<Response> more_than_confirmed(const Report& now) const;
  void change();
  Json result_fields() const;

  Changes& changes_;
  const Route& route_;
  const std::shared_ptr<Request> request_;
  const Responder responder_;
  std::shared_ptr<void> claim_;
  std::optional<Token> confirmed_;
  ShownValue old_;
  uint64_t hash_ = 0;
  std::vector<std::string> replaced_;
};

void Changes::Guarded::begin() {
  const bool is_dry_run = request_->audit.is_dry_run;
  if ((is_dry_run || !request_->confirm.empty()) && route_.words.what.empty())
    return responder_.send(Response::bad_request("this route has no dry run; nothing was changed"));
  if (!is_dry_run && !request_->confirm.empty()) {
    confirmed_ = Token::parse(request_->confirm);
    if (!confirmed_)
      return responder_.send(Response::bad_request("Tarry-Confirm needs the token of a dry run"));
  }
  if (!is_dry_run && !route_.audit.shown_by.empty()) {
    claim_ = changes_.claim(*request_);
    if (!claim_)
      return responder_.send(outdated("outdated", "another request is changing it right now"));
  }
  changes_.shown_.read(route_, *request_, [self = shared_from_this()](ShownValue old) {
    self->old_ = std::move(old);
    self->responder_.go_on_later([self] { self->go_on(); });
  });
}

std::optional<Response> Changes::Guarded::failed_precondition() const {
  const Request& request = *request_;
  const bool wants_new = request.if_none_match == "*";
  if (old_.status == 0 || (!wants_new && request.if_match.empty())) return std::nullopt;
  const std::string what = route_.words.what.empty() ? "the object" : object_words(request);
  if (!old_.value)
    return Response::error(old_.status == 403 ? 403 : 500, "not_readable", "cannot read " + what);
  const bool exists = !old_.value->is_null();
  if (wants_new && exists) return outdated("exists", what + " exists already");
  if (request.if_match.empty() || request.if_match == etag_of(old_) ||
      (request.if_match == "*" && exists))
    return std::nullopt;
  return outdated("stale", what + (exists ? " was changed" : " was deleted") + " in the meantime");
}

uint64_t Changes::Guarded::hash_of_request() const {
  const Request& request = *request_;
  QueryPairs query = request.query;
  std::erase_if(query, [](const auto& parameter) { return parameter.first == "dry_run"; });
  return stable_hash(json_text(Json::array({request.method_text, request.segments, request.captures,
                                            query, stable_hash(request.body), etag_of(old_)})));
}

Token Changes::Guarded::token_of(const Report& report) const {
  const bool has_facts = route_.dry_run == DryRun::checked;
  return {has_facts ? stable_hash(absl::StrCat(hash_, json_text(report.facts))) : hash_,
          {report.at_ms, report.messages, report.messages_lost}};
}

void Changes::Guarded::go_on() {
  if (auto refusal = failed_precondition()) return responder_.send(std::move(*refusal));
  hash_ = hash_of_request();
  if (!request_->audit.is_dry_run) return check_and_change();
  if (old_.value && request_->method == Method::put && !route_.is_large) {
    const auto body = body_object(*request_);
    if (!body) return responder_.send(body.error());
    replaced_ = replaced_fields(*old_.value, *body);
  }
  if (route_.dry_run != DryRun::described) {
    return route_.handler(request_, intercepted(responder_, [self = shared_from_this()](auto got) {
                            self->responder_.go_on_later([=] { self->answer_dry_run(got); });
                          }));
  }
  if (request_->method == Method::del && old_.status == 404)
    return responder_.send(Response::not_found(object_words(*request_) + " does not exist"));
  answer_dry_run(Response::no_content());
}

void Changes::Guarded::answer_dry_run(Response response) const {
  if (response.status >= 300) return responder_.send(std::move(response));
  const Report& report = request_->report;
  std::vector<std::string> notes = replaced_;
  notes.insert(notes.end(), report.notes.begin(), report.notes.end());
  Token token = token_of(report);
  Json fields{
      {"dry_run", true},
      {"summary", report.summary.empty() ? planned_summary(*request_, old_.value) : report.summary},
      {"notes", notes},
      {"warnings", report.warnings},
      {"messages", report.messages},
      {"messages_lost", report.messages_lost},
      {"token", token.text()}};
  if (route_.dry_run == DryRun::checked && report.messages > 0) {
    token.limits.messages = UINT64_MAX;
    if (report.messages_lost > 0) token.limits.messages_lost = UINT64_MAX;
    fields["open_token"] = token.text();
  }
  responder_.send(with_fields(std::move(response), fields));
}

std::optional<Response> Changes::Guarded::more_than_confirmed(const Report& now) const {
  const Token &shown = *confirmed_, token = token_of(now);
  if (token.hash != shown.hash)
    return outdated("outdated", "something that this affects has changed since the preview");
  const auto grown = [](uint64_t is, uint64_t was, const char* fate) {
    return outdated("more_messages", absl::StrCat(counted(is, "message", "messages"), " would now ",
                                                  fate, " instead of ", was));
  };
  if (now.messages > shown.limits.messages)
    return grown(now.messages, shown.limits.messages, "be affected");
  if (now.messages_lost > shown.limits.messages_lost)
    return grown(now.messages_lost, shown.limits.messages_lost, "be lost");
  return std::nullopt;
}

void Changes::Guarded::check_and_change() {
  if (!confirmed_) return change();
  if (route_.dry_run != DryRun::checked) {
    auto refusal = more_than_confirmed({});
    return refusal ? responder_.send(std::move(*refusal)) : change();
  }
  auto trial = std::make_shared<Request>(*request_);
  trial->audit.is_dry_run = true;
  route_.handler(trial, intercepted(responder_, [self = shared_from_this(), trial](Response got) {
                   if (got.status >= 300) return self->responder_.send(std::move(got));
                   if (auto refusal = self->more_than_confirmed(trial->report))
                     return self->responder_.send(std::move(*refusal));
                   self->responder_.go_on_later([self] { self->change(); });
                 }));
}

void Changes::Guarded::change() {
  if (confirmed_) request_->confirmed = confirmed_->limits;
  changes_.auditor_.serve(
      route_, request_, intercepted(responder_, [self = shared_from_this()](Response response) {
        self->claim_.reset();
        if (!self->confirmed_ || response.status >= 300)
          return self->responder_.send(std::move(response));
        self->responder_.send_later([=] { return with_fields(response, self->result_fields()); });
      }));
}

Json Changes::Guarded::result_fields() const {
  const Report& report = request_->report;
  Json fields{
      {"summary", report.summary.empty() ? done_summary(*request_, old_.value) : report.summary},
      {"warnings", report.warnings},
      {"undo", report.undo}};
  if (route_.is_undone_by_put && old_.value && old_.value->is_object()) {
    fields["undo"] = {{"method", "PUT"},
                      {"path", encoded_path(*request_)},
                      {"headers", {{"If-None-Match", "*"}}},
                      {"body", *old_.value}};
  }
  return fields;
}

std::shared_ptr<void> Changes::claim(const Request& request) {
  std::vector<std::string> path = request.segments;
  path.insert(path.end(), request.captures.begin(), request.captures.end());
  const std::lock_guard lock(claims_->mutex);
  const auto [place, is_free] = claims_->paths.insert(std::move(path));
  if (!is_free) return nullptr;
  return {claims_.get(), [claims = claims_, at = place](void*) {
            const std::lock_guard release(claims->mutex);
            claims->paths.erase(at);
          }};
}

/// The tag is read first, so a change between the two reads makes it too old, and never too new.
void Changes::get_with_etag(const Route& put, std::shared_ptr<Request> request,
                            Responder responder) {
  shown_.read(put, *request, [request, responder](const ShownValue& shown) {
    const std::string etag = shown.value ? etag_of(shown) : "";
    responder.go_on_later([=] {
      request->route->handler(request, intercepted(responder, [=](Response response) {
                                if (!etag.empty()) response.headers.emplace_back("ETag", etag);
                                responder.send(std::move(response));
                              }));
    });
  });
}

void Changes::serve(std::shared_ptr<Request> request, Responder responder) {
  const Route& route = *request->route;
  if (request->method == Method::get) {
    const Route* put =
        request->prefers_etag ? router_.match(Method::put, request->segments).route : nullptr;
    if (put != nullptr && put->query_capture == route.query_capture)
      return get_with_etag(*put, std::move(request), std::move(responder));
    return route.handler(std::move(request), std::move(responder));
  }
  for (const auto& [key, value] : request->query) {
    if (!is_misspelt_dry_run(key)) continue;
    return responder.send(Response::bad_request("unknown query parameter '" + key +
                                                "': expected dry_run; nothing was changed"));
  }
  if (has_foreign_dry_run_parameter(*request)) request->audit.is_dry_run = true;
  if (!request->audit.is_dry_run && request->confirm.empty() && request->if_match.empty() &&
      request->if_none_match.empty())
    return auditor_.serve(route, std::move(request), std::move(responder));
  std::make_shared<Guarded>(*this, std::move(request), std::move(responder))->begin();
}

}  // namespace tarry::http
