#pragma once

#include <array>
#include <functional>
#include <map>
#include <mutex>
#include <unordered_map>
#include <vector>

#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/records.h"
#include "tarrymq/monitor/incident.h"
#include "tarrymq/runtime/fair_share.h"

namespace tarry::monitor {

/// Turns repeated surveys of what is wrong into incidents, and keeps a bounded number of them. Any
/// thread may use it.
class IncidentBook {
 public:
  /// One look at the node or at the queues. The two may overlap.
  struct Survey {
    bool of_queues = false;
    uint64_t now_ms = 0;  // broker time
    TimeOfDay day{};
  };

  IncidentBook(size_t count_max, uint64_t quiet_ms) : count_max_(count_max), quiet_ms_(quiet_ms) {}

  /// Takes the stored incidents. `surveyed_ms` is the broker time up to which they are complete.
  void open(const Records& stored, uint64_t surveyed_ms, uint64_t now_ms);
  void see(const Survey& survey, const Concern& concern);
  /// Ends the incidents that the survey has not seen.
  void finish(const Survey& survey, const std::function<bool(const Incident&)>& was_emptied = {});
  /// Adds something that is already over.
  void add(Incident incident);
  /// Leaves a deleted vhost's incidents to administrators, because another vhost may get its name.
  void hide_vhost(const std::string& vhost, uint64_t time_of_day_ms);
  /// Removes the causes and the texts that tell of erased messages.
  RewrittenIncidents forget(const Erased& erased);
  /// Adds what has to be written. Incidents of which only the counts have changed need `all`.
  void take_changes(Records& changes, bool all);

  /// Returns the first incident after the id `after` that has news.
  std::optional<Incident> next_untold(uint64_t after) const;
  /// `is_delivered` says whether a queue has taken the notification.
  void set_told(uint64_t id, Told told, bool is_delivered);
  /// Returns up to `count` incidents that `fits` accepts, the one that began last first.
  std::vector<Incident> list(size_t count, const std::function<bool(const Incident&)>& fits) const;

 private:
  enum class Unsaved : uint8_t { nothing, counts, state };
  struct Entry : Incident {
    uint64_t opened_ms = 0, seen_ms = 0, until_ms = 0;  // broker time; the last as in Concern
    uint64_t earlier_failed = 0, earlier_died = 0;      // before the present episode
    uint64_t end_told_in = 0;                           // the number of a survey
    uint32_t echoes = 0;  // how often in a row the trouble has followed the news of its own end
    Unsaved unsaved = Unsaved::state;
    bool is_seen = false, is_stored = false;
  };
  /// What is kept from one survey of the node, or of the queues, to the next.
  struct Part {
    uint64_t surveyed_ms = 0, surveys = 0;
    std::array<uint64_t, 2> unrecorded{};  // notices and others, in the present survey
  };
  struct Trace {
    uint64_t size = 0, last_ms = 0, survey = 0;
  };
  using Key = std::tuple<std::string_view, std::string_view, std::string_view, std::string_view>;

  void take(const Survey& survey, const Concern& concern);
  /// Returns by how much the traces of past events have grown, or nothing if there is no new event.
  std::optional<uint64_t> growth_of(const Concern& concern);
  /// Returns the open incident that a concern continues, or null.
  Entry* continued_by(const Concern& concern, std::string_view topic);
  /// Says whether an open incident had begun long before a concern that outranks it.
  bool is_earlier(const Survey& survey, const Entry& entry, const Concern& concern) const;
  /// Returns how many of a concern's deaths belong to the incident that it continues.
  uint64_t deaths_of(const Entry& entry, const Concern& concern) const;
  void update(const Survey& survey, const Concern& concern, Entry& entry, uint64_t growth);
  Entry& begin(const Survey& survey, const Concern& concern, Severity severity, const char* topic);
  void close(Entry& entry, uint64_t time_of_day_ms);
  /// Failures and other trouble, as notices and otherwise, each have their own share of the open
  /// incidents. So queues that nobody ever consumes leave room for an outage.
  Holdings& open_like(std::string_view topic, Severity severity);
  void count_open(const Entry& entry, bool is_open);
  /// Says whether a vhost may open one more such incident, for which another's may have to close.
  bool make_room(const Survey& survey, const std::string& vhost, const char* topic,
                 Severity severity);
  void trim();

  const size_t count_max_;
  const uint64_t quiet_ms_;
  mutable std::mutex mutex_;  // guards what follows
  std::map<uint64_t, Entry> entries_;
  std::map<Key, Entry*> open_;                // The keys refer to the entries.
  std::array<Holdings, 4> open_counts_;       // without those of the node, which always have room
  std::array<Part, 2> parts_;                 // by Survey::of_queues
  std::unordered_map<size_t, Trace> traces_;  // by a hash of the concern's names
  std::vector<std::string> erased_;
  uint64_t next_id_ = 1;
};

}  // namespace tarry::monitor
