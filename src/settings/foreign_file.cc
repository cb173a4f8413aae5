#include "settings/foreign_file.h"

#include <algorithm>
#include <optional>

#include "settings/addresses.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/settings/foreign_config.h"

namespace tarry {
namespace {

/// LavinMQ has comments only on their own lines.
std::string_view lavinmq_value(std::string_view value) {
  const bool quoted = value.starts_with('\'') || value.starts_with('"');
  if (const size_t end = quoted ? value.find(value.front(), 1) : 0; end != 0 && end != value.npos)
    return value.substr(1, end - 1);
  return without_white_space(value.substr(0, std::min(value.find(" #"), value.find(" ;"))));
}

std::string_view take_line(std::string_view& text) {
  const size_t end = std::min(text.find_first_of("\r\n"), text.size());
  const std::string_view line = text.substr(0, end);
  text.remove_prefix(text.substr(end).starts_with("\r\n") ? end + 2
                                                          : std::min(end + 1, text.size()));
  return line;
}

/// Takes a value and the rest of its line from `text`. One or three single quotes enclose a value,
/// which may then have a # or several lines. Double quotes and backslashes are ordinary characters.
/// If anything but a comment follows the quotes, it returns nothing and takes only one line.
std::optional<std::string_view> take_rabbitmq_value(std::string_view& text) {
  for (const std::string_view quote : {"'''", "'"}) {
    const size_t end = text.starts_with(quote) ? text.find(quote, quote.size()) : text.npos;
    if (end == text.npos) continue;
    std::string_view value = text.substr(quote.size(), end - quote.size());
    std::string_view rest = text.substr(end + quote.size());
    if (const auto behind = without_white_space(take_line(rest));
        !behind.empty() && !behind.starts_with('#')) {
      take_line(text);
      return std::nullopt;
    }
    text = rest;
    if (quote.size() == 1) return value;
    value.remove_prefix(std::min(value.find_first_not_of("'\r\n"), value.size()));
    return value.substr(0, value.find_last_not_of("'\r\n") + 1);
  }
  const std::string_view line = take_line(text);
  return without_white_space(line.substr(0, line.find('#')));
}

bool is_lavinmq_section(std::string_view name) {
  constexpr std::string_view kSections[] = {"main", "amqp", "mgmt", "mqtt", "clustering"};
  return std::ranges::count(kSections, name) > 0;
}

}  // namespace

ForeignFile parse_foreign_file(std::string_view text) {
  ForeignFile file;
  if (text.starts_with("\xef\xbb\xbf")) text.remove_prefix(3);
  std::string section;
  for (size_t number = 1; !text.empty(); ++number) {
    const std::string_view from_line = text, whole_line = take_line(text);
    const std::string_view line = without_white_space(whole_line);
    if (line.empty() || line.find_first_of("#;%") == 0) continue;
    if (line.starts_with('[')) {
      const std::string_view name = without_white_space(line.substr(1, line.find(']') - 1));
      if (file.values.empty() && (name.empty() || name.starts_with('{')))
        return {ForeignFile::Format::erlang, {}, {}};
      if (is_lavinmq_section(name)) file.format = ForeignFile::Format::lavinmq;
      section = std::string(name) + ".";
      continue;
    }
    const size_t equals = line.find('=');
    const std::string key(without_white_space(line.substr(0, equals)));
    if (equals == line.npos || key.empty()) {
      file.other_lines.push_back(number);
      continue;
    }
    if (file.format == ForeignFile::Format::lavinmq) {
      file.values[section + key] = lavinmq_value(without_white_space(line.substr(equals + 1)));
      continue;
    }
    text = from_line.substr(whole_line.find('=') + 1);
    text.remove_prefix(std::min(text.find_first_not_of(" \t"), text.size()));
    if (const auto value = take_rabbitmq_value(text))
      file.values[section + key] = *value;
    else
      file.other_lines.push_back(number);
    number += std::ranges::count(from_line.substr(0, from_line.size() - text.size() - 1), '\n');
  }
  return file;
}

std::string foreign_file_advice(std::string_view text, const std::string& path) {
  const ForeignFile file = parse_foreign_file(text);
  if (file.format == ForeignFile::Format::erlang)
    return "it looks like RabbitMQ's settings in Erlang terms, but TarryMQ's settings are TOML";
  bool has_own = false, has_foreign = path.ends_with(".conf");
  for (const auto& [key, value] : file.values) {
    const bool is_own = find_setting_row(key) != nullptr;
    const bool is_known = !own_name_of_foreign_key(key).empty();
    has_own = has_own || (is_own && !is_known);
    const bool is_theirs = key.find('.') != key.npos || (is_known && !path.ends_with(".toml"));
    has_foreign = has_foreign || (!is_own && is_theirs);
  }
  const bool is_lavinmq = file.format == ForeignFile::Format::lavinmq;
  if (!is_lavinmq && (has_own || !has_foreign)) return "";
  return std::string("it looks like ") +
         (is_lavinmq ? "LavinMQ's lavinmq.ini" : "RabbitMQ's rabbitmq.conf") +
         ", but TarryMQ's settings are TOML; convert it with: tarrymqctl convert_config " +
         shell_argument(path);
}

}  // namespace tarry
