#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/settings/settings.h"

namespace tarry {

struct ConvertedConfig {
  std::string toml;                  // It has the remarks as comments.
  std::vector<std::string> remarks;  // Each names a key that has no equal here, but not its value.
};

/// Turns the text of a rabbitmq.conf or a lavinmq.ini into a settings file. The error says why the
/// text is neither.
Result<ConvertedConfig, SettingError> convert_config(std::string_view text);

/// Returns our name for a key of RabbitMQ or LavinMQ, or "" if it has none.
std::string_view own_name_of_foreign_key(std::string_view key);

}  // namespace tarry
