#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace tarry {

/// Percent-decodes `text`; none if a percent sign is not followed by two hex digits.
/// `plus_is_space`: as in a query.
std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space);
/// Everything but RFC 3986's unreserved characters and those in `kept` becomes %XX.
std::string percent_encode(std::string_view text, std::string_view kept = {});

using QueryPairs = std::vector<std::pair<std::string, std::string>>;
/// Appends the decoded names and values. Returns false if a percent sign is misplaced.
bool parse_query(std::string_view text, QueryPairs& out);

}  // namespace tarry
