#include <algorithm>
#include <cerrno>
#include <fstream>
#include <iomanip>
#include <optional>
#include <sstream>
#include <system_error>

#include "settings/foreign_file.h"
#include "settings/oauth_settings.h"
#include "settings/toml_library.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/utf16.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/settings/settings.h"

namespace tarry {
namespace {

std::optional<toml::parse_result> parse_toml(std::string_view text, std::string_view source) {
  try {
    return toml::parse(text, source);
  } catch (const ImpossibleToml&) {
    return std::nullopt;
  }
}

/// Whether the text that stands for another type would be taken as the value.
bool takes_any_text(std::string_view name) {
  const SettingRow* row = find_setting_row(name);
  return row != nullptr && row->choices.empty() &&
         std::holds_alternative<std::string Settings::*>(row->field);
}

std::optional<std::string> joined_array(const toml::array& items, const char* between) {
  std::string text;
  for (const toml::node& item : items) {
    const auto word = item.value_exact<std::string>();
    if (!word) return std::nullopt;
    text += (text.empty() ? "" : between) + *word;
  }
  return text;
}

/// Joins an array of strings with commas if the setting is a list.
std::optional<std::string> joined_list(std::string_view name, const toml::node& node) {
  const SettingRow* row = find_setting_row(name);
  const toml::array* items = node.as_array();
  if (items == nullptr || row == nullptr || !row->is_list) return std::nullopt;
  return joined_array(*items, ",");
}

/// Returns "" or what is wrong. TOML makes tables of a role with dots and without quotes.
std::string read_aliases(const toml::table& table, const std::string& prefix,
                         std::string& aliases) {
  for (auto&& [key, node] : table) {
    const std::string role = prefix + std::string(key.str());
    if (const toml::table* inner = node.as_table()) {
      if (std::string why = read_aliases(*inner, role + ".", aliases); !why.empty()) return why;
      continue;
    }
    const auto scopes =
        node.is_array() ? joined_array(*node.as_array(), " ") : node.value_exact<std::string>();
    // "workers" is a likely role.
    if (find_setting_row(role) != nullptr && (role != "workers" || !scopes))
      return "the setting " + role + " must stand before this table";
    if (!scopes) return "'" + printable(role) + "' must be a list of scopes";
    add_oauth_alias(aliases, role, *scopes);
  }
  return {};
}

/// Turns the table [oauth.aliases] or [oauth_aliases] into the text of the setting.
std::string flatten_aliases(toml::table& top) {
  const toml::table* outer = top["oauth"].as_table();
  const char* name = outer != nullptr ? "oauth" : "oauth_aliases";
  const toml::table* table =
      outer != nullptr ? (*outer)["aliases"].as_table() : top[name].as_table();
  if (outer != nullptr && (table == nullptr || outer->size() > 1))
    return "there is no other table under oauth; the settings have names such as oauth_issuer";
  if (table == nullptr) return {};
  if (outer != nullptr && top.contains("oauth_aliases") && !top["oauth_aliases"].is_string())
    return "the file also has oauth_aliases";
  std::string aliases = top["oauth_aliases"].value_exact<std::string>().value_or("");
  if (std::string why = read_aliases(*table, "", aliases); !why.empty()) return why;
  top.erase(name);
  top.insert_or_assign("oauth_aliases", aliases);
  return {};
}

}  // namespace

Result<SettingLayer, SettingError> read_settings_toml(std::string_view toml, std::string source) {
  std::optional<toml::parse_result> maybe = parse_toml(toml, source);
  if (!maybe) {
    return SettingError{"bad file " + source + ": invalid TOML, probably a malformed date or time"};
  }
  toml::parse_result& parsed = *maybe;
  if (!parsed) {
    const auto& at = parsed.error().source().begin;
    return SettingError{"bad file " + source + ", line " + std::to_string(at.line) + ", column " +
                        std::to_string(at.column) + ": " +
                        std::string(parsed.error().description())};
  }
  if (const std::string why = flatten_aliases(parsed.table()); !why.empty())
    return SettingError{"bad table [oauth.aliases] (from " + source + "): " + why};
  SettingLayer layer{source, {}};
  for (auto&& [key, node] : parsed.table()) {
    std::string name(key.str());
    if (auto text = node.value_exact<std::string>()) {
      layer.values.emplace_back(name, *text);
    } else if (auto number = node.value_exact<int64_t>()) {
      layer.values.emplace_back(name, std::to_string(*number));
    } else if (auto flag = node.value_exact<bool>()) {
      layer.values.emplace_back(name, *flag ? "true" : "false");
    } else if (auto list = joined_list(name, node)) {
      layer.values.emplace_back(name, *list);
    } else if (!node.is_value()) {
      // No other setting is of such a type; an unknown table or list is first of all an unknown
      // name. The library's own text for them breaks the language's rules at an infinity within.
      const char* shown = node.is_array() ? "[...]" : "{...}";
      if (takes_any_text(name)) {
        return SettingError{"bad setting " + name + " = " + shown + " (from " + source + ", line " +
                            std::to_string(node.source().begin.line) + "): must be a string"};
      }
      layer.values.emplace_back(name, shown);
    } else {
      std::ostringstream value;
      node.visit([&](const auto& shown) { value << shown; });
      layer.values.emplace_back(name, value.str());
    }
  }
  return layer;
}

Result<SettingLayer, SettingError> read_settings_file(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  std::ostringstream text;
  if (file.peek() != EOF) text << file.rdbuf();  // Copying no characters would count as a failure.
  if (!file.is_open() || file.bad() || !text) {
    return SettingError{"cannot read the settings file " + path + ": " +
                        std::generic_category().message(errno)};
  }
  const std::string bytes = std::move(text).str();
  const std::string toml = utf8_from_utf16(bytes).value_or(bytes);
  auto layer = read_settings_toml(toml, path);
  const auto is_known = [](const auto& entry) { return find_setting_row(entry.first) != nullptr; };
  if (layer && std::ranges::all_of(layer->values, is_known)) return layer;
  const std::string advice = foreign_file_advice(toml, path);
  if (advice.empty()) return layer;
  const std::string cause =
      layer ? resolve_settings({&*layer, 1}).error().line : layer.error().line;
  return SettingError{"cannot use " + path + ": " + advice + " (as TOML: " + cause + ")"};
}

std::string setting_line(const SettingRow& row, std::string_view value) {
  std::ostringstream line;
  line << row.name << " = ";
  const auto number = whole_number<uint64_t>(value);  // TOML allows no leading zero, and no unit.
  if (std::holds_alternative<bool Settings::*>(row.field))
    line << value << "\n";
  else if (number && std::holds_alternative<uint64_t Settings::*>(row.field))
    line << *number << "\n";
  else
    line << std::quoted(value) << "\n";
  return line.str();
}

std::string render_settings_toml() {
  std::string out =
      "# All settings of TarryMQ with their defaults. Use this file with: tarrymq --config FILE\n"
      "# Flags override environment variables, which override this file.\n"
      "# Generated by: tarrymq --print-config\n";
  for (const auto& row : setting_rows()) {
    out += "\n# " + std::string(row.text) + "\n# " + setting_allowed(row);
    if (!row.unit.empty()) out += " (" + std::string(row.unit) + ")";
    out += row.needs_restart ? "; read at startup" : "; read at startup and on SIGHUP";
    out += ". --" + setting_flag(row) + ", " + setting_environment_name(row) + "\n";
    out += setting_line(row, row.default_text);
  }
  return out;
}

}  // namespace tarry
