#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "http/server/url.h"
#include "tarrymq/broker/caller.h"
#include "tarrymq/broker/json_values.h"

namespace tarry {
struct TokenGrant;
}

namespace tarry::http {

using Json = nlohmann::json;

template <class Value>
Json or_null(const std::optional<Value>& value) {
  return value ? Json(*value) : Json();
}

enum class Method : uint8_t { get, put, post, del, other };  // HEAD counts as get

/// What a handler tells the auditor before it answers.
struct AuditNote {
  bool is_dry_run = false;        // A handler with a DryRun also finds it set.
  std::optional<uint64_t> count;  // of messages
  Json value;                     // It takes the place of the body.
  /// The queues or users that each get an entry, with their counts.
  std::optional<std::vector<std::pair<std::string, std::optional<uint64_t>>>> objects;
};

/// What a handler says of a change, in whole sentences. In a dry run it is what would happen, and
/// otherwise what has happened.
struct Report {
  std::string summary;  // "": it follows from the route's Words
  std::vector<std::string> notes;
  std::vector<std::string> warnings;  // A form asks before it makes a change that has one.
  uint64_t messages = 0;              // that leave their place
  uint64_t messages_lost = 0;         // those of them that cannot come back
  Json facts;         // what must be the same at the confirmation, for DryRun::checked
  int64_t at_ms = 0;  // when the dry run counted, for DryRun::bounded
  Json undo;          // {method, path, body}, with a path below /api/
};

/// The figures of the Report that the caller has confirmed.
struct Confirmed {
  int64_t at_ms = 0;
  uint64_t messages = 0, messages_lost = 0;
};

struct Route;

/// A request, taken apart. Made by the server, filled further by the router; owned by whoever
/// answers.
struct Request {
  Method method = Method::get;
  std::string method_text;
  std::vector<std::string> segments;  // decoded path
  std::string last_segment_as_sent;   // before it was decoded
  QueryPairs query;                   // decoded
  std::vector<std::string> captures;  // values of the pattern's {}, in order
  std::string host, origin, fetch_site, authorization, content_type, close_reason,
      scope_vhost;  // header fields: ..., X-Reason, X-Vhost
  std::string user_agent, cookies, peer_host;
  std::string if_match, if_none_match, confirm;  // The last is Tarry-Confirm.
  bool prefers_etag = false;
  bool peer_loopback = false;
  std::string via_node;       // the follower that passed the connection on, or ""
  bool may_be_large = false;  // its route's word: the body may have body_bytes_max
  Caller caller;
  std::string body;
  const Route* route = nullptr;  // The management API sets it when it admits the request.
  AuditNote audit;
  Report report;
  std::optional<Confirmed> confirmed;
  /// What the request uses up until it is answered, even if its client has left.
  std::vector<std::shared_ptr<void>> held;

  const std::string& capture(size_t i) const { return captures.at(i); }
  /// The first query parameter of that name.
  const std::string* query_value(std::string_view name) const;
  std::string query_text(std::string_view name, const char* fallback = "") const;
  /// True for "true" (RabbitMQ's way of switching things in a query).
  bool query_flag(std::string_view name) const;
};

class Responder;

/// An answer, not yet bytes.
struct Response {
  int status = 200;
  std::string content_type = "application/json";
  std::string body;
  std::vector<std::pair<std::string, std::string>> headers;
  /// If it is set, `body` is only a piece, and this is called once the socket has taken it. The
  /// answer to it is the next piece. One with a status other than 200 breaks the connection.
  std::function<void(Responder)> rest{};
  uint32_t delay_ms = 0;  // The connection waits this long before it sends the answer.

  static Response json(const Json& value, int status = 200);
  static Response text(std::string body, std::string type = "application/json") {
    return {200, std::move(type), std::move(body), {}};
  }
  static Response no_content() { return {204, "", "", {}}; }
  static Response created() { return {201, "", "", {}}; }
  /// {"error": ..., "reason": ...}, the shape of every error.
  static Response error(int status, std::string_view error, std::string_view reason);
  static Response bad_request(std::string_view reason) { return error(400, "bad_request", reason); }
  static Response not_found(std::string_view reason = "Not Found") {
    return error(404, "Object Not Found", reason);
  }
  static Response forbidden(std::string_view reason) {
    return error(403, "not_authorised", reason);
  }
};

/// Where an answer goes. May be called from any thread, once; a copy that is dropped is nothing,
/// the last one dropped without an answer is a 500. An answer to a connection that is gone goes
/// nowhere.
class Responder {
 public:
  struct Sink {
    virtual ~Sink() = default;
    // Any thread may call these.
    virtual void deliver(Response response) = 0;
    virtual void run_later(std::function<void()> work) = 0;
    virtual bool abandoned() const { return false; }
    // Only Api::serve may call this.
    virtual void hold(std::shared_ptr<void>) {}
  };
  explicit Responder(std::shared_ptr<Sink> sink)
      : state_(std::make_shared<State>(std::move(sink))) {}

  void send(Response response) const { state_->send(std::move(response)); }
  /// Runs `make` like go_on_later(), and sends what it returns. It is for answers that are too
  /// costly to write on a shard.
  void send_later(std::function<Response()> make) const;
  /// Runs `work` where the request is served, on the server's thread or on a worker, after the work
  /// that is already waiting there. The work of an abandoned request is dropped.
  void go_on_later(std::function<void()> work) const;
  /// Keeps `place` until the whole answer is written, or until the client leaves and so abandons
  /// the request. Only Api::serve may call it.
  void hold(std::shared_ptr<void> place) const { state_->sink->hold(std::move(place)); }
  bool abandoned() const { return state_->sink && state_->sink->abandoned(); }

 private:
  struct State {
    explicit State(std::shared_ptr<Sink> s) : sink(std::move(s)) {}
    ~State() {
      if (sink) send(Response::error(500, "internal_error", "the request got no answer"));
    }
    void send(Response response) {
      if (auto to = std::move(sink)) to->deliver(std::move(response));
      sink = nullptr;
    }
    std::shared_ptr<Sink> sink;
  };
  std::shared_ptr<State> state_;
};

/// A long answer is sent in pieces of about this size, and only one of them is in memory.
inline constexpr size_t kPieceBytes = 512 << 10;
/// Appends a slice of a body, which takes a few milliseconds at most. It returns false after the
/// last one. It may be copied between two calls.
using BodyWriter = std::function<bool(std::string&)>;
/// Sends `start`, with what `write` makes after its body, and then `start.rest` if it has one.
/// Other requests are served between two slices.
void send_in_pieces(const Responder& responder, Response start, BodyWriter write);

/// What the transport asks of the API. All calls on the server's thread.
class Api {
 public:
  virtual ~Api() = default;
  /// After the header, before the body: finds the route and logs in. `done` (any thread, once) with
  /// an answer that refuses, or with the caller.
  using Admitted = std::function<void(std::optional<Response> refusal, Caller caller)>;
  virtual void admit(Request& head, Admitted done) = 0;
  /// A whole request of an admitted caller.
  virtual void serve(std::shared_ptr<Request> request, Responder responder) = 0;
};

}  // namespace tarry::http
