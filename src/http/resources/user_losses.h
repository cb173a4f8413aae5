#pragma once

#include "http/api/api.h"

// What ends with a user's rights, as the dry runs of users and permissions say it. The vhost ""
// stands for all.
namespace tarry::http {

/// Says whether the request comes from this local user.
bool is_by_user(const Request& request, const std::string& user);
/// Notes how many connections of the user will be closed.
void report_connections(Context& context, const std::string& user, const std::string& vhost,
                        Report& report);
/// Warns of the links and schedules that the user owns. `fate` is such as "will stop".
void report_owned(Context& context, const std::string& user, const std::string& vhost,
                  const char* fate, Report& report);
/// Joins names, and counts those beyond the first few.
std::string first_few(const std::vector<std::string>& names);

}  // namespace tarry::http
