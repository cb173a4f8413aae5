#include "broker/moves/trash_losses.h"

#include <algorithm>
#include <array>

#include "broker/wording.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr size_t kLossesPerVhost = 20;
constexpr uint64_t kLossLinePauseMs = 10'000, kLossKeptMs = uint64_t{7} * 24 * 3'600'000;

}  // namespace

void TrashLosses::add(const std::string& vhost, const std::string& queue, TrashLoss loss,
                      uint64_t count, const char* why, uint64_t now_ms) {
  if (count == 0) return;
  const auto one = place_for(by_vhost_[vhost], {queue, loss}, count);
  Sum& sum = one->second;
  sum = {sum.count + count, sum.unlogged + count, now_ms, sum.next_line_ms, why};
  log_if_due(vhost, *one, now_ms);
}

/// The graver and then the larger losses keep their names.
TrashLosses::Sums::iterator TrashLosses::place_for(Sums& sums, const Key& key, uint64_t count) {
  if (const auto known = sums.find(key); known != sums.end()) return known;
  const auto named = sums.upper_bound({"", TrashLoss::duplicate});
  if (static_cast<size_t>(std::distance(named, sums.end())) >= kLossesPerVhost) {
    const auto weight = [](const Sums::value_type& one) {
      return std::pair(one.first.second <= TrashLoss::removed, one.second.count);
    };
    const auto least = std::ranges::min_element(named, sums.end(), {}, weight);
    if (weight({key, {.count = count}}) <= weight(*least))
      return sums.try_emplace({"", key.second}).first;
    const Sum& leaving = least->second;
    Sum& rest = sums[{"", least->first.second}];
    rest = {rest.count + leaving.count, rest.unlogged + leaving.unlogged,
            std::max(rest.last_ms, leaving.last_ms), rest.next_line_ms, leaving.why};
    sums.erase(least);
  }
  return sums.try_emplace(key).first;
}

std::string TrashLosses::text_of(const Key& key, uint64_t count, const char* why) {
  constexpr std::array kWords{"dropped", "purged or deleted", "discarded", "duplicate"};
  return std::to_string(count) + " " + kWords.at(size_t(key.second)) +
         (count == 1 ? " message" : " messages") + (key.first.empty() ? " of other queues" : "") +
         " cannot be brought back: " + why;
}

void TrashLosses::log_if_due(const std::string& vhost, Sums::value_type& one, uint64_t now_ms) {
  auto& [key, sum] = one;
  if (sum.unlogged == 0 || now_ms < sum.next_line_ms) return;
  sum.next_line_ms = now_ms + kLossLinePauseMs;
  log_for("broker")->log(
      key.second <= TrashLoss::removed ? LogLevel::warn : LogLevel::info, "{}: {}",
      key.first.empty() ? "vhost '" + vhost + "'" : queue_named(key.first, vhost),
      text_of(key, std::exchange(sum.unlogged, 0), sum.why));
}

void TrashLosses::tidy(uint64_t now_ms) {
  for (auto& [vhost, sums] : by_vhost_) {
    for (auto& one : sums) log_if_due(vhost, one, now_ms);
    std::erase_if(sums, [&](const auto& one) { return one.second.last_ms + kLossKeptMs < now_ms; });
  }
  std::erase_if(by_vhost_, [](const auto& one) { return one.second.empty(); });
}

void TrashLosses::forget(const std::string& vhost, const std::string& queue) {
  if (const auto sums = by_vhost_.find(vhost); sums != by_vhost_.end())
    std::erase_if(sums->second, [&](const auto& one) { return one.first.first == queue; });
}

void TrashLosses::list(const std::string& vhost, std::vector<TrashFinding>& out) const {
  const auto sums = by_vhost_.find(vhost);
  if (sums == by_vhost_.end()) return;
  for (const auto& [key, sum] : sums->second) {
    out.push_back({vhost, key.first, text_of(key, sum.count, sum.why) + ".", key.second, sum.count,
                   sum.last_ms});
  }
}

}  // namespace tarry
