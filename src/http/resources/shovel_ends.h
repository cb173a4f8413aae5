#pragma once

#include <string>
#include <vector>

#include "http/api/api.h"

namespace tarry::http {

/// Returns the ports on which this broker takes AMQP without TLS.
std::vector<uint16_t> amqp_ports(Context& context);

/// Warns of what a shovel with this `value` will do to the queues of its own vhost. It says nothing
/// of an end that the `old` value has too, which is null for a new shovel.
void warn_of_shovel_ends(Context& context, const std::string& vhost, const Json& old,
                         const Json& value, Report& report);

}  // namespace tarry::http
