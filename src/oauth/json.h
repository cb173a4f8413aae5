#pragma once

#include <nlohmann/json.hpp>
#include <string>
#include <string_view>

#include "tarrymq/io/texts.h"

namespace tarry::oauth {

/// Other people's JSON may be nested deeply, so it is never copied or written, which would recurse.
using Json = nlohmann::json;

/// Returns null unless the text is a JSON object.
inline Json parse_object(const std::string& text) {
  Json value = Json::parse(text, nullptr, false);
  if (!value.is_object()) return nullptr;
  return value;
}

/// Returns null if there is no such member.
inline const Json& member(const Json& object, std::string_view name) {
  static const Json kMissing;
  const auto found = object.find(name);
  return found == object.end() ? kMissing : *found;
}

/// Both return "" for anything but a text.
inline std::string_view text_of(const Json& value) {
  return value.is_string() ? std::string_view(value.get_ref<const std::string&>()) : "";
}
inline std::string text_at(const Json& object, std::string_view name) {
  return std::string(text_of(member(object, name)));
}

/// Reports whether the value is this text, or a list with it.
inline bool has_text(const Json& value, std::string_view text) {
  return !value.is_object() && std::any_of(value.begin(), value.end(), [text](const Json& one) {
    return text_of(one) == text;
  });
}

inline std::string in_quotes(std::string_view text) { return "'" + peer_text(text) + "'"; }

}  // namespace tarry::oauth
