#pragma once

#include <chrono>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/text.h"

namespace tarry {

/// A regular expression in PCRE's syntax, which may match any part of a name.
/// docs/reference/patterns.md describes the details. Copies share the compiled expression, and any
/// thread may use them.
///
/// RE2 matches in linear time. PCRE2 matches the expressions that RE2 does not support, such as
/// lookaheads, or that it would expand too far. It may take only a limited number of steps.
class Pattern {
 public:
  enum class Case : uint8_t { sensitive, ignored };
  /// A stored expression may be beyond the limits for new ones.
  enum class Source : uint8_t { request, stored };
  static constexpr size_t kBytesMax = 32'768;

  /// Matches nothing.
  Pattern() = default;
  /// The empty text matches every name. The error is a sentence that quotes `text`.
  static Result<Pattern, std::string> compile(const std::string& text,
                                              Source source = Source::request,
                                              Case letters = Case::sensitive);
  /// The same for a permission, where the empty text matches nothing.
  static Result<Pattern, std::string> compile_permission(const std::string& text,
                                                         Source source = Source::request);
  /// Returns an expression that matches this text literally.
  static std::string literal(const std::string& text);

  /// Returns false if the match runs out of steps, and logs and counts that.
  bool matches(std::string_view name) const;
  /// Returns true if a match may take more than linear time.
  bool backtracks() const;
  /// Returns true if it may need much more memory, and time for a match, than a usual one.
  bool is_large() const;

  /// Returns a text with which every matching name begins. It may be empty.
  std::string_view prefix() const;
  /// Every matching name contains at least one text of a clue, once in_lower_case() has lowered it.
  using Clue = std::vector<std::string>;
  /// There may be none. This costs as much as compiling the pattern, and a large one has few.
  std::vector<Clue> clues() const;

 private:
  struct Compiled;
  std::shared_ptr<const Compiled> compiled_;
  bool everything_ = false;
};

/// Matches one pattern against many names, and gives up if that takes too much CPU time. All calls
/// must come from one thread, with no other long work between them.
class PatternScan {
 public:
  explicit PatternScan(Pattern pattern) : pattern_(std::move(pattern)) {}

  /// Returns false for every name once the scan has given up.
  bool matches(std::string_view name);
  bool gave_up() const { return gave_up_; }
  /// Returns the reason for refusing the expression `text` after a scan gave up.
  static std::string too_slow(const std::string& text);

 private:
  Pattern pattern_;
  std::chrono::nanoseconds began_{};
  int64_t names_ = 0;
  bool gave_up_ = false;
};

}  // namespace tarry
