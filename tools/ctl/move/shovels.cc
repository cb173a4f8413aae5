#include "ctl/move/shovels.h"

#include <algorithm>
#include <set>

namespace ctl {
namespace {

std::string shovel_name(const std::string& queue) {
  constexpr size_t kWholeBytesMax = 200;  // A name has at most 255.
  return std::string(kMoveName) + "." +
         (queue.size() <= kWholeBytesMax ? queue : std::to_string(std::hash<std::string>()(queue)));
}

/// Returns the move's entries of a list.
Json::array_t own_entries(Client& here, const VhostFilter& vhosts, const std::string& at) {
  Json::array_t own;
  for (Json& entry : vhosts.select(here.get(at))) {
    if (is_of_move(text_at(entry, "name"))) own.push_back(std::move(entry));
  }
  return own;
}

void remove_parameter(Client& here, const Json& link) {
  const std::string at =
      path("parameters", text_at(link, "component"), text_at(link, "vhost"), text_at(link, "name"));
  const Answer answer = here.try_call("DELETE", at);
  if (answer.status != 204 && answer.status != 404) here.fail("DELETE", at, answer);
}

}  // namespace

Shovels::Shovels(Client& here, OldAddress old, VhostFilter vhosts, Remark remark)
    : here_(here), old_(std::move(old)), vhosts_(std::move(vhosts)), remark_(std::move(remark)) {}

void Shovels::read_status(const HandOvers& hand_overs) {
  const Json::array_t shovels = own_entries(here_, vhosts_, path("shovels"));
  status_.clear();
  for (const Json& one : shovels) {
    const bool is_down = at_path(one, "state") == "terminated";
    const bool is_hindered =
        number_at(one, "pending") > 0 &&
        (at_path(one, "blocked_status") != "running" || number_at(one, "refused") > 0);
    const QueuePlace place{text_at(one, "vhost"), text_at(one, "dest_queue")};
    // The shovel of an outbox also counts ids and cancels.
    const bool is_whole = text_at(one, "src_queue") != place.second;
    if (!is_whole) moved_before_[place] = number_at(one, "forwarded");
    status_[place] = {moved_before_[place] + hand_overs.handed_over(place),
                      number_at(one, "pending"), text_at(one, "node"),
                      is_down || is_hindered ? text_at(one, is_down ? "reason" : "last_error") : "",
                      is_down};
  }
}

Json Shovels::value_of(const QueuePlace& place, Pace pace) const {
  const auto& [vhost, queue] = place;
  Json value{{"src-uri", old_.uri(vhost)},
             {"src-queue", queue},
             {"src-predeclared", true},
             {"src-consumer-name", kMoveName},
             {"src-consumer-args", {{"x-priority", -1}}},
             {"dest-uri", "amqp:///" + encode(vhost)},
             {"dest-queue", queue},
             {"dest-predeclared", true},
             {"dest-keep-user-id", true},
             {"dest-as-is", true},
             {"reconnect-delay", 1}};
  if (pace == Pace::whole) value["src-queue"] = std::string(kOutbox) + queue;
  if (pace == Pace::on_demand) value["dest-on-demand"] = true;
  return value;
}

bool Shovels::must_take_turns(const std::map<QueuePlace, Wish>& wishes) {
  const bool lacks_connection = std::ranges::any_of(wishes, [this](const auto& one) {
    const auto shovel = status_.find(one.first);
    return one.second.need == Wish::Need::now && !one.second.can_rest && shovel != status_.end() &&
           shovel->second.error.find("connections_max") != std::string::npos;
  });
  if (!std::exchange(was_refused_, false) && !lacks_connection) return false;
  remark_(std::string(lacks_connection ? "connections_max" : "memory_limit_bytes") +
          " allows no more shovels, so they take turns and jobs wait longer on the old broker; "
          "raise it, or switch the publishers of some queues before more consumers");
  idle_max_ = 0;
  return true;
}

std::map<QueuePlace, Pace> Shovels::choose(const std::map<QueuePlace, Wish>& wishes) {
  const bool take_turns = must_take_turns(wishes);
  std::map<QueuePlace, Pace> chosen;
  std::set<std::pair<Wish::Need, QueuePlace>> idle;
  for (const auto& [place, wish] : wishes) {
    if (take_turns && wish.can_rest) continue;
    if (wish.need == Wish::Need::now)
      chosen[place] = wish.pace;
    else
      idle.emplace(wish.need, place);
  }
  if (idle.size() > idle_max_)
    remark_(
        "some queues get their shovel only when this command sees a reader, so keep it running");
  size_t count = 0;
  for (auto it = idle.begin(); it != idle.end() && count++ < idle_max_; ++it)
    chosen[it->second] = Pace::on_demand;
  return chosen;
}

/// An import gives the shovels all rights, also in a vhost where the caller has none.
bool Shovels::declare(const Json& shovels) {
  if (shovels.empty()) return true;
  const Json answer = here_.send("POST", path("definitions"),
                                 {{"product_name", "TarryMQ"}, {"parameters", shovels}});
  for (const Json& entry : at_path(answer, "skipped")) {
    const std::string line = cell(entry);
    const auto has = [&line](const char* words) { return line.find(words) != std::string::npos; };
    if (!has(" left out")) continue;
    if (!has("memory_limit_bytes")) throw Failure{kExitRefused, line};
    if (std::exchange(idle_max_, 0) > 0) return false;
    was_refused_ = true;
  }
  return true;
}

void Shovels::set(const std::map<QueuePlace, Wish>& wishes) {
  std::map<QueuePlace, Json> missing;  // by the vhost and the shovel's name
  for (const auto& [place, pace] : choose(wishes))
    missing[{place.first, shovel_name(place.second)}] = value_of(place, pace);
  for (const Json& present : own_entries(here_, vhosts_, path("parameters", "shovel"))) {
    const auto wanted = missing.find(place_of(present));
    if (wanted == missing.end())
      remove_parameter(here_, present);
    else if (wanted->second == present.at("value"))
      missing.erase(wanted);
  }
  Json shovels = Json::array();
  for (const auto& [place, value] : missing) {
    shovels.push_back({{"component", "shovel"},
                       {"vhost", place.first},
                       {"name", place.second},
                       {"value", value}});
  }
  if (!declare(shovels)) set(wishes);
}

void Shovels::hurry(const QueuePlace& place) {
  here_.try_call("DELETE",
                 path("shovels", "vhost", place.first, shovel_name(place.second), "restart"));
}

void remove_links(Client& here, const VhostFilter& vhosts) {
  for (const Json& link : own_entries(here, vhosts, path("parameters", "shovel")))
    remove_parameter(here, link);
}

bool empties_outbox(Client& here, const VhostFilter& vhosts) {
  return std::ranges::any_of(
      own_entries(here, vhosts, path("parameters", "shovel")),
      [](const Json& link) { return text_at(link, "value.src-queue").starts_with(kOutbox); });
}

}  // namespace ctl
