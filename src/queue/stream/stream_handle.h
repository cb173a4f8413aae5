#pragma once

#include <memory>
#include <utility>

#include "queue/shard/routed_handle.h"
#include "queue/stream/stream_actor.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/queue/stream_page.h"

namespace tarry {

/// The QueueHandle of streams.
class StreamHandle final : public RoutedHandle<StreamActor> {
 public:
  using RoutedHandle::RoutedHandle;

  void settle_by_word(OwnWord word) override {
    tell<&StreamActor::settle_by_word>(std::move(word));
  }
  void consume(ConsumeRequest request, uint64_t token) override {
    tell<&StreamActor::consume>(std::move(request), token);
  }
  void cancel(ConsumerId consumer, Requester from, uint64_t token, bool) override {
    tell<&StreamActor::cancel>(consumer, from, token);
  }
  void set_paused(ConsumerId consumer, bool paused) override {
    tell<&StreamActor::set_paused>(consumer, paused);
  }
  // A prefetch that a channel gets later does not apply to its consumers of streams.
  void set_channel_limited(ConsumerId, bool) override {}
  void grant(ConsumerId, uint32_t) override {}
  void get(bool, Requester from, uint64_t token, std::string_view) override { peek(from, token); }
  void peek(Requester from, uint64_t token) override {
    tell<&StreamActor::refuse>("basic.get", from, token);
  }
  void purge(Requester from, uint64_t token, std::function<void(Purged)>, bool, uint64_t) override {
    tell<&StreamActor::refuse>("queue.purge", from, token);
  }
  void stat(bool, Requester from, uint64_t token) override {
    tell<&StreamActor::stat>(from, token);
  }
  void sync(Requester from, uint64_t token) override { tell<&StreamActor::sync>(from, token); }
  void remove(bool if_unused, bool if_empty, Requester from, uint64_t token, bool,
              uint64_t messages_max) override {
    tell<&StreamActor::remove>(if_unused, if_empty, from, token, messages_max);
  }
  void close_move(const Origin& origin) override { tell<&StreamActor::close_move>(origin); }
  void apply(QueueSettings settings) override { tell<&StreamActor::apply>(std::move(settings)); }
  void consumers(std::function<void(std::vector<ConsumerInfo>)> done) override {
    look([done = std::move(done)](QueueLook found) { done(std::move(found.consumers)); });
  }
  void look(std::function<void(QueueLook)> done) override {
    run([done = std::move(done)](StreamActor& stream) { done(stream.look()); });
  }
  void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
               RedriveEvents events) override {
    tell<&StreamActor::redrive>(std::move(order), std::move(progress), std::move(events));
  }
  void go_redrive(uint64_t replay) override { tell<&StreamActor::steer_redrive>(replay, false); }
  void cancel_redrive(uint64_t replay) override { tell<&StreamActor::steer_redrive>(replay, true); }
  void read_stream(StreamQuery query, std::function<void(StreamPage)> done) override {
    tell<&StreamActor::read>(std::move(query), std::move(done));
  }
  void change_stream(StreamChange change, StreamActor::Done done) override {
    tell<&StreamActor::change>(std::move(change), std::move(done));
  }
  void feed(FeedOrder order, StreamActor::Done done) override {
    tell<&StreamActor::feed>(std::move(order), std::move(done));
  }
  void dead_letter_done(uint64_t token, DeadLetterResult result) override {
    actor().dead_letter_done(token, result);
  }
  bool finish_move(const Origin& origin, std::vector<QueueId> holders) override {
    actor().adopt_moves(origin, holders);
    return true;
  }
};

}  // namespace tarry
