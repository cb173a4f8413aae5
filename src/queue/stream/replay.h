#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "queue/failures/message_facts.h"
#include "queue/jobs/pace.h"
#include "queue/stream/copier.h"
#include "tarrymq/queue/redrive.h"

namespace tarry {

/// The redrive of a stream. It first counts the matches in its range. Once its plan is durable, it
/// copies them at the requested rate, and after a restart it goes on from its stored place.
class Replay final : public StreamJob {
 public:
  Replay(StreamParts& parts, RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
         RedriveEvents events);

  bool step() override;
  void stream_gone() override {
    events_.ended(RedriveEnd::stopped, parts_.queue.gone_error().text);
  }

  uint64_t id() const { return order_.id; }
  void go();
  void stop(RedriveEnd how, std::string reason);

 private:
  KeptPlace* place() const {
    return parts_.places.find(StreamPlaces::Kind::replay, std::to_string(id()));
  }
  bool match(const StreamRecord& message);
  std::string target() const {
    return order_.target.empty() ? std::string(facts_.death.queue) : order_.target;
  }
  void find_some();
  void end_finding();
  void copy_some();
  void end_copying(RedriveEnd how, std::string& reason);
  void send(const StreamRecord& message);
  void count_arrived(uint64_t count);

  const RedriveOrder order_;
  const std::shared_ptr<RedriveProgress> progress_;
  const RedriveEvents events_;
  MessageFacts facts_{parts_.queue};

  // While it finds the messages
  StreamCursor cursor_;
  uint64_t end_ = 0, until_ms_ = UINT64_MAX;
  uint64_t matched_ = 0, first_match_ = 0, last_match_ = 0;
  RedriveTargets targets_;  // of a dry run
  FaultsLeft left_;
  bool planned_ = false;

  std::optional<Copier> copier_;
  Pace pace_{parts_.queue, order_.rate};
  std::optional<std::pair<RedriveEnd, std::string>> outcome_;
};

}  // namespace tarry
