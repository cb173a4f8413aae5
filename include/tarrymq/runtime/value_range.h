#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "tarrymq/runtime/result.h"

namespace tarry {

using SettingValue = std::variant<int64_t, bool, std::string>;

/// The values that a retry or flow setting may have. The broker and tarrymqctl both read them here,
/// so that every place takes the same spellings.
struct ValueRange {
  /// The first three are stored as integers, and all after `boolean` as texts.
  enum class Type : uint8_t {
    integer,
    duration,
    percent,
    boolean,
    delays,
    rate,
    word,
    word_list,
    queue_name
  };

  Type type;
  int64_t min = 1, max = INT64_MAX;  // of a number, or of the length of a list of words
  const char* advice = nullptr;  // for a number that is refused
  /// A word that ends in ":NAME" or ":PATH" stands for its beginning with any name or path.
  std::span<const std::string_view> words = {};

  constexpr bool is_number() const { return type < Type::boolean; }
  /// Returns the value in its stored form, so "30s" gives 30000. The error
  /// says what the text was and what is allowed.
  Result<SettingValue, std::string> read(std::string_view text) const;
  /// Returns a text such as "expected an integer >= 1, such as 2".
  std::string expected() const;
  /// Returns the parts between the commas if each is one of `words`. Otherwise the text is the only
  /// part, because a name may have commas.
  std::vector<std::string_view> words_in(std::string_view text) const;
};

/// Reads "a.0.b" or "$.a[0].b". Returns no steps if the text is not such a path.
std::vector<std::string> parse_json_path(std::string_view text);

/// Reads a list such as "500,10s,1m" as milliseconds. The error is as for ValueRange::read().
Result<std::vector<uint64_t>, std::string> parse_delays(std::string_view text);
std::string delays_text(const std::vector<uint64_t>& delays_ms);

}  // namespace tarry
