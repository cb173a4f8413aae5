#include "ctl/move/survey.h"

namespace ctl {
namespace {

/// Returns all entries of a list. LavinMQ cuts one that is not asked for by pages at 10,000,
/// without saying so. An entry can slip between two pages while others come and go, so it then
/// reads again.
Json whole_list(Client& broker, const std::string& at, Query query = {}) {
  constexpr int kPassesMax = 3;
  query.emplace_back("page_size", "500");  // the most that RabbitMQ allows
  query.emplace_back("page", "");
  std::map<Json, Json> entries;
  bool is_steady = false;
  for (int pass = 0; pass < kPassesMax && !is_steady; ++pass) {
    is_steady = true;
    for (uint64_t page = 1, pages = 1, total = 0; page <= pages; ++page) {
      query.back().second = std::to_string(page);
      const Answer answer = broker.try_call("GET", with_query(at, query));
      if (answer.status == 400 && page > 1) {  // The list has become shorter.
        is_steady = false;
        break;
      }
      if (answer.status != 200) broker.fail("GET", at, answer);
      Json body = answer.json();
      if (body.is_array()) return body;  // RabbitMQ has no pages for some lists, and cuts none.
      const uint64_t count = number_at(body, "filtered_count");
      if (std::exchange(total, count) != count && page > 1) is_steady = false;
      pages = number_at(body, "page_count");
      for (Json& entry : body["items"])
        entries[entry.contains("name") ? Json(place_of(entry)) : entry].swap(entry);
    }
  }
  Json all = Json::array();
  for (auto& [key, entry] : entries) all.push_back(std::move(entry));
  return all;
}

Query queue_query(const std::string& stats) {
  constexpr const char* kColumns =
      "vhost,name,exclusive,auto_delete,internal,arguments,effective_policy_definition,type,"
      "durable,policy,delivery_limit,retry_enabled,keeps_jobs,dead_letter_queue,consumers,messages,"
      "messages_ready,messages_unacknowledged,messages_planned,messages_delayed,"
      "messages_dead_lettering,message_bytes_ready,";
  return {{"columns", kColumns + stats}, {"hide_companions", "true"}};
}

Queues by_place(Json list) {
  Queues queues;
  for (Json& queue : list) queues[place_of(queue)].swap(queue);
  return queues;
}

}  // namespace

/// All counters with their rates would be most of the answer.
Queues queues_of(Client& here, const VhostFilter& vhosts) {
  const Query query = queue_query(
      "message_stats.publish,message_stats.deliver_get,message_stats.get_empty,message_stats.ack");
  return by_place(vhosts.select(here.get(path("queues"), query)));
}

Survey Survey::of(Client& there, const VhostFilter& vhosts) {
  const auto list = [&](const char* route, Query query = {}) {
    return whole_list(there, path_in(vhosts, route), std::move(query));
  };
  Survey found{by_place(list("queues", queue_query("message_stats"))), {}};
  for (const Json& consumer : list("consumers")) {
    if (!is_of_move(text_at(consumer, "consumer_tag")))
      ++found.consumers[place_of(consumer.at("queue"))];
  }
  // An idle publisher shows only as a connection.
  for (const Json& one : vhosts.select(whole_list(there, path("connections")))) {
    const std::string label = text_at(one, "client_properties.connection_name");
    if (!text_at(one, "user").empty() && label.find(kMoveName) == std::string::npos)
      found.clients.push_back(text_at(one, "user") + " (" + text_at(one, "name") + ")");
  }
  found.exchanges = list(
      "exchanges",
      {{"columns", "vhost,name,type,durable,auto_delete,internal,arguments,messages_delayed"}});
  found.bindings = list("bindings");
  found.policies = list("policies");
  found.operator_policies = list("operator-policies");
  // LavinMQ counts such messages in an internal queue, RabbitMQ at the exchange, and TarryMQ both.
  for (const Json& exchange : found.exchanges) {
    if (number_at(exchange, "messages_delayed") > 0) found.queues.erase(holding_place(exchange));
  }
  return found;
}

}  // namespace ctl
