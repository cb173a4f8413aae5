#pragma once

#include <optional>
#include <string>
#include <vector>

#include "http/server/router.h"

// The sentences about a change that follow from its route's row. `old` is the stored value, which
// is null if there is none, and absent if it is not known.
namespace tarry::http {

/// Returns words such as "the queue 'orders' in vhost '/'".
std::string object_words(const Request& request);
/// Returns the request's path below /api/, for an undo.
std::string encoded_path(const Request& request);
std::string planned_summary(const Request& request, const std::optional<Json>& old);
std::string done_summary(const Request& request, const std::optional<Json>& old);
/// Returns a sentence for each stored field that the body gives another value, without secrets.
std::vector<std::string> replaced_fields(const Json& old, const Json& body);

}  // namespace tarry::http
