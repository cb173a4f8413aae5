#pragma once

#include <memory>
#include <optional>

#include "links/readers.h"
#include "links/run.h"

namespace tarry::links {

/// One shovel or federation link. It runs, fails and tries again until it is retired.
class Link {
 public:
  Link(Shared& shared, WantedLink wanted, std::string id);
  ~Link();

  /// Returns true if it has begun an attempt, which it does only if it `may_start`.
  bool tick(int64_t now_ms, bool may_start);
  /// Reports whether `wanted` asks for this very link, and if so follows its pause and its pace.
  bool follow(const WantedLink& wanted);
  void restart();
  /// Ends its run in good order, to free the sockets for another vhost.
  void give_way();
  bool is_connected() const;
  bool is_running() const { return ends_ != nullptr; }
  /// Ends it for good, and waits up to `patience_ms` for what is in flight.
  void retire(int64_t patience_ms);
  /// Its parameter has been deleted, or replaced by `successor`.
  void leave(const WantedLink* successor);
  /// Goes on in a stream where the link that it has replaced has ended.
  void take_over(const Link& old);
  /// Reports whether all that is left is to delete its queue on a broker that has not answered.
  bool lingers() const { return cleanup_deletes_ && cleanup_failures_ > 0; }
  bool gone() const { return retired_ && !ends_ && !cleanup_deletes_; }
  LinkStatus status();

  /// A link that serves the readers of a queue connects only for them, unless it is eager.
  bool eager = true;

  bool drains() const { return !wanted_.queue && wanted_.definition->as_is; }
  /// Such a shovel deletes itself, so the federation link of its target keeps its count.
  void count_drained(const Link& shovel) {
    if (wanted_.queue && status_.target.place == shovel.status_.target.place &&
        shovel.wanted_.definition->target.uris.front().vhost == wanted_.vhost)
      status_.drained += shovel.status_.forwarded;
  }

 private:
  struct Ends;
  bool is_needed(int64_t now_ms);
  void start(int64_t now_ms);
  void finish(int64_t patience_ms);
  void advance(int64_t now_ms);
  void end_run(int64_t now_ms);
  void end_cleanup(Ends& ends, int64_t now_ms);
  void warn_of_queue(const std::string& why) const;
  void measure(int64_t now_ms);
  void add_source_figures(LinkStatus& shown) const;
  void save_progress();
  void save();
  void set_state(LinkStatus::State state, std::string reason = {});

  Shared& shared_;
  WantedLink wanted_;
  LinkStatus status_;
  std::optional<Readers> readers_;
  std::unique_ptr<Ends> ends_;  // null between two runs
  bool has_run_ = false, retired_ = false;
  std::optional<bool> cleanup_deletes_;  // as in Source::clean_up(), while that is to be done
  int cleanup_failures_ = 0;
  int64_t next_cleanup_ms_ = 0;
  int64_t next_attempt_ms_ = 0, consumed_ms_ = INT64_MIN / 2, measured_ms_ = 0;
  int failures_ = 0, vain_runs_ = 0;  // in a row
  MessagePtr probe_;
  MemoryClaim probe_claim_{shared_.large};
  uint64_t measured_count_ = 0, seen_count_ = 0;
  LinkRecord saved_;
};

}  // namespace tarry::links
