#pragma once

#include <string>
#include <vector>

#include "http/api/api.h"
#include "tarrymq/broker/management/audit.h"

namespace tarry::http {

/// Reads the filter that the audit and the timeline share. `others` are the route's own
/// parameters.
Result<AuditQuery, Response> read_audit_query(Context& context, const Request& request,
                                              const std::vector<std::string>& others);

}  // namespace tarry::http
