#include "ctl/move/hand_overs.h"

#include <thread>

#include "ctl/move/shovels.h"

namespace ctl {
namespace {

void end_moves(Client& broker, const VhostFilter& vhosts, const char* direction) {
  for (const Json& move : vhosts.select(broker.get(path("moves")))) {
    if (at_path(move, "direction") == direction)
      broker.remove(path("moves", text_at(move, "vhost"), text_at(move, "name")));
  }
}

void add_to(Json& figure, uint64_t more) {
  figure = (figure.is_number() ? figure.get<uint64_t>() : 0) + more;
}

}  // namespace

bool HandOvers::enable() {
  const Answer answer = there_.try_call("GET", path("moves"));
  if (answer.status != 200 && answer.status != 404) there_.fail("GET", path("moves"), answer);
  return is_enabled_ = answer.status == 200;
}

Queues HandOvers::moves_of(Client& broker) const {
  Queues moves;
  for (Json& move : vhosts_.select(broker.get(path("moves")))) moves[place_of(move)].swap(move);
  return moves;
}

void HandOvers::look(Survey& survey) {
  if (!is_enabled_) return;
  there_moves_ = moves_of(there_);
  here_moves_ = moves_of(here_);
  with_outbox_.clear();
  for (auto it = survey.queues.begin(); it != survey.queues.end();) {
    const auto& [vhost, name] = it->first;
    if (!name.starts_with(kOutbox)) {
      ++it;
      continue;
    }
    const QueuePlace owner{vhost, name.substr(kOutbox.size())};
    const uint64_t messages = messages_in(it->second);
    it = survey.queues.erase(it);
    with_outbox_.insert(owner);
    if (const auto queue = survey.queues.find(owner); queue != survey.queues.end()) {
      for (const char* figure : {"messages", "messages_ready"})
        add_to(queue->second[figure], messages);
      // The balance expects a shovel to acknowledge what it moves.
      add_to(queue->second["message_stats"]["ack"], handed_over(owner));
      continue;
    }
    for (Json& exchange : survey.exchanges) {
      if (holding_place(exchange) == owner) add_to(exchange["messages_delayed"], messages);
    }
  }
}

void HandOvers::expect_jobs() {
  if (!is_enabled_) return;
  here_moves_ = moves_of(here_);
  for (auto& [place, move] : here_moves_) {
    if (at_path(move, "has_ids") != true || !at_path(move, "direction").is_null() ||
        !has_ids(place))
      continue;
    const std::string at = path("moves", place.first, place.second);
    const Answer answer = here_.try_call("PUT", at, Json{{"direction", "in"}}.dump());
    // Some queues cannot move whole, and one may have been deleted.
    if (answer.status != 204 && answer.status != 400 && answer.status != 404)
      here_.fail("PUT", at, answer);
  }
}

bool HandOvers::has_begun(const QueuePlace& place) const {
  return at_path(queue_at(there_moves_, place), "direction") == "out";
}

uint64_t HandOvers::handed_over(const QueuePlace& place) const {
  return number_at(queue_at(there_moves_, place), "handed_over");
}

/// The jobs of a paused queue stay, because they would run here.
bool HandOvers::suits(const Json& queue) const {
  constexpr size_t kNameBytesMax = 255;
  const QueuePlace place = place_of(queue);
  if (has_begun(place)) return true;
  return is_enabled_ && at_path(queue, "durable") == true &&
         at_path(queue, "auto_delete") != true &&
         kOutbox.size() + place.second.size() <= kNameBytesMax && !is_paused(place) &&
         (at_path(queue, "keeps_jobs") == true || number_at(queue, "messages_delayed") > 0);
}

void HandOvers::begin(const QueuePlace& place) {
  if (has_begun(place) && with_outbox_.contains(place)) return;
  there_.send("PUT", path("moves", place.first, place.second), {{"direction", "out"}});
  there_moves_[place]["direction"] = "out";
}

Queues HandOvers::outboxes() const {
  Queues found;
  const Query columns{{"columns", "vhost,name,messages"}, {"hide_companions", "true"}};
  for (Json& queue : there_.get(path_in(vhosts_, "queues"), columns)) {
    if (text_at(queue, "name").starts_with(kOutbox)) found[place_of(queue)].swap(queue);
  }
  return found;
}

void HandOvers::end(std::chrono::seconds patience) {
  Queues left;
  if (is_enabled_) {
    end_moves(there_, vhosts_, "out");
    const auto is_empty = [](const auto& one) { return number_at(one.second, "messages") == 0; };
    const MoveClock::time_point deadline = MoveClock::now() + patience;
    while (!std::ranges::all_of(left = outboxes(), is_empty)) {
      if (MoveClock::now() < deadline) {
        std::this_thread::sleep_for(std::chrono::milliseconds(200));
        continue;
      }
      throw Failure{kExitRefused,
                    "the links stay, because " +
                        queue_label(std::ranges::find_if_not(left, is_empty)->first) +
                        " on the old broker still has messages for this one; see list_shovels, and "
                        "run the command again"};
    }
  }
  for (const auto& [place, outbox] : left)
    there_.remove(with_query(path("queues", place.first, place.second), {{"if-empty", "true"}}));
  end_moves_here(here_, vhosts_);
}

void end_moves_here(Client& here, const VhostFilter& vhosts) {
  remove_links(here, vhosts);
  end_moves(here, vhosts, "in");
}

}  // namespace ctl
