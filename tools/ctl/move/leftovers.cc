#include "ctl/move/leftovers.h"

#include <algorithm>

#include "ctl/failures/import_file.h"
#include "ctl/move/definitions.h"

namespace ctl {
namespace {

bool is_link_kind(const std::string& kind) {
  return kind == "shovel" || kind == "federation-upstream" || kind == "federation-upstream-set" ||
         kind == "schedule";
}

/// Returns whether a policy does more than say where and how the old broker stores a queue.
bool concerns_messages(const Json& policy) {
  const Json definition = at_path(policy, "definition");
  return std::any_of(definition.items().begin(), definition.items().end(), [](const auto& one) {
    const auto prefixes = {"ha-", "queue-", "max-in-memory-", "target-group-size",
                           "initial-cluster-size"};
    return std::ranges::none_of(prefixes,
                                [&](const char* it) { return one.key().starts_with(it); });
  });
}

/// Returns how an exchange that both brokers have would route otherwise here, or "".
std::string other_routing(const Json& there, const Json& here) {
  const std::string type = text_at(there, "type"), own_type = text_at(here, "type");
  if (type != own_type && is_plain_exchange_type(type) && is_plain_exchange_type(own_type))
    return "it has the type " + own_type + " here, and " + type + " there";
  const auto alternate_of = [](const Json& exchange) {
    const std::string name = text_at(exchange, "arguments.alternate-exchange");
    return name.empty() ? text_at(exchange, "arguments.x-alternate-exchange") : name;
  };
  const std::string alternate = alternate_of(there);
  if (alternate.empty() || alternate == alternate_of(here)) return "";
  return "it lacks its alternate exchange '" + alternate + "' here";
}

/// Returns the queues that a move declares. The others belong to their clients or to the broker.
std::set<QueuePlace> lasting_queues(const Inventory& all) {
  std::set<QueuePlace> lasting;
  for (const auto& [key, entry] : all) {
    if (key.at(0) == "queue" && at_path(entry, "auto_delete") != true && !is_private(entry) &&
        !is_brokers_name(text_at(entry, "name")))
      lasting.insert(place_of(entry));
  }
  return lasting;
}

}  // namespace

std::vector<Leftover> Leftovers::of_definitions(const Json& there, const Json& here,
                                                const VhostFilter& vhosts, bool all) {
  const Inventory wanted = inventory_of(there), present = inventory_of(here);
  const std::set<QueuePlace> lasting = lasting_queues(wanted);
  std::erase_if(arrived_, [&](const Json& key) { return !wanted.contains(key); });
  std::vector<Leftover> left;
  for (const auto& [key, entry] : wanted) {
    const std::string kind = key.at(0);
    const QueuePlace place = place_of(entry);
    if (!vhosts.admits(place.first) || arrived_.contains(key)) continue;
    const auto found = present.find(key);
    std::string how = found == present.end() ? "it is missing here" : "";
    if (how.empty() && kind == "exchange") how = other_routing(entry, found->second);
    if (how.empty()) {
      arrived_.insert(key);
    } else if (kind == "binding") {
      const std::string source = text_at(entry, "source"), end = text_at(entry, "destination");
      const std::string end_kind = text_at(entry, "destination_type");
      const bool end_is_left =
          options_.leaves(end_kind, end) && !present.contains({end_kind, place.first, end});
      if (end_is_left || options_.leaves("exchange", source) ||
          (end_kind == "queue" && !lasting.contains({place.first, end})))
        continue;
      left.push_back({"binding of " + label_of(end_kind, {place.first, end}) + " to '" + source +
                          "' with the key '" + text_at(entry, "routing_key") + "': " + how,
                      "exchange:" + source});
    } else {
      const bool matters = kind == "queue"      ? lasting.contains(place)
                           : kind == "exchange" ? !is_brokers_name(place.second)
                           : is_link_kind(kind)
                               ? all && !is_of_move(place.second)
                               : kind.ends_with("policy") && concerns_messages(entry);
      if (matters && !options_.leaves(kind, place.second))
        left.push_back({label_of(kind, place) + ": " + how, kind + ":" + place.second});
    }
  }
  return left;
}

std::vector<Leftover> Leftovers::of_messages(const Survey& there, const Json& overview) const {
  std::vector<Leftover> left;
  for (const auto& [place, queue] : there.queues) {
    const bool is_counted = queue.contains("messages");
    if ((is_counted && messages_in(queue) == 0) || options_.leaves("queue", place.second)) continue;
    left.push_back({queue_label(place) + ": " +
                        (is_counted ? "it has " + counted(messages_in(queue), "message")
                                    : "the old broker has no figures for it"),
                    "queue:" + place.second});
  }
  std::set<std::string> nodes;
  for (const Json& listener : at_path(overview, "listeners"))
    nodes.insert(text_at(listener, "node"));
  if (nodes.size() < 2 || at_path(overview, "product_name") == "TarryMQ") return left;
  for (const Json& exchange : there.exchanges) {
    const QueuePlace place = place_of(exchange);
    if (at_path(exchange, "type") != "x-delayed-message" ||
        options_.leaves("exchange", place.second))
      continue;
    left.push_back({label_of("exchange", place) +
                        ": each node counts only its own delayed messages, so ask the others",
                    "exchange:" + place.second});
  }
  return left;
}

std::vector<Leftover> Leftovers::copy_trashes(Client& there, Client& here,
                                              const VhostFilter& vhosts) const {
  const Json failures = there.get(path_in(vhosts, "failures"));
  std::map<QueuePlace, uint64_t> dropped;
  for (const Json& cause : at_path(failures, "causes"))
    dropped[{text_at(cause, "vhost"), text_at(cause, "queue")}] += number_at(cause, "dropped");
  std::vector<Leftover> left;
  for (const auto& [place, count] : dropped) {
    if (count == 0 || options_.leaves("queue", place.second)) continue;
    ImportFile file;
    const Query query{{"format", "jsonl"}, {"state", "dropped"}, {"stored_in", place.second}};
    there.download(with_query(path("messages", place.first), query),
                   [&file](std::string_view bytes) { return file.append(bytes); });
    ImportFile::Counts counts;
    std::string why;
    file.send(here, {}, counts, [&why](uint64_t, const std::string& reason) { why = reason; });
    if (counts.failed == 0) continue;
    left.push_back({queue_label(place) + ": its trash has " + counted(counts.failed, "message") +
                        " that cannot be copied: " + why,
                    "queue:" + place.second});
  }
  return left;
}

std::string check_leftover_name(const std::string& text) {
  const std::string kind = text.substr(0, text.find(':'));
  const bool is_known = kind == "queue" || kind == "exchange" || kind == "policy" ||
                        kind == "operator_policy" || is_link_kind(kind);
  if (is_known && text.size() > kind.size() + 1) return "";
  return "expected KIND:NAME, where KIND is queue, exchange, policy, operator_policy, shovel, "
         "federation-upstream, federation-upstream-set or schedule";
}

}  // namespace ctl
