#pragma once

#include <algorithm>
#include <cerrno>
#include <fstream>
#include <string>
#include <string_view>
#include <system_error>
#include <vector>

#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf16.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {

struct SecretFileError {
  std::string cause;  // It never quotes the file's content.
};

/// The file of a cluster's secret has a second line while the secret is being changed.
enum class SecretLines : uint8_t { one, one_or_two };

/// Reads a file that holds a line of text, such as a password, or two. The file may be UTF-8 or
/// UTF-16. A byte order mark, empty lines and the white space around a line are left out.
inline Result<std::vector<std::string>, SecretFileError> read_secret_file(const std::string& path,
                                                                          SecretLines allowed) {
  constexpr size_t kFileBytesMax = 4096;
  constexpr std::string_view kUtf8Mark = "\xef\xbb\xbf";
  std::ifstream file(path, std::ios::binary);
  std::string text(kFileBytesMax + 1, '\0');
  file.read(text.data(), static_cast<std::streamsize>(text.size()));
  if (!file.is_open() || file.bad())
    return SecretFileError{"cannot read the file: " + std::generic_category().message(errno)};
  text.resize(static_cast<size_t>(file.gcount()));
  if (text.size() > kFileBytesMax)
    return SecretFileError{"the file is larger than " + std::to_string(kFileBytesMax) + " bytes"};
  text = utf8_from_utf16(text).value_or(text);
  if (text.starts_with(kUtf8Mark)) text.erase(0, kUtf8Mark.size());
  std::vector<std::string> lines;
  for (const std::string_view line : items_of(text, "\n")) lines.emplace_back(line);
  if (lines.empty()) return SecretFileError{"the file is empty"};
  const auto is_unfit = [&lines](const std::string& line) {
    const auto is_control = [](unsigned char c) { return c < 0x20 || c == 0x7f; };
    // A comment would become a secret that is easy to guess.
    return !is_utf8(line) || std::any_of(line.begin(), line.end(), is_control) ||
           (lines.size() > 1 && line.starts_with("# "));
  };
  const bool may_have_two = allowed == SecretLines::one_or_two;
  if (lines.size() > (may_have_two ? 2 : 1) || std::any_of(lines.begin(), lines.end(), is_unfit)) {
    return SecretFileError{
        std::string("the file must hold a single line of text") +
        (may_have_two ? ", or two while the secret is being changed, and no comment" : "")};
  }
  return {kAsValue, std::move(lines)};
}

}  // namespace tarry
