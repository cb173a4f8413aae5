#include "ctl/move/survey.h"

namespace ctl {
namespace {

Queues list_queues(Client& broker, const VhostFilter& vhosts, const std::string& stats) {
  constexpr const char* kColumns =
      "vhost,name,exclusive,auto_delete,internal,arguments,effective_policy_definition,type,"
      "durable,policy,delivery_limit,retry_enabled,keeps_jobs,dead_letter_queue,consumers,messages,"
      "messages_planned,messages_delayed,messages_dead_lettering,messages_dlx,message_bytes_ready,";
  Queues queues;
  const Query query{{"columns", kColumns + stats}, {"hide_companions", "true"}};
  for (Json& queue : vhosts.select(broker.get(path("queues"), query)))
    queues[place_of(queue)].swap(queue);
  return queues;
}

}  // namespace

/// All counters with their rates would be most of the answer.
Queues queues_of(Client& here, const VhostFilter& vhosts) {
  return list_queues(here, vhosts,
                     "message_stats.publish,message_stats.deliver_get,message_stats.get_empty,"
                     "message_stats.ack");
}

Survey Survey::of(Client& there, const VhostFilter& vhosts) {
  Survey found{list_queues(there, vhosts, "message_stats"), {}, {}, Json::array()};
  for (const Json& consumer : there.get(path("consumers"))) {
    if (!is_of_move(text_at(consumer, "consumer_tag")))
      ++found.consumers[place_of(consumer.at("queue"))];
  }
  // An idle publisher shows only as a connection.
  for (const Json& one : vhosts.select(there.get(path("connections")))) {
    const std::string label = text_at(one, "client_properties.connection_name");
    if (!text_at(one, "user").empty() && label.find(kMoveName) == std::string::npos)
      found.clients.push_back(text_at(one, "user") + " (" + text_at(one, "name") + ")");
  }
  found.exchanges =
      vhosts.select(there.get(path("exchanges"), {{"columns", "vhost,name,messages_delayed"}}));
  // LavinMQ counts such messages in an internal queue, RabbitMQ at the exchange, and TarryMQ both.
  for (const Json& exchange : found.exchanges) {
    const auto [vhost, name] = place_of(exchange);
    if (number_at(exchange, "messages_delayed") > 0)
      found.queues.erase({vhost, "amq.delayed-" + name});
  }
  return found;
}

}  // namespace ctl
