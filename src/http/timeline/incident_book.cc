#include "http/timeline/incident_book.h"

#include <algorithm>
#include <deque>

#include "http/api/common.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

constexpr std::string_view kIncidentPrefix = "incident-";
constexpr size_t kIncidentTextBytesMax = 512;
/// Trouble that returns within so many surveys after its end was published may be caused by that.
constexpr uint64_t kEchoSurveys = 3;

std::string incident_name(uint64_t id) { return std::string(kIncidentPrefix) + std::to_string(id); }

const char* topic_of(ConcernKind kind) {
  using enum ConcernKind;
  const bool fails =
      kind == failing || kind == breaker || kind == dead_letters || kind == dropped || kind == lost;
  return fails ? kFailuresTopic : name_of(kind);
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

/// Lets an incident's words and counts follow a concern that is as severe as itself.
void describe_by(const Concern& concern, Incident& one, bool is_first) {
  // A breaker says more than the retries that it holds.
  if (is_first || concern.kind == ConcernKind::breaker) one.text = beginning_of(concern.text);
  if (one.kind.empty() || concern.kind == ConcernKind::breaker) one.kind = name_of(concern.kind);
  if (concern.cause == nullptr) return;
  const CauseRow& row = concern.newest_cause != nullptr ? *concern.newest_cause : *concern.cause;
  const uint64_t size = row.example.empty() ? 1 : 2 + row.waiting;
  if (size <= one.cause_size) return;
  one.cause = row.cause;
  one.cause_id = row.id;
  one.cause_size = size;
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
  const size_t hash = std::hash<std::string>()(concern.vhost + '\0' + concern.queue + '\0' +
                                               concern.subject + name_of(concern.kind));
  Trace before = std::exchange(traces_[hash], {concern.size, *concern.last_ms, part.surveys});
  if (part.surveys == 0)
    before = {concern.since_ms > part.surveyed_ms ? 0 : concern.size, part.surveyed_ms};
  if (concern.size > before.size) return concern.size - before.size;
  return *concern.last_ms > before.last_ms ? std::optional<uint64_t>(0) : std::nullopt;
}

Severity IncidentBook::severity_of(const Survey& survey, const Concern& concern,
                                   const Entry* open) const {
  // A deploy, or the restart of a follower, should wake nobody.
  const uint64_t since_ms = concern.since_ms != 0 ? concern.since_ms
                            : open                ? open->opened_ms
                                                  : survey.now_ms;
  const bool is_absence = concern.kind == ConcernKind::no_consumer ||
                          (concern.kind == ConcernKind::cluster && !concern.subject.empty());
  const bool may_come_back = is_absence && (open == nullptr || !open->needs_action()) &&
                             since_ms + std::min<uint64_t>(quiet_ms_ / 5, 60'000) > survey.now_ms;
  if (!concern.needs_action || may_come_back) return Severity::notice;
  return concern.last_ms ? Severity::deaths : Severity::outage;
}

void IncidentBook::see(const Survey& survey, const Concern& concern) {
  const std::lock_guard lock(mutex_);
  take(survey, concern);
}

void IncidentBook::take(const Survey& survey, const Concern& concern) {
  const auto growth = growth_of(concern);
  if (!growth) return;
  const char* topic = topic_of(concern.kind);
  const auto found = open_.find({topic, concern.vhost, concern.queue, concern.subject});
  Entry* entry = found == open_.end() ? nullptr : found->second;
  const Severity severity = severity_of(survey, concern, entry);
  const bool needs_room =
      entry == nullptr || (!entry->needs_action() && severity > entry->severity);
  if (needs_room && !make_room(survey, concern.vhost, topic, severity)) {
    ++parts_.at(survey.of_queues).unrecorded.at(severity != Severity::notice);
    if (entry == nullptr) return;
  } else if (entry == nullptr) {
    entry = &begin(survey, concern, severity, topic);
  } else if (severity > entry->severity && entry->opened_ms + quiet_ms_ < survey.now_ms) {
    close(*entry, survey.day.from_broker_ms(survey.now_ms));
    entry = &begin(survey, concern, severity, topic);
  } else if (severity > entry->severity) {
    count_open(*entry, false);
    entry->severity = severity;
    count_open(*entry, true);
    entry->kind = name_of(concern.kind);
    entry->is_seen = false;
    entry->unsaved = Unsaved::state;
    if (needs_room) log_incident(*entry);
  }
  const Incident before = static_cast<const Incident&>(*entry);
  entry->kinds.insert(name_of(concern.kind));
  entry->queue_id = concern.queue_id;
  if (concern.kind != ConcernKind::lost && entry->topic == kFailuresTopic)
    entry->letters += *growth;
  if (!concern.last_ms) entry->waited = std::max(entry->waited, concern.waiting);
  if (severity >= entry->severity) {
    describe_by(concern, *entry, !std::exchange(entry->is_seen, true));
    entry->seen_ms = survey.now_ms;
    if (std::exchange(entry->ended_ms, 0) != 0 && !concern.last_ms) ++entry->episodes;
  }
  if (before != *entry) entry->unsaved = std::max(entry->unsaved, Unsaved::counts);
}

IncidentBook::Entry& IncidentBook::begin(const Survey& survey, const Concern& concern,
                                         Severity severity, const char* topic) {
  const Part& part = parts_.at(survey.of_queues);
  // Only these two are noticed long after their trouble began.
  const bool is_dated = concern.kind == ConcernKind::stuck ||
                        concern.kind == ConcernKind::feed_stopped ||
                        concern.since_ms > part.surveyed_ms;
  const uint64_t began_ms = is_dated ? std::min(concern.since_ms, survey.now_ms) : survey.now_ms;
  const uint64_t id = next_id_++;
  Entry& entry = entries_[id] = {Incident{.id = id,
                                          .topic = topic,
                                          .vhost = concern.vhost,
                                          .queue = concern.queue,
                                          .subject = concern.subject,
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
        other.key() == entry.key())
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

void IncidentBook::finish(const Survey& survey, const Week::Slice& failures,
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
    const Week::Row* row = failures.find(entry.queue_id);
    if (row != nullptr && (entry.is_seen || entry.topic == kFailuresTopic)) {
      entry.failed += row->failed();
      entry.died += row->died();
      entry.unsaved = std::max(entry.unsaved, Unsaved::counts);
    }
    if (std::exchange(entry.is_seen, false)) continue;
    if (entry.ended_ms == 0) {
      entry.ended_ms = std::max(end_ms, entry.began_ms);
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

}  // namespace tarry::http
