#include "tarrymq/broker/alert_settings.h"

#include <nlohmann/json.hpp>

#include "tarrymq/runtime/duration.h"

namespace tarry {

std::string AlertSettings::json_text() const {
  nlohmann::json value = nlohmann::json::object();
  if (max_wait_ms) value["max_wait"] = duration_text(*max_wait_ms);
  if (muted) value["muted"] = true;
  if (muted_until_ms) value["muted_until"] = *muted_until_ms;
  return value.dump();
}

Result<AlertSettings, std::string> AlertSettings::from_json_text(std::string_view text) {
  const nlohmann::json all = nlohmann::json::parse(text, nullptr, false);
  if (!all.is_object()) return std::string("'value' must be an object");
  AlertSettings settings;
  for (const auto& [key, value] : all.items()) {
    if (value.is_null()) continue;
    if (key == "max_wait") {
      const std::string typed = value.is_string() ? value.get<std::string>() : value.dump();
      settings.max_wait_ms = parse_duration_ms(typed, {.bare_unit_ms = 1});
      if (!settings.max_wait_ms) return "'max_wait' must be " + duration_form();
    } else if (key == "muted" && value.is_boolean()) {
      settings.muted = value.get<bool>();
    } else if (key == "muted_until" && value.is_number_unsigned()) {
      settings.muted_until_ms = value.get<uint64_t>();
    } else {
      return "'" + key +
             "' is unknown or has the wrong type; expected a duration in max_wait, true or false "
             "in muted, or milliseconds since 1970 in muted_until";
    }
  }
  return settings;
}

}  // namespace tarry
