#include "session/consume/own_word.h"

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/throttled_log.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr std::string_view kRetryHeaders = "x-retry-";
constexpr size_t kErrorBytesMax = 4096;

std::string in_words(const FieldValue& value) {
  return "the value '" + value.to_text() + "' of type '" + std::string(value.type_name()) + "'";
}

/// Empty, or what is wrong with this header.
std::string read_header(const std::string& name, const FieldValue& value, WordHeaders& headers) {
  OwnWord& word = headers.word;
  if (name == "x-retry-delay") {
    const Delay delay = delay_in(value);
    if (!delay.is_readable || delay.is_negative)
      return "expected " + std::string(kDelayForm) + ", at least 0";
    word.delay_ms = std::min<uint64_t>(delay.ms, INT64_MAX);
  } else if (name == "x-retry-error") {
    // Whatever a worker has caught, its report must not close the channel.
    if (const auto* bytes = std::get_if<std::string>(&value.value)) {
      word.error = shortened_error(*bytes, kErrorBytesMax);
    } else if (value.type != 'V') {
      word.error = shortened_error(value.to_text(), kErrorBytesMax);
    }
  } else if (name == "x-retry-permanent" || name == "x-retry-free" || name == "x-retry-done") {
    const auto flag = value.boolean();
    if (!flag) return "expected a boolean";
    (name == "x-retry-free"   ? word.free
     : name == "x-retry-done" ? headers.done
                              : word.permanent) = *flag;
  } else if (name == "x-retry-extend") {
    const uint64_t extension_ms = delay_in(value).ms;
    if (extension_ms < 1 || extension_ms > UINT32_MAX)
      return "expected " + std::string(kDelayForm) + ", from 1ms to 49 days";
    headers.extension_ms = static_cast<uint32_t>(extension_ms);
  } else if (name.starts_with(kRetryHeaders)) {
    // A silent no-op would cost its user a night.
    return "expected x-retry-delay, x-retry-error, x-retry-permanent, x-retry-free, "
           "x-retry-extend, x-retry-done or x-retry-cancel";
  }
  return {};
}

/// Empty, or why this header does not go with the others.
std::string find_conflict(const std::string& name, const WordHeaders& headers) {
  const OwnWord& word = headers.word;
  if (headers.extension_ms != 0 && name.starts_with(kRetryHeaders) && name != "x-retry-extend")
    return "expected no other x-retry- header beside x-retry-extend, which settles nothing";
  if (headers.done && name.starts_with(kRetryHeaders) && name != "x-retry-done")
    return "expected no other x-retry- header beside x-retry-done, which acknowledges the job";
  if (name == "x-retry-free" && word.free && (word.delay_ms.value_or(0) == 0 || word.permanent))
    return "expected it with an x-retry-delay of at least 1 and without x-retry-permanent";
  return {};
}

std::optional<PeerError> read_word(const PropertiesView& view, WordHeaders& headers) {
  if (view.headers.empty()) return std::nullopt;
  auto table = FieldTable::decode(view.headers);
  if (!table) return PeerError::connection(reply::frame_error, table.error());
  for (const bool all_read : {false, true}) {
    for (const auto& [name, value] : table->entries) {
      const std::string complaint =
          all_read ? find_conflict(name, headers) : read_header(name, value, headers);
      if (complaint.empty()) continue;
      return PeerError::precondition_failed(
          "invalid header '" + name + "' in a publish to exchange '" + std::string(kRetryExchange) +
          "': got " + in_words(value) + ", " + complaint);
    }
  }
  return std::nullopt;
}

/// aiormq, on which aio-pika and FastStream are built, gives every publish without an id a UUID.
bool names_a_message(const ConnectionImpl& connection, const PropertiesView& view) {
  constexpr size_t kUuidDigits = 32;
  const size_t size = view.message_id.value_or("").size();
  return size > 0 && !(size == kUuidDigits && connection.invents_message_ids());
}

/// Makes the confirm of a publish that goes to no queue.
ConfirmRange answer_to(uint64_t publish_number, bool refused) {
  ConfirmRange range{};
  range.first = range.last = publish_number;
  range.refused = refused;
  return range;
}

}  // namespace

OwnWords::OwnWords(Channel& channel) : channel_(channel), connection_(channel.connection_) {}

/// Everything is checked before anything is settled.
void OwnWords::take(std::string_view routing_key, const PropertiesView& view) {
  const auto receipt = Receipt::parse(routing_key);
  const uint64_t tag = receipt ? receipt->tag : whole_number<uint64_t>(routing_key).value_or(0);
  if (tag == 0) {
    return connection_.fail(
        &channel_, PeerError::precondition_failed(
                       "invalid routing key '" + std::string(routing_key) +
                       "' in a publish to exchange '" + std::string(kRetryExchange) +
                       "': expected a delivery's header x-tarry-receipt, a delivery tag of this "
                       "channel, or a queue with the header x-retry-cancel"));
  }
  WordHeaders headers;
  if (const auto error = read_word(view, headers)) return connection_.fail(&channel_, *error);
  // A link's delay is a receiver's Retry-After, which must not spend the queue's attempts faster.
  headers.word.only_lengthens = connection_.login().of_link;
  if (!receipt) {
    const UnackedRun* run = channel_.unacked_.find_run(tag);
    if (!run || run->queue->handle->identity.type == QueueType::stream ||
        !names_a_message(connection_, view))
      return carry_out(channel_, tag, std::move(headers));
    return check_message_id(part_of(*run, static_cast<uint32_t>(tag - run->first_tag), 1),
                            view.message_id.value_or(""), std::move(headers));
  }
  Channel* holder = connection_.channel(receipt->channel);
  if (!holder || !holder->open() || !holder->receipts_ || !holder->receipts_->has_written(*receipt))
    return ignore("its receipt is from another connection, or from a channel that has closed");
  if (channel_.tx_ && holder != &channel_) {
    return connection_.fail(
        &channel_, PeerError::precondition_failed(
                       "a transaction can settle only the deliveries of its own channel, and this "
                       "receipt is from channel " +
                       std::to_string(receipt->channel)));
  }
  headers.word.expects_more = !receipt->is_last;
  carry_out(*holder, tag, std::move(headers));
}

/// Only the queue knows the id. The connection takes no input meanwhile, so the order holds.
void OwnWords::check_message_id(const UnackedRun& one, std::string_view id, WordHeaders headers) {
  const std::shared_ptr<QueueHandle> queue = one.queue->handle;  // It has to last until it answers.
  const uint64_t token = connection_.expect_reply(
      channel_, true,
      [queue, tag = one.first_tag, id = std::string(id), headers = std::move(headers)](
          Channel* channel, const QueueReply& reply) {
        if (!channel) return;
        // A message that cannot be read still has to be settled.
        const auto view = PropertiesView::parse(reply.got ? reply.got->record.header : ByteSpan());
        if (view && view->message_id != id)
          return OwnWords(*channel).ignore("its message_id is not that of the delivery");
        OwnWords(*channel).carry_out(*channel, tag, headers);
      });
  queue->read_header(one.settle, connection_.requester(), token);
}

void OwnWords::carry_out(Channel& holder, uint64_t tag, WordHeaders headers) {
  const UnackedRun* run = holder.unacked_.find_run(tag);
  if (!run) {
    return tag <= holder.delivery_tag_
               ? answer(true)
               : ignore("its delivery tag is not from this channel; send the receipt instead");
  }
  const QueueIdentity& queue = run->queue->handle->identity;
  if (headers.word.delay_ms &&
      !run->queue->handle->figures().retry_enabled.load(std::memory_order_relaxed)) {
    return connection_.fail(
        &channel_,
        PeerError::precondition_failed(
            "invalid header 'x-retry-delay': queue '" + queue.name + "' in vhost '" + queue.vhost +
            (queue.type == QueueType::stream
                 ? "' is a stream; a queue with x-stream-source can retry its messages"
                 : "' does not have retries enabled (declare it with "
                   "x-delayed-retry-min, or set a retry rule or an override)")));
  }
  connection_.touch(holder);
  if (headers.extension_ms != 0)
    return answer(holder.deadlines_ && !holder.deadlines_->extend(*run, tag, headers.extension_ms));
  holder.forgiven_tag_ = std::max(holder.forgiven_tag_, tag);
  headers.done ? acknowledge(holder, *run, tag) : reject(holder, tag, std::move(headers.word));
}

void OwnWords::acknowledge(Channel& holder, const UnackedRun& run, uint64_t tag) {
  if (channel_.tx_) return channel_.settle_tag(tag, false, Outcome::ack);
  const std::shared_ptr<QueueHandle> queue = run.queue->handle;  // It has to last until it answers.
  holder.take_back(tag, Outcome::ack);
  if (!channel_.confirms_) return;
  const auto confirm = [queue, number = channel_.expect_confirm(1)](Channel* channel,
                                                                    const QueueReply& reply) {
    if (channel) channel->on_confirm(answer_to(number, reply.error.has_value()));
  };
  connection_.queues().flush();
  queue->sync(connection_.requester(), connection_.expect_reply(channel_, false, confirm));
}

void OwnWords::reject(Channel& holder, uint64_t tag, OwnWord word) {
  (void)holder.unacked_.take_one(tag, [&](const UnackedRun& one, int entries) {
    if (entries > 0) ++one.queue->uses;
    if (channel_.tx_) {
      if (entries >= 0) ++one.queue->uses;
      return channel_.hold_settlement(
          {one, Outcome::nack_requeue, std::make_shared<OwnWord>(std::move(word))});
    }
    if (channel_.confirms_) {
      word.publish_number = channel_.expect_confirm(1);
      word.channel = channel_.number;
      word.channel_serial = channel_.serial;
      word.from = connection_.requester();
    }
    if (!holder.send_word(one, word) && channel_.confirms_)
      channel_.on_confirm(answer_to(word.publish_number, true));
    if (entries < 0) connection_.queues().release(*one.queue);
  });
}

/// That is usual after a reconnect, but it is also the only sign of a worker that names its
/// deliveries wrongly.
void OwnWords::ignore(std::string_view why) {
  thread_local ThrottledLog log("session");
  log.warn(fmt::format("{}: a publish to {} has no effect, because {}", connection_.name(),
                       kRetryExchange, why),
           connection_.vhost().name());
  answer(true);
}

void OwnWords::answer(bool refused) {
  if (channel_.confirms_) channel_.on_confirm(answer_to(channel_.expect_confirm(1), refused));
}

bool Channel::send_word(const UnackedRun& run, OwnWord& word) {
  free_room(run);
  rejected_ += run.count();
  if (deadlines_ && !deadlines_->end(run)) return false;
  connection_.queues().flush();  // what was settled before it
  word.delivery = run.settle;
  run.queue->handle->settle_by_word(std::move(word));
  return true;
}

}  // namespace tarry
