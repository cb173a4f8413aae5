#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/queue/owned_publish.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/timer_wheel.h"

namespace tarry {

/// Publishes dead letters to their targets in slices, when all copies at once would take too much
/// memory or time, or when a quorum queue needs a persistent copy of the body's file first. Letters
/// keep their order. Only its own shard may use it.
class LetterFanOut {
 public:
  explicit LetterFanOut(QueueShard& home);

  /// More copies than this take too long for one turn.
  static constexpr size_t kCopiesAtOnce = 1024;

  static uint64_t bytes_of(const PublishRequest& request);
  /// Returns true if the letter has to go through add(), and false if it can be published at once.
  bool must_slice(const PublishRequest& request,
                  const std::vector<std::shared_ptr<QueueHandle>>& targets) const;
  /// Copies the request. The caller reports each target's answer with confirmed().
  void add(const PublishRequest& request, std::vector<std::shared_ptr<QueueHandle>> targets);
  void confirmed(uint64_t bytes);

 private:
  struct Letter : OwnedPublish {
    using OwnedPublish::OwnedPublish;
    std::vector<std::shared_ptr<QueueHandle>> targets;  // that have no copy yet
    bool needs_file = false;  // The body's file is transient, and a target stores the letter.
  };
  void publish_slice();
  void copy_first_body();
  void on_body_copied(std::shared_ptr<BodyFile> copy, const std::string& failure);

  QueueShard& home_;
  std::deque<Letter> letters_;
  uint64_t unconfirmed_bytes_ = 0;
  bool publishing_ = false;
  bool resting_ = false;  // the next slice waits in the shard's line, or for a copy
  Timer disk_timer_;
  const std::shared_ptr<LetterFanOut*> self_ = std::make_shared<LetterFanOut*>(this);
};

}  // namespace tarry
