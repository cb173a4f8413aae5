#include "queue/retries/due_time.h"

#include <string>

#include "fuzz/fuzz_support.h"
#include "tarrymq/runtime/duration.h"

/// Any value of a header is read as no time, or as one that is no halt and can be written again.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace tarry;
  const auto check = [](const FieldView& field) {
    const uint64_t ms = time_of_day_in(field).value_or(0);
    FUZZ_CHECK(ms <= kDueTimeMsMax);
    const std::string text = instant_text(static_cast<int64_t>(ms));
    FUZZ_CHECK(time_of_day_in({{}, 'S', as_bytes(text)}) == ms - ms % 1000);
  };
  const ByteSpan in = fuzz::input(data, size);
  check({{}, 'S', in});
  if (size < 8) return 0;
  check({{}, 'T', in.first(8)});
  check({{}, 'l', in.first(8)});
  check({{}, 'd', in.first(8)});
  check({{}, 'f', in.first(4)});
  check({{}, 'D', in.first(5)});
  return 0;
}
