#include <string>

#include "fuzz/fuzz_support.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/stream.h"

using namespace tarry;

namespace {

/// A replay stores its points as texts.
void check_round_trip(const StreamPoint& point) {
  const auto again = StreamPoint::parse(point.text());
  FUZZ_CHECK(again && again->kind == point.kind && again->text() == point.text());
  FUZZ_CHECK(again->value == std::min<uint64_t>(point.value, INT64_MAX));
}

bool passes_value(const StreamFilter& filter, const std::string& value) {
  FieldTable headers;
  headers.set("x-stream-filter-value", FieldValue::text(value));
  PropertiesBuilder properties;
  properties.headers = headers;
  return filter.passes(as_bytes(properties.build(0)));
}

void check_filter(const StreamFilter& filter) {
  if (filter.values.empty()) return;
  std::string all, longer = "x";
  for (const std::string& value : filter.values) {
    all += value + ",";
    if (value.size() >= longer.size()) longer.assign(value.size() + 1, 'x');
  }
  FUZZ_CHECK(
      passes_value(filter, filter.match == StreamFilter::Match::all ? all : filter.values.back()));
  FUZZ_CHECK(!passes_value(filter, longer));
  FUZZ_CHECK(filter.passes(as_bytes(PropertiesBuilder{}.build(0))) == filter.unfiltered);
}

}  // namespace

/// The input is taken as the text of a point, as a content header, and as a consumer's arguments.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const ByteSpan bytes = fuzz::input(data, size);
  if (const auto point = StreamPoint::parse(as_text(bytes))) check_round_trip(*point);
  FUZZ_CHECK(parse_stream_age(as_text(bytes)).value_or(1000) >= 1000);

  using Match = StreamFilter::Match;
  const auto passes = [bytes](Match match) {
    return StreamFilter{{"a", "b"}, match}.passes(bytes);
  };
  FUZZ_CHECK(passes(Match::any) || !(passes(Match::whole) || passes(Match::all)));

  if (!validate_table(bytes)) return 0;
  const auto options = ReaderOptions::parse(bytes);
  if (!options) return 0;
  check_round_trip(options->from);
  check_filter(options->filter);
  return 0;
}
