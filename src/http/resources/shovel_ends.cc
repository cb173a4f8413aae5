#include "http/resources/shovel_ends.h"

#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

/// Returns the queue at this end, "src" or "dest", if it is in the shovel's vhost, and ""
/// otherwise.
std::string own_queue_at(Context& context, const std::string& vhost, const Json& value,
                         const std::string& end) {
  const Json uris = audit_field(value, (end + "-uri").c_str());
  const Json& first = uris.is_array() && !uris.empty() ? uris[0] : uris;
  const auto uri = LinkUri::parse(first.is_string() ? first.get<std::string>() : "");
  if (!uri || !uri->is_here(amqp_ports(context)) || uri->vhost.value_or(vhost) != vhost) return "";
  return audit_text(value, (end + "-queue").c_str());
}

bool has_length_limit(const QueueInfo& queue) {
  const FieldTable &own = queue.arguments, &policy = queue.effective_policy_definition;
  return own.find("x-max-length") || own.find("x-max-length-bytes") || policy.find("max-length") ||
         policy.find("max-length-bytes");
}

}  // namespace

std::vector<uint16_t> amqp_ports(Context& context) {
  std::vector<uint16_t> ports;
  for (const ListenerInfo& listener : context.broker.node->status().listeners) {
    if (listener.protocol == "amqp") ports.push_back(listener.port);
  }
  return ports;
}

void warn_of_shovel_ends(Context& context, const std::string& vhost, const Json& old,
                         const Json& value, Report& report) {
  for (const std::string end : {"src", "dest"}) {
    const std::string name = own_queue_at(context, vhost, value, end);
    if (name.empty() || name == own_queue_at(context, vhost, old, end)) continue;
    const auto queue = context.broker.queues->find(vhost, name);
    const std::string subject = "The queue '" + name + "' ";
    if (!queue) {
      const bool waits = audit_field(value, (end + "-predeclared").c_str()) == true;
      report.warnings.push_back(subject + "does not exist, so this " +
                                (waits ? "waits for it." : "declares it."));
    } else if (queue->type == QueueType::stream) {
      continue;
    } else if (const uint64_t ready = queue->numbers[Figure::ready]; end == "src" && ready > 0) {
      report.warnings.push_back(subject + "has " +
                                counted(ready, "ready message", "ready messages") +
                                ". This takes what is ready at once, and all that follows.");
    } else if (end == "dest" && has_length_limit(*queue)) {
      report.warnings.push_back(
          subject +
          "has a length limit. Unless it is set to refuse publishes, it gives "
          "up its oldest messages to make room.");
    }
  }
}

}  // namespace tarry::http
