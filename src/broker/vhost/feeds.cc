#include "broker/vhost/feeds.h"

#include <algorithm>

#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

Feed::Feed(const Vhost& vhost, const QueueEntry& fed) : order{fed.handle} {
  if (const std::string* name = fed.stream_source()) stream = vhost.find_stream(*name);
  if (!stream) return;
  order.options = *feed_options_of(fed.arguments);
  if (fed.is_older_than_stream) order.options.from = {StreamPoint::Kind::first};
}

void Feed::start(Answer<void> done) const {
  if (!stream) return done({});
  stream->feed(order, [home = Shard::current(), keep = stream,
                       done = std::move(done)](const StreamOutcome& outcome) {
    home->post([done, error = outcome.error] { error ? done(*error) : done({}); });
  });
}

std::vector<Feed> feeds_of(const Vhost& vhost, const QueueHandle& stream, bool is_new) {
  std::vector<Feed> feeds;
  const auto fed = vhost.fed_queues.find(stream.identity.name);
  if (fed == vhost.fed_queues.end()) return feeds;
  // The order of their addresses would keep a simulation from repeating itself.
  std::vector<QueueEntry*> queues(fed->second.begin(), fed->second.end());
  std::ranges::sort(queues, {}, [](const QueueEntry* queue) { return queue->handle->id.value; });
  for (QueueEntry* queue : queues) {
    queue->is_older_than_stream = is_new || queue->handle->id.value < stream.id.value;
    feeds.emplace_back(vhost, *queue);
  }
  return feeds;
}

void start_feeds(std::vector<Feed> feeds) {
  if (feeds.empty()) return;
  const auto logged = std::make_shared<std::atomic<bool>>(false);
  for (Feed& feed : feeds) {
    const auto done = [logged, keep = feed.stream,
                       fed = feed.order.queue](const StreamOutcome& outcome) {
      const auto queue = fed.lock();
      if (!outcome.error || !queue || keep->gone() || logged->exchange(true)) return;
      log_for("broker")->error("{} is not fed, and perhaps others are not: {}",
                               queue_named(queue->identity.name, queue->identity.vhost),
                               outcome.error->text);
    };
    feed.stream->feed(std::move(feed.order), done);
  }
}

}  // namespace tarry
