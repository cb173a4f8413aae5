#pragma once

#include "http/api/api.h"
#include "tarrymq/broker/management/retry_rules.h"

// Tells the caller which settings a change takes away from queues.
namespace tarry::http {

Json losses_json(const SettingLosses& losses);
/// Adds the header Tarry-Settings-Lost if anything is lost.
Response with_losses(Response response, const SettingLosses& losses);
/// Returns the answer for a change of the queue that the request names. Call it before the change.
Answer<void> no_content_but_losses(Context& context, const Request& request, Responder responder);

}  // namespace tarry::http
