#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "queue/shard/shard_actor.h"
#include "queue/stream/readers.h"
#include "queue/stream/retention.h"
#include "queue/stream/stream_job.h"

namespace tarry {

/// One stream. It owns the parts that README.md describes and keeps the order of a turn. As in a
/// queue, a command only changes state, and sinks are called at the end of the turn.
class StreamActor final : public ShardActor {
 public:
  using Done = std::function<void(StreamOutcome)>;

  StreamActor(QueueShard& home, QueueId id, std::shared_ptr<QueueProfile> profile)
      : ShardActor(home), queue_(home, *this, id, std::move(profile), {}) {}
  ~StreamActor() override;

  // -- For QueueShard. The first two may run on any thread.

  void attach(const std::shared_ptr<QueueHandle>& handle, QueueSettings settings);
  void begin_empty();
  void recover(std::vector<std::pair<Origin, QueueId>>& origins, std::vector<StreamPlace> places);
  bool hand_over_all() override;
  void close() override;
  void on_turn_end() override;
  /// A stream never sleeps.
  StreamActor& awake() { return *this; }

  // -- Commands. queue_handle.h documents them.

  void publish(const PublishRequest& request) override { contents_.publish(request); }
  void settle(Outcome outcome, std::span<const SettleRun> runs) override {
    readers_.settle(outcome, runs);
  }
  void arrived(ConsumerId id, uint64_t bytes) override { readers_.note_arrived(id, bytes); }
  void settle_by_word(const OwnWord& word);
  void consume(ConsumeRequest request, uint64_t token) { readers_.add(std::move(request), token); }
  void cancel(ConsumerId consumer, Requester from, uint64_t token);
  void set_paused(ConsumerId id, bool paused) { readers_.set_paused(id, paused); }
  /// Answers a command that streams do not have with 540.
  void refuse(const char* method, Requester from, uint64_t token);
  void stat(Requester from, uint64_t token);
  void sync(Requester from, uint64_t token);
  void remove(bool if_unused, bool if_empty, Requester from, uint64_t token, uint64_t messages_max);
  void close_move(const Origin& origin);
  void apply(QueueSettings settings);
  QueueLook look();

  // -- Commands that start or steer jobs (stream_commands.cc)

  void read(StreamQuery query, std::function<void(StreamPage)> done);
  void change(StreamChange change, Done done);
  void feed(FeedOrder order, Done done);
  void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress, RedriveEvents events);
  void steer_redrive(uint64_t id, bool cancel);
  void dead_letter_done(uint64_t token, DeadLetterResult result);
  void adopt_moves(const Origin& origin, const std::vector<QueueId>& holders);

 private:
  struct Removal {
    Requester from;
    uint64_t token;
    bool if_unused, if_empty;
    uint64_t messages_max;
  };

  void run_jobs();
  void run_remove(const Removal& removal);
  void end();
  void publish_figures();

  void start(std::shared_ptr<StreamJob> job);
  /// Finds the offset of a point, which for a time needs a read. `done` gets only errors.
  void resolve(const StreamPoint& point, const Done& done, std::function<void(uint64_t)> then);
  void change_at(const StreamChange& change, uint64_t offset, const Done& done);
  void trim(uint64_t offset, bool is_dry_run, const Done& done);
  void forget_reader(const StreamChange& change, const Done& done);
  void move_reader(const StreamChange& change, uint64_t offset, const Done& done);
  StreamOutcome outcome_of_move(const KeptPlace* place, uint64_t offset);
  std::shared_ptr<StreamJob>* find_feed(const std::string& queue);
  void move_feed(const StreamChange& change, uint64_t offset, const Done& done);
  void start_feed(const FeedOrder& order, uint64_t offset, const Done& done);
  void answer_when_stored(StreamOutcome outcome, Done done);

  // Each part may use only those above it.
  QueueContext queue_;
  WorkShare work_{queue_};
  Answers answers_{queue_};
  StreamContents contents_{queue_, answers_};
  StreamPlaces places_{queue_, contents_};
  Readers readers_{queue_, answers_, contents_, places_};
  Retention retention_{queue_, contents_, places_, readers_};
  StreamParts parts_{queue_, work_, contents_, places_};
  std::vector<std::shared_ptr<StreamJob>> jobs_;
  std::vector<Removal> removals_;
  uint64_t last_activity_ = 0;
  bool closed_ = false;
};

}  // namespace tarry
