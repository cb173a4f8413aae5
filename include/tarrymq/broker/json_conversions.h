#pragma once

#include <cstdint>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>
#include <vector>

namespace tarry {

// Templates and scripts often write a JSON value with another type than its field has. These
// functions convert such a value if it can mean only one thing, and return nothing otherwise.

/// Takes a string, or an integer as its digits.
std::optional<std::string> text_from_json(const nlohmann::json& value);
/// Takes a boolean, or "true" or "false" in any case.
std::optional<bool> flag_from_json(const nlohmann::json& value);
/// Takes an integer, a number such as 5.0 or 1e3 that is exactly one, or a string of digits.
std::optional<int64_t> integer_from_json(const nlohmann::json& value);
/// Takes a list of texts, or one text with commas between the words.
std::optional<std::vector<std::string>> words_from_json(const nlohmann::json& value);

}  // namespace tarry
