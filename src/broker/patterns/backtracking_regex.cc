#include "broker/patterns/backtracking_regex.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#include <algorithm>
#include <array>
#include <ctime>

#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

constexpr size_t kEscapedHyphensMax = 256;  // each one costs another compilation
// PCRE2 counts steps separately for each position at which it starts a match, so the steps of a
// whole match are divided among those positions.
constexpr size_t kStepsOfMatch = 1'000'000;
constexpr size_t kStepsOfStartMin = 1'000;
constexpr size_t kStepsOfStartMax = 250'000;
constexpr uint32_t kMatchHeapKib = 4'096;
// One step may run through the whole expression, so the steps alone do not bound the time.
constexpr std::chrono::milliseconds kMatchTime{250};
constexpr uint64_t kItemsBetweenClockReads = 256;

template <class T>
using Pcre2Ptr = std::unique_ptr<T, void (*)(T*)>;

PCRE2_SPTR code_units(std::string_view text) {
  return reinterpret_cast<PCRE2_SPTR>(text.empty() ? "" : text.data());
}

std::string pcre2_message(int error) {
  std::array<PCRE2_UCHAR, 256> buffer{};
  pcre2_get_error_message(error, buffer.data(), buffer.size());
  return reinterpret_cast<const char*>(buffer.data());
}

struct MatchClock {
  uint64_t items = 0;
  std::chrono::nanoseconds began{};
};

/// PCRE2 calls this before each item of the expression.
int check_match_time(pcre2_callout_block*, void* data) {
  MatchClock& clock = *static_cast<MatchClock*>(data);
  if (++clock.items % kItemsBetweenClockReads != 0) return 0;
  const std::chrono::nanoseconds now = cpu_time_of_thread();
  if (clock.items == kItemsBetweenClockReads) clock.began = now;
  return now - clock.began > kMatchTime ? PCRE2_ERROR_CALLOUT : 0;
}

/// To ignore case, PCRE2 looks at every character of a range, of which there may be a million.
bool has_too_many_wide_ranges(std::string_view text) {
  constexpr size_t kPlanesOfUnicode = 17, kPlanesMax = 1'024;
  size_t planes = 0;
  for (size_t at = 0; at + 1 < text.size(); ++at) {
    if (text[at] != '-') continue;
    const auto next = static_cast<unsigned char>(text[at + 1]);
    if (next >= 0xF0 || next == '\\' || next <= ' ') {
      planes += kPlanesOfUnicode;
    } else if (next >= 0xE0) {
      ++planes;
    }
  }
  return planes > kPlanesMax;
}

}  // namespace

std::chrono::nanoseconds cpu_time_of_thread() {
  timespec time{};
  ::clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec);
}

bool mentions_unicode(const std::string& text) {
  const bool ascii = std::ranges::all_of(text, [](unsigned char c) { return c < 0x80; });
  if (!ascii) return is_utf8(text);
  return text.find("\\p") != std::string::npos || text.find("\\P") != std::string::npos;
}

Result<BacktrackingRegex, std::string> BacktrackingRegex::compile(std::string text,
                                                                  Options options) {
  if (options.timed && (options.utf8 || text.starts_with("(*")) && has_too_many_wide_ranges(text))
    return pcre2_message(PCRE2_ERROR_PATTERN_TOO_LARGE);
  const Pcre2Ptr<pcre2_compile_context> context(pcre2_compile_context_create(nullptr),
                                                pcre2_compile_context_free);
  if (!context) return pcre2_message(PCRE2_ERROR_NOMEMORY);
  // RabbitMQ's PCRE reads an unknown escape such as \y as the letter.
  pcre2_set_compile_extra_options(context.get(), PCRE2_EXTRA_BAD_ESCAPE_IS_LITERAL);
  // As in RE2, `$` does not match before a final line end.
  const uint32_t flags = PCRE2_DOLLAR_ENDONLY | (options.ignore_case ? PCRE2_CASELESS : 0) |
                         (options.utf8 ? PCRE2_UTF | PCRE2_MATCH_INVALID_UTF : 0) |
                         (options.timed ? PCRE2_AUTO_CALLOUT : 0);
  for (size_t inserted = 0;; ++inserted) {
    int error = 0;
    PCRE2_SIZE offset = 0;
    pcre2_code* code =
        pcre2_compile(code_units(text), text.size(), flags, &error, &offset, context.get());
    if (code != nullptr) return BacktrackingRegex(code);
    // RabbitMQ's PCRE also reads the hyphen in [\w-.] as a hyphen, whereas PCRE2 needs an escape.
    // The offset is that of the hyphen, or the one behind it.
    const size_t at = text.rfind('-', offset);
    const bool hyphen = error == PCRE2_ERROR_CLASS_INVALID_RANGE && offset - at <= 1;
    if (!hyphen || inserted == kEscapedHyphensMax)
      return pcre2_message(error) + " at offset " + std::to_string(offset - inserted);
    text.insert(at, 1, '\\');
  }
}

BacktrackingRegex::BacktrackingRegex(pcre2_code* code) : code_(code, pcre2_code_free) {
  constexpr uint32_t kStartOfLine = 2;
  uint32_t flags = 0, first = 0;
  pcre2_pattern_info(code, PCRE2_INFO_ALLOPTIONS, &flags);
  pcre2_pattern_info(code, PCRE2_INFO_FIRSTCODETYPE, &first);
  anchored_ = (flags & PCRE2_ANCHORED) != 0;
  starts_at_lines_ = first == kStartOfLine;
}

uint32_t BacktrackingRegex::steps_for_each_start(std::string_view name) const {
  size_t starts = 1;
  if (!anchored_)
    starts += starts_at_lines_ ? static_cast<size_t>(std::ranges::count(name, '\n')) : name.size();
  return static_cast<uint32_t>(
      std::clamp(kStepsOfMatch / starts, kStepsOfStartMin, kStepsOfStartMax));
}

BacktrackingRegex::Match BacktrackingRegex::match(std::string_view name) const {
  // Each thread reuses these two, so a match usually allocates nothing.
  thread_local Pcre2Ptr<pcre2_match_data> data(nullptr, pcre2_match_data_free);
  thread_local Pcre2Ptr<pcre2_match_context> context(nullptr, pcre2_match_context_free);
  if (!data) data.reset(pcre2_match_data_create(1, nullptr));
  if (!context) context.reset(pcre2_match_context_create(nullptr));
  if (!data || !context) return Match::out_of_steps;
  pcre2_set_heap_limit(context.get(), kMatchHeapKib);
  pcre2_set_match_limit(context.get(), steps_for_each_start(name));
  MatchClock clock;
  pcre2_set_callout(context.get(), check_match_time, &clock);
  const int result =
      pcre2_match(code_.get(), code_units(name), name.size(), 0, 0, data.get(), context.get());
  if (result >= 0) return Match::yes;
  // An expression that starts with (*UTF) fails on a name that is not UTF-8.
  const bool bad_utf8 = result <= PCRE2_ERROR_UTF8_ERR1 && result >= PCRE2_ERROR_UTF8_ERR21;
  return result == PCRE2_ERROR_NOMATCH || bad_utf8 ? Match::no : Match::out_of_steps;
}

}  // namespace tarry
