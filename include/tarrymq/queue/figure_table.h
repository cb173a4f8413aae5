#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <string_view>

// The table of all figures of a queue. The storage in queue_figures.h, the sums over queues, the
// HTTP API, the Prometheus metrics and tarrymqctl are all derived from it.
//
// To add a figure, add an enumerator and its row here. Then count it in the queue with
// QueueCounters::add, or set it with QueueFigures::set if it is not a counter.
//
// tarrymqctl links no module of the broker, so this header uses the standard library only.
namespace tarry {

enum class Figure : uint8_t {
  messages,
  ready,
  unacked,
  delayed,
  persistent,
  dead_lettering,
  message_bytes,
  ready_bytes,
  unacked_bytes,
  delayed_bytes,
  persistent_bytes,
  next_due_ms,
  last_due_ms,
  owed_since_ms,
  active_at_ns,
  consumers,
  consumer_capacity,
  consumer_utilisation,
  consumer_left_ms,
  expires_onward,
  memory_bytes,
  disk_bytes,
  segments,
  published,
  confirmed,
  delivered,
  delivered_no_ack,
  got,
  got_no_ack,
  got_empty,
  delivered_or_got,
  acked,
  acked_manually,
  redelivered,
  rejected,
  retries_scheduled,
  retries_redelivered,
  retries_postponed,
  retry_lag,
  dead_lettered,
  dropped,
  copies_dropped,
  duplicates_dropped,
  trash_messages,
  trash_bytes,
  trash_lost,
  trash_lost_ms,
  groups,
  halted,
  planned,
  groups_halted,
  groups_breaker_open,
  breaker_open,
  paused,
  unsorted,
  suspects,
  free_returns,
  stream_messages,
  stream_bytes,
  stream_segments,
  first_offset,
  next_offset,
  first_stored_ms,
  reader_lag,
  overtaken,
  overtaken_ms,
};

/// How a figure changes, and so how the figures of several queues are combined.
enum class FigureKind : uint8_t {
  gauge,     // A present amount. Totals add it up over the queues that exist.
  counter,   // Only grows. Totals include deleted queues.
  earliest,  // A time, or 0 for none. Totals take the earliest.
  latest,    // A time, or 0 for none. Totals take the latest.
  largest,   // A present amount. Totals take the largest.
  place,     // An offset in a stream. Totals have 0.
};

enum class FigureUnit : uint8_t {
  count,
  bytes,
  ratio,        // From 0 to 1.
  duration_ms,  // Metrics show it in seconds.
  time_ms,      // Broker time. The API shows it as the time of day, and 0 as null.
  time_ns,      // Broker time.
};

/// What a queue stores for a figure.
enum class FigureShape : uint8_t {
  single,        // One number.
  by_reason,     // One counter for each DeathReason.
  histogram,     // One counter for each bucket of kHistogramBoundsMs, and the sum of all values.
  computed,      // Nothing. Readers compute it with FigureRow::formula.
  consumer_use,  // Nothing. Readers compute it from the queue's ConsumerUse and the time.
};

/// The upper bounds of a histogram's buckets. One more bucket takes all greater values.
inline constexpr std::array<uint64_t, 12> kHistogramBoundsMs{1,   5,   10,   25,   50,     100,
                                                             250, 500, 1000, 5000, 30'000, 300'000};

/// Returns the value of a figure that is not computed itself.
using FigureReader = std::function<uint64_t(Figure)>;

/// A figure does not show in a place for which its row has no name.
struct FigureRow {
  Figure figure;
  FigureKind kind = FigureKind::gauge;
  FigureUnit unit = FigureUnit::count;
  FigureShape shape = FigureShape::single;
  const char* help = "";
  uint64_t (*formula)(const FigureReader&) = nullptr;
  /// Only streams show the figure, and its metrics have `stream_` in place of `queue_`. If it is in
  /// the overview, it is also in a vhost's object.
  bool needs_stream = false;

  // -- The HTTP API
  /// The name in a queue's object, which is also the column of `tarrymqctl list_queues`.
  std::string_view field{};
  /// `field` has its rate and history in `<field>_details`. Both also show in a vhost's object.
  bool details = false;
  /// `field` shows in the overview's `queue_totals`, with its details if it has them.
  bool in_overview = false;
  /// The name in `message_stats` of a queue, a vhost and the overview. It always has details.
  std::string_view message_stat{};
  /// The name in a queue's `retry_stats`.
  std::string_view retry_stat{};
  /// The companion amq.retry-<name> shows this figure of its owner as its own.
  bool in_companion = false;

  // -- Prometheus
  /// The name after `tarrymq_queue_`, or after `tarrymq_detailed_queue_`.
  std::string_view metric{};
  /// Only queues with flow settings or a pause have a sample of `metric`.
  bool needs_flow = false;
  /// The name after `rabbitmq_queue_`, or after `rabbitmq_detailed_queue_`.
  std::string_view rabbitmq_metric{};
  /// The same for RabbitMQ's family queue_delivery_metrics. The total over all queues also has this
  /// name after `rabbitmq_channel_`.
  std::string_view delivery_metric{};
  /// The whole name on every endpoint. Only queues with retries or dead letters have a sample.
  std::string_view retry_metric{};
  /// The total over all queues is the counter `rabbitmq_global_messages_<name>_total`.
  std::string_view global_metric{};

  // -- tarrymqctl
  /// `list_queues` prints `field` if no columns are given.
  bool default_column = false;
};

/// A queue does not count the bytes of persistent messages apart, so they are taken to be the same
/// share of all bytes as those messages are of all messages.
inline uint64_t estimate_persistent_bytes(const FigureReader& of) {
  const uint64_t bytes = of(Figure::ready_bytes) + of(Figure::unacked_bytes);
  const uint64_t all = of(Figure::ready) + of(Figure::unacked) + of(Figure::delayed);
  const uint64_t persistent = of(Figure::persistent);
  if (persistent >= all) return bytes;
  return static_cast<uint64_t>(static_cast<double>(bytes) * static_cast<double>(persistent) /
                               static_cast<double>(all));
}

template <Figure... Terms>
uint64_t sum_of_figures(const FigureReader& of) {
  return (of(Terms) + ...);
}

/// The rows are in the order of the enum.
inline constexpr auto kFigureTable = std::to_array<FigureRow>({
    // -- Messages in the queue
    {.figure = Figure::messages,
     .shape = FigureShape::computed,
     .help = "Messages that are ready or unacknowledged",
     .formula = sum_of_figures<Figure::ready, Figure::unacked>,
     .field = "messages",
     .details = true,
     .in_overview = true,
     .metric = "messages",
     .rabbitmq_metric = "messages"},
    {.figure = Figure::ready,
     .help = "Messages that are ready for delivery",
     .field = "messages_ready",
     .details = true,
     .in_overview = true,
     .metric = "messages_ready",
     .rabbitmq_metric = "messages_ready",
     .default_column = true},
    {.figure = Figure::unacked,
     .help = "Messages that were delivered and are not yet acknowledged",
     .field = "messages_unacknowledged",
     .details = true,
     .in_overview = true,
     .metric = "messages_unacked",
     .rabbitmq_metric = "messages_unacked",
     .default_column = true},
    {.figure = Figure::delayed,
     .help = "Messages that are waiting for a retry",
     .field = "messages_delayed",
     .details = true,
     .in_overview = true,
     .metric = "messages_delayed",
     .default_column = true},
    {.figure = Figure::persistent,
     .help = "Persistent messages (an estimate if there are also transient ones)",
     .field = "messages_persistent",
     .metric = "messages_persistent",
     .rabbitmq_metric = "messages_persistent"},
    {.figure = Figure::dead_lettering,  // retry-spec 41
     .help = "Dead letters that are in transit or held until a queue accepts them",
     .field = "messages_dead_lettering",
     .metric = "messages_dead_lettering"},

    // -- Their sizes
    {.figure = Figure::message_bytes,
     .unit = FigureUnit::bytes,
     .shape = FigureShape::computed,
     .help = "Body bytes of ready and unacknowledged messages",
     .formula = sum_of_figures<Figure::ready_bytes, Figure::unacked_bytes>,
     .field = "message_bytes",
     .in_overview = true,
     .metric = "messages_bytes",
     .rabbitmq_metric = "messages_bytes"},
    {.figure = Figure::ready_bytes,
     .unit = FigureUnit::bytes,
     .help = "Body bytes of ready messages",
     .field = "message_bytes_ready",
     .metric = "messages_ready_bytes",
     .rabbitmq_metric = "messages_ready_bytes"},
    {.figure = Figure::unacked_bytes,
     .unit = FigureUnit::bytes,
     .help = "Body bytes of unacknowledged messages",
     .field = "message_bytes_unacknowledged",
     .metric = "messages_unacked_bytes",
     .rabbitmq_metric = "messages_unacked_bytes"},
    {.figure = Figure::delayed_bytes,
     .unit = FigureUnit::bytes,
     .help = "Body bytes of messages that are waiting for a retry",
     .field = "message_bytes_delayed"},
    {.figure = Figure::persistent_bytes,
     .unit = FigureUnit::bytes,
     .shape = FigureShape::computed,
     .help = "Estimated body bytes of persistent messages",
     .formula = estimate_persistent_bytes,
     .field = "message_bytes_persistent",
     .rabbitmq_metric = "messages_persistent_bytes"},

    // -- Times
    {.figure = Figure::next_due_ms,
     .kind = FigureKind::earliest,
     .unit = FigureUnit::time_ms,
     .help = "When the next retry is due",
     .field = "next_due_at",
     .in_companion = true},
    {.figure = Figure::last_due_ms,
     .kind = FigureKind::latest,
     .unit = FigureUnit::time_ms,
     .help = "When the last retry is due",
     .field = "last_due_at",
     .in_companion = true},
    // The health check for late retries reads this one. It is later than next_due_ms if the retry
    // had to wait for consumers to make room, and 0 while it does.
    {.figure = Figure::owed_since_ms,
     .kind = FigureKind::earliest,
     .unit = FigureUnit::time_ms,
     .help = "From when the queue could have returned its next retry",
     .in_companion = true},
    // The API shows this one as idle_since, once it is a second old.
    {.figure = Figure::active_at_ns,
     .kind = FigureKind::latest,
     .unit = FigureUnit::time_ns,
     .help = "When the queue was last active",
     .in_companion = true},

    // -- Consumers
    {.figure = Figure::consumers,
     .help = "Consumers subscribed to the queue",
     .field = "consumers",
     .metric = "consumers",
     .rabbitmq_metric = "consumers",
     .default_column = true},
    {.figure = Figure::consumer_capacity,
     .unit = FigureUnit::ratio,
     .shape = FigureShape::consumer_use,
     .help = "Share of the last seconds in which a consumer could take a message",
     .field = "consumer_capacity",
     .rabbitmq_metric = "consumer_capacity"},
    {.figure = Figure::consumer_utilisation,
     .unit = FigureUnit::ratio,
     .shape = FigureShape::consumer_use,
     .help = "The older name of consumer_capacity",
     .field = "consumer_utilisation",
     .rabbitmq_metric = "consumer_utilisation"},
    {.figure = Figure::consumer_left_ms,
     .kind = FigureKind::latest,
     .unit = FigureUnit::time_ms,
     .help = "When the last consumer left, while the queue has none",
     .field = "consumer_left_at"},
    // GET /api/attention reads this one, because a wait queue needs no consumer.
    {.figure = Figure::expires_onward,
     .help = "1 if the queue has a message TTL and a dead-letter exchange"},

    // -- Resources
    {.figure = Figure::memory_bytes,
     .unit = FigureUnit::bytes,
     .help = "Bytes of memory that the queue uses",
     .field = "memory",
     .metric = "memory_bytes",
     .rabbitmq_metric = "process_memory_bytes"},
    {.figure = Figure::disk_bytes,
     .unit = FigureUnit::bytes,
     .help = "Bytes of disk space that the queue uses",
     .field = "disk_bytes",
     .metric = "disk_bytes"},
    {.figure = Figure::segments, .help = "Segments in the queue's logs", .field = "segments"},

    // -- Traffic
    {.figure = Figure::published,
     .kind = FigureKind::counter,
     .help = "Messages that were routed to a queue and accepted by it",
     .message_stat = "publish",
     .metric = "published_total",
     .rabbitmq_metric = "messages_published_total",
     .global_metric = "routed"},
    {.figure = Figure::confirmed,
     .kind = FigureKind::counter,
     .help = "Messages confirmed to publishers",
     .message_stat = "confirm",
     .metric = "confirmed_total"},
    {.figure = Figure::delivered,
     .kind = FigureKind::counter,
     .help = "Messages delivered to consumers with manual acknowledgement",
     .message_stat = "deliver",
     .delivery_metric = "messages_delivered_ack_total",
     .global_metric = "delivered_consume_manual_ack"},
    {.figure = Figure::delivered_no_ack,
     .kind = FigureKind::counter,
     .help = "Messages delivered to consumers with automatic acknowledgement",
     .message_stat = "deliver_no_ack",
     .delivery_metric = "messages_delivered_total",
     .global_metric = "delivered_consume_auto_ack"},
    {.figure = Figure::got,
     .kind = FigureKind::counter,
     .help = "Messages fetched by basic.get with manual acknowledgement",
     .message_stat = "get",
     .delivery_metric = "get_ack_total",
     .global_metric = "delivered_get_manual_ack"},
    {.figure = Figure::got_no_ack,
     .kind = FigureKind::counter,
     .help = "Messages fetched by basic.get with automatic acknowledgement",
     .message_stat = "get_no_ack",
     .delivery_metric = "get_total",
     .global_metric = "delivered_get_auto_ack"},
    {.figure = Figure::got_empty,
     .kind = FigureKind::counter,
     .help = "Calls of basic.get that found no message",
     .delivery_metric = "get_empty_total",
     .global_metric = "get_empty"},
    {.figure = Figure::delivered_or_got,
     .kind = FigureKind::counter,
     .shape = FigureShape::computed,
     .help = "Messages delivered to consumers or fetched by basic.get",
     .formula = sum_of_figures<Figure::delivered, Figure::delivered_no_ack, Figure::got,
                               Figure::got_no_ack>,
     .message_stat = "deliver_get",
     .metric = "delivered_total",
     .global_metric = "delivered"},
    {.figure = Figure::acked,
     .kind = FigureKind::counter,
     .help = "Messages acknowledged by consumers or automatically",
     .message_stat = "ack",
     .metric = "acknowledged_total"},
    {.figure = Figure::acked_manually,
     .kind = FigureKind::counter,
     .help = "Messages acknowledged by consumers",
     .delivery_metric = "messages_acked_total",
     .global_metric = "acknowledged"},
    {.figure = Figure::redelivered,
     .kind = FigureKind::counter,
     .help = "Deliveries that had the redelivered flag set",
     .message_stat = "redeliver",
     .metric = "redelivered_total",
     .delivery_metric = "messages_redelivered_total",
     .global_metric = "redelivered"},
    {.figure = Figure::rejected,
     .kind = FigureKind::counter,
     .help = "Messages rejected by consumers",
     .message_stat = "reject",
     .metric = "rejected_total"},

    // -- Retries and dead letters (retry-spec section 8)
    {.figure = Figure::retries_scheduled,
     .kind = FigureKind::counter,
     .help = "Retries scheduled for rejected messages",
     .message_stat = "retry_scheduled",
     .retry_stat = "scheduled",
     .in_companion = true,
     .retry_metric = "tarrymq_retries_scheduled_total"},
    {.figure = Figure::retries_redelivered,
     .kind = FigureKind::counter,
     .help = "Retries that came due and returned to their queue",
     .message_stat = "retry_redelivered",
     .retry_stat = "redelivered",
     .in_companion = true,
     .retry_metric = "tarrymq_retries_redelivered_total"},
    {.figure = Figure::retries_postponed,
     .kind = FigureKind::counter,
     .help = "Retries that were postponed because their queue was full",
     .retry_stat = "postponed",
     .in_companion = true,
     .retry_metric = "tarrymq_retries_postponed_total"},
    // Time in which consumers left no room for the retry is not counted (retry-spec 40).
    {.figure = Figure::retry_lag,
     .kind = FigureKind::counter,
     .unit = FigureUnit::duration_ms,
     .shape = FigureShape::histogram,
     .help = "Time from when a retry was due until it returned to its queue",
     .retry_stat = "lag",
     .retry_metric = "tarrymq_retry_lag_seconds"},
    {.figure = Figure::dead_lettered,
     .kind = FigureKind::counter,
     .shape = FigureShape::by_reason,
     .help = "Messages that were dead-lettered, by reason",
     .message_stat = "dead_lettered",
     .retry_stat = "dead_lettered",
     .retry_metric = "tarrymq_dead_lettered_total",
     .global_metric = "dead_lettered"},
    // There was no dead-letter exchange or no route, all targets refused, or it was a cycle.
    {.figure = Figure::dropped,
     .kind = FigureKind::counter,
     .shape = FigureShape::by_reason,
     .help = "Dead letters that were dropped because no queue accepted them, by reason",
     .message_stat = "dropped",
     .retry_stat = "dropped",
     .retry_metric = "tarrymq_dropped_total"},
    {.figure = Figure::copies_dropped,
     .kind = FigureKind::counter,
     .help = "Delayed messages without a route, and moves that only some of their targets took",
     .retry_stat = "copies_dropped",
     .retry_metric = "tarrymq_copies_dropped_total"},
    {.figure = Figure::duplicates_dropped,
     .kind = FigureKind::counter,
     .help = "Messages that a queue with x-message-deduplication dropped as duplicates",
     .retry_stat = "duplicates_dropped",
     .retry_metric = "tarrymq_duplicates_dropped_total"},
    {.figure = Figure::trash_messages,
     .help = "Dropped messages that can be brought back from the queue's trash",
     .field = "trash_messages",
     .retry_metric = "tarrymq_trash_messages"},
    {.figure = Figure::trash_bytes,
     .unit = FigureUnit::bytes,
     .help = "Space that the queue's trash takes",
     .field = "trash_bytes",
     .retry_metric = "tarrymq_trash_bytes"},
    {.figure = Figure::trash_lost,
     .kind = FigureKind::counter,
     .help = "Dropped messages that the trash did not take, or has removed to keep its bounds",
     .retry_stat = "trash_lost",
     .retry_metric = "tarrymq_trash_lost_total"},
    {.figure = Figure::trash_lost_ms,
     .kind = FigureKind::latest,
     .unit = FigureUnit::time_ms,
     .help = "When the trash last lost a message"},

    // -- Groups, breakers, suspects and pauses
    {.figure = Figure::groups,
     .help = "Groups that have messages",
     .field = "groups",
     .metric = "groups",
     .needs_flow = true},
    {.figure = Figure::halted,
     .help = "Waiting messages that are never retried by themselves",
     .field = "messages_halted"},
    {.figure = Figure::planned,
     .help = "Waiting messages that have not failed, but wait for their due time",
     .field = "messages_planned",
     .in_overview = true},
    {.figure = Figure::groups_halted,
     .help = "Groups that a halted message has stopped",
     .field = "groups_halted",
     .metric = "groups_halted",
     .needs_flow = true},
    {.figure = Figure::groups_breaker_open,
     .help = "Groups whose breaker is open",
     .field = "groups_breaker_open",
     .metric = "groups_breaker_open",
     .needs_flow = true},
    {.figure = Figure::breaker_open,
     .help = "1 while the queue's breaker is open",
     .field = "breaker_open",
     .metric = "breaker_open",
     .needs_flow = true},
    {.figure = Figure::paused,
     .help = "1 while the queue is paused",
     .metric = "paused",
     .needs_flow = true},
    {.figure = Figure::unsorted,
     .help = "Messages that have yet to be sorted into their groups",
     .metric = "messages_unsorted",
     .needs_flow = true},
    {.figure = Figure::suspects,
     .help = "Messages that were lost with a consumer and go out alone",
     .metric = "messages_suspect",
     .needs_flow = true},
    {.figure = Figure::free_returns,
     .kind = FigureKind::counter,
     .help = "Returns that did not count against the delivery limit",
     .metric = "free_returns_total",
     .needs_flow = true},

    // -- Streams. A stream also shows the first two as its ready messages and their bytes.
    {.figure = Figure::stream_messages,
     .help = "Messages that streams keep",
     .needs_stream = true,
     .field = "stream_messages",
     .in_overview = true,
     .metric = "messages"},
    {.figure = Figure::stream_bytes,
     .unit = FigureUnit::bytes,
     .help = "Bytes that count against the size limits of streams",
     .needs_stream = true,
     .field = "stream_bytes",
     .in_overview = true,
     .metric = "bytes"},
    {.figure = Figure::stream_segments,
     .help = "Segments of streams",
     .needs_stream = true,
     .rabbitmq_metric = "segments"},
    {.figure = Figure::first_offset,
     .kind = FigureKind::place,
     .help = "The offset of the oldest message of a stream",
     .needs_stream = true,
     .field = "first_offset",
     .metric = "first_offset"},
    {.figure = Figure::next_offset,
     .kind = FigureKind::place,
     .help = "The offset that a stream gives to its next message",
     .needs_stream = true,
     .field = "next_offset",
     .metric = "next_offset"},
    {.figure = Figure::first_stored_ms,
     .kind = FigureKind::earliest,
     .unit = FigureUnit::time_ms,
     .help = "When the oldest message of a stream was stored",
     .needs_stream = true,
     .field = "first_timestamp"},
    {.figure = Figure::reader_lag,
     .kind = FigureKind::largest,
     .help = "Messages by which the slowest consumer, named reader or fed queue is behind",
     .needs_stream = true,
     .field = "reader_lag",
     .metric = "lag"},
    {.figure = Figure::overtaken,
     .kind = FigureKind::counter,
     .help = "Messages that retention dropped before a reader had them, once for each reader",
     .needs_stream = true,
     .field = "messages_overtaken",
     .metric = "overtaken_total"},
    {.figure = Figure::overtaken_ms,
     .kind = FigureKind::latest,
     .unit = FigureUnit::time_ms,
     .help = "When retention last overtook a reader",
     .needs_stream = true,
     .field = "overtaken_at"},
});

constexpr const FigureRow& row_of(Figure figure) {
  return kFigureTable.at(static_cast<size_t>(figure));
}

static_assert(
    [] {
      for (size_t i = 0; i < kFigureTable.size(); ++i) {
        if (static_cast<size_t>(kFigureTable[i].figure) != i) return false;
      }
      return true;
    }(),
    "kFigureTable must have one row for each Figure, in the order of the enum");

}  // namespace tarry
