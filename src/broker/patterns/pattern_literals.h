#pragma once

// Finds the literal texts that a regular expression requires of a name, and estimates its size.

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/broker/pattern.h"

namespace re2 {
class RE2;
}

namespace tarry {

/// Returns a text with which every match of this case-sensitive expression begins the name. It is
/// empty if there is none, and also if the expression is too unusual to be sure.
std::string literal_prefix(std::string_view expression);

/// Puts an empty group in the place of each lookahead and lookbehind, so that the result matches at
/// least the same names. Returns the empty text if the expression is too unusual to be sure, or if
/// RE2 might read it differently from PCRE2.
std::string without_lookarounds(std::string_view expression);

/// What an expression comes to when its counted repetitions are written out, as RE2 does before it
/// looks at any limit. The estimate errs on the high side.
struct Expansion {
  uint64_t bytes = 0;
  uint64_t optional_parts = 0;  // RE2's time to compile grows with their square.
};
Expansion expansion_of(std::string_view expression);

/// Returns the clues that RE2's own analysis finds.
std::vector<Pattern::Clue> required_literals(const re2::RE2& expression);

}  // namespace tarry
