#pragma once

#include <memory>

#include "http/api/shown_value.h"

namespace tarry::http {

struct Context;

/// Return a field of what may be any JSON value, or null and "" if there is none.
Json audit_field(const Json& object, const char* key);
std::string audit_text(const Json& object, const char* key);

/// Records what the requests other than GET have changed, in the words of their route's Audit. The
/// old and new values come from the resource's own GET, and the rest from the handler's AuditNote.
class Auditor {
 public:
  Auditor(Context& context, ShownValues& shown) : context_(context), shown_(shown) {}

  /// Runs the route's handler where the request is served.
  void serve(const Route& route, std::shared_ptr<Request> request, Responder responder);

 private:
  class Change;

  Context& context_;
  ShownValues& shown_;
};

}  // namespace tarry::http
