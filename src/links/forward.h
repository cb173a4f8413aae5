#pragma once

#include <string>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/links/links.h"
#include "tarrymq/links/message.h"

namespace tarry::links {

/// Returns false if there is no such property, or if it cannot have this value.
bool set_property(PropertiesBuilder& properties, std::string_view name, const FieldValue& value);

/// Gives a message the route and the properties with which a link publishes it.
struct Forwarder {
  enum class Outcome : uint8_t { ready, malformed, loop };

  const LinkDefinition& definition;
  const LinkStatus& status;  // It has the names and the URIs that the headers show.
  const std::string &broker, &link_id;
  std::string target_user;
  PropertiesView view{};  // It is kept because a new one costs as much as parsing does.

  Outcome prepare(Message& message);

 private:
  Outcome prepare_as_is(Message& message, bool drops_user) const;
  bool was_here(const FieldTable& headers) const;
  void add_shovel_headers(FieldTable& headers) const;
  void add_federation_headers(FieldTable& headers, const Message& message) const;
};

}  // namespace tarry::links
