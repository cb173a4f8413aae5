#pragma once

#include <boost/beast/http/message.hpp>
#include <string>

#include "http/server/message.h"

namespace tarry::http {

/// Beast throws if the name or the value of a field is longer than this.
inline constexpr size_t kFieldBytesMax = 65'533;

Method method_of(boost::beast::http::verb verb);
/// What leaves open where a request ends or whom it is for, so that a proxy before us may read it
/// otherwise (RFC 9112, 3.2, 6.1 and 6.3). Null: nothing.
const char* ambiguity_of(const boost::beast::http::request_header<>& head);
/// Copies the fields that handlers read. If one is repeated, its first value counts.
void read_fields(const boost::beast::http::request_header<>& head, Request& request);
/// Returns the header of an answer, without the fields that frame its body. Beast's serializer
/// would take as long as all the rest of a small request.
std::string header_of(const Response& response, uint32_t hsts_s);

}  // namespace tarry::http
