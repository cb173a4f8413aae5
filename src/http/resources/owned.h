#pragma once

#include <string>

#include "http/api/change_words.h"

// What the changes of links and of schedules share, because both run with an owner's rights.
namespace tarry::http {

inline void warn_of_new_owner(Report& report, const std::string& old, const std::string& next) {
  if (old == next) return;
  report.warnings.push_back("It will run with the rights of '" + next + "' instead of " +
                            (old.empty() ? "all rights" : "those of '" + old + "'") + ".");
}

/// Only such a caller sees all of the object, and can give it to its owner again.
inline bool may_put_back(const Request& request, const std::string& owner) {
  return !owner.empty() && (request.caller.administrator() || request.caller.is(owner));
}

/// Returns the request that undoes a DELETE. Its body is text, in which numbers keep their type.
inline Json put_back(const Request& request, const std::string& owner, const Json& body) {
  return {{"method", "PUT"},
          {"path", encoded_path(request) + "?owner=" + percent_encode(owner)},
          {"headers", {{"If-None-Match", "*"}}},
          {"body", json_text(body)}};
}

}  // namespace tarry::http
