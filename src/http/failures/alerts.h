#pragma once

#include <string>

#include "http/failures/concerns.h"
#include "tarrymq/broker/alert_settings.h"

namespace tarry::http {

/// `component` is kQueueAlerts or kExchangeAlerts.
AlertSettings alert_settings(Context& context, const char* component, const std::string& vhost,
                             const std::string& name);
/// Turns a concern that needs action into a notice if a user has muted its queue or exchange.
void apply_mute(Context& context, const char* component, const std::string& name, Concern& concern);

}  // namespace tarry::http
