#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "http/api/routes.h"
#include "http/api/stats.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/broker/json_reader.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry::http {

/// The version of RabbitMQ whose shapes we answer with; tools choose what to ask for by it.
inline constexpr const char* kCompatibleVersion = "4.0.0";
/// How paths and bodies name the default exchange, whose name is empty.
inline constexpr std::string_view kDefaultExchange = "amq.default";

inline std::string exchange_of_path(const std::string& name) {
  return without_line_ends(name) == kDefaultExchange ? "" : name;
}

using tarry::login_of;
Login login_of(const Request& request);
bool is_own(const Caller& caller, const ConnectionInfo& connection);
/// Returns the local user who is to own a link or a schedule: the one in the query, or the caller.
Result<std::string, Response> owner_for(Context& context, const Request& request);
/// Operations on what is in a vhost that Management does not check by permissions: the vhost must
/// exist (404), and the caller must have permissions there, or `sees_all` (a tag that sees every
/// vhost) must hold (403).
std::optional<Response> vhost_refusal(Context& context, const Request& request,
                                      const std::string& vhost, bool sees_all);
/// The same for the usual case, in which only an administrator sees all.
inline std::optional<Response> vhost_refusal(Context& context, const Request& request,
                                             const std::string& vhost) {
  return vhost_refusal(context, request, vhost, request.caller.administrator());
}
std::optional<VhostInfo> find_vhost(Context& context, const std::string& vhost);  // without totals
bool vhost_exists(Context& context, const std::string& vhost);
Response vhost_forbidden(const Caller& caller, const std::string& vhost);
/// The vhost to which a list is narrowed, by the path's only capture or else by the X-Vhost header.
/// It is "" if the list covers all vhosts. The error is that of vhost_refusal().
Result<std::string, Response> listed_vhost(Context& context, const Request& request, bool sees_all);
/// Tells whether a list may show a vhost to the caller. It remembers its last answer, so each list
/// needs a filter of its own.
class VhostFilter {
 public:
  /// For what is in a vhost, such as queues and policies. Only an administrator sees these without
  /// permissions there.
  VhostFilter(Context& context, const Caller& caller)
      : context_(context), caller_(caller), sees_all_(caller.administrator()) {}
  /// For the vhosts themselves, with their totals and limits. The tag monitoring sees them all.
  static VhostFilter for_totals(Context& context, const Caller& caller);
  bool sees_all() const { return sees_all_; }
  bool operator()(const std::string& vhost);
  /// Returns the scope for a list of `vhost`, or of all vhosts that the caller may see if it is "".
  Scope scope(std::string vhost) const;

 private:
  Context& context_;
  const Caller& caller_;
  bool sees_all_;
  std::string last_;
  std::optional<bool> last_answer_;
};

/// 403, 404, 409 and 412 stay. An alarm (507) becomes 503, and the broker's own failures become
/// 500. The rest (405, 406, 400 ...) is the request's fault and becomes 400.
Response error_response(const PeerError& error);
/// Returns an answer for Management that sends the error, or what `make` makes of the value.
template <class Make>
auto answer_by(Responder responder, Make make) {
  return [responder = std::move(responder), make](const auto& result) {
    responder.send(result ? make(*result) : error_response(result.error()));
  };
}
/// The same for a value that takes much work: `then` gets it where the request is served.
template <class Value>
Answer<Value> answer_later(Responder responder, std::function<void(Value)> then) {
  return [responder = std::move(responder), then](Result<Value, PeerError> result) {
    if (!result) return responder.send(error_response(result.error()));
    responder.go_on_later([then, value = std::move(*result)]() mutable { then(std::move(value)); });
  };
}
/// Like answer_by(), with 204 for any success.
inline auto no_content(Responder responder) {
  return [responder = std::move(responder)](const auto& result) {
    responder.send(result ? Response::no_content() : error_response(result.error()));
  };
}
inline Answer<bool> created_or_updated(Responder responder) {
  return answer_by(std::move(responder), [](bool is_new) {
    return is_new ? Response::created() : Response::no_content();
  });
}

/// Reads a parameter of the query into `out` if it is there. If it is wrong, this returns false,
/// and `error` says what is allowed.
bool query_number(const Request& request, const char* key, uint64_t min, uint64_t max,
                  std::optional<uint64_t>& out, std::string& error);

/// The body as an object, {} if empty. Nesting at most 64 deep. The error is the 400.
Result<Json, Response> body_object(const Request& request);
/// Reads the body of a request, or an object in it.
class BodyReader : public JsonReader {
 public:
  explicit BodyReader(const Json& body) : JsonReader(body) {}
  /// Parses the body. If that fails, the reader has no fields, and refusal() says why. It also
  /// refuses the unknown keys of a strict route.
  explicit BodyReader(const Request& request, Manner manner = strict);
  /// Fails if the object, which the reason calls `what`, has another key.
  void refuse_unknown(std::span<const Field> fields, const char* what = "the body");
  /// Returns the answer to a body that could not be parsed or has a wrong field.
  std::optional<Response> refusal() const;

 private:
  using Parsed = std::unique_ptr<const Result<Json, Response>>;
  BodyReader(Parsed parsed, Manner manner);
  Parsed parsed_;
};

/// 2026-11-30T12:00:00.000 (UTC) of ms since 1970.
std::string utc_text(int64_t ms);
/// idle_since, as RabbitMQ writes instants, of what has done nothing for a second or more; of what
/// is busy there is none. `active_at_ns`: broker time of its last turn; 0: not known.
void put_idle_since(JsonWriter& out, Context& context, int64_t active_at_ns);

/// Like object_response(), for an object with rates. `render` also gets the request's StatsRange.
template <class Render>
Response stats_response(const Request& request, Render render) {
  const auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  return object_response(request, [&](JsonWriter& out) { render(out, *range); });
}

}  // namespace tarry::http
