#include "tarrymq/monitor/history.h"

#include <algorithm>
#include <cmath>

#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::monitor {

struct HistoryChange {
  static constexpr int64_t kAllAlong = -(int64_t{1} << 47);
  int64_t at_ms : 48;
  uint64_t index : 16;  // of the value
  int64_t value;
};

/// There is one for each queue, so all its values share one list.
struct HistoryThing {
  int64_t first_ms = 0;
  int64_t cut_ms = INT64_MIN;  // It has no samples before this, because its vhost had too many.
  uint64_t seen_in_round = 0;
  uint64_t vhost = 0;                  // a hash of the name
  std::vector<HistoryChange> changes;  // by index and time; a value is 0 before its first change
  uint16_t value_count = 0;
  Keep keep = Keep::minutes;
  bool was_recorded = false, is_from_start = false;
};

namespace {

constexpr int64_t kFineMs = 605'000;
constexpr int64_t kFineWhenManyMs = 120'000;
constexpr int64_t kKeptWhenFullMs = 2 * HistoryBook::kRoundMs;  // enough for rates
constexpr uint64_t kThinEvery = 12;                             // rounds
constexpr int64_t kRateBaseMs = 1'000;                          // a rate is over this long at least

int64_t kept_ms(Keep keep) {
  switch (keep) {
    case Keep::minutes:
      return kFineMs;
    case Keep::hour:
      return 3'660'000;
    case Keep::day:
      return 86'400'000;
  }
  return kFineMs;
}

/// How far apart samples of that age need to be.
int64_t bucket_ms(int64_t age_ms, int64_t fine_ms) {
  if (age_ms <= fine_ms) return 1;
  return age_ms <= 3'660'000 ? 60'000 : 600'000;
}

HistoryChange change_of(size_t i, int64_t at_ms, int64_t value) {
  return {at_ms, static_cast<uint16_t>(i), value};
}

/// Most lists stay short, and doubling them would waste a third of their memory.
void make_room(std::vector<HistoryChange>& changes) {
  if (changes.size() == changes.capacity()) changes.reserve(changes.size() * 9 / 8 + 1);
}

/// Returns the place behind the changes of value `i` up to `at_ms`.
auto behind(const HistoryThing& thing, size_t i, int64_t at_ms = INT64_MAX) {
  return std::ranges::partition_point(thing.changes, [&](const HistoryChange& change) {
    return change.index < i || (change.index == i && change.at_ms <= at_ms);
  });
}

int64_t value_at(const HistoryThing& thing, size_t i, int64_t at_ms) {
  const auto after = behind(thing, i, at_ms);
  return after != thing.changes.begin() && after[-1].index == i ? after[-1].value : 0;
}

/// Most queues are idle and have few changes, so this is much quicker than a search for each value.
bool is_unchanged(const HistoryThing& thing, HistoryBook::Values values) {
  auto next = thing.changes.begin();
  for (size_t i = 0; i < values.size(); ++i) {
    int64_t last = 0;
    for (; next != thing.changes.end() && next->index == i; ++next) last = next->value;
    if (values[i] != last) return false;
  }
  return true;
}

/// Counts the changes that thinning could remove, and the first value of each series that has some.
uint64_t weight_of(const HistoryThing& thing) {
  const std::vector<HistoryChange>& changes = thing.changes;
  uint64_t weight = 0;
  for (size_t i = 0; i < changes.size(); ++i) {
    const bool has_next = i + 1 < changes.size() && changes[i + 1].index == changes[i].index;
    if (changes[i].at_ms != HistoryChange::kAllAlong) weight += has_next ? 1 : 2;
  }
  return weight;
}

double rate_since(HistoryBook::Round base, const HistoryThing& thing, size_t i, int64_t value,
                  int64_t now_ms) {
  const int64_t passed = now_ms - base.began_ms;
  if (passed < kRateBaseMs) return 0;
  const int64_t then = value_at(thing, i, base.label_ms);
  return static_cast<double>(value - then) * 1000 / static_cast<double>(passed);
}

}  // namespace

HistoryBook::HistoryBook()
    : week([this](uint64_t queue) {
        const auto found = queues_.find(queue);
        return found == queues_.end() ? 0 : found->second->vhost;
      }) {}
HistoryBook::~HistoryBook() = default;

HistoryThing& HistoryBook::thing_in(Slot& slot, Values values, int64_t at_ms) const {
  if (!slot || slot->value_count != values.size()) {
    slot = std::make_shared<HistoryThing>();
    slot->first_ms = at_ms;
    slot->is_from_start = rounds_.empty();
    slot->value_count = static_cast<uint16_t>(values.size());
    for (size_t i = 0; i < values.size(); ++i) {
      if (values[i] != 0)
        slot->changes.push_back(change_of(i, HistoryChange::kAllAlong, values[i]));
    }
    slot->seen_in_round = round_number_ + 1;  // the next round may forget it
  }
  return *slot;
}

void HistoryBook::set_broker_time(SteadyTime now, WallTime broker_now) {
  const std::lock_guard lock(mutex_);
  // Only a suspend changes the difference, and the noise of reading two clocks must not.
  const int64_t ahead_ms = (broker_now.ns - now.ns) / 1'000'000;
  if (std::abs(ahead_ms - broker_ahead_ms_) > kRoundMs) broker_ahead_ms_ = ahead_ms;
}

void HistoryBook::begin_round(SteadyTime now) {
  const std::lock_guard lock(mutex_);
  // The nearest whole round: a timer that is a little late moves no sample.
  began_ms_ = now.ns / 1'000'000;
  round_ms_ = std::max((began_ms_ + kRoundMs / 2) / kRoundMs * kRoundMs, round_ms_);
  ++round_number_;
}

void HistoryBook::record(const std::string& name, Values values, Keep keep, Positions in_week,
                         std::string_view vhost) {
  const std::lock_guard lock(mutex_);
  record_in(things_[name], Week::key_of(name), values, keep, in_week, vhost);
}

void HistoryBook::record(uint64_t queue, Values values, Keep keep, Positions in_week,
                         std::string_view vhost) {
  const std::lock_guard lock(mutex_);
  record_in(queues_[queue], queue, values, keep, in_week, vhost);
}

void HistoryBook::add_to_week(const HistoryThing& thing, uint64_t key, Values values,
                              Positions positions) {
  Week::Row row{key};
  bool has_changed = false;
  for (size_t column = 0; column < positions.size(); ++column) {
    const bool is_gauge = column < Week::kGauges;
    const int64_t value = values[positions[column]];
    // A thing begins at 0, but the backlog that a start finds is no change.
    const int64_t first = is_gauge && round_number_ == 1 ? value : 0;
    const int64_t before =
        thing.was_recorded ? value_at(thing, positions[column], INT64_MAX) : first;
    row.values.at(column) =
        static_cast<float>(is_gauge ? before : std::max<int64_t>(value - before, 0));
    if (is_gauge) row.peaks.at(column) = static_cast<float>(std::max(before, value));
    has_changed |= value != before;
  }
  if (has_changed) week.add(row);
}

void HistoryBook::record_in(Slot& slot, uint64_t week_key, Values values, Keep keep,
                            Positions in_week, std::string_view vhost) {
  HistoryThing& thing = thing_in(slot, values, round_ms_);
  thing.keep = keep;
  if (!thing.was_recorded) thing.vhost = Week::key_of(vhost);
  thing.seen_in_round = round_number_;
  if (thing.was_recorded && is_unchanged(thing, values)) return;
  add_to_week(thing, week_key, values, in_week);
  thing.was_recorded = true;
  for (size_t i = 0; i < values.size(); ++i) {
    const auto place = behind(thing, i) - thing.changes.cbegin();
    const auto end = thing.changes.begin() + place;
    HistoryChange* last = end != thing.changes.begin() && end[-1].index == i ? &end[-1] : nullptr;
    if (values[i] == (last ? last->value : 0)) continue;
    if (last && last->at_ms == round_ms_) {
      last->value = values[i];  // a round repeated
      continue;
    }
    changes_ += last && last->at_ms != HistoryChange::kAllAlong ? 1 : 2;  // The first value counts.
    make_room(thing.changes);
    thing.changes.insert(thing.changes.begin() + place, change_of(i, round_ms_, values[i]));
  }
}

void HistoryBook::end_round() {
  const std::lock_guard lock(mutex_);
  if (rounds_.empty() || rounds_.back().label_ms != round_ms_)
    rounds_.push_back({round_ms_, began_ms_});
  rounds_.back().began_ms = began_ms_;
  week.end_round(static_cast<uint64_t>(round_ms_ + broker_ahead_ms_));
  if (rounds_.size() > 2) rounds_.pop_front();
  const auto gone = [this](const auto& entry) {
    return entry.second->seen_in_round < round_number_;
  };
  std::erase_if(things_, gone);
  std::erase_if(queues_, gone);
  if (round_number_ % kThinEvery == 0 || changes_ > 2 * process_memory.sizes.history_changes)
    thin();
}

void HistoryBook::forget(const std::string& thing) {
  const std::lock_guard lock(mutex_);
  things_.erase(thing);
  week.forget(Week::key_of(thing));
}

void HistoryBook::thin() {
  const uint64_t many = process_memory.sizes.history_changes;
  const auto each_thing = [this](const auto& visit) {
    for (auto& [name, thing] : things_) visit(*thing);
    for (auto& [id, thing] : queues_) visit(*thing);
  };
  std::unordered_map<uint64_t, uint64_t> held;  // by vhost
  if (changes_ > many)
    each_thing([&](const HistoryThing& thing) { held[thing.vhost] += weight_of(thing); });
  std::vector<uint64_t> sizes;
  sizes.reserve(held.size());
  for (const auto& [vhost, size] : held) sizes.push_back(size);
  const uint64_t fine_share = fair_share(sizes, many), share = fair_share(sizes, 2 * many);
  changes_ = 0;
  each_thing([&](HistoryThing& thing) {
    const uint64_t own = held[thing.vhost];
    thin(thing, own > share, own > fine_share ? kFineWhenManyMs : kFineMs);
    changes_ += weight_of(thing);
  });
}

void HistoryBook::thin(HistoryThing& thing, bool full, int64_t fine_ms) {
  const bool cut = full && thing.keep != Keep::day;
  const int64_t oldest = round_ms_ - (cut ? kKeptWhenFullMs : kept_ms(thing.keep));
  if (cut) thing.cut_ms = oldest;
  std::vector<HistoryChange>& changes = thing.changes;
  size_t kept = 0;
  for (size_t i = 0; i < changes.size(); ++i) {
    HistoryChange change = changes[i];
    const bool has_next = i + 1 < changes.size() && changes[i + 1].index == change.index;
    if (change.at_ms <= oldest) {
      // Of what is too old, the last one is where the rest begins.
      if (change.value == 0 || (has_next && changes[i + 1].at_ms <= oldest)) continue;
      change.at_ms = HistoryChange::kAllAlong;
    } else {
      const int64_t bucket = bucket_ms(round_ms_ - change.at_ms, fine_ms);
      if (has_next && change.at_ms / bucket == changes[i + 1].at_ms / bucket) continue;
    }
    changes[kept++] = change;
  }
  changes.resize(kept);
  if (cut || kept < changes.capacity() / 4) changes.shrink_to_fit();
}

HistoryBook::Round HistoryBook::base_for(const HistoryThing& thing, int64_t now_ms) const {
  for (auto round = rounds_.rbegin(); round != rounds_.rend(); ++round) {
    if (round->began_ms <= now_ms - kRateBaseMs && round->label_ms >= thing.first_ms) return *round;
  }
  return {thing.first_ms, thing.first_ms};
}

HistoryBook::View HistoryBook::look(const std::string& name, Values values, SteadyTime now) {
  const std::lock_guard lock(mutex_);
  return look_at(things_[name], Week::key_of(name), values, now);
}

HistoryBook::View HistoryBook::look(uint64_t queue, Values values, SteadyTime now) {
  const std::lock_guard lock(mutex_);
  return look_at(queues_[queue], queue, values, now);
}

HistoryBook::View HistoryBook::look_at(Slot& slot, uint64_t week_key, Values values,
                                       SteadyTime now) {
  const int64_t now_ms = now.ns / 1'000'000;
  const HistoryThing& thing = thing_in(slot, values, now_ms);
  View view;
  view.book_ = this;
  view.thing_ = slot;
  view.now_values_.assign(values.begin(), values.end());
  view.week_key_ = week_key;
  view.now_ms_ = now_ms;
  view.broker_now_ms_ = now_ms + broker_ahead_ms_;
  view.known_from_ms_ = std::max({thing.first_ms, round_ms_ - kept_ms(thing.keep), thing.cut_ms});
  view.is_whole_ = !thing.is_from_start && view.known_from_ms_ == thing.first_ms;
  view.base_ = base_for(thing, now_ms);
  return view;
}

double HistoryBook::rate(uint64_t queue, size_t i, int64_t value, SteadyTime now) const {
  const std::lock_guard lock(mutex_);
  const auto found = queues_.find(queue);
  if (found == queues_.end()) return 0;
  const int64_t now_ms = now.ns / 1'000'000;
  return rate_since(base_for(*found->second, now_ms), *found->second, i, value, now_ms);
}

size_t HistoryBook::size() const {
  const std::lock_guard lock(mutex_);
  return things_.size() + queues_.size();
}

size_t HistoryBook::kept_changes() const {
  const std::lock_guard lock(mutex_);
  return changes_;
}

double HistoryBook::View::rate(size_t i) const {
  const std::lock_guard lock(book_->mutex_);
  return rate_since(base_, *thing_, i, now_values_[i], now_ms_);
}

HistoryBook::View::Reach HistoryBook::View::add_week(Figure figure,
                                                     std::vector<Sample>& samples) const {
  const size_t column = Week::column_of(figure);
  if (column == Week::kFigures.size() || samples.back().age_ms <= age_ms()) return {age_ms()};
  const bool is_gauge = column < Week::kGauges;
  if (is_gauge && is_whole_) return {age_ms()};
  const auto time_of = [this](const Sample& one) {
    return static_cast<uint64_t>(broker_now_ms_ - one.age_ms);
  };
  const Week::Past past = book_->week.past(week_key_, column, time_of(samples.back()));
  if (past.since_ms == UINT64_MAX) return {age_ms(), past.is_partial};
  // This goes back from the present. A counter is taken to grow evenly within a step. A gauge shows
  // its peak up to the next sample, so that a backlog of minutes is visible in a week.
  auto value = static_cast<double>(samples.front().value);
  auto step = past.steps.begin();
  for (size_t i = 1; i < samples.size(); ++i) {
    const uint64_t at_ms = time_of(samples[i]);
    double peak = value, growth = 0;
    for (; step != past.steps.end() && step->begin_ms >= at_ms; ++step) {
      value = is_gauge ? step->value : value - step->value;
      peak = std::max(peak, step->peak);
    }
    if (samples[i].age_ms <= age_ms()) continue;
    if (step != past.steps.end() && step->end_ms > at_ms) {
      peak = std::max(peak, step->peak);
      growth = step->value * static_cast<double>(step->end_ms - at_ms) /
               static_cast<double>(step->end_ms - step->begin_ms);
    }
    samples[i].value = is_gauge
                           ? std::llround(peak)
                           : std::min<int64_t>(std::llround(value - growth), samples[i - 1].value);
  }
  const int64_t lift = std::max<int64_t>(-samples.back().value, 0);
  for (Sample& sample : samples) sample.value += lift;
  return {std::max(age_ms(), broker_now_ms_ - static_cast<int64_t>(past.since_ms)),
          past.is_partial};
}

std::vector<HistoryBook::Sample> HistoryBook::View::samples(size_t i, HistoryRange range) const {
  std::vector<Sample> out;
  if (!range.wanted()) return out;
  const std::lock_guard lock(book_->mutex_);
  const int64_t newest = book_->rounds_.empty() ? now_ms_ : book_->rounds_.back().label_ms;
  for (int64_t back = 0; back <= int64_t{range.age_s} * 1000;
       back += int64_t{range.incr_s} * 1000) {
    const int64_t at = newest - back;
    out.push_back({now_ms_ - at, value_at(*thing_, i, at)});
  }
  return out;
}

}  // namespace tarry::monitor
