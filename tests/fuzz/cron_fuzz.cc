#include <algorithm>

#include "fuzz/fuzz_support.h"
#include "tarrymq/broker/cron.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/whole_number.h"

/// The input is LINE|ZONE|MILLISECONDS. It gets a printable refusal, or turns that rise and that
/// are counted as they are listed.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace tarry;
  std::string_view rest(reinterpret_cast<const char*>(data), size);
  const auto take = [&] {
    const std::string_view part = rest.substr(0, rest.find('|'));
    rest.remove_prefix(std::min(part.size() + 1, rest.size()));
    return part;
  };
  const std::string_view line = take(), zone = take();
  const auto cron = Cron::parse(line, zone);
  if (!cron) {
    FUZZ_CHECK(!cron.error().empty() && cron.error() == printable(cron.error(), 300));
    return 0;
  }
  const uint64_t from_ms = whole_number<uint64_t>(rest).value_or(0);
  uint64_t ms = from_ms;
  for (uint64_t count = 1; count <= 3; ++count) {
    const auto next_ms = cron->next_after(ms);
    if (!next_ms) break;
    FUZZ_CHECK(*next_ms > ms && *next_ms % 1000 == 0);
    ms = *next_ms;
    const auto turns = cron->turns_in(from_ms, ms, 2);
    FUZZ_CHECK(turns.count == std::min<uint64_t>(count, 2) && turns.latest_ms == ms);
  }
  return 0;
}
