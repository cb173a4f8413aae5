#include "session/consume/own_word.h"

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/runtime/utf8.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr std::string_view kRetryHeaders = "x-retry-";
constexpr size_t kErrorBytesMax = 4096;

std::string in_words(const FieldValue& value) {
  return "the value '" + value.to_text() + "' of type '" + std::string(value.type_name()) + "'";
}

/// Empty, or what is wrong with this header.
std::string read_header(const std::string& name, const FieldValue& value, OwnWord& word) {
  if (name == "x-retry-delay") {
    const int64_t delay_ms = value.integer().value_or(-1);
    if (delay_ms < 0) return "expected an integer >= 0 (milliseconds)";
    word.delay_ms = static_cast<uint64_t>(delay_ms);
  } else if (name == "x-retry-error") {
    if (!value.text()) return "expected a string";
    word.error = utf8_prefix(*value.text(), kErrorBytesMax);
  } else if (name == "x-retry-permanent") {
    const auto permanent = value.boolean();
    if (!permanent) return "expected a boolean";
    word.permanent = *permanent;
  } else if (name.starts_with(kRetryHeaders)) {
    // A silent no-op would cost its user a night.
    return "expected one of the headers x-retry-delay, x-retry-error and x-retry-permanent";
  }
  return {};
}

}  // namespace

bool Channel::read_word(const PropertiesView& view, OwnWord& word) {
  if (view.headers.empty()) return true;
  auto table = FieldTable::decode(view.headers);
  if (!table) {
    connection_.fail(nullptr, PeerError::connection(reply::frame_error, table.error()));
    return false;
  }
  for (const auto& [name, value] : table->entries) {
    const std::string complaint = read_header(name, value, word);
    if (complaint.empty()) continue;
    connection_.fail(this, PeerError::precondition_failed("invalid header '" + name +
                                                          "' in a publish to exchange '" +
                                                          std::string(kRetryExchange) + "': got " +
                                                          in_words(value) + ", " + complaint));
    return false;
  }
  return true;
}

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
                  "': expected a delivery tag of this channel (a positive decimal number)"));
  }
  OwnWord word;
  if (!read_word(view, word)) return;
  // A link's delay is a receiver's Retry-After, which must not spend the queue's attempts faster.
  word.only_lengthens = connection_.login().of_link;
  const UnackedRun* run = unacked_.find_run(tag);
  if (!run) {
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

void Channel::send_word(const UnackedRun& run, OwnWord word) {
  if (run.settle.consumer.value != 0) limited_out_ -= std::min<uint64_t>(limited_out_, run.count());
  rejected_ += run.count();
  connection_.queues().flush();  // what was settled before it
  word.delivery = run.settle;
  run.queue->handle->settle_by_word(std::move(word));
}

}  // namespace tarry
