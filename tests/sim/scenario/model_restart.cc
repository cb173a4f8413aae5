// A clean stop keeps every change. A crash may undo the recent changes of each message and each
// definition independently, but only back to the last change that an answer has promised.
#include <algorithm>
#include <iterator>

#include "sim/scenario/model.h"
#include "sim/sim_random.h"

namespace tarry::scenario {
namespace {

template <class T>
void insert_sorted(std::vector<T>& values, const T& value) {
  const auto at = std::lower_bound(values.begin(), values.end(), value);
  if (at == values.end() || *at != value) values.insert(at, value);
}

}  // namespace

bool Model::crash_is_near() const {
  const auto& rounds = catalog_->history.rounds;
  for (size_t i = round_; i < rounds.size() && rounds[i].now < now() + kLazyWriteMs; ++i) {
    if (rounds[i].ending) return rounds[i].crashes();
  }
  return false;
}

/// A counter that a client has seen never goes down (retry-spec 16).
void Model::keep_counter(const Copy& seen) {
  std::erase_if(unwritten_, [&](const Version& version) {
    const std::vector<Copy>& copies = catalog_->versions[version.copies];
    return version.lineage == seen.lineage && durable(seen.queue) &&
           std::any_of(copies.begin(), copies.end(), [&](const Copy& old) {
             return old.queue == seen.queue && old.order == seen.order &&
                    old.counter < seen.stored_counter;
           });
  });
}

/// Forgets the earlier versions of one copy. Its siblings in other queues keep theirs.
void Model::keep_copy(const Copy& kept) {
  const auto is_kept = [&](const Copy& copy) { return copy.queue == kept.queue; };
  const std::vector<Copy> present = on_disk(kept.lineage);
  for (Version version : std::exchange(unwritten_, {})) {
    if (version.lineage == kept.lineage) {
      std::vector<Copy> copies = catalog_->versions[version.copies];
      if (std::erase_if(copies, is_kept) == 0 || copies.empty()) continue;
      std::copy_if(present.begin(), present.end(), std::back_inserter(copies), is_kept);
      version.copies = catalog_->versions.add(copies);
    }
    insert_sorted(unwritten_, version);
  }
}

void Model::allow_version(int lineage, bool without_crash) {
  if (at_risk_ || without_crash)
    insert_sorted(unwritten_, {lineage, catalog_->versions.add(on_disk(lineage))});
}

void Model::note_unwritten(const Model& before) {
  std::vector<Copy> changed;
  std::set_symmetric_difference(before.copies_.begin(), before.copies_.end(), copies_.begin(),
                                copies_.end(), std::back_inserter(changed));
  for (const Copy& copy : changed) {
    const std::vector<Copy> old = before.on_disk(copy.lineage);
    if (old == on_disk(copy.lineage)) continue;
    insert_sorted(unwritten_, {copy.lineage, catalog_->versions.add(old)});
    if (promised_) keep_copy(copy);
  }
  for (int queue = 0; queue < kQueues; ++queue) {
    if (before.definition(queue) == definition(queue)) continue;
    insert_sorted(unwritten_definitions_, before.definition(queue));
    if (Definition lagging = definition(queue);
        lagging.earlier_ttls != before.definition(queue).earlier_ttls) {
      lagging.ttls_lag = 1;
      insert_sorted(unwritten_definitions_, lagging);
    }
    if (promised_)
      std::erase_if(unwritten_definitions_, [&](const Definition& d) { return d.queue == queue; });
  }
}

/// Returns a lineage as the next start finds it if all of its changes were written.
std::vector<Copy> Model::on_disk(int lineage) const {
  std::vector<Copy> found;
  for (Copy copy : copies_) {
    if (copy.lineage != lineage || copy.queue == kUnset || copy.trip == Trip::refused ||
        !(message(copy).persistent || copy.stored != 0))
      continue;
    if (copy.queue != kHolding && !catalog_->steps[copy.life].durable()) continue;
    const int shown_before = copy.last_shown;
    if (copy.place == Place::out || copy.place == Place::settling) note_delivery(copy);
    if (std::exchange(copy.hid_count, 0)) copy.last_shown = shown_before;
    if ((copy.place == Place::held && copy.trip != Trip::release) ||
        (moving(copy) && (copy.trip == Trip::dead_letter || copy.reached != 0))) {
      copy.place = Place::leaving;
    } else {
      copy.place = copy.due != 0 ? Place::waiting : Place::ready;
      copy.trip = Trip::publish;
      copy.destination = copy.kept_counter = 0;
      if (copy.due != kNever) copy.reason = 0;
    }
    if (copy.stored_due != 0) copy.due = std::exchange(copy.stored_due, 0);
    copy.counter = copy.stored_counter;
    // A death is stored with the count that its letter shows.
    if (copy.place != Place::leaving) copy.last_shown = std::min(copy.last_shown, copy.counter);
    copy.taken = copy.passed = copy.delivered = copy.failed = copy.probe = copy.is_evidence =
        copy.leads = 0;
    copy.turns = {};
    copy.row = {};
    copy.actor = copy.request = kUnset;
    copy.consumer = copy.targets = copy.found_full = copy.departure = 0;
    copy.may_escape_redrive = copy.place != Place::ready;
    copy.settlement = {};
    copy.try_by = kNever;
    found.push_back(copy);
  }
  return found;
}

/// Says how well a version fits what the queues hold after the start. It only orders the search.
int Model::likeness(const std::vector<Copy>& version) const {
  const auto& rounds = catalog_->history.rounds;
  size_t next = round_;
  while (rounds[next].ending && next + 1 < rounds.size()) ++next;
  int sum = 0;
  for (const Copy& copy : version) {
    if (copy.queue == kHolding || expiry(copy) <= rounds[next].now) continue;
    const std::vector<Received>& contents = rounds[next].contents[copy.queue];
    if (contents.empty() && rounds[next].gauges[copy.queue].ready > 0) continue;
    if (moving(copy) || copy.due > rounds[next].now) continue;
    const bool is_there = std::any_of(contents.begin(), contents.end(), [&](const Received& seen) {
      return seen.message == as_delivered(copy) && seen.redelivered == (copy.redelivered != 0);
    });
    sum += is_there ? 1 : -1;
  }
  return sum;
}

bool Model::any_restart(const Visit& visit, size_t combinations_max) const {
  if (!round().crashes()) {
    for (const Copy& copy : copies_) {
      if (copy.queue == kUnset || (copy.place == Place::settling && alive(copy))) return false;
    }
  }
  std::map<int, std::vector<int>> versions;
  const auto versions_of = [&](int lineage) -> std::vector<int>& {
    std::vector<int>& list = versions[lineage];
    if (list.empty()) list.push_back(catalog_->versions.add(on_disk(lineage)));
    return list;
  };
  for (const Copy& copy : copies_) versions_of(copy.lineage);
  for (const Version& version : unwritten_) {
    if (auto& list = versions_of(version.lineage); list[0] != version.copies)
      list.push_back(version.copies);
  }
  std::array<std::vector<Definition>, kQueues> definitions;
  for (int queue = 0; queue < kQueues; ++queue) definitions[queue] = {definition(queue)};
  for (const Definition& old : unwritten_definitions_) definitions[old.queue].push_back(old);
  std::vector<std::array<int, kRules>> rules{rules_};
  if (stored_rules_ != rules_) rules.push_back(stored_rules_);

  // There may be too many combinations, so each attempt begins with another likely one.
  sim::Random random(catalog_->shuffle);
  const uint64_t rarity = uint64_t{1} << random.below(5);
  for (auto& [lineage, list] : versions) {
    std::stable_sort(list.begin(), list.end(), [this](int a, int b) {
      return likeness(catalog_->versions[a]) > likeness(catalog_->versions[b]);
    });
    if (catalog_->shuffle != 0 && random.below(rarity) == 0)
      std::swap(list[0], list[random.below(list.size())]);
  }
  for (std::vector<Definition>& list : definitions) {
    if (catalog_->shuffle != 0) std::swap(list[0], list[random.below(list.size())]);
  }
  if (catalog_->shuffle != 0) std::swap(rules[0], rules[random.below(rules.size())]);

  for (size_t combination = 0; combination < combinations_max; ++combination) {
    size_t digits = combination;
    const auto choose = [&digits](const auto& list) {
      return list[std::exchange(digits, digits / list.size()) % list.size()];
    };
    Model next(*catalog_);
    next.round_ = round_;
    next.rules_ = next.stored_rules_ = choose(rules);
    for (int queue = 0; queue < kQueues; ++queue)
      next.queues_[queue].definition = choose(definitions[queue]);
    for (const auto& [lineage, list] : versions) {
      const std::vector<Copy>& copies = catalog_->versions[choose(list)];
      next.copies_.insert(next.copies_.end(), copies.begin(), copies.end());
    }
    if (digits > 0) return false;
    next.restart();
    if (visit(next)) return true;
  }
  return false;
}

void Model::restart() {
  for (int queue = 0; queue < kQueues; ++queue) {
    if (had_flow(queue)) gates_.resize(size_t{kQueues} * (kWhole + 1));
  }
  for (int queue = 0; queue < kQueues; ++queue) {
    if (!durable(queue)) remove_queue(queue, 0);
    adopt_rule(queue, 0);
    const int eras = static_cast<int>(earlier_ttls(queue).size()) -
                     std::exchange(queues_[queue].definition.ttls_lag, 0);
    for (Copy& copy : copies_) {
      if (copy.queue == queue) copy.era = std::clamp(eras, 0, copy.era);
    }
    const RedrivePlan& plan = definition(queue).redrive;
    queues_[queue].redrive_left = plan.matched;
    queues_[queue].redrive_may_end = catalog_->steps[plan.step].has(Option::limit);
  }
  std::sort(copies_.begin(), copies_.end());
  begin_next_round();
}

}  // namespace tarry::scenario
