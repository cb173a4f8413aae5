#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace tarry {

/// The content of a rabbitmq.conf or a lavinmq.ini.
struct ForeignFile {
  enum class Format { rabbitmq, lavinmq, erlang };

  Format format = Format::rabbitmq;
  std::map<std::string, std::string> values;  // A key in a section is "section.key".
  std::vector<size_t> other_lines;            // the numbers of lines that set no key
};

ForeignFile parse_foreign_file(std::string_view text);

/// Returns a sentence for the user if a settings file that was refused belongs to another broker,
/// or else "".
std::string foreign_file_advice(std::string_view text, const std::string& path);

}  // namespace tarry
