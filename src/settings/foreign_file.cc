#include "settings/foreign_file.h"

#include <algorithm>

#include "settings/addresses.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/settings/foreign_config.h"

namespace tarry {
namespace {

/// RabbitMQ ends a value at any # outside of quotes. LavinMQ has comments only on their own lines.
std::string_view bare_value(std::string_view value, ForeignFile::Format format, bool is_password) {
  // RabbitMQ takes double quotes as a part of the value, which can work only for a password.
  const bool quoted = value.starts_with('\'') || (value.starts_with('"') && !is_password);
  if (const size_t end = quoted ? value.find(value.front(), 1) : 0; end != 0 && end != value.npos)
    return value.substr(1, end - 1);
  const size_t comment = format == ForeignFile::Format::rabbitmq
                             ? value.find('#')
                             : std::min(value.find(" #"), value.find(" ;"));
  return without_white_space(value.substr(0, comment));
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
    const size_t end = std::min(text.find_first_of("\r\n"), text.size());
    const std::string_view line = without_white_space(text.substr(0, end));
    text.remove_prefix(text.substr(end).starts_with("\r\n") ? end + 2
                                                            : std::min(end + 1, text.size()));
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
    file.values[section + key] = bare_value(without_white_space(line.substr(equals + 1)),
                                            file.format, key == "default_pass");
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
