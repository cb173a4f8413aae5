#include "ctl/move/planner.h"

#include <algorithm>
#include <charconv>

namespace ctl {
namespace {

using Need = Shovels::Wish::Need;

constexpr size_t kDrainsMax = 50;  // at a time
constexpr const char* kDrainNote = "a shovel drains it";
constexpr const char* kWaitNote =
    "wait queue: its messages fall due there, unless a reader comes here or --drain moves them";

/// Returns whether the queue here would drop or dead-letter messages because of those from there.
bool would_overflow(const Json& there, const Json& here) {
  const auto exceeds = [&](const char* key, const char* figure) {
    const Json limit = setting_of(here, key);
    return limit.is_number() && limit < number_at(there, figure) + number_at(here, figure);
  };
  return setting_of(here, "overflow") != "reject-publish" &&
         (exceeds("max-length", "messages") || exceeds("max-length-bytes", "message_bytes_ready"));
}

bool is_named(const std::vector<std::string>& names, const Json& queue) {
  return std::ranges::count(names, text_at(queue, "name")) > 0;
}

}  // namespace

std::string why_it_stays(const Json& there, const Json& here, const MoveOptions& options) {
  if (options.leaves("queue", text_at(there, "name")))
    return "--leave lets its messages stay there";
  if (at_path(there, "arguments.x-queue-type") == "stream" || at_path(there, "type") == "stream")
    return "stream: its messages stay there; copy them if you need them, and name it in --leave";
  if (at_path(there, "internal") == true) return "";
  // An export may leave out a queue that the server has named.
  if (at_path(there, "exclusive") == true || at_path(here, "exclusive") == true ||
      (here.is_null() && is_private(there)))
    return "it belongs to its clients, and does not move";
  if (here.is_null() && at_path(there, "auto_delete") == true)
    return "it belongs to its clients, and moves if one of them declares it here";
  return "";
}

/// Returns whether a message has come since the last look.
bool Planner::is_published_to(const Json& queue) {
  const uint64_t count = stat_of(queue, "publish");
  const auto [last, is_first] = published_.try_emplace(place_of(queue), count);
  return std::exchange(last->second, count) < count || has_rate(queue, "publish");
}

/// No figure shows an expiration, so this fetches the first message and gives it back. Some queues
/// count that as an attempt, so it looks again only when that message must be gone.
bool Planner::waits_by_expiration(const Json& queue, Readers& readers) {
  constexpr int kAttemptsMin = 3;
  const Json attempts = setting_of(queue, "delivery-limit");
  if (attempts.is_number() && attempts >= 0 && attempts < kAttemptsMin) return false;
  const auto [vhost, name] = place_of(queue);
  Peek& peek = peeks_[{vhost, name}];
  const uint64_t length = length_of(queue);
  if (std::exchange(peek.messages, length) <= length && MoveClock::now() < peek.due_at) return true;
  const Json get{
      {"count", 1}, {"ackmode", "ack_requeue_true"}, {"encoding", "base64"}, {"truncate", 1}};
  const Answer answer = there_.try_call("POST", path("queues", vhost, name, "get"), get.dump());
  if (answer.status != 200) return false;  // A shovel will say what is wrong.
  const Json messages = answer.json();
  readers.note_own_get({vhost, name}, messages.empty());
  // The figures are old, or the message has just expired.
  const std::string text =
      messages.empty() ? "1000" : text_at(messages.front(), "properties.expiration");
  uint32_t ms = UINT32_MAX;
  std::from_chars(text.data(), text.data() + text.size(), ms);
  peek.due_at = MoveClock::now() + std::chrono::milliseconds(text.empty() ? 0 : ms);
  return !text.empty();
}

std::string Planner::choose_pace(const Situation& now, const Json& queue, const Json& here,
                                 bool is_published, Pace& pace) {
  const QueuePlace place = place_of(queue);
  const uint64_t messages = now.hand_overs.suits(queue) ? messages_in(queue) : length_of(queue);
  // While a client is left there, it may want these messages, or be about to reconnect.
  const bool is_left_over = now.is_deserted && messages > 0;
  if (!is_left_over) draining_.erase(place);
  if (now.hand_overs.is_paused(place) && messages_in(queue) > 0)
    return "it is paused there; resume it to let its jobs move";
  if (is_named(options_.drain, queue) || draining_.contains(place)) {
    pace = Pace::all;
    if (messages > 0) return kDrainNote;
  }
  if (!queue.contains("messages")) return "the old broker has no figures for it";
  const bool may_wait = pace != Pace::all && now.readers.may_be_wait_queue(queue);
  if ((may_wait && setting_of(queue, "message-ttl").is_number()) ||
      (pace != Pace::all && is_named(options_.wait, queue)))
    return kWaitNote;
  const bool fits = !would_overflow(queue, here);
  if (fits && !may_wait && !here.is_null() && now.readers.have_switched(place)) pace = Pace::all;
  if (is_left_over && pace != Pace::all) {
    if (!fits) return "its messages exceed the length limit here; --drain moves them all the same";
    if (draining_.size() >= kDrainsMax) return kDrainNote;
    if (may_wait && waits_by_expiration(queue, now.readers)) return kWaitNote;
    draining_.insert(place);
    pace = Pace::all;
    return kDrainNote;
  }
  if (now.there.consumers.contains(place) || now.readers.are_there(place))
    return "move its consumers";
  if (messages == 0 && number_at(queue, "messages_planned") > 0)
    return "its planned messages fall due there";
  if (messages == 0 && number_at(queue, "messages_delayed") > 0)
    return "its retries fall due there";
  if (messages > 0 && may_wait)
    return "wait queue, if its messages have an expiration: they then fall due there";
  if (messages > 0 && pace != Pace::all && !now.readers.are_here(place))
    return "no consumer; a shovel drains it when all clients have left";
  return is_published ? "move its publishers" : "its last messages are on their way";
}

/// The jobs of a queue with ids must all be on one broker, or a cancel on the other would miss
/// them. So they move at the first sign of use here, and no shovel shares them before that.
bool Planner::choose_whole_pace(const Situation& now, const Json& queue, const Json& here,
                                bool is_published, Pace& pace, std::string& note) {
  const QueuePlace place = place_of(queue);
  const HandOvers& hand_overs = now.hand_overs;
  const bool has_ids = hand_overs.has_ids(place);
  const bool is_used_here = now.readers.were_here(place) || hand_overs.has_cancels_here(place);
  if (!hand_overs.has_begun(place)) note = choose_pace(now, queue, here, is_published, pace);
  const bool begins = pace == Pace::all || (has_ids && (is_used_here || now.is_deserted) &&
                                            note != kWaitNote && !would_overflow(queue, here));
  if (!begins && !hand_overs.has_begun(place)) return !has_ids || is_used_here;
  pace = Pace::whole;
  note = now.there.consumers.contains(place) ? "its jobs come here, so its consumers there get none"
         : is_published                      ? "move its publishers"
                                             : "all its jobs are on their way";
  return true;
}

/// A message that fell due here could miss a worker that is still there, so these move last.
void Planner::plan_exchanges(const Situation& now, Plan& plan) const {
  for (const Json& exchange : now.there.exchanges) {
    if (options_.leaves("exchange", text_at(exchange, "name"))) continue;
    const QueuePlace holding = holding_place(exchange);
    const bool is_empty = number_at(exchange, "messages_delayed") == 0;
    const bool moves = now.hand_overs.has_begun(holding) ||
                       (now.is_deserted && !is_empty && now.hand_overs.suits(exchange));
    if (moves) plan.wishes[holding] = {Pace::whole, Need::now, is_empty};
    if (is_empty) continue;
    plan.is_busy = true;
    plan.rows.push_back({{"vhost", exchange.at("vhost")},
                         {"queue", exchange.at("name")},
                         {"messages", exchange.at("messages_delayed")},
                         {"note", moves ? "delayed exchange: its messages are on their way"
                                        : "delayed exchange: its messages fall due there"}});
  }
}

Planner::Plan Planner::plan(const Situation& now) {
  const auto is_gone = [&](const auto& one) { return !now.there.queues.contains(one.first); };
  std::erase_if(published_, is_gone);
  std::erase_if(peeks_, is_gone);
  std::erase_if(draining_, [&](const QueuePlace& one) {
    return !now.there.queues.contains(one) || now.held.contains(one);
  });
  Plan plan;
  plan.is_busy = !now.there.clients.empty();
  for (const auto& [place, queue] : now.there.queues) {
    const Json& here = queue_at(now.here, place);
    const auto consumers = now.there.consumers.find(place);
    const auto shovel = now.shovels.find(place);
    const Shovels::Status status = shovel == now.shovels.end() ? Shovels::Status() : shovel->second;
    const bool is_consumed = consumers != now.there.consumers.end();
    const bool is_published = is_published_to(queue);
    const bool is_used = messages_in(queue) > 0 || is_consumed || is_published ||
                         status.pending > 0 || !queue.contains("messages") ||
                         now.hand_overs.has_ids_left(place);
    std::string note = why_it_stays(queue, here, options_);
    plan.is_busy = plan.is_busy || (is_used && note.empty());
    if (!note.empty()) {
      // The shovel has to be ready before the last consumer there leaves.
      if (is_consumed && at_path(queue, "auto_delete") == true && !is_private(queue) &&
          here.is_null() && !options_.leaves("queue", place.second))
        plan.wishes[place].need = Need::temporary;
    } else if (at_path(queue, "internal") == true) {
      note = "its messages fall due there";
    } else if (here.is_null() && !options_.dry_run) {
      note = "it does not exist here";
    } else if (const auto held = now.held.find(place); held != now.held.end()) {
      plan.is_hindered = plan.is_hindered || is_used;
      note = "held back: " + held->second;
    } else {
      Shovels::Wish& wish = plan.wishes[place];
      bool has_shovel = true;
      if (now.hand_overs.suits(queue)) {
        has_shovel = choose_whole_pace(now, queue, here, is_published, wish.pace, note);
      } else {
        note = choose_pace(now, queue, here, is_published, wish.pace);
      }
      plan.is_busy |= wish.pace == Pace::whole && !now.hand_overs.has_begun(place);
      if (!status.error.empty()) note = status.error;
      wish.need = now.readers.have_worked(place) ? Need::likely : Need::unlikely;
      if (wish.pace != Pace::on_demand || now.readers.were_here(place)) wish.need = Need::now;
      wish.can_rest = queue.contains("messages") && length_of(queue) == 0 && status.pending == 0 &&
                      (now.is_deserted || !deletes_itself(queue));
      if (!has_shovel) plan.wishes.erase(place);
    }
    if (!is_used) continue;
    plan.rows.push_back({{"vhost", place.first},
                         {"queue", place.second},
                         {"messages", messages_in(queue)},
                         {"consumers", is_consumed ? consumers->second : 0},
                         {"publishing", is_published},
                         {"note", note}});
  }
  plan_exchanges(now, plan);
  return plan;
}

}  // namespace ctl
