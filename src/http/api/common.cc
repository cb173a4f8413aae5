#include "http/api/common.h"

#include "tarrymq/broker/json_syntax.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/oauth/grant.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"

namespace tarry::http {
namespace {

constexpr size_t kJsonDepthMax = 64;
const Json kNoFields = Json::object();

/// Counts brackets and commas outside of strings, so that the parser gets nothing that is too deep
/// for the stack or too large for the memory.
std::optional<Response> refuse_shape(std::string_view text) {
  size_t depth = 0, values = 0;
  bool in_string = false;
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if (in_string) {
      if (c == '\\') ++i;
      in_string = c != '"';
    } else if (c == '"') {
      in_string = true;
    } else if (c == '{' || c == '[') {
      ++values;
      if (++depth > kJsonDepthMax) {
        return Response::bad_request("the body is nested more than " +
                                     std::to_string(kJsonDepthMax) + " levels deep");
      }
    } else if (c == ',') {
      ++values;
    } else if ((c == '}' || c == ']') && depth > 0) {
      --depth;
    }
  }
  // A parsed value takes up to fifty times the memory of its text.
  const uint64_t values_max = process_memory.sizes.http_json_values;
  if (values <= values_max) return std::nullopt;
  return Response::error(413, "body_too_large",
                         "the body has more than " + std::to_string(values_max) +
                             " JSON values, the most that memory_limit_bytes allows");
}

}  // namespace

bool query_number(const Request& request, const char* key, uint64_t min, uint64_t max,
                  std::optional<uint64_t>& out, std::string& error) {
  const std::string* text = request.query_value(key);
  if (text == nullptr) return true;
  out = whole_number<uint64_t>(*text);
  if (out && *out >= min && *out <= max) return true;
  error = "'" + std::string(key) + "' must be an integer from " + std::to_string(min) + " to " +
          std::to_string(max);
  return false;
}

std::string utc_text(int64_t ms) {
  std::string text = instant_text(ms);
  return text.replace(text.size() - 1, 1, "." + std::to_string(1000 + ms % 1000).substr(1));
}

void put_idle_since(JsonWriter& out, Context& context, int64_t active_at_ns) {
  constexpr int64_t kBusyNs = 1'000'000'000;
  if (active_at_ns == 0 || context.broker.node->now().ns - active_at_ns < kBusyNs) return;
  out.lazy("idle_since", [&] {
    const uint64_t ms =
        context.broker.node->time_of_day().from_broker_ms(WallTime{active_at_ns}.floor_ms());
    return utc_text(static_cast<int64_t>(ms)) + "+00:00";
  });
}

Login login_of(const Request& request) {
  Login login{request.caller.user, request.peer_host, request.user_agent, true};
  login.token = request.caller.token;
  return login;
}

bool is_own(const Caller& caller, const ConnectionInfo& connection) {
  return connection.user == caller.user && connection.subject == subject_of(caller.token.get());
}

Result<std::string, Response> owner_for(Context& context, const Request& request) {
  const Caller& caller = request.caller;
  const std::string* named = request.query_value("owner");
  if (named == nullptr || caller.is(*named)) {
    if (caller.token) return Response::forbidden(kTokenOwnsNothing);
    return caller.user;
  }
  // An administrator could also set that user's password, and so gains nothing.
  if (!caller.administrator())
    return Response::forbidden("only an administrator can name another user as the owner");
  if (!context.broker.users->find(*named))
    return Response::bad_request("owner: there is no local user '" + *named + "'");
  return *named;
}

std::optional<VhostInfo> find_vhost(Context& context, const std::string& vhost) {
  if (vhost.empty()) return std::nullopt;  // As a scope, it would mean all vhosts.
  std::vector<VhostInfo> found = context.broker.vhosts->list_without_totals({vhost});
  if (found.empty() || found.front().name != vhost) return std::nullopt;
  return std::move(found.front());
}

bool vhost_exists(Context& context, const std::string& vhost) {
  return !vhost.empty() && context.broker.exchanges->find(vhost, "").has_value();
}

std::optional<Response> vhost_refusal(Context& context, const Request& request,
                                      const std::string& vhost, bool sees_all) {
  if (!vhost_exists(context, vhost)) return Response::not_found();
  if (sees_all || context.broker.permissions->may_access(login_of(request.caller), vhost))
    return std::nullopt;
  return vhost_forbidden(request.caller, vhost);
}

Response vhost_forbidden(const Caller& caller, const std::string& vhost) {
  return Response::forbidden("access to vhost '" + vhost + "' refused for user '" + caller.user +
                             "'" + hint_of(caller.token.get()));
}

Result<std::string, Response> listed_vhost(Context& context, const Request& request,
                                           bool sees_all) {
  if (request.captures.empty() && request.scope_vhost.empty()) return std::string();
  const std::string& vhost = request.captures.empty() ? request.scope_vhost : request.capture(0);
  if (auto refusal = vhost_refusal(context, request, vhost, sees_all)) return std::move(*refusal);
  return vhost;
}

VhostFilter VhostFilter::for_totals(Context& context, const Caller& caller) {
  VhostFilter filter(context, caller);
  filter.sees_all_ = caller.monitoring();
  return filter;
}

bool VhostFilter::operator()(const std::string& vhost) {
  if (sees_all_) return true;
  if (!last_answer_ || last_ != vhost) {
    last_ = vhost;
    last_answer_ = context_.broker.permissions->may_access(login_of(caller_), vhost);
  }
  return *last_answer_;
}

Scope VhostFilter::scope(std::string vhost) const {
  return sees_all_ ? Scope{std::move(vhost)} : scope_of(login_of(caller_), std::move(vhost));
}

Response error_response(const PeerError& error) {
  switch (error.code) {
    case 403:
      return Response::forbidden(error.text);
    case 404:
      return Response::not_found(error.text);
    case 412:
      return Response::error(412, "precondition_failed", error.text);
    case 409:
      return Response::error(409, "conflict", error.text);
    case 507:
      return Response::error(503, "alarm", error.text);
    default:
      break;
  }
  if (error.code == 541 || error.code == 506)
    return Response::error(500, "internal_error", error.text);
  return Response::bad_request(error.text);
}

Result<Json, Response> body_object(const Request& request) {
  const auto value = [](Json body) { return Result<Json, Response>(kAsValue, std::move(body)); };
  if (request.body.empty()) return value(Json::object());
  const auto converted = utf8_from_utf16(request.body);
  const std::string& text = converted ? *converted : request.body;
  if (auto refusal = refuse_shape(text)) return std::move(*refusal);
  Json body = Json::parse(text, nullptr, false);
  if (body.is_discarded())
    return Response::bad_request("the body is not valid JSON: " + JsonSyntax(text).error());
  if (!body.is_object()) return Response::bad_request("the body must be a JSON object");
  return value(std::move(body));
}

BodyReader::BodyReader(Parsed parsed, Manner manner)
    : JsonReader(*parsed ? **parsed : kNoFields, manner), parsed_(std::move(parsed)) {}

BodyReader::BodyReader(const Request& request, Manner manner)
    : BodyReader(std::make_unique<const Result<Json, Response>>(body_object(request)), manner) {
  if (request.route != nullptr && request.route->is_strict) refuse_unknown(request.route->body);
}

void BodyReader::refuse_unknown(std::span<const Field> fields, const char* what) {
  const std::vector<Field> known = single_fields(fields);
  for (const auto& item : body().items()) {
    if (std::ranges::count(known, item.key(), &Field::name) > 0) continue;
    std::string names;
    for (const Field& field : known) add_listed(names, field.name);
    return fail(what + (" has an unknown key '" + item.key()) + "'; valid keys: " + names);
  }
}

std::optional<Response> BodyReader::refusal() const {
  if (parsed_ && !*parsed_) return parsed_->error();
  return reason() ? std::optional(Response::bad_request(*reason())) : std::nullopt;
}

}  // namespace tarry::http
