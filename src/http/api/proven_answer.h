#pragma once

#include <memory>

#include "http/server/message.h"

namespace tarry {
class LeadCheck;
}

namespace tarry::http {

/// Such a request changes nothing that is stored, and operators need its answer even while the
/// cluster cannot confirm.
bool is_about_the_process(const Request& request);

/// Returns a responder that holds the success of a change back until this node has proved that it
/// still led its cluster after this call (docs/reference/guarantees.md).
Responder prove_lead_first(LeadCheck& check, std::shared_ptr<Request> request, Responder responder);

}  // namespace tarry::http
