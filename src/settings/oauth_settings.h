#pragma once

#include "tarrymq/settings/settings.h"

namespace tarry {

/// Returns the rows for logins through a provider. The module oauth checks their values.
std::vector<SettingRow> oauth_setting_rows();

/// Adds a role to the text of oauth_aliases. Spaces separate the scopes.
void add_oauth_alias(std::string& aliases, std::string_view role, std::string_view scopes);

}  // namespace tarry
