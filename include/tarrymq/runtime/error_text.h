#pragma once

#include <string>
#include <string_view>

// Reads and shortens the error texts of users' programs (retry-spec 46), in linear time.
namespace tarry {

inline bool names_exception(std::string_view name) {
  return name.ends_with("Error") || name.ends_with("Exception");
}

/// Returns the line of an error text that says what went wrong, in at most 1 KiB. For a stack
/// trace, that is the line of its exception, and of the innermost one if there are several.
std::string error_line(std::string_view error);

/// Cuts a line at its end, but a chain like "charge: call the bank: dial: refused" in its middle.
std::string shortened_line(std::string_view line, size_t bytes_max);

/// Cuts a text so that it keeps its error_line(), provided that this fits.
std::string shortened_error(std::string_view error, size_t bytes_max);

}  // namespace tarry
