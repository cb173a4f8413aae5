#pragma once

// Tells streams which queues they feed.

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "broker/registry/registry.h"

namespace tarry {

/// A queue with x-stream-source and its stream. Make it under the registry's lock, and start it
/// without.
struct Feed {
  Feed(const Vhost& vhost, const QueueEntry& fed);
  /// `done` runs on the calling shard once the queue's place is durable, or at once if there is no
  /// stream.
  void start(Answer<void> done) const;

  std::shared_ptr<QueueHandle> stream;  // null if it is missing, or if the queue names none
  FeedOrder order;
};

/// Returns the feeds of the queues that name this stream. `is_new` says that the stream has just
/// been created. The caller holds the exclusive lock.
std::vector<Feed> feeds_of(const Vhost& vhost, const QueueHandle& stream, bool is_new);
/// Starts them, and logs the first refusal. Any thread may call it.
void start_feeds(std::vector<Feed> feeds);

}  // namespace tarry
