#include "queue/retries/due_time.h"

#include <algorithm>
#include <string>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/time_of_day.h"

namespace tarry {
namespace {

uint64_t time_of_day_in_text(std::string_view text) {
  constexpr size_t kBytesMax = 64;
  // Without a colon, the parser would also read durations.
  if (text.size() > kBytesMax || text.find(':') == text.npos) return 0;
  auto ms = parse_instant_ms(text, 0);
  // Celery sends a naive datetime without an offset, and its workers take that for UTC.
  if (!ms) ms = parse_instant_ms(std::string(text) + "Z", 0);
  if (!ms) return 0;
  // The parser cuts off what is finer than a millisecond, which would be early.
  const std::string_view fraction = text.substr(std::min(text.find('.'), text.size()));
  return *ms + (fraction.substr(0, fraction.find_first_not_of(".0123456789")).size() > 4 ? 1 : 0);
}

}  // namespace

uint64_t time_of_day_in(const FieldView& field) {
  auto ms = static_cast<uint64_t>(std::max<int64_t>(field_integer(field).value_or(0), 0));
  if (field.type == 'T') ms = std::min(load_be<uint64_t>(field.value.data()), kDueTimeMsMax) * 1000;
  if (field.type == 'S' || field.type == 'x') ms = time_of_day_in_text(as_text(field.value));
  return std::min(ms, kDueTimeMsMax);
}

uint64_t due_time_of(const QueueContext& queue, ByteSpan header, bool* mistaken) {
  constexpr uint64_t kIn1973Ms = 100'000'000'000;
  const FlowSettings* jobs = queue.settings().jobs.get();
  if (!jobs || !jobs->job_due_by) return 0;
  const auto view = PropertiesView::parse(header);
  const auto field = view ? find_field(view->headers, jobs->job_due_by->header) : std::nullopt;
  const uint64_t ms = field ? time_of_day_in(*field) : 0;
  if (mistaken && field)
    *mistaken = ms < kIn1973Ms && !field->value.empty() && field_integer(*field) != 0;
  return ms == 0 ? 0 : TimeOfDayMeter().read(queue.shard.clock()).to_broker_ms(ms);
}

}  // namespace tarry
