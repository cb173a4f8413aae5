#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <string_view>

// The figures of a queue, and what a row of figure_table.h says about one.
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
  head_timestamp_s,
  ready_since_ms,
  unacked_since_ms,
  buffered_since_ms,
  deliverable,
  demand,
  feed_backlog,
  feed_stalled_ms,
  work_time_ms,
  worked,
  worked_ms,
  busy_since_ms,
  longest_work_ms,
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
  failed,
  first_failed,
  repeated,
  retries_scheduled,
  retries_redelivered,
  retries_postponed,
  snoozed,
  overdue,
  replaced,
  cancelled,
  retry_lag,
  dead_lettered,
  dropped,
  copies_dropped,
  duplicates_dropped,
  trash_messages,
  trash_bytes,
  trash_lost,
  trash_lost_ms,
  trash_discarded,
  trash_pending,
  kept_by_deletion,
  deleted_ms,
  groups,
  halted,
  planned,
  missing_key_ms,
  unreadable_key_ms,
  groups_halted,
  groups_planned,
  groups_breaker_open,
  tenants_down,
  workers_resting,
  workers_failing,
  breaker_open,
  paused,
  held_back,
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
  missed,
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
  duration_ms,  // Metrics show it in seconds. The API shows 0 as null.
  age_ms,       // Broker time, which is shown as the duration since then. 0 is none.
  time_ms,      // Broker time. The API shows it as the time of day, and 0 as null.
  time_ns,      // Broker time.
  epoch_s,      // Seconds since 1970. The API shows 0 as null.
};

/// Returns the age of a figure with the unit age_ms, or 0 if it has none.
constexpr uint64_t figure_age_ms(uint64_t since_ms, uint64_t now_ms) {
  return since_ms == 0 || since_ms > now_ms ? 0 : now_ms - since_ms;
}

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

}  // namespace tarry
