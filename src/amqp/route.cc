#include "tarrymq/amqp/route.h"

#include "tarrymq/amqp/method_writer.h"

namespace tarry {

std::string make_route(std::string_view exchange, std::string_view routing_key) {
  std::string route;
  route.reserve(2 + exchange.size() + routing_key.size());
  for (const std::string_view name : {short_text(exchange), short_text(routing_key)}) {
    route.push_back(static_cast<char>(name.size()));
    route.append(name);
  }
  return route;
}

}  // namespace tarry
