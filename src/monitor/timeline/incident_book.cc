#include "tarrymq/monitor/incident_book.h"

#include <algorithm>
#include <deque>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::monitor {
namespace {

constexpr std::string_view kIncidentPrefix = "incident-";
constexpr size_t kIncidentTextBytesMax = 512;
/// Trouble that returns within so many surveys after its end was published may be caused by that.
constexpr uint64_t kEchoSurveys = 3;

std::string incident_name(uint64_t id) { return std::string(kIncidentPrefix) + std::to_string(id); }

bool is_outage(std::string_view kind) { return kind == "failing" || kind == "breaker"; }

const char* topic_of(const Concern& concern) {
  using enum ConcernKind;
  if (is_outage(name_of(concern.kind)) || concern.kind == dead_letters || concern.kind == losing ||
      concern.shown == Shown::in_timeline)
    return kFailuresTopic;
  // Workers that come back have the backlog of their absence to get through.
  return name_of(concern.kind == backlog ? no_consumer : concern.kind);
}

Severity severity_of(const Concern& concern) {
  if (!concern.needs_action) return Severity::notice;
  const bool is_loss =
      concern.kind == ConcernKind::dead_letters || concern.kind == ConcernKind::losing;
  return is_loss ? Severity::deaths : Severity::outage;
}

/// An incident gets its kind, its words and its times from the concerns of the highest rank.
std::pair<Severity, bool> rank_of(const Concern& concern) {
  return {severity_of(concern), is_outage(name_of(concern.kind))};
}
std::pair<Severity, bool> rank_of(const Incident& one) {
  return {one.severity, is_outage(one.kind)};
}

/// The cause is left out, because those who may read the log need not have rights to the queue.
void log_incident(const Incident& one) {
  if (!one.needs_action()) return;
  const std::string place =
      one.queue.empty() ? "" : " in queue '" + one.queue + "' of vhost '" + one.vhost + "'";
  log_for("broker")->info("incident {} ({}){} {}", one.id, one.kind, place,
                          one.is_open      ? "has begun"
                          : one.gave_way() ? "is no longer followed"
                                           : "is over");
}

std::string_view beginning_of(std::string_view text) {
  if (text.size() <= kIncidentTextBytesMax) return text;
  return utf8_prefix(text, std::min(command_start(text), kIncidentTextBytesMax));
}

/// Lets an incident's words follow a concern of its own rank.
void describe_by(const Concern& concern, Incident& one) {
  one.text = beginning_of(concern.text);
  if (concern.kind == ConcernKind::breaker) one.kind = name_of(concern.kind);
  if (!concern.worker.empty()) one.worker = beginning_of(concern.worker);
  // The first few failures of an outage can point to a wrong cause.
  if (concern.cause == nullptr || (!one.cause.empty() && one.needs_action())) return;
  one.cause = concern.cause->cause;
  one.cause_id = concern.cause->id;
}

}  // namespace

void IncidentBook::open(const Records& stored, uint64_t surveyed_ms, uint64_t now_ms) {
  const std::lock_guard lock(mutex_);
  for (Part& part : parts_) part.surveyed_ms = std::min(surveyed_ms, now_ms);
  for (const auto& [name, text] : stored) {
    if (!name.starts_with(kIncidentPrefix)) continue;
    const auto incident = Incident::from_stored(text);
    if (!incident || name != incident_name(incident->id)) {
      erased_.push_back(name);
      continue;
    }
    Entry& entry = entries_[incident->id] = {*incident};
    entry.opened_ms = now_ms;
    entry.seen_ms = now_ms;  // Workers need time to come back, and to fail again.
    entry.unsaved = Unsaved::nothing;
    entry.is_stored = true;
    next_id_ = std::max(next_id_, entry.id + 1);
    entry.is_open = entry.is_open && open_.emplace(entry.key(), &entry).second;
    if (entry.is_open) count_open(entry, true);
  }
}

Holdings& IncidentBook::open_like(std::string_view topic, Severity severity) {
  return open_counts_.at((topic == kFailuresTopic ? 2U : 0U) +
                         (severity == Severity::notice ? 0U : 1U));
}

void IncidentBook::count_open(const Entry& entry, bool is_open) {
  if (entry.vhost.empty()) return;
  Holdings& alike = open_like(entry.topic, entry.severity);
  is_open ? alike.add(entry.vhost) : alike.remove(entry.vhost);
}

bool IncidentBook::make_room(const Survey& survey, const std::string& vhost, const char* topic,
                             Severity severity) {
  const Holdings& alike = open_like(topic, severity);
  if (vhost.empty() || alike.total() < count_max_ / 10) return true;
  const std::string largest = alike.largest();
  // With more vhosts than places, a share is less than one incident, which would silence some.
  if (alike.of(largest) < alike.of(vhost) + 2)
    return alike.of(vhost) == 0 && open_.size() < count_max_ / 2;
  // One whose trouble has stopped goes first, and then the newest.
  const auto rank = [](const Entry* one) { return std::pair(one->ended_ms != 0, one->id); };
  Entry* leaving = nullptr;
  for (const auto& [key, one] : open_) {
    if (one->vhost == largest && &open_like(one->topic, one->severity) == &alike &&
        (leaving == nullptr || rank(one) > rank(leaving)))
      leaving = one;
  }
  if (leaving == nullptr) return false;
  const bool goes_on = leaving->ended_ms == 0;
  if (goes_on) {
    leaving->kinds.insert(name_of(ConcernKind::unrecorded));
    leaving->told = Told::ended;  // The news of its end would be false.
  }
  if (goes_on && leaving->is_seen)
    ++parts_.at(leaving->of_queues).unrecorded.at(leaving->needs_action());
  close(*leaving, survey.day.from_broker_ms(survey.now_ms));
  if (const uint64_t id = leaving->id; goes_on && !leaving->is_stored) entries_.erase(id);
  return true;
}

std::optional<uint64_t> IncidentBook::growth_of(const Concern& concern) {
  if (!concern.last_ms) return 0;
  const Part& part = parts_[1];
  const size_t hash =
      std::hash<std::string>()(concern.vhost + '\0' + concern.queue + '\0' + concern.subject +
                               '\0' + (concern.cause ? concern.cause->id : name_of(concern.kind)));
  Trace before = std::exchange(traces_[hash], {concern.size, *concern.last_ms, part.surveys});
  if (part.surveys == 0)
    before = {concern.since_ms > part.surveyed_ms ? 0 : concern.size, part.surveyed_ms};
  if (concern.size > before.size) return concern.size - before.size;
  return *concern.last_ms > before.last_ms ? std::optional<uint64_t>(0) : std::nullopt;
}

IncidentBook::Entry* IncidentBook::continued_by(const Concern& concern, std::string_view topic) {
  if (topic != kFailuresTopic) {
    const auto found = open_.find({topic, concern.vhost, concern.queue, concern.subject});
    return found == open_.end() ? nullptr : found->second;
  }
  const CauseRow* cause = concern.cause;
  Entry *of_cause = nullptr, *lasting = nullptr, *outage = nullptr;
  for (auto next = open_.lower_bound({topic, concern.vhost, concern.queue, ""});
       next != open_.end(); ++next) {
    Entry& one = *next->second;
    if (one.topic != topic || one.vhost != concern.vhost || one.queue != concern.queue) break;
    if (cause ? one.cause == cause->cause : one.cause.empty()) of_cause = &one;
    if (one.ended_ms != 0 || concern.last_ms) continue;
    if (is_outage(one.kind)) outage = &one;
    if (is_outage(name_of(concern.kind)) ? is_outage(one.kind) : one.severity == Severity::deaths)
      lasting = &one;
  }
  // A notice would take the new cause, and bring the deaths of its old one along.
  const bool has_other_cause = lasting && cause && lasting->cause != cause->cause;
  if (has_other_cause && !lasting->needs_action() && lasting->letters > 0) return of_cause;
  // An outage often has several errors, so only one that is newer than the incident ends it.
  const bool has_new_cause = lasting && lasting->needs_action() && !lasting->cause.empty() &&
                             cause && cause->first_ms > lasting->opened_ms;
  if (has_new_cause && cause->waiting + cause->dead < kNewCauseMessagesMin) return lasting;
  if (lasting && !has_new_cause) return lasting;
  return of_cause || cause ? of_cause : outage;
}

bool IncidentBook::is_earlier(const Survey& survey, const Entry& entry,
                              const Concern& concern) const {
  constexpr uint64_t kSlackMs = 10'000;
  if (concern.since_ms == 0) return entry.opened_ms + quiet_ms_ < survey.now_ms;
  return entry.began_ms + kSlackMs < survey.day.from_broker_ms(concern.since_ms);
}

void IncidentBook::see(const Survey& survey, const Concern& concern) {
  if (concern.shown == Shown::in_list) return;
  const std::lock_guard lock(mutex_);
  take(survey, concern);
}

void IncidentBook::take(const Survey& survey, const Concern& concern) {
  const auto growth = growth_of(concern);
  if (!growth && !concern.needs_action) return;
  const char* topic = topic_of(concern);
  Entry* entry = continued_by(concern, topic);
  // The trash has an incident of its own, so its messages only count for one that has their cause.
  if (entry == nullptr && concern.kind == ConcernKind::dropped && concern.last_ms) return;
  const Severity severity = severity_of(concern);
  const bool needs_room = entry == nullptr || (!entry->needs_action() && concern.needs_action);
  if (needs_room && !make_room(survey, concern.vhost, topic, severity)) {
    ++parts_.at(survey.of_queues).unrecorded.at(concern.needs_action);
    if (entry == nullptr) return;
  } else if (entry == nullptr) {
    entry = &begin(survey, concern, severity, topic);
  } else if (rank_of(concern) > rank_of(*entry) && is_earlier(survey, *entry, concern)) {
    close(*entry, survey.day.from_broker_ms(survey.now_ms));
    entry = &begin(survey, concern, severity, topic);
  } else if (rank_of(concern) > rank_of(*entry)) {
    describe_by(concern, *entry);
    count_open(*entry, false);
    entry->severity = severity;
    count_open(*entry, true);
    entry->kind = name_of(concern.kind);
    entry->ended_ms = 0;
    if (concern.since_ms != 0)
      entry->began_ms = std::min(entry->began_ms, survey.day.from_broker_ms(concern.since_ms));
    entry->unsaved = Unsaved::state;
    if (needs_room) log_incident(*entry);
  }
  update(survey, concern, *entry, growth.value_or(0));
}

uint64_t IncidentBook::deaths_of(const Entry& entry, const Concern& concern) const {
  const CauseRow* cause = concern.cause;
  // An outage goes on while another of its causes comes to the top.
  if (cause != nullptr && cause->dead + cause->dropped > 0)
    return cause->cause == entry.cause ? concern.died : 0;
  if (entry.earlier_died + concern.died <= entry.died) return 0;
  // The concern has the deaths of the whole queue, whose dead letters somebody has taken away.
  uint64_t of_others = 0;
  for (const auto& [id, other] : entries_) {
    if (id != entry.id && other.queue == entry.queue && other.vhost == entry.vhost &&
        (other.ended_ms == 0 || other.ended_ms >= entry.began_ms))
      of_others += other.letters;
  }
  return concern.died - std::min(concern.died, of_others);
}

void IncidentBook::update(const Survey& survey, const Concern& concern, Entry& entry,
                          uint64_t growth) {
  const Incident before = static_cast<const Incident&>(entry);
  entry.kinds.insert(name_of(concern.kind));
  if (entry.topic == kFailuresTopic) entry.letters += growth;
  if (!concern.last_ms) entry.waited = std::max(entry.waited, concern.backlog);
  if (concern.is_muted && entry.needs_action()) entry.was_muted = true;
  const bool is_own = rank_of(concern) >= rank_of(entry);
  if (is_own) describe_by(concern, entry);
  if (is_own || concern.needs_action) {
    entry.is_seen = true;
    const bool was_muted = std::exchange(entry.was_muted, false);
    entry.seen_ms = survey.now_ms;
    const uint64_t until_ms = concern.needs_action ? concern.last_ms.value_or(concern.until_ms) : 0;
    entry.until_ms = std::max(entry.until_ms, until_ms != 0 ? until_ms : survey.now_ms);
    if (std::exchange(entry.ended_ms, 0) != 0 && !concern.last_ms && is_own && !was_muted) {
      ++entry.episodes;
      entry.earlier_failed = entry.failed;
      entry.earlier_died = entry.died;
    }
  }
  // The deaths of a known cause are counted as letters.
  if (is_own || concern.cause == nullptr) {
    entry.failed = std::max(entry.failed, entry.earlier_failed + concern.failed);
    entry.died = std::max(entry.died, entry.earlier_died + deaths_of(entry, concern));
  }
  if (before != entry) entry.unsaved = std::max(entry.unsaved, Unsaved::counts);
}

IncidentBook::Entry& IncidentBook::begin(const Survey& survey, const Concern& concern,
                                         Severity severity, const char* topic) {
  const Part& part = parts_.at(survey.of_queues);
  // Other concerns are dated by their oldest message, which may be from an earlier incident.
  const bool is_dated =
      concern.since_ms > part.surveyed_ms ||
      (concern.since_ms != 0 && !concern.last_ms && concern.kind != ConcernKind::dropped);
  const uint64_t began_ms = is_dated ? std::min(concern.since_ms, survey.now_ms) : survey.now_ms;
  const uint64_t id = next_id_++;
  Entry& entry = entries_[id] = {
      Incident{.id = id,
               .topic = topic,
               .vhost = concern.vhost,
               .queue = concern.queue,
               .subject =
                   std::string_view(topic) == kFailuresTopic ? std::to_string(id) : concern.subject,
               .kind = name_of(concern.kind),
               .link_queue = concern.link_queue,
               .severity = severity,
               .audience = concern.audience,
               .began_ms = survey.day.from_broker_ms(began_ms),
               .is_open = true,
               .of_queues = survey.of_queues},
      survey.now_ms};
  for (const auto& [other_id, other] : entries_) {
    if (other.end_told_in != 0 && other.end_told_in + kEchoSurveys > part.surveys &&
        std::tie(other.topic, other.vhost, other.queue) ==
            std::tie(entry.topic, entry.vhost, entry.queue) &&
        (entry.topic == kFailuresTopic || other.subject == entry.subject))
      entry.echoes = other.echoes + 1;
  }
  open_[entry.key()] = &entry;
  count_open(entry, true);
  log_incident(entry);
  return entry;
}

void IncidentBook::close(Entry& entry, uint64_t time_of_day_ms) {
  if (entry.ended_ms == 0) entry.ended_ms = std::max(time_of_day_ms, entry.began_ms);
  entry.is_open = false;
  entry.unsaved = Unsaved::state;
  if (entry.echoes >= 2) entry.told = Told::ended;  // The news would start it once more.
  open_.erase(entry.key());
  count_open(entry, false);
  log_incident(entry);
}

void IncidentBook::finish(const Survey& survey,
                          const std::function<bool(const Incident&)>& was_emptied) {
  const std::lock_guard lock(mutex_);
  Part& part = parts_.at(survey.of_queues);
  if (const auto [notices, others] = std::exchange(part.unrecorded, {}); notices + others > 0) {
    const std::string what = survey.of_queues ? "queues" : "links";
    take(survey, {.kind = ConcernKind::unrecorded,
                  .needs_action = others > 0,
                  .text = "Too many " + what + " have trouble at once, so " +
                          counted(notices + others, "finding has", "findings have") +
                          " no incident. A higher incidents_max makes room.",
                  .subject = what,
                  .audience = Audience::monitoring});
  }
  // What the first survey of a run does not find has ended with the run before it.
  const uint64_t end_ms =
      survey.day.from_broker_ms(part.surveys == 0 ? part.surveyed_ms : survey.now_ms);
  for (auto next = open_.begin(); next != open_.end();) {
    Entry& entry = *next++->second;
    if (entry.of_queues != survey.of_queues) continue;
    if (std::exchange(entry.is_seen, false)) continue;
    if (entry.ended_ms == 0) {
      const bool has_lingered = entry.until_ms != 0 && entry.until_ms < entry.seen_ms;
      entry.ended_ms = std::max(has_lingered ? survey.day.from_broker_ms(entry.until_ms) : end_ms,
                                entry.began_ms);
      entry.was_emptied = entry.waited > 0 && was_emptied && was_emptied(entry);
      entry.unsaved = Unsaved::state;
    }
    if (entry.seen_ms + quiet_ms_ <= survey.now_ms) close(entry, end_ms);
  }
  if (survey.of_queues)
    std::erase_if(traces_, [&](const auto& one) { return one.second.survey != part.surveys; });
  part.surveyed_ms = survey.now_ms;
  ++part.surveys;
  trim();
}

void IncidentBook::add(Incident incident) {
  const std::lock_guard lock(mutex_);
  const uint64_t id = incident.id = next_id_++;
  entries_[id] = {std::move(incident)};
  trim();
}

/// The vhost with the most incidents loses the oldest closed one of the level that has more, so
/// that a flood of notices, a crash loop or one tenant does not push out the rest.
void IncidentBook::trim() {
  if (entries_.size() <= count_max_) return;
  const auto holder_of = [](const Entry& one) -> std::string_view {
    const bool is_hidden = !one.vhost.empty() && one.audience == Audience::administrator;
    return is_hidden ? kDeletedVhosts : one.vhost;
  };
  std::map<std::string, std::array<std::deque<uint64_t>, 2>, std::less<>> closed;  // by level
  Holdings held;  // only of the vhosts that have a closed one to give
  for (const auto& [id, entry] : entries_) {
    if (entry.is_open) continue;
    closed[std::string(holder_of(entry))].at(entry.needs_action()).push_back(id);
    held.add(holder_of(entry));
  }
  for (const auto& [key, entry] : open_) {
    if (closed.contains(entry->vhost)) held.add(entry->vhost);
  }
  while (entries_.size() > count_max_ && held.total() > 0) {
    const std::string vhost = held.largest();
    auto& [notices, others] = closed[vhost];
    std::deque<uint64_t>& lane = notices.size() >= others.size() ? notices : others;
    const auto oldest = entries_.extract(lane.front());
    if (oldest.mapped().is_stored) erased_.push_back(incident_name(oldest.key()));
    lane.pop_front();
    held.set(vhost, notices.empty() && others.empty() ? 0 : held.of(vhost) - 1);
  }
}

void IncidentBook::hide_vhost(const std::string& vhost, uint64_t time_of_day_ms) {
  const std::lock_guard lock(mutex_);
  for (auto& [id, entry] : entries_) {
    if (entry.vhost != vhost) continue;
    if (entry.is_open) close(entry, time_of_day_ms);
    entry.audience = Audience::administrator;
    entry.unsaved = Unsaved::state;
  }
}

RewrittenIncidents IncidentBook::forget(const Erased& erased) {
  const std::lock_guard lock(mutex_);
  RewrittenIncidents rewritten;
  for (auto& [id, entry] : entries_) {
    if (entry.vhost != erased.vhost) continue;
    const bool by_cause = !entry.cause.empty() && erased.ends_cause(entry.cause_id, entry.cause);
    const bool by_text = erased.errors.has_part_of(entry.text);
    if ((!by_cause && !by_text) || !erased.may_read(entry.queue)) continue;
    if (by_cause) entry.cause = entry.cause_id = "";
    if (by_text) entry.text = "A user has erased this text.";
    entry.unsaved = Unsaved::state;
    ++rewritten.count;
    rewritten.published += entry.told != Told::nothing ? 1 : 0;
  }
  return rewritten;
}

void IncidentBook::take_changes(Records& changes, bool all) {
  const std::lock_guard lock(mutex_);
  for (const std::string& name : std::exchange(erased_, {})) changes[name] = "";
  for (auto& [id, entry] : entries_) {
    if (entry.unsaved < (all ? Unsaved::counts : Unsaved::state)) continue;
    changes[incident_name(id)] = entry.stored();
    entry.unsaved = Unsaved::nothing;
    entry.is_stored = true;
  }
}

std::optional<Incident> IncidentBook::next_untold(uint64_t after) const {
  const std::lock_guard lock(mutex_);
  for (auto one = entries_.upper_bound(after); one != entries_.end(); ++one) {
    const Incident& incident = one->second;
    if (incident.told < incident.news()) return incident;
  }
  return std::nullopt;
}

void IncidentBook::set_told(uint64_t id, Told told, bool is_delivered) {
  const std::lock_guard lock(mutex_);
  const auto found = entries_.find(id);
  if (found == entries_.end()) return;
  Entry& entry = found->second;
  entry.told = std::max(entry.told, told);
  entry.unsaved = Unsaved::state;
  if (told == Told::ended && is_delivered) entry.end_told_in = parts_.at(entry.of_queues).surveys;
}

std::vector<Incident> IncidentBook::list(size_t count,
                                         const std::function<bool(const Incident&)>& fits) const {
  const std::lock_guard lock(mutex_);
  std::vector<const Incident*> all;
  all.reserve(entries_.size());
  for (const auto& [id, entry] : entries_) all.push_back(&entry);
  std::ranges::sort(all, std::greater(),
                    [](const Incident* one) { return std::pair(one->began_ms, one->id); });
  std::vector<Incident> found;
  for (const Incident* one : all) {
    if (found.size() < count && fits(*one)) found.push_back(*one);
  }
  return found;
}

}  // namespace tarry::monitor
