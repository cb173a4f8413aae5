#pragma once

// These functions translate between a scenario's values and what the broker reads and writes.

#include "sim/scenario/history.h"
#include "tarrymq/amqp/field_table.h"

namespace tarry::scenario {

FieldTable queue_arguments(const Step& declare);
FieldTable policy_definition(const Step& policy);

Publish make_publish(const Step& step, int id);
std::string header_of(const Message& message);
std::string body_of(const Message& message);
/// Returns the header of a publish to amq.retry.
std::string header_of(const Settlement& settlement);

/// Throws if the message is not one that a scenario could have sent.
Message decode_message(std::string route, std::string_view header, const std::string& body);
std::string route_of(std::string_view exchange, std::string_view key);

/// Converts broker time to scenario time.
int scenario_time(uint64_t broker_ms);

/// Records the answer, and throws if the request has one already.
void set_answer(Request& request, std::string answer);

}  // namespace tarry::scenario
