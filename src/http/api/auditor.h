#pragma once

#include <memory>

#include "http/server/router.h"
#include "http/server/worker_pool.h"

namespace tarry::http {

struct Context;

/// Records what the requests other than GET have changed. The old and new values come from the
/// resource's own GET, and the count from the answer. A route without a row in auditor.cc gets an
/// entry that is made from its path and its body.
class Auditor {
 public:
  Auditor(Context& context, const Router& router) : context_(context), router_(router) {}

  /// Runs the route's handler where the request is served.
  void serve(const Route& route, std::shared_ptr<Request> request, Responder responder);
  void stop() { reader_.stop(); }

 private:
  class Change;

  Context& context_;
  const Router& router_;
  WorkerPool reader_{1};  // With a thread of its own, a change waits for nobody's listing.
};

}  // namespace tarry::http
