#include "session/publish/id_traffic.h"

#include <utility>

#include "session/connection_impl.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/session/publish_checks.h"

namespace tarry {
namespace {

constexpr uint64_t kUnansweredCancelBytesMax = 256u << 10;
constexpr int64_t kHeldUpPollMs = 10;

std::string header_without_body(ByteSpan header) {
  constexpr size_t kBodySizeAt = 4;
  return std::string(as_text(header))
      .replace(kBodySizeAt, sizeof(uint64_t), sizeof(uint64_t), '\0');
}

}  // namespace

void IdTraffic::cancel(Channel& channel, const PublishRequest& publish, bool mandatory,
                       const PropertiesView& view) {
  auto job = check_job_cancel(view, split_route(publish.route).routing_key, connection_.actor(),
                              connection_.vhost());
  if (!job) return connection_.fail(&channel, job.error());
  connection_.touch(channel);
  Cancel one{channel.number,
             channel.serial,
             0,
             connection_.lead_mark(),
             mandatory,
             std::string(as_text(publish.route)),
             header_without_body(publish.header)};
  if (channel.confirms_) {
    one.publish_number = channel.confirms_->add(1);
  } else if (channel.tx_ && channel.tx_->committing) {
    one.publish_number = ++channel.tx_publish_number_;
    ++channel.tx_->stores_left;
  } else if (channel.tx_) {
    channel.hold_publish({publish.route, as_bytes(one.header), Body(ByteSpan()), mandatory}, true);
    return;
  }
  unanswered_bytes_ += one.bytes();
  unanswered_.emplace(++last_number_, std::move(one));
  before_command(job->queue);
  connection_.placement().note_use(job->queue->shard(), 1);
  job->queue->cancel_job(
      {.id = std::move(job->id), .publish_number = last_number_, .from = connection_.requester()});
  update_input();
}

void IdTraffic::on_confirm(const ConfirmRange& range) {
  for (uint64_t number = range.first; number <= range.last; ++number) {
    const auto it = unanswered_.find(number);
    if (it == unanswered_.end()) continue;
    connection_.when_led_after(
        it->second.mark, connection_.while_alive([this, number, range] { answer(number, range); }));
  }
}

void IdTraffic::answer(uint64_t number, ConfirmRange result) {
  const Cancel one = std::move(unanswered_.extract(number).mapped());
  unanswered_bytes_ -= one.bytes();
  if (Channel* channel = connection_.open_channel(one.channel, one.channel_serial)) {
    const bool returned = one.mandatory && result.missed && !result.refused;
    if (returned)
      channel->return_unroutable(as_bytes(one.route), as_bytes(one.header), Body(ByteSpan()));
    result.first = result.last = one.publish_number;
    if (one.publish_number != 0) channel->on_confirm(result);
    // Clients take the confirm that follows a return for the returned message's.
    if (returned) channel->flush_confirms();
    connection_.touch(*channel);
  }
  update_input();
}

void IdTraffic::before_command(const std::shared_ptr<QueueHandle>& queue) {
  connection_.queues().flush();  // An acknowledgement frees an id, and makes room.
  if (!queue->figures().holds_up_publishers.load(std::memory_order_relaxed)) return;
  awaited_.insert(queue);
  if (!timer_.scheduled()) timer_.schedule_in(kHeldUpPollMs);
  update_input();
}

void IdTraffic::poll() {
  std::erase_if(awaited_, [](const auto& queue) {
    return queue->gone() || !queue->figures().holds_up_publishers.load(std::memory_order_relaxed);
  });
  if (!awaited_.empty()) timer_.schedule_in(kHeldUpPollMs);
  update_input();
}

void IdTraffic::update_input() {
  charge_.set(unanswered_bytes_);
  const bool stop = !awaited_.empty() || unanswered_bytes_ > kUnansweredCancelBytesMax;
  if (std::exchange(stops_input_, stop) == stop) return;
  if (stop) {
    connection_.begin_wait();
    return connection_.update_reading();
  }
  connection_.touch_committer();
  connection_.end_wait();
}

}  // namespace tarry
