#pragma once

#include <functional>
#include <optional>

#include "http/server/router.h"
#include "http/server/worker_pool.h"

namespace tarry::http {

/// What the GET of a route's `Audit::shown_by` says of the object that the route changes.
struct ShownValue {
  /// It is null if there is no such object, and absent if the answer does not tell.
  std::optional<Json> value;
  int status = 0;         // of the GET, or 0 if the route has none
  std::string version{};  // its kVersionHeader
};

/// A GET sends this header if its object can change in ways that the value does not show.
inline constexpr const char* kVersionHeader = "Tarry-Version";

/// Reads these values with the caller's rights. Any thread may use it.
class ShownValues {
 public:
  ShownValues(const Router& router, WorkerPool& reader) : router_(router), reader_(reader) {}

  /// `then` runs on any thread. The request has the captures of `route`.
  void read(const Route& route, const Request& request, std::function<void(ShownValue)> then);

 private:
  const Router& router_;
  WorkerPool& reader_;
};

}  // namespace tarry::http
