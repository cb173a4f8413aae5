#pragma once

#include <memory>

#include "http/server/router.h"
#include "http/server/worker_pool.h"

namespace tarry::http {

struct Context;

/// Return a field of what may be any JSON value, or null and "" if there is none.
Json audit_field(const Json& object, const char* key);
std::string audit_text(const Json& object, const char* key);

/// Records what the requests other than GET have changed, in the words of their route's Audit. The
/// old and new values come from the resource's own GET, and the rest from the handler's AuditNote.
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
