#include "broker/patterns/pattern_literals.h"

#include <absl/strings/ascii.h>
#include <re2/filtered_re2.h>
#include <re2/re2.h>

#include <algorithm>
#include <charconv>
#include <utility>

namespace tarry {
namespace {

/// Each atom costs a test whether it is required, so a long list of names is taken as a whole.
constexpr size_t kAtomsTestedMax = 32;

/// Returns false only if each | is surely inside a group.
bool may_have_top_level_choice(std::string_view expression) {
  if (expression.find('|') == std::string_view::npos) return false;
  // After any of these, a parenthesis may be an ordinary character.
  for (const std::string_view quoting : {"[", "#", "\\Q", "\\c", "(*", "(?C"}) {
    if (expression.find(quoting) != std::string_view::npos) return true;
  }
  int depth = 0;
  for (size_t at = 0; at < expression.size(); ++at) {
    const char c = expression[at];
    if (c == '\\') ++at;
    if (c == '(') ++depth;
    if (c == ')') --depth;
    if (c == '|' && depth <= 0) return true;
  }
  return false;
}

/// Returns false only if `rest` surely does not make the character before it optional. A comment
/// or an empty quotation may stand between a character and its quantifier.
bool may_begin_with_quantifier(std::string_view rest) {
  for (const std::string_view plain : {".", "$", "[", "\\d", "\\w", "\\b", "(?:", "(?!", "(?="}) {
    if (rest.starts_with(plain)) return false;
  }
  if (rest.starts_with('(')) return rest.starts_with("(?") || rest.starts_with("(*");
  return !rest.empty();
}

/// RE2 lowers the case of its atoms by the rules of Unicode, but names are lowered as ASCII. This
/// returns the longest part for which both agree. Letters beyond ASCII fold to i, k and s.
std::string dependable_part(std::string_view atom, bool utf8) {
  std::string_view longest;
  size_t begin = 0;
  for (size_t at = 0; at <= atom.size(); ++at) {
    const char c = at < atom.size() ? atom[at] : '\x80';
    if (absl::ascii_isascii(c) && !(utf8 && (c == 'i' || c == 'k' || c == 's'))) continue;
    if (at - begin > longest.size()) longest = atom.substr(begin, at - begin);
    begin = at + 1;
  }
  return in_lower_case(longest);
}

constexpr std::string_view kEmptyGroup = "(?:)";

/// Returns the length of the character, escape or class at the start of `rest`.
size_t token_bytes(std::string_view rest) {
  if (rest.front() == '\\') return std::min<size_t>(2, rest.size());
  if (rest.front() != '[') return 1;
  size_t at = rest.starts_with("[^") ? 2 : 1;
  // A bracket that comes first belongs to the class.
  for (const size_t first = at; at < rest.size() && (at == first || rest[at] != ']');)
    at += rest[at] == '\\' ? 2 : 1;
  return std::min(at + 1, rest.size());
}

/// The bounds of the {n}, {n,} or {n,m} at the start of `rest`, or 1 and 1.
std::pair<uint64_t, uint64_t> repetition_at(std::string_view rest) {
  const char* const end = rest.data() + rest.size();
  uint16_t least = 0;
  const auto first = std::from_chars(rest.data() + 1, end, least);
  if (first.ec != std::errc{} || first.ptr == end) return {1, 1};
  uint16_t most = least;
  if (*first.ptr == ',') (void)std::from_chars(first.ptr + 1, end, most);  // It may be missing.
  return {least, std::max({least, most, uint16_t{1}})};
}

}  // namespace

Expansion expansion_of(std::string_view expression) {
  constexpr uint64_t kUnicodeClassBytes = 1'000, kEnough = uint64_t{1} << 32;
  // Without knowing where a group or class begins, a repetition counts for all that precedes it.
  const bool unusual = expression.find("\\Q") != std::string_view::npos ||
                       expression.find("[:") != std::string_view::npos;
  Expansion sum, before_last;  // `before_last` is the sum before what a repetition would repeat.
  std::vector<Expansion> before_groups;
  std::string_view previous;
  for (std::string_view rest = expression; !rest.empty() && sum.bytes < kEnough;) {
    const std::string_view token = rest.substr(0, unusual ? 1 : token_bytes(rest));
    if (token == "{") {
      const auto [least, most] = repetition_at(rest);
      sum.bytes += (sum.bytes - before_last.bytes) * (most - 1);
      sum.optional_parts +=
          (sum.optional_parts - before_last.optional_parts) * (most - 1) + most - least;
    } else if (token == ")" && !before_groups.empty()) {
      // A repetition behind flags such as (?i) applies to what precedes them.
      const bool may_be_flags = previous.find_first_of("imsU?") != std::string_view::npos;
      before_last = may_be_flags ? Expansion{} : before_groups.back();
      before_groups.pop_back();
    } else if (!unusual) {
      if (token == "(") before_groups.push_back(sum);
      before_last = sum;
    }
    if (token == "?" && (unusual || previous != "(")) ++sum.optional_parts;
    sum.bytes += token.size();
    for (size_t at = 0; at < token.size(); ++at) {
      const std::string_view two = rest.substr(at, 2);
      if (two == "\\p" || two == "\\P") sum.bytes += kUnicodeClassBytes;
    }
    previous = token;
    rest.remove_prefix(token.size());
  }
  return sum;
}

std::string without_lookarounds(std::string_view expression) {
  for (const std::string_view unusual :
       {"#", "\\Q", "\\c", "(*", "(?(", "(?C", "[:", "\\v", "{,", " "}) {
    if (expression.find(unusual) != std::string_view::npos) return {};
  }
  std::string relaxed;
  int depth_in_lookaround = 0;
  for (std::string_view rest = expression; !rest.empty();) {
    const std::string_view token = rest.substr(0, token_bytes(rest));
    // A number may be a backreference for PCRE2 and a character for RE2.
    if (token.size() == 2 && token[0] == '\\' && token[1] >= '0' && token[1] <= '9') return {};
    if (depth_in_lookaround > 0) {
      if (token == "(") ++depth_in_lookaround;
      if (token == ")") --depth_in_lookaround;
    } else if (rest.starts_with("(?=") || rest.starts_with("(?!") || rest.starts_with("(?<=") ||
               rest.starts_with("(?<!")) {
      depth_in_lookaround = 1;
      relaxed += kEmptyGroup;
    } else {
      relaxed += token;
    }
    rest.remove_prefix(token.size());
  }
  return relaxed;
}

std::string literal_prefix(std::string_view expression) {
  if (!expression.starts_with('^') || may_have_top_level_choice(expression)) return {};
  constexpr std::string_view kSpecial = R"(\^$.|?*+()[]{})";
  std::string prefix;
  std::string_view rest = expression.substr(1);
  while (rest.starts_with(kEmptyGroup)) rest.remove_prefix(kEmptyGroup.size());
  while (!rest.empty()) {
    if (rest.size() > 1 && rest[0] == '\\' && (absl::ascii_ispunct(rest[1]) || rest[1] == ' '))
      rest.remove_prefix(1);
    else if (kSpecial.find(rest[0]) != std::string_view::npos)
      break;
    prefix.push_back(rest[0]);
    rest.remove_prefix(1);
  }
  if (!may_begin_with_quantifier(rest)) return prefix;
  // The last character may consist of several bytes.
  while (!prefix.empty() && (static_cast<unsigned char>(prefix.back()) & 0xC0U) == 0x80)
    prefix.pop_back();
  if (!prefix.empty()) prefix.pop_back();
  return prefix;
}

/// RE2 knows which combinations of atoms allow a match. If the expression cannot match without a
/// set of atoms even though all others are present, that set is a clue.
std::vector<Pattern::Clue> required_literals(const re2::RE2& expression) {
  re2::FilteredRE2 filter(1);
  int id = 0;
  if (filter.Add(expression.pattern(), expression.options(), &id) != RE2::NoError) return {};
  std::vector<std::string> atoms;
  filter.Compile(&atoms);
  const bool utf8 = expression.options().encoding() == RE2::Options::EncodingUTF8;
  std::vector<Pattern::Clue> clues;
  const auto add_if_required = [&](const auto& is_chosen) {
    std::vector<int> others, possible;
    Pattern::Clue clue;
    for (size_t i = 0; i < atoms.size(); ++i) {
      if (is_chosen(i))
        clue.push_back(dependable_part(atoms[i], utf8));
      else
        others.push_back(static_cast<int>(i));
    }
    filter.AllPotentials(others, &possible);
    if (!possible.empty()) return false;
    if (!clue.empty() && std::ranges::none_of(clue, &std::string::empty))
      clues.push_back(std::move(clue));
    return true;
  };
  std::vector<bool> required_alone(atoms.size());
  for (size_t i = 0; i < atoms.size() && atoms.size() <= kAtomsTestedMax; ++i)
    required_alone[i] = add_if_required([i](size_t atom) { return atom == i; });
  add_if_required([&](size_t atom) { return !required_alone[atom]; });
  return clues;
}

}  // namespace tarry
