#pragma once

#include <optional>

#include "http/api/common.h"
#include "tarrymq/queue/message_filter.h"

namespace tarry::http {

inline constexpr const char* kNoCondition =
    "'filter' must be an object with at least one condition; to select all messages, use "
    "{\"all\": true}";

/// Fails the reader if the terms are no valid filter.
MessageFilter filter_of_terms(Context& context, const FilterTerms& terms, BodyReader& reader);
/// Returns the terms of the object `filter` in a body. A list gives one term for each value. With
/// `skips_unset`, null counts as absent, and so does "" where the first routes took it that way.
FilterTerms filter_terms(BodyReader& reader, bool skips_unset);
Json filter_json(const MessageFilter& filter, TimeOfDay day);
/// Reads `rate`, a number of messages a second.
std::optional<double> read_rate(BodyReader& reader);

}  // namespace tarry::http
