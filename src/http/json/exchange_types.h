#pragma once

#include "http/server/message.h"

namespace tarry::http {

/// The types that a client may declare, as RabbitMQ lists them.
inline Json exchange_types_json() {
  Json out = Json::array();
  for (const auto& [name, description] :
       {std::pair{"direct", "AMQP direct exchange, as per the AMQP specification"},
        std::pair{"fanout", "AMQP fanout exchange, as per the AMQP specification"},
        std::pair{"headers", "AMQP headers exchange, as per the AMQP specification"},
        std::pair{"topic", "AMQP topic exchange, as per the AMQP specification"},
        std::pair{"x-consistent-hash",
                  "Routes to one destination by consistent hash; binding keys are weights"},
        std::pair{"x-delayed-message", "Routes a message after its x-delay has elapsed"},
        std::pair{"x-local-random", "Routes to one random destination; binding keys must be empty"},
        std::pair{"x-modulus-hash", "Routes to one destination by the hash of the routing key"},
        std::pair{"x-random", "Routes to one random destination"}}) {
    out.push_back(Json{{"name", name}, {"description", description}, {"enabled", true}});
  }
  return out;
}

}  // namespace tarry::http
