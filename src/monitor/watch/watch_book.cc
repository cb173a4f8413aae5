#include "tarrymq/monitor/watch_book.h"

#include <algorithm>
#include <charconv>
#include <nlohmann/json.hpp>
#include <utility>

namespace tarry::monitor {

// These names are stored, so they must not change.
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE_WITH_DEFAULT(Usual, calm, alarms, alarm_ages)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE_WITH_DEFAULT(WaitGauge, usual, began_ms, peak_ms, was_alarming,
                                                was_explained)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE_WITH_DEFAULT(ShareGauge, usual, level, since_ms, last_ms, bad,
                                                good, is_raised)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE_WITH_DEFAULT(QueueWatch, first_ms, day, acked_ms, wait, away,
                                                behind, busy, failures, loss, grown_ms,
                                                loop_began_ms, loop_last_ms, failed, exhausted,
                                                was_dead_lettered, loss_reason)

namespace {

constexpr std::string_view kWatchPrefix = "watch-";
constexpr uint64_t kStoredWatchBytes = 1400;
constexpr size_t kWatchesInWriteMax = 50;

/// It changes with each day, each alarm, and whenever something usual has grown by about a tenth.
size_t gist_of(const QueueWatch& watch) {
  size_t hash = 1 + watch.day;
  const auto add = [&hash](size_t value) { hash = hash * 1021 + value; };
  const auto add_usual = [&add](const Usual& usual) {
    add(usual.calm[0] / 128U);
    for (const uint16_t alarm : usual.alarms) add(alarm);
  };
  for (const WaitGauge* gauge : {&watch.wait, &watch.away, &watch.behind, &watch.busy}) {
    add_usual(gauge->usual);
    add(gauge->was_alarming);
  }
  for (const ShareGauge* gauge : {&watch.failures, &watch.loss}) {
    add_usual(gauge->usual);
    add(gauge->is_raised);
  }
  return hash;
}

}  // namespace

void WatchBook::open(Records& stored, uint64_t bytes_max, uint64_t now_ms) {
  const std::lock_guard lock(mutex_);
  stored_max_ = bytes_max / kStoredWatchBytes;
  auto next = stored.lower_bound(std::string(kWatchPrefix));
  for (; next != stored.end() && next->first.starts_with(kWatchPrefix); next = stored.erase(next)) {
    const std::string& name = next->first;
    uint64_t key = 0;
    std::from_chars(name.data() + kWatchPrefix.size(), name.data() + name.size(), key);
    try {
      auto watch = nlohmann::json::parse(next->second).get<QueueWatch>();
      if (watch.first_ms <= now_ms) {
        watch.resume(now_ms);
        stored_count_ +=
            entries_.try_emplace(key, Entry{watch, gist_of(watch), false, true}).second;
        continue;
      }
    } catch (const nlohmann::json::exception&) {  // NOLINT(bugprone-empty-catch): It is erased.
    }
    changed_.insert(key);
  }
}

std::optional<QueueWatch> WatchBook::find(uint64_t key) const {
  const std::lock_guard lock(mutex_);
  const auto found = entries_.find(key);
  return found == entries_.end() ? std::nullopt : std::optional(found->second.watch);
}

void WatchBook::put(uint64_t key, const QueueWatch& watch, bool is_durable) {
  const std::lock_guard lock(mutex_);
  Entry& entry = entries_[key];
  entry.watch = watch;
  entry.is_seen = true;
  if (!entry.is_stored) {
    if (!is_durable || stored_count_ >= stored_max_) return;
    entry.is_stored = true;
    ++stored_count_;
  }
  if (const size_t gist = gist_of(watch); std::exchange(entry.gist, gist) != gist)
    changed_.insert(key);
}

void WatchBook::end_survey() {
  const std::lock_guard lock(mutex_);
  for (auto next = entries_.begin(); next != entries_.end();) {
    if (std::exchange(next->second.is_seen, false)) {
      ++next;
      continue;
    }
    if (next->second.is_stored) {
      changed_.insert(next->first);
      --stored_count_;
    }
    next = entries_.erase(next);
  }
  // While nothing can be written, queues that come and go must not make this grow. The next start
  // erases what is left over.
  if (changed_.size() > 2 * stored_max_)
    std::erase_if(changed_, [this](uint64_t key) { return !entries_.contains(key); });
}

void WatchBook::take_changes(Records& changes, bool is_last) {
  const std::lock_guard lock(mutex_);
  for (const auto& [key, entry] : entries_) {
    if (!is_last) break;
    if (entry.is_stored && entry.watch.wait.was_alarming) changed_.insert(key);
  }
  for (size_t count = 0; !changed_.empty() && (is_last || count < kWatchesInWriteMax); ++count) {
    const uint64_t key = changed_.extract(changed_.begin()).value();
    const auto found = entries_.find(key);
    changes[std::string(kWatchPrefix) + std::to_string(key)] =
        found == entries_.end() ? "" : nlohmann::json(found->second.watch).dump();
  }
}

uint64_t WatchBook::trouble_ms(const std::string& subject) const {
  const std::lock_guard lock(mutex_);
  const auto found = troubles_.find(subject);
  return found == troubles_.end() ? 0 : found->second.total_ms;
}

void WatchBook::note_trouble(const std::set<std::string>& subjects, uint64_t now_ms,
                             uint64_t quiet_ms) {
  const std::lock_guard lock(mutex_);
  const uint64_t passed_ms = now_ms - std::min(now_ms, std::exchange(troubles_noted_ms_, now_ms));
  for (const std::string& subject : subjects) {
    const auto [found, is_new] = troubles_.try_emplace(subject);
    found->second = {is_new ? 0 : found->second.total_ms + passed_ms, now_ms};
  }
  std::erase_if(troubles_, [&](const auto& one) { return one.second.seen_ms + quiet_ms < now_ms; });
}

}  // namespace tarry::monitor
