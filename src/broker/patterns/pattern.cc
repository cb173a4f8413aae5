#include "tarrymq/broker/pattern.h"

#include <re2/re2.h>

#include <algorithm>
#include <atomic>
#include <bit>
#include <optional>

#include "broker/patterns/backtracking_regex.h"
#include "broker/patterns/pattern_literals.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

// A scan may use the first of these times once, and the second for each name.
constexpr std::chrono::milliseconds kScanTime{250};
constexpr std::chrono::microseconds kScanTimeOfName{20};
constexpr int64_t kNamesBetweenClockReads = 16;

// These refer to the Expansion. RE2 compiles what is within the first in about 0.1 s at most.
constexpr Expansion kLinearMax{.bytes = 65'536, .optional_parts = 4'096};
constexpr uint64_t kUsualBytesMax = 128;
// The time to find the clues grows with the square of the texts that the expression stands for.
constexpr uint64_t kBytesWithCluesMax = 1'024;

/// Returns null if RE2 does not support the expression, whose expansion has `bytes`.
std::unique_ptr<const RE2> compile_linear(const std::string& text, uint64_t bytes, bool utf8,
                                          bool ignore_case) {
  constexpr uint64_t kMemoryBytesMin = 256 << 10, kMemoryPerByte = 256;
  RE2::Options options(RE2::Quiet);
  // Matches fill a cache up to this size, which stays for as long as the pattern does.
  options.set_max_mem(
      std::min(options.max_mem(), static_cast<int64_t>(kMemoryBytesMin + kMemoryPerByte * bytes)));
  options.set_encoding(utf8 ? RE2::Options::EncodingUTF8 : RE2::Options::EncodingLatin1);
  options.set_case_sensitive(!ignore_case);
  auto compiled = std::make_unique<const RE2>(text, options);
  if (!compiled->ok()) compiled.reset();
  return compiled;
}

std::string quote_expression(const std::string& text) {
  constexpr size_t kShownBytesMax = 500;
  const std::string shown(utf8_prefix(text, kShownBytesMax));
  return "'" + shown + (shown.size() < text.size() ? "...'" : "'");
}

}  // namespace

/// Exactly one of `linear` and `backtracking` is set.
struct Pattern::Compiled {
  std::unique_ptr<const RE2> linear;
  std::optional<BacktrackingRegex> backtracking;
  std::string quoted, prefix;
  std::string relaxed;  // of a backtracking expression: the same without lookarounds
  uint64_t expanded_bytes = 0;
  bool utf8 = false, ignore_case = false;
  mutable std::atomic<uint64_t> times_out_of_steps{0};
};

Result<Pattern, std::string> Pattern::compile(const std::string& text, Source source,
                                              Case letters) {
  Pattern pattern;
  pattern.everything_ = text.empty() || text == ".*" || text == "^.*$" || text == "^.*";
  if (pattern.everything_) return pattern;
  if (text.size() > kBytesMax && source == Source::request) {
    return "the regular expression " + quote_expression(text) + " is too large: at most " +
           std::to_string(kBytesMax) + " bytes are allowed";
  }
  const bool utf8 = mentions_unicode(text), ignore_case = letters == Case::ignored;
  auto compiled = std::make_shared<Compiled>();
  const auto try_linear = [&](uint64_t bytes) {
    compiled->linear = compile_linear(text, bytes, utf8, ignore_case);
    // An escape such as \x{100} does not fit into a byte.
    if (!compiled->linear && !utf8)
      compiled->linear = compile_linear(text, bytes, true, ignore_case);
    return compiled->linear != nullptr;
  };
  std::string error;
  const auto try_backtracking = [&](bool timed) {
    auto regex = BacktrackingRegex::compile(text, {utf8, ignore_case, timed});
    if (regex)
      compiled->backtracking = std::move(*regex);
    else
      error = regex.error();
    return regex.has_value();
  };
  const Expansion expansion = expansion_of(text);
  compiled->expanded_bytes = expansion.bytes;
  const bool suits_linear =
      expansion.bytes <= kLinearMax.bytes && expansion.optional_parts <= kLinearMax.optional_parts;
  const bool done =
      (suits_linear && try_linear(expansion.bytes)) || try_backtracking(true) ||
      (source == Source::stored && (try_linear(kLinearMax.bytes) || try_backtracking(false)));
  if (!done) return "invalid regular expression " + quote_expression(text) + ": " + error;
  if (compiled->backtracking) {
    compiled->quoted = quote_expression(text);
    compiled->relaxed = without_lookarounds(text);
    compiled->utf8 = utf8;
    compiled->ignore_case = ignore_case;
  }
  if (!ignore_case)
    compiled->prefix = literal_prefix(compiled->relaxed.empty() ? text : compiled->relaxed);
  pattern.compiled_ = std::move(compiled);
  return pattern;
}

Result<Pattern, std::string> Pattern::compile_permission(const std::string& text, Source source) {
  if (text.empty()) return Pattern();
  return compile(text, source);
}

std::string Pattern::literal(const std::string& text) { return RE2::QuoteMeta(text); }

bool Pattern::matches(std::string_view name) const {
  if (!compiled_) return everything_;
  if (!compiled_->backtracking)
    return RE2::PartialMatch(re2::StringPiece(name.data(), name.size()), *compiled_->linear);
  const BacktrackingRegex::Match match = compiled_->backtracking->match(name);
  if (match != BacktrackingRegex::Match::out_of_steps)
    return match == BacktrackingRegex::Match::yes;
  count_limit_hit(Limit::pattern_steps);
  // A client can repeat this at will, so the lines get rarer.
  const uint64_t times = ++compiled_->times_out_of_steps;
  if (std::has_single_bit(times)) {
    log_for("broker")->warn(
        "the regular expression {} took too long on '{}' and counts as not matching it "
        "(occurrence {}); avoid nested repetitions such as (a+)+",
        compiled_->quoted, utf8_prefix(name, 255), times);
  }
  return false;
}

bool Pattern::backtracks() const { return compiled_ && compiled_->backtracking; }

bool Pattern::is_large() const { return compiled_ && compiled_->expanded_bytes > kUsualBytesMax; }

std::string_view Pattern::prefix() const {
  return compiled_ ? compiled_->prefix : std::string_view();
}

std::vector<Pattern::Clue> Pattern::clues() const {
  if (!compiled_) return {};
  std::vector<Clue> found;
  if (const uint64_t bytes = compiled_->expanded_bytes; bytes <= kBytesWithCluesMax) {
    if (compiled_->linear) {
      found = required_literals(*compiled_->linear);
    } else if (const auto relaxed = compile_linear(compiled_->relaxed, bytes, compiled_->utf8,
                                                   compiled_->ignore_case)) {
      found = required_literals(*relaxed);
    }
  }
  if (!prefix().empty()) found.push_back({in_lower_case(prefix())});
  return found;
}

bool PatternScan::matches(std::string_view name) {
  const bool may_be_slow = pattern_.backtracks() || pattern_.is_large();
  if (!gave_up_ && (names_++ % kNamesBetweenClockReads == 0 || may_be_slow)) {
    const std::chrono::nanoseconds now = cpu_time_of_thread();
    if (names_ == 1) began_ = now;
    gave_up_ = now - began_ > kScanTime + names_ * kScanTimeOfName;
    if (gave_up_) count_limit_hit(Limit::pattern_steps);
  }
  return !gave_up_ && pattern_.matches(name);
}

std::string PatternScan::too_slow(const std::string& text) {
  return "the regular expression " + quote_expression(text) +
         " takes too long on the existing names; avoid nested repetitions such as (a+)+";
}

}  // namespace tarry
