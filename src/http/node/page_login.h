#pragma once

#include "http/api/api.h"

namespace tarry::http {

/// Returns the id of the session in the request's cookie, or "" if there is none that counts.
std::string page_session_of(const Context& context, const Request& head);

void add_page_login_routes(Router& router, Context& context, const HttpSettings& settings);

}  // namespace tarry::http
