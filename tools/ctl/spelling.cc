#include "ctl/spelling.h"

#include <absl/strings/str_replace.h>

#include <algorithm>
#include <cstdint>
#include <tuple>
#include <utility>

#include "tarrymq/runtime/edit_distance.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

/// Removes the differences that do not count: case, and '-' in place of '_'.
std::string folded(const std::string& name) {
  return absl::StrReplaceAll(tarry::in_lower_case(name), {{"-", "_"}});
}

/// Returns whether `word` is a part of `name`, or starts like it and only leaves letters out.
bool abbreviates(const std::string& word, const std::string& name, size_t edits) {
  constexpr size_t kShortestPart = 3;
  if (word.size() < kShortestPart || word.size() + edits != name.size()) return false;
  return name.find(word) != std::string::npos || name.starts_with(word.substr(0, kShortestPart));
}

}  // namespace

std::string nearest_name(const std::string& typed, const std::vector<std::string>& known) {
  // An abbreviation ranks like a word with this many typing errors, however much it leaves out.
  constexpr size_t kAbbreviationRank = 3;
  const std::string word = folded(typed);
  std::string nearest;
  std::tuple best{SIZE_MAX, true, SIZE_MAX};
  for (const std::string& name : known) {
    const std::string candidate = folded(name);
    const size_t edits = tarry::edit_distance(word, candidate);
    const bool is_short = abbreviates(word, candidate, edits);
    if (!is_short && edits > std::max(word.size(), candidate.size()) / 3) continue;
    const std::tuple rank{is_short ? std::min(edits, kAbbreviationRank) : edits,
                          is_short && !candidate.starts_with(word), edits};
    if (rank < best) {
      nearest = name;
      best = rank;
    }
  }
  return nearest;
}

}  // namespace ctl
