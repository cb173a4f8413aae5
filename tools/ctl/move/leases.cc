#include "ctl/move/leases.h"

#include "ctl/move/definitions.h"

namespace ctl {

void Leases::renew_here(const Survey& there, const Queues& here) {
  const MoveClock::time_point now = MoveClock::now();
  std::erase_if(renewed_at_, [&](const auto& one) { return !here.contains(one.first); });
  for (const auto& [place, queue] : here) {
    const Json lease_ms = setting_of(queue, "expires");
    if (!lease_ms.is_number() || number_at(queue, "consumers") > 0 || !there.queues.contains(place))
      continue;
    const auto [last, is_first] = renewed_at_.try_emplace(place, now);
    if (!is_first && now - last->second < std::chrono::milliseconds(lease_ms.get<int64_t>() / 4))
      continue;
    last->second = now;
    // If this is refused and the queue expires, it is copied again.
    here_.try_call("PUT", path("queues", place.first, place.second), declaration_of(queue).dump());
  }
}

std::set<QueuePlace> Leases::restore_there(const Survey& there, const Queues& here,
                                           const Readers& readers) {
  constexpr std::chrono::hours kRemembered{1};
  const MoveClock::time_point now = MoveClock::now();
  for (const auto& [place, queue] : there.queues) {
    if (!is_private(queue) && deletes_itself(queue)) seen_at_[place] = now;
  }
  std::erase_if(seen_at_, [&](const auto& one) { return now - one.second > kRemembered; });
  std::set<QueuePlace> lost;
  for (const auto& [place, at] : seen_at_) {
    const auto queue = here.find(place);
    if (!there.queues.contains(place) && queue != here.end() && !is_private(queue->second) &&
        readers.are_here(place))
      lost.insert(place);
  }
  if (lost.empty() || there.clients.empty()) return {};
  Json wanted = definitions_of(lost, here_.get(path("definitions")));
  std::set<QueuePlace> exchanges_there;
  for (const Json& exchange : there.exchanges) exchanges_there.insert(place_of(exchange));
  std::erase_if(wanted["exchanges"].get_ref<Json::array_t&>(),
                [&](const Json& one) { return exchanges_there.contains(place_of(one)); });
  for (const char* section : {"exchanges", "queues"}) {
    for (Json& entry : wanted[section]) entry = declaration_of(entry);
  }
  there_.send("POST", path("definitions"), wanted);
  return lost;
}

}  // namespace ctl
