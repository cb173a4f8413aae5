#include "session/consume/own_word.h"

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr std::string_view kRetryHeaders = "x-retry-";
constexpr size_t kErrorBytesMax = 4096;

struct WordHeaders {
  OwnWord word;
  uint32_t extension_ms = 0;  // If it is set, the publish settles nothing.
};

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
    if (!value.text()) return "expected a string";
    word.error = shortened_error(*value.text(), kErrorBytesMax);
  } else if (name == "x-retry-permanent" || name == "x-retry-free") {
    const auto flag = value.boolean();
    if (!flag) return "expected a boolean";
    (name == "x-retry-free" ? word.free : word.permanent) = *flag;
  } else if (name == "x-retry-extend") {
    const uint64_t extension_ms = delay_in(value).ms;
    if (extension_ms < 1 || extension_ms > UINT32_MAX)
      return "expected " + std::string(kDelayForm) + ", from 1ms to 49 days";
    headers.extension_ms = static_cast<uint32_t>(extension_ms);
  } else if (name.starts_with(kRetryHeaders)) {
    // A silent no-op would cost its user a night.
    return "expected x-retry-delay, x-retry-error, x-retry-permanent, x-retry-free, "
           "x-retry-extend or x-retry-cancel";
  }
  return {};
}

/// Empty, or why this header does not go with the others.
std::string find_conflict(const std::string& name, const WordHeaders& headers) {
  const OwnWord& word = headers.word;
  if (headers.extension_ms != 0 && name.starts_with(kRetryHeaders) && name != "x-retry-extend")
    return "expected no other x-retry- header beside x-retry-extend, which settles nothing";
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

/// Makes the confirm of a publish that goes to no queue.
ConfirmRange answer_to(uint64_t publish_number, bool refused) {
  ConfirmRange range{};
  range.first = range.last = publish_number;
  range.refused = refused;
  return range;
}

}  // namespace

/// Everything is checked before anything is settled. It needs no right: who holds a delivery may
/// settle it.
void Channel::settle_by_word(ByteSpan route, const PropertiesView& view) {
  const std::string_view key = split_route(route).routing_key;
  const uint64_t tag = whole_number<uint64_t>(key).value_or(0);
  if (tag == 0) {
    return connection_.fail(
        this, PeerError::precondition_failed(
                  "invalid routing key '" + std::string(key) + "' in a publish to exchange '" +
                  std::string(kRetryExchange) +
                  "': expected a delivery tag of this channel (a positive decimal number), or a "
                  "queue with the header x-retry-cancel"));
  }
  WordHeaders headers;
  if (const auto error = read_word(view, headers)) return connection_.fail(this, *error);
  OwnWord& word = headers.word;
  // A link's delay is a receiver's Retry-After, which must not spend the queue's attempts faster.
  word.only_lengthens = connection_.login().of_link;
  const UnackedRun* run = unacked_.find_run(tag);
  if (!run) {
    if (connection_.blocked().departed()) return;
    if (tag <= last_timed_out_tag_)
      return confirms_ ? on_confirm(answer_to(expect_confirm(1), true)) : void();
    return connection_.fail(
        this, PeerError::precondition_failed("unknown delivery tag " + std::string(key)));
  }
  const QueueIdentity& queue = run->queue->handle->identity;
  if (word.delay_ms &&
      !run->queue->handle->figures().retry_enabled.load(std::memory_order_relaxed)) {
    return connection_.fail(
        this,
        PeerError::precondition_failed(
            "invalid header 'x-retry-delay': queue '" + queue.name + "' in vhost '" + queue.vhost +
            (queue.type == QueueType::stream
                 ? "' is a stream; a queue with x-stream-source can retry its messages"
                 : "' does not have retries enabled (declare it with "
                   "x-delayed-retry-min, or set a retry rule or an override)")));
  }
  connection_.touch(*this);
  if (headers.extension_ms != 0) return extend_deadline(*run, tag, headers.extension_ms);
  (void)unacked_.take_one(tag, [&](const UnackedRun& one, int entries) {
    if (entries > 0) ++one.queue->uses;
    if (tx_) {
      if (entries >= 0) ++one.queue->uses;
      hold_settlement({one, Outcome::nack_requeue, std::make_shared<OwnWord>(std::move(word))});
      return;
    }
    if (confirms_) {
      word.publish_number = expect_confirm(1);
      word.channel = number;
      word.channel_serial = serial;
      word.from = connection_.requester();
    }
    send_word(one, std::move(word));
    if (entries < 0) connection_.queues().release(*one.queue);
  });
}

void Channel::extend_deadline(const UnackedRun& run, uint64_t tag, uint32_t extension_ms) {
  const bool too_late = deadlines_ && !deadlines_->extend(run, tag, extension_ms);
  if (confirms_) on_confirm(answer_to(expect_confirm(1), too_late));
}

void Channel::send_word(const UnackedRun& run, OwnWord word) {
  free_room(run);
  rejected_ += run.count();
  if (deadlines_ && !deadlines_->end(run)) {
    if (word.publish_number != 0) on_confirm(answer_to(word.publish_number, true));
    return;
  }
  connection_.queues().flush();  // what was settled before it
  word.delivery = run.settle;
  run.queue->handle->settle_by_word(std::move(word));
}

}  // namespace tarry
