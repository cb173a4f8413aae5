#pragma once

#include <memory>

#include "tarrymq/links/links.h"
#include "tarrymq/queue/figure_row.h"

namespace tarry::links {

/// Watches the readers of a shovel's local target queue by its figures. A reader is a consumer, or
/// a program that polls with basic.get. It lasts as long as the link.
class Readers {
 public:
  /// Counts of what the readers have done.
  struct Reads {
    uint64_t delivered = 0, got = 0, got_empty = 0, acked = 0;
  };

  Readers(LinkHost& host, const LinkDefinition::End& target)
      : host_(host), vhost_(*target.uris.front().vhost), name_(*target.place.queue) {}

  void look(int64_t now_ms);
  /// Returns null while the queue is missing.
  QueueHandle* queue() const { return queue_.get(); }
  uint64_t figure(Figure figure) const;
  bool are_present() const { return are_present_; }
  /// Reports whether the last one has been gone for so long that it is not just reconnecting.
  bool have_left() const { return have_left_; }
  /// Returns what they have done since the last call.
  Reads take_news();

  /// The shovel hands over only what they ask for. This can change while it runs.
  bool set_the_pace = false;

 private:
  Reads count() const;

  LinkHost& host_;
  const std::string vhost_, name_;
  std::shared_ptr<QueueHandle> queue_;
  Reads told_;
  uint64_t polls_ = 0;
  int64_t polled_ms_ = INT64_MIN, present_ms_ = INT64_MIN;
  bool has_looked_ = false, are_present_ = false, have_left_ = true;
};

}  // namespace tarry::links
