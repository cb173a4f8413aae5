#include <string>

#include "fuzz/fuzz_support.h"
#include "queue/failures/attempt_history.h"
#include "tarrymq/retry/cause.h"
#include "tarrymq/runtime/utf8.h"

using namespace tarry;

/// The input is taken as an error text, as a stored history, and as lines KEY=VALUE of a filter.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view text(reinterpret_cast<const char*>(data), std::min<size_t>(size, 4096));
  const std::string cause = cause_of_line(error_line(text));
  FUZZ_CHECK(cause.size() <= 160 && cause.find('\n') == std::string::npos);
  FUZZ_CHECK(!is_utf8(text) || is_utf8(cause));
  const std::string named = error_line(text);
  for (const size_t bytes_max : {size % 20, text.size() / 2, named.size() + 50}) {
    const std::string shortened = shortened_error(text, bytes_max);
    FUZZ_CHECK(shortened.size() <= bytes_max && (!is_utf8(text) || is_utf8(shortened)));
    FUZZ_CHECK(bytes_max < named.size() + 50 || error_line(shortened) == named);
  }

  FUZZ_CHECK(attempts_of({}, text).size() <= 10);
  FUZZ_CHECK(last_attempt_time(encode_attempt(1, 7, AttemptKind::nack, text, text)) == 7);

  FilterTerms terms;
  for (std::string_view rest = text; !rest.empty();) {
    const std::string_view line = rest.substr(0, rest.find('\n'));
    const size_t equals = std::min(line.find('='), line.size());
    terms.emplace_back(line.substr(0, equals), line.substr(std::min(equals + 1, line.size())));
    rest.remove_prefix(std::min(rest.size(), line.size() + 1));
  }
  if (const auto filter = MessageFilter::parse(terms)) {
    // A redrive stores its filter in this form, and no condition may get lost on the way.
    const auto stored = MessageFilter::parse(filter->terms());
    FUZZ_CHECK(stored && stored->terms() == filter->terms() &&
               filter->terms().empty() == terms.empty());
  }
  return 0;
}
