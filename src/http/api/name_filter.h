#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/broker/pattern.h"
#include "tarrymq/runtime/result.h"

namespace tarry::http {

/// The `name` parameter of a list: a part of a name or a regular expression, ignoring case. One
/// filter serves one pass over the names, on one thread.
class NameFilter {
 public:
  /// The error is the reason for a 400.
  static Result<NameFilter, std::string> parse(const std::string& text, bool is_regex);

  bool matches(std::string_view name);
  /// Returns the reason for a 400 if the expression took too long, so that the pass missed names.
  std::optional<std::string> failure() const;

 private:
  std::string text_;
  std::optional<PatternScan> scan_;
};

}  // namespace tarry::http
