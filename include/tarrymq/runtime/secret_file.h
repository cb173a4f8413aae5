#pragma once

#include <algorithm>
#include <cerrno>
#include <fstream>
#include <string>
#include <string_view>
#include <system_error>

#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/utf16.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {

struct SecretFileError {
  std::string cause;  // It never quotes the file's content.
};

/// Reads a file that holds one line of text, such as a password. The file may be UTF-8 or UTF-16.
/// A byte order mark and the white space around the line are not part of the result.
inline Result<std::string, SecretFileError> read_secret_file(const std::string& path) {
  constexpr size_t kFileBytesMax = 4096;
  constexpr std::string_view kUtf8Mark = "\xef\xbb\xbf", kSpace = " \t\r\n\v\f";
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
  text.erase(text.find_last_not_of(kSpace) + 1);
  text.erase(0, text.find_first_not_of(kSpace));
  if (text.empty()) return SecretFileError{"the file is empty"};
  const auto is_control = [](unsigned char c) { return c < 0x20 || c == 0x7f; };
  if (!is_utf8(text) || std::any_of(text.begin(), text.end(), is_control))
    return SecretFileError{"the file must hold a single line of text"};
  return Result<std::string, SecretFileError>(kAsValue, std::move(text));
}

}  // namespace tarry
