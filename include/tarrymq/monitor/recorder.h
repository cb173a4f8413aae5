#pragma once

#include <array>
#include <memory>

#include "tarrymq/monitor/incident_book.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/notifier.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry::monitor {

/// Samples the figures and surveys what is wrong every few seconds, and stores both. It works on a
/// thread of its own, which never waits for a shard or for the disk.
class Recorder {
 public:
  /// Reads the stored records, notes the start, takes the first sample, and begins the rounds.
  explicit Recorder(Monitor& monitor);
  ~Recorder() { stop(); }

  /// Ends the thread and notes the orderly stop. It may be called again.
  void stop();

 private:
  /// The stored note about the present run.
  struct Run {
    std::string node, version;
    uint64_t alive_ms = 0;  // broker time
    bool has_stopped = false;
  };

  /// Returns the incident that covers the time between the last run and this one.
  Incident gap_after(const Run& last) const;
  void sample_if_small();
  void plan_round();
  /// Its costly parts wait for up to 30 seconds on a large broker.
  void run_round();
  IncidentBook::Survey survey(bool of_queues) const;
  void survey_node();
  void survey_queues();
  /// Passes a concern on to the incidents, and keeps it for the metrics if it needs action.
  void see(const IncidentBook::Survey& survey, const Concern& concern);
  void publish_alerts(bool of_queues);
  void save();
  /// It first waits for `survey`, which may have counted the erased messages.
  void rewrite_incidents(const std::shared_ptr<const Erased>& erased,
                         const std::function<void(RewrittenIncidents)>& done,
                         const std::weak_ptr<void>& survey);

  Monitor& monitor_;
  RecordOperations* const records_;  // Without them, it only samples.
  Run run_;
  uint64_t surveyed_ms_ = 0;  // Dead letters after this broker time are news, also to the next run.
  IncidentBook& incidents_ = monitor_.incidents;
  /// By Survey::of_queues: those of the survey that is under way, and those of the last one.
  std::array<std::vector<RecordOperations::Alert>, 2> new_alerts_, alerts_;
  std::weak_ptr<void> queue_survey_;  // It lives while one is under way.
  SteadyTime next_round_{}, next_queue_survey_{}, next_full_save_{}, next_heartbeat_{};
  SteadyTime next_tick_{};
  const std::shared_ptr<WorkerThread> thread_ =
      std::make_shared<WorkerThread>(WorkerThread::AtStop::drop);
  const Later later_;  // A copy may outlive the recorder.
  Notifier notifier_;
};

}  // namespace tarry::monitor
