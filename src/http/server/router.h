#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "http/server/route.h"

namespace tarry::http {

/// A table of routes; the first that fits wins, literal segments before "{}" by the order of add().
class Router {
 public:
  /// `pattern` such as "/api/queues/{vhost}/{name}"; captures come in order, whatever the braces
  /// say. With an end such as "?key", the query must be that parameter alone, and it is the last
  /// capture. Use that for names that an application's data decides, because clients remove "." and
  /// ".." from a path. The usual status is 200 for a GET, and 204 otherwise.
  Row add(Method method, std::string_view pattern, Access access, Handler handler,
          const char* chapter = "", const char* summary = "", const char* statuses = nullptr);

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
