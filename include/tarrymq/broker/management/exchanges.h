#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

struct ExchangeInfo {
  std::string vhost, name, type;
  bool durable = false, auto_delete = false, internal = false;
  FieldTable arguments;
  std::string policy;  // name, "" if none
  FieldTable effective_policy_definition;
  uint64_t published_in = 0,
           published_out = 0;  // messages that came in, and copies that left for queues
  uint64_t unroutable_returned = 0, unroutable_dropped = 0;
  uint64_t bindings = 0;  // that have it as their source; 0 for the default exchange
  std::optional<uint64_t> messages_delayed{};  // if it delays messages
};
struct BindingInfo {
  std::string vhost, source, destination, routing_key;
  bool destination_is_queue = true;
  FieldTable arguments;
  std::string properties_key;  // percent-encoded as in RabbitMQ; unique among a pair's bindings
};
/// Selects bindings by their ends. An end without a value matches all.
struct BindingEnds {
  std::optional<std::string> source{}, destination{};
  bool destination_is_queue = true;
  // These two narrow the bindings to a destination. The hash is what follows the "~" in a
  // properties_key, or "" for no arguments. It needs a routing key.
  std::optional<std::string> routing_key{}, arguments_hash{};
  /// Without a destination, this says whether the default exchange has a binding to each queue.
  bool with_implicit = true;
};
struct PublishMessage {
  std::string vhost, exchange, routing_key;
  std::string header;  // content header payload (PropertiesBuilder::build)
  std::string body;
  /// Only the broker's notifications have this, and they also pass an alarm while the disk takes
  /// writes. A shard calls it with the queues of the route, and publishes only if it returns true.
  std::function<bool(const std::vector<std::string>&)> accepts_targets{};
};

class ExchangeOperations {
 public:
  virtual ~ExchangeOperations() = default;
  virtual std::vector<ExchangeInfo> list(const Scope& scope) = 0;
  virtual std::optional<ExchangeInfo> find(std::string_view vhost, std::string_view name) = 0;
  virtual void declare(const Login& login, std::string vhost, ExchangeDeclare declare,
                       Answer<bool> answer) = 0;
  virtual void remove(const Login& login, std::string vhost, std::string name, bool if_unused,
                      Answer<void> answer) = 0;
  /// These two make the checks of remove(), and those of bind() and unbind().
  virtual Result<void, PeerError> may_remove(const Login& login, const std::string& vhost,
                                             const std::string& name) = 0;
  virtual Result<void, PeerError> may_bind(const Login& login, const std::string& vhost,
                                           const BindingSpec& binding) = 0;
  /// Includes the implicit binding of each queue to the default exchange, but for internal ones.
  virtual std::vector<BindingInfo> bindings(const Scope& scope, const BindingEnds& ends = {}) = 0;
  /// The answer is the properties_key.
  virtual void bind(const Login& login, std::string vhost, BindingSpec binding,
                    Answer<std::string> answer) = 0;
  virtual void unbind(const Login& login, std::string vhost, BindingSpec binding,
                      Answer<void> answer) = 0;  // 404
  /// True: at least one queue took it (durably where that is owed). During a memory or disk alarm
  /// the error is 507, or 506 if the disk refuses writes.
  virtual void publish(const Login& login, PublishMessage message, Answer<bool> answer) = 0;
};

}  // namespace tarry
