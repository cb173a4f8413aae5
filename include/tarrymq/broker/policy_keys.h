#pragma once

#include <string>
#include <vector>

#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// Returns the keys of a policy's definition that the broker accepts only because RabbitMQ does.
std::vector<std::string> policy_keys_without_effect(const FieldTable& definition);

}  // namespace tarry
