#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "http/server/message.h"

namespace tarry::http {

/// Who may call a route. These are RabbitMQ's rules, and an administrator passes all of them.
enum class Access : uint8_t {
  anyone,       // needs no login
  any_tag,      // any tag; the handler decides what the caller sees of the path's vhost
  management,   // any tag, and permissions in the path's vhost
  monitoring,   // the tag monitoring
  policymaker,  // the tag policymaker, and permissions in the path's vhost
  monitoring_or_policymaker,  // either tag; the handler decides as for any_tag
  administrator,
};

using Handler = std::function<void(std::shared_ptr<Request>, Responder)>;
/// For what can be answered at once.
using DirectHandler = std::function<Response(const Request&)>;

/// What a request may bring. Few have reason to be large, and to read one as JSON takes many times
/// its size.
enum class Body : uint8_t { small, large };

/// Says which threads serve a route, and which Places its requests wait for.
enum class Work : uint8_t {
  quick,       // The server's thread serves requests whose cost does not grow with the broker.
  survey,      // The workers serve those that visit many objects. A short answer needs no place.
  listing,     // They also serve those with a long answer. These must not wait for a write.
  monitoring,  // The same for metrics and the log, which do not wait for lists.
  taking,      // The same for a get, which waits for the disk unless it only looks.
  searching,   // The same for a search of messages, which may take long.
  exporting,   // One worker serves the requests that need much memory, one after the other.
  bulk,        // The same without a place, because request bodies have a limit of their own.
};

struct Route {
  Method method;
  std::vector<std::string> pattern;  // "{}" matches any one segment
  Access access;
  Handler handler;
  std::string text;  // the pattern as it was given: "/api/queues/{vhost}/{name}"
  std::optional<size_t> vhost_capture{};  // which capture is {vhost}
  Body body = Body::small;
  Work work = Work::quick;
  std::string query_capture{};  // the query parameter that gives the last capture, or ""
};

/// A table of routes; the first that fits wins, literal segments before "{}" by the order of add().
class Router {
 public:
  /// `pattern` such as "/api/queues/{vhost}/{name}"; captures come in order, whatever the braces
  /// say. With an end such as "?key", the query must be that parameter alone, and it is the last
  /// capture. Use that for names that an application's data decides, because clients remove "." and
  /// ".." from a path.
  void add(Method method, std::string_view pattern, Access access, Handler handler,
           Body body = Body::small);
  void add(Method method, std::string_view pattern, Access access, Work work, Handler handler,
           Body body = Body::small);
  void add_direct(Method method, std::string_view pattern, Access access, DirectHandler handler);
  void add_direct(Method method, std::string_view pattern, Access access, Work work,
                  DirectHandler handler);

  struct Match {
    const Route* route = nullptr;  // null: no such path, or no such method there
    std::vector<std::string> captures;
    std::string allow;  // methods that the path has, for a 405; empty: unknown path
  };
  const std::vector<Route>& routes() const { return routes_; }
  Match match(Method method, const std::vector<std::string>& segments) const;

 private:
  std::vector<Route> routes_;
};

std::string_view method_name(Method method);

}  // namespace tarry::http
