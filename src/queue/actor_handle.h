#pragma once

#include <memory>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/shard/routed_handle.h"

namespace tarry {

/// The QueueHandle of all queues but streams.
class ActorHandle final : public RoutedHandle<QueueActor> {
 public:
  using RoutedHandle::RoutedHandle;

  void settle_by_word(OwnWord word) override { tell<&AwakeQueue::settle_by_word>(std::move(word)); }
  void read_header(const SettleRun& one, Requester from, uint64_t token) override {
    tell<&AwakeQueue::read_header>(one, from, token);
  }
  void settle_late(LateAnswer answer) override { tell<&AwakeQueue::settle_late>(answer); }
  void cancel_job(CancelRequest request) override {
    tell<&AwakeQueue::cancel_job>(std::move(request));
  }
  void announce_acks(CommitAcks acks) override {
    tell<&AwakeQueue::announce_acks>(std::move(acks));
  }
  void consume(ConsumeRequest request, uint64_t token) override {
    tell<&AwakeQueue::consume>(std::move(request), token);
  }
  void cancel(ConsumerId consumer, Requester from, uint64_t token, bool last_deliveries) override {
    tell<&AwakeQueue::cancel>(consumer, from, token, last_deliveries);
  }
  void set_overdue(ConsumerId consumer, OverdueTags tags) override {
    tell<&AwakeQueue::set_overdue>(consumer, tags);
  }
  void set_paused(ConsumerId consumer, bool paused) override {
    tell<&AwakeQueue::set_paused>(consumer, paused);
  }
  void set_channel_limited(ConsumerId consumer, bool limited) override {
    tell<&AwakeQueue::set_channel_limited>(consumer, limited);
  }
  void grant(ConsumerId consumer, uint32_t credits) override {
    tell<&AwakeQueue::grant>(consumer, credits);
  }
  void get(bool no_ack, Requester from, uint64_t token, std::string_view host) override {
    tell<&AwakeQueue::get>(no_ack, from, token, false, std::string(host));
  }
  void peek(Requester from, uint64_t token) override {
    tell<&AwakeQueue::get>(false, from, token, true, std::string());
  }
  void stat(bool is_use, Requester from, uint64_t token) override {
    tell<&AwakeQueue::stat>(is_use, from, token);
  }
  void purge(Requester from, uint64_t token, std::function<void(Purged)> purged, bool erase,
             uint64_t messages_max) override {
    tell<&AwakeQueue::purge>(from, token, std::move(purged), erase, messages_max);
  }
  void sync(Requester from, uint64_t token) override { tell<&AwakeQueue::sync>(from, token); }
  void remove(bool if_unused, bool if_empty, Requester from, uint64_t token, bool erase,
              uint64_t messages_max) override {
    tell<&AwakeQueue::remove>(if_unused, if_empty, from, token, erase, messages_max);
  }
  void close_move(const Origin& origin) override { tell<&AwakeQueue::close_move>(origin); }
  void apply(QueueSettings settings) override { tell<&AwakeQueue::apply>(std::move(settings)); }
  void await_settings(const std::function<void()>& done) override {
    tell<&AwakeQueue::await_settings>(done);
  }
  void consumers(std::function<void(std::vector<ConsumerInfo>)> done) override {
    run([done = std::move(done)](AwakeQueue& queue) { done(queue.consumer_infos()); });
  }
  void look(std::function<void(QueueLook)> done) override {
    run([done = std::move(done)](AwakeQueue& queue) { done(queue.look()); });
  }
  void await_room(Consumers::RoomWaiter done) override {
    tell<&AwakeQueue::await_room>(std::move(done));
  }
  void await_need(uint64_t bytes, std::function<void(QueueNeed)> done) override {
    tell<&AwakeQueue::await_need>(NeedWaiter{bytes, std::move(done)});
  }
  void list_waiting(WaitingQuery query, std::function<void(WaitingPage)> done) override {
    tell<&AwakeQueue::list_waiting>(query, std::move(done));
  }
  void act_on_waiting(WaitingOrder order, std::function<void(WaitingOutcome)> done) override {
    tell<&AwakeQueue::act_on_waiting>(std::move(order), std::move(done));
  }
  void park_given(std::vector<GivenMessage> messages,
                  std::function<void(WaitingOutcome)> done) override {
    tell<&AwakeQueue::park_given>(std::move(messages), std::move(done));
  }
  void count_causes(std::function<void(CauseCensus)> done) override {
    tell<&AwakeQueue::count_causes>(std::move(done));
  }
  void search(SearchQuery query, std::function<void(SearchResult)> done) override {
    tell<&AwakeQueue::search>(std::move(query), std::move(done));
  }
  void erase(EraseOrder order, std::function<void(EraseOutcome)> done) override {
    tell<&AwakeQueue::erase>(std::move(order), std::move(done));
  }
  void list_groups(GroupQuery query, std::function<void(GroupAnswer)> done) override {
    tell<&AwakeQueue::list_groups>(std::move(query), std::move(done));
  }
  void purge_group(std::string key, std::function<void(GroupAnswer)> done,
                   uint64_t messages_max) override {
    tell<&AwakeQueue::purge_group>(std::move(key), std::move(done), messages_max);
  }
  void close_breakers() override { tell<&AwakeQueue::close_breakers>(); }
  void note_feed_backlog(uint64_t count, uint64_t since_ms) override {
    tell<&AwakeQueue::note_feed_backlog>(count, since_ms);
  }
  void trim_trash() override { tell<&AwakeQueue::schedule>(); }
  void await_trash(const std::function<void(bool)>& done) override {
    tell<&AwakeQueue::await_trash>(done);
  }
  void note_trash(const TrashReport& report) override { tell<&AwakeQueue::note_trash>(report); }
  void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
               RedriveEvents events) override {
    tell<&AwakeQueue::redrive>(std::move(order), std::move(progress), std::move(events));
  }
  void go_redrive(uint64_t redrive) override { tell<&AwakeQueue::go_redrive>(redrive); }
  void cancel_redrive(uint64_t redrive) override { tell<&AwakeQueue::cancel_redrive>(redrive); }
  void dead_letter_done(uint64_t token, DeadLetterResult result) override {
    actor().awake().dead_letter_done(token, result);
  }
  bool finish_move(const Origin& origin, std::vector<QueueId> holders) override {
    return actor().awake().finish_move(origin, std::move(holders));
  }
};

}  // namespace tarry
