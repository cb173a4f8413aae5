#pragma once

#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <vector>

#include "http/api/auditor.h"
#include "http/api/shown_value.h"

namespace tarry::http {

/// Takes the segment "dry-run" out of the path of a change, and notes it in the request.
void take_dry_run_prefix(Request& head);

/// Serves the requests, and gives every change its dry run, its confirmation and its
/// preconditions. The module's README explains them.
class Changes {
 public:
  Changes(Context& context, const Router& router, WorkerPool& worker)
      : router_(router), shown_(router, worker), auditor_(context, shown_) {}

  /// Runs the route's handler where the request is served.
  void serve(std::shared_ptr<Request> request, Responder responder);

 private:
  class Guarded;
  /// The objects that are between their check and their change.
  struct Claims {
    std::mutex mutex;
    std::set<std::vector<std::string>> paths;
  };

  void get_with_etag(const Route& put, std::shared_ptr<Request> request, Responder responder);
  /// Returns null if another request has the object. The claim ends with the result.
  std::shared_ptr<void> claim(const Request& request);

  const Router& router_;
  ShownValues shown_;
  Auditor auditor_;
  const std::shared_ptr<Claims> claims_ = std::make_shared<Claims>();
};

}  // namespace tarry::http
