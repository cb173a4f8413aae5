#include "queue/failures/attempt_history.h"

#include <algorithm>
#include <array>
#include <span>

#include "tarrymq/amqp/method_writer.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/retry/cause.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

constexpr size_t kAttemptsKept = 10;
constexpr size_t kConsumerBytesMax = 100, kLineBytesMax = 200;
constexpr size_t kLateAttemptsMax = 4096;  // messages of one lane

// An attempt is its time (8 bytes), number (4), kind (1) and the sizes of its two texts (1 each),
// and then those texts.
constexpr size_t kNumberAt = 8, kKindAt = 12, kConsumerSizeAt = 13, kErrorSizeAt = 14;
constexpr size_t kAttemptFixedBytes = 15, kTableBytesMax = 80;
constexpr std::array<std::string_view, 7> kAttemptKindNames{
    "reject", "nack", "retry", "permanent", "channel_closed", "timeout", "recover"};

size_t octet_at(std::string_view bytes, size_t at) { return static_cast<unsigned char>(bytes[at]); }

/// Removes the first attempt from `encoded` and returns it, or "" if there is no whole one.
std::string_view take_attempt(std::string_view& encoded) {
  if (encoded.size() < kAttemptFixedBytes) return {};
  const size_t size =
      kAttemptFixedBytes + octet_at(encoded, kConsumerSizeAt) + octet_at(encoded, kErrorSizeAt);
  if (size > encoded.size()) return {};
  return std::exchange(encoded, encoded.substr(size)).substr(0, size);
}

size_t count_attempts(std::string_view encoded) {
  size_t count = 0;
  while (!take_attempt(encoded).empty()) ++count;
  return count;
}

std::string_view last_attempt(std::string_view encoded) {
  std::string_view last;
  for (std::string_view one; !(one = take_attempt(encoded)).empty();) last = one;
  return last;
}

AttemptKind kind_of_attempt(std::string_view attempt) {
  return static_cast<AttemptKind>(octet_at(attempt, kKindAt));
}

std::string_view without_snooze(std::string_view encoded) {
  const std::string_view last = last_attempt(encoded);
  if (last.empty() || kind_of_attempt(last) != AttemptKind::snooze) return encoded;
  return encoded.substr(0, static_cast<size_t>(last.data() - encoded.data()));
}

std::string& append_attempts(std::string& encoded, std::string_view later) {
  return encoded.erase(without_snooze(encoded).size()).append(later);
}

std::string_view latest_attempts(std::string_view encoded) {
  if (encoded.size() <= kAttemptsKept * kAttemptFixedBytes) return encoded;
  for (size_t count = count_attempts(without_snooze(encoded)); count > kAttemptsKept; --count)
    take_attempt(encoded);
  return encoded;
}

void append_as_table(std::string& out, std::string_view attempt) {
  using std::string_view_literals::operator""sv;
  const size_t kind = octet_at(attempt, kKindAt);
  const size_t error_at = kAttemptFixedBytes + octet_at(attempt, kConsumerSizeAt);
  const size_t start = out.size();
  out.resize(start + kTableBytesMax + attempt.size());
  const auto element = std::as_writable_bytes(std::span(out)).subspan(start);
  MethodWriter table(element.data());
  table.octet('F');
  table.table({});
  // Each of these is the length of a name, the name and a type.
  table.raw(as_bytes("\7attemptl"sv));
  table.integer(uint64_t{load_le<uint32_t>(&as_bytes(attempt)[kNumberAt])});
  table.raw(as_bytes("\4timel"sv));
  table.integer(load_le<uint64_t>(as_bytes(attempt).data()));
  table.raw(as_bytes("\4kindS"sv));
  table.long_text(kind < kAttemptKindNames.size() ? kAttemptKindNames.at(kind) : "");
  table.raw(as_bytes("\10consumerS"sv));
  table.long_text(attempt.substr(kAttemptFixedBytes, error_at - kAttemptFixedBytes));
  if (error_at < attempt.size()) {
    table.raw(as_bytes("\5errorS"sv));
    table.long_text(attempt.substr(error_at));
  }
  const auto bytes = static_cast<size_t>(table.at() - element.data());
  store_be(&element[1], static_cast<uint32_t>(bytes - 1 - sizeof(uint32_t)));
  out.resize(start + bytes);
}

/// Handles the first message of the run, and those after it that have the same history. Returns
/// their number, or 0 if that history has to be read first.
uint32_t append_to_stored(Lane& lane, const Run& run, std::string_view attempts) {
  const auto segment = FailureLog(*lane.log).segment_of(run.first);
  if (!segment) return 1;
  const uint32_t ordinal = run.first.ordinal;
  static thread_local std::string all;
  all.clear();
  if (segment->has_attempts(ordinal) && segment->attempts(ordinal, all) == Fetch::pending) return 0;
  const uint32_t count = segment->count_alike(ordinal, all, run.count);
  segment->set_attempts(
      ordinal, all.empty() ? attempts : latest_attempts(append_attempts(all, attempts)), count);
  return count;
}

/// Returns true if the attempt need not be late after all.
bool add_late_attempt(Lane& lane, const Position& position, std::string_view attempt) {
  const auto segment = FailureLog(*lane.log).segment_of(position);
  if (!segment) return true;
  // If the disk is far behind, the earlier attempts are lost.
  if (!segment->has_attempts(position.ordinal) ||
      (lane.late_attempts.size() >= kLateAttemptsMax && !lane.late_attempts.contains(position))) {
    segment->set_attempts(position.ordinal, attempt);
    return true;
  }
  std::string& late = lane.late_attempts.get()[position];
  late = std::string(latest_attempts(append_attempts(late, attempt)));
  return false;
}

Attempt attempt_in_table(ByteSpan table) {
  Attempt attempt;
  TableReader fields(table);
  for (FieldView field; fields.next(field);) {
    const auto number =
        static_cast<uint64_t>(std::max<int64_t>(field_integer(field).value_or(0), 0));
    const std::string_view text = field.type == 'S' ? as_text(field.value) : std::string_view();
    if (field.name == "attempt") attempt.number = static_cast<uint32_t>(number);
    if (field.name == "time") attempt.time_of_day_ms = number;
    if (field.name == "kind") attempt.kind = utf8_prefix(text, kConsumerBytesMax);
    if (field.name == "consumer") attempt.consumer = utf8_prefix(text, kConsumerBytesMax);
    if (field.name == "error") attempt.error = utf8_prefix(text, kLineBytesMax);
  }
  return attempt;
}

}  // namespace

std::string encode_attempt(uint32_t number, uint64_t time_of_day_ms, AttemptKind kind,
                           std::string_view consumer, std::string_view error) {
  const std::string line = error.empty() ? "" : shortened_line(error_line(error), kLineBytesMax);
  consumer = utf8_prefix(consumer, kConsumerBytesMax);
  error = line;
  std::array<std::byte, kAttemptFixedBytes> fixed{};
  store_le(fixed.data(), time_of_day_ms);
  store_le(&fixed[kNumberAt], number);
  fixed[kKindAt] = static_cast<std::byte>(kind);
  fixed[kConsumerSizeAt] = static_cast<std::byte>(consumer.size());
  fixed[kErrorSizeAt] = static_cast<std::byte>(error.size());
  std::string encoded;
  encoded.reserve(fixed.size() + consumer.size() + error.size());
  encoded.append(as_text(fixed)).append(consumer).append(error);
  return encoded;
}

std::string history_of(std::span<const Attempt> attempts, bool is_snoozed, ByteSpan header) {
  const auto view = attempts.empty() ? PropertiesView() : PropertiesView::parse(header);
  const std::vector<Attempt> carried = attempts_of(view ? view->headers : ByteSpan(), {});
  std::string history;
  for (const Attempt& attempt : attempts.last(std::min(attempts.size(), kAttemptsKept))) {
    const auto* kind = std::ranges::find(kAttemptKindNames, attempt.kind);
    const bool is_carried = std::ranges::any_of(carried, [&](const Attempt& one) {
      return one.number == attempt.number && one.time_of_day_ms == attempt.time_of_day_ms;
    });
    if (is_carried || kind == kAttemptKindNames.end()) continue;
    history += encode_attempt(attempt.number, attempt.time_of_day_ms,
                              static_cast<AttemptKind>(kind - kAttemptKindNames.begin()),
                              attempt.consumer, attempt.error);
  }
  if (is_snoozed) history += encode_attempt(0, 0, AttemptKind::snooze, {}, {});
  return history;
}

bool add_attempt(Lane& lane, const Run& run, std::string_view attempt) {
  bool stored = true;
  for (uint32_t i = 0, count = 0; i < run.count; i += std::max(count, 1U)) {
    const Run rest{nth_of(run, i), run.count - i};
    // One read at a time is enough, because it brings the histories of the neighbours too.
    count = lane.late_attempts.empty() ? append_to_stored(lane, rest, attempt) : 0;
    if (count == 0) stored &= add_late_attempt(lane, rest.first, attempt);
  }
  return stored;
}

bool store_late_attempts(Lane& lane) {
  while (!lane.late_attempts.empty()) {
    auto& late = lane.late_attempts.get();
    if (append_to_stored(lane, {late.begin()->first, 1}, late.begin()->second) == 0) return false;
    late.erase(late.begin());
  }
  lane.late_attempts.clear();
  return true;
}

Fetch read_attempts(Lane& lane, const Position& position, std::string& encoded) {
  encoded.clear();
  const auto segment = FailureLog(*lane.log).segment_of(position);
  if (!segment || !segment->has_attempts(position.ordinal) || !lane.log->read_failure().empty())
    return Fetch::ok;
  const Fetch fetch = segment->attempts(position.ordinal, encoded);
  if (lane.late_attempts.contains(position))
    append_attempts(encoded, lane.late_attempts.get()[position]);
  return fetch;
}

uint64_t last_attempt_time(std::string_view encoded) {
  const std::string_view last = last_attempt(without_snooze(encoded));
  return last.empty() ? 0 : load_le<uint64_t>(as_bytes(last).data());
}

std::optional<AttemptKind> last_attempt_kind(ByteSpan headers, std::string_view encoded) {
  if (const auto last = last_attempt(encoded); !last.empty()) return kind_of_attempt(last);
  const auto field = find_field(headers, kAttemptsHeader);
  if (!field || field->type != 'A') return std::nullopt;
  ByteSpan last;
  ArrayReader tables(field->value);
  for (FieldView table; tables.next(table);) {
    if (table.type == 'F') last = table.value;
  }
  const auto* name = std::ranges::find(kAttemptKindNames, attempt_in_table(last).kind);
  if (name == kAttemptKindNames.end()) return std::nullopt;
  return static_cast<AttemptKind>(name - kAttemptKindNames.begin());
}

std::vector<Attempt> attempts_of(ByteSpan headers, std::string_view encoded) {
  const std::string field = attempts_field(headers, encoded);
  std::vector<Attempt> attempts;
  ArrayReader elements(as_bytes(field));
  for (FieldView element; elements.next(element);)
    attempts.push_back(attempt_in_table(element.value));
  return attempts;
}

std::string attempts_field(ByteSpan headers, std::string_view encoded) {
  encoded = without_snooze(latest_attempts(encoded));
  const size_t count = count_attempts(encoded);
  std::vector<ByteSpan> earlier;
  if (const auto field = find_field(headers, kAttemptsHeader); field && field->type == 'A') {
    ArrayReader tables(field->value);
    for (FieldView table; tables.next(table);) {
      if (table.type == 'F') earlier.push_back(table.value);
    }
  }
  std::string elements;
  elements.reserve(encoded.size() + count * kTableBytesMax);
  for (const ByteSpan table :
       std::span(earlier).last(std::min(earlier.size(), kAttemptsKept - count)))
    elements.append(1, 'F').append(as_text(table));
  for (std::string_view one; !(one = take_attempt(encoded)).empty();)
    append_as_table(elements, one);
  return elements;
}

}  // namespace tarry
