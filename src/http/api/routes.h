#pragma once

#include <concepts>

#include "http/api/api.h"
#include "http/api/listing.h"

namespace tarry {
struct SettingKey;
}

namespace tarry::http {

/// A handler that answers through a Responder, or one that returns a response or a list.
struct Serve {
  template <std::invocable<Context&, const Request&> Function>
  Serve(Function function)
      : run([function](Context& context, std::shared_ptr<Request> request, Responder responder) {
          send(request, std::move(responder), function(context, *request));
        }) {}
  template <std::invocable<Context&, std::shared_ptr<Request>, Responder> Function>
  Serve(Function function) : run(function) {}

  std::function<void(Context&, std::shared_ptr<Request>, Responder)> run;

 private:
  using Asked = const std::shared_ptr<Request>&;
  static void send(Asked, const Responder& to, Response response) { to.send(std::move(response)); }
  static void send(Asked request, Responder to, Result<Listing, Response> listing);
};

/// Who needs no permissions in a vhost.
enum class SeesAll : uint8_t { nobody, administrator, monitoring, everyone };
/// Runs a handler only if listed_vhost() accepts the request, and with that vhost in `scope_vhost`.
Serve in_vhost(const Serve& serve, SeesAll who = SeesAll::administrator);

/// Gives a handler its last argument.
template <class Value, class Last>
auto bound(Value (*handler)(Context&, const Request&, Last), Last last) {
  return [=](Context& context, const Request& request) { return handler(context, request, last); };
}
template <class Last>
auto bound(void (*handler)(Context&, std::shared_ptr<Request>, Responder, Last), Last last) {
  return [=](Context& context, std::shared_ptr<Request> request, Responder responder) {
    handler(context, std::move(request), std::move(responder), last);
  };
}

/// Adds the routes of one chapter of the OpenAPI document. They need `access` unless their row says
/// otherwise. The context outlives the router.
struct Routes {
  Row operator()(Method method, std::string_view path, const Serve& serve, const char* summary,
                 const char* statuses = nullptr) const;
  /// Adds a GET whose list the listing workers gather, and then write in slices.
  Row list(std::string_view path, const Serve& serve, const char* summary) const;

  Router& router;
  Context& context;
  const char* chapter;
  Access access = Access::management;
};

// The parameters that ListQuery and StatsRange read.
inline constexpr Field kPagingFields[] = {{"page page_size", Field::integer},
                                          "name sort columns",
                                          {"use_regex sort_reverse", Field::flag}};
inline constexpr Field kPaging{"", Field::object, kOptional, kPagingFields};
inline constexpr Field kStats{
    "lengths_age lengths_incr msg_rates_age msg_rates_incr data_rates_age data_rates_incr "
    "node_stats_age node_stats_incr",
    Field::integer};

/// Returns retry or flow settings as the fields of a body or a query.
std::vector<Field> fields_of(std::span<const SettingKey> settings);

}  // namespace tarry::http
