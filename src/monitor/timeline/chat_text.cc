#include "monitor/timeline/chat_text.h"

#include <algorithm>

#include "tarrymq/runtime/printable.h"

namespace tarry::monitor {
namespace {

struct LookAlike {
  std::string_view sign, shown;
  bool always = false;  // Otherwise it does no harm at the end of a word.
};
/// Each chat has its own idea of an address, so this goes by the signs that all of them need: the
/// dot of a host and the colon of a scheme. # and ~ name channels, and &period; spells a dot.
constexpr LookAlike kLookAlikes[] = {
    {"<", "\u2039", true}, {">", "\u203a", true}, {"@", "\uff20", true}, {".", "\u2024"},
    {"\u3002", "\u2024"},  {"\uff0e", "\u2024"},  {"\uff61", "\u2024"},  {":", "\u2236"},
    {"#", "\uff03"},       {"~", "\u223c"},       {"&", "\uff06"},       {"](", "] (", true}};

/// Returns the length of the beginning of a word that no chat takes for an address: a time such as
/// 12:30, or a number such as 58.9 up to its dot. A second dot is still replaced.
size_t harmless_start(std::string_view word) {
  const auto is_digit = [](char c) { return c >= '0' && c <= '9'; };
  if (word.size() >= 5 && word[2] == ':' && std::ranges::count_if(word.substr(0, 5), is_digit) == 4)
    return 5;
  const size_t dot = word.find_first_not_of("0123456789");
  const bool is_number =
      dot > 0 && dot < word.size() - 1 && word[dot] == '.' && is_digit(word[dot + 1]);
  return is_number ? dot + 1 : 1;
}

}  // namespace

std::string without_markup(std::string_view text) {
  const std::string line = printable(text);
  std::string plain;
  for (std::string_view rest = line; !rest.empty();) {
    const auto* const found = std::ranges::find_if(kLookAlikes, [rest](const LookAlike& one) {
      const size_t end = one.sign.size();
      return rest.starts_with(one.sign) && (one.always || (end < rest.size() && rest[end] != ' '));
    });
    const bool is_replaced = found != std::end(kLookAlikes);
    const bool begins_word = plain.empty() || plain.ends_with(' ');
    const size_t taken = is_replaced ? found->sign.size() : begins_word ? harmless_start(rest) : 1;
    plain += is_replaced ? found->shown : rest.substr(0, taken);
    rest.remove_prefix(taken);
  }
  return plain;
}

}  // namespace tarry::monitor
