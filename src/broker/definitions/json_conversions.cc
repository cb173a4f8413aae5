#include "tarrymq/broker/json_conversions.h"

#include <strings.h>

#include <charconv>
#include <cmath>
#include <nlohmann/json.hpp>

namespace tarry {

std::optional<std::string> text_from_json(const nlohmann::json& value) {
  if (value.is_string()) return value.get<std::string>();
  if (value.is_number_integer()) return value.dump();
  return std::nullopt;
}

std::optional<bool> flag_from_json(const nlohmann::json& value) {
  if (value.is_boolean()) return value.get<bool>();
  if (!value.is_string()) return std::nullopt;
  const auto& text = value.get_ref<const std::string&>();
  if (text.size() == 4 && strcasecmp(text.c_str(), "true") == 0) return true;
  if (text.size() == 5 && strcasecmp(text.c_str(), "false") == 0) return false;
  return std::nullopt;
}

std::optional<int64_t> integer_from_json(const nlohmann::json& value) {
  if (value.is_number_unsigned() && value.get<uint64_t>() > INT64_MAX) return std::nullopt;
  if (value.is_number_integer()) return value.get<int64_t>();
  if (value.is_number_float()) {
    constexpr double kExactBelow = 0x1p53;  // A larger number may have been rounded.
    const auto number = value.get<double>();
    if (std::abs(number) >= kExactBelow || std::trunc(number) != number) return std::nullopt;
    return static_cast<int64_t>(number);
  }
  if (!value.is_string()) return std::nullopt;
  const auto& text = value.get_ref<const std::string&>();
  int64_t number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc{} || end != text.data() + text.size()) return std::nullopt;
  return number;
}

std::optional<std::vector<std::string>> words_from_json(const nlohmann::json& value) {
  std::vector<std::string> words;
  if (value.is_array()) {
    for (const nlohmann::json& element : value) {
      auto word = text_from_json(element);
      if (!word) return std::nullopt;
      words.push_back(std::move(*word));
    }
    return words;
  }
  if (!value.is_string()) return std::nullopt;
  const std::string_view text = value.get_ref<const std::string&>();
  for (size_t begin = 0; begin < text.size();) {
    const size_t end = std::min(text.find(',', begin), text.size());
    const std::string_view word = text.substr(begin, end - begin);
    const size_t first = word.find_first_not_of(' ');
    if (first != std::string_view::npos)
      words.emplace_back(word.substr(first, word.find_last_not_of(' ') - first + 1));
    begin = end + 1;
  }
  return words;
}

}  // namespace tarry
