#include "tarrymq/session/publish_checks.h"

#include <algorithm>
#include <charconv>

#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry {
namespace {

/// Digits only, up to 2^32-1 ms.
bool parse_expiration(std::string_view text, uint32_t& ttl_ms) {
  auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), ttl_ms);
  ttl_ms = std::min(ttl_ms, kNoTtl - 1);  // The largest value would never expire.
  return error == std::errc{} && end == text.data() + text.size();
}

bool is_array_of_strings(const FieldValue& value) {
  const FieldArray* array = value.array();
  return array != nullptr && std::ranges::all_of(*array, [](const FieldValue& element) {
           return static_cast<bool>(element.text());
         });
}

}  // namespace

Result<void, PeerError> check_user_and_expiration(const PropertiesView& view, const Login& login,
                                                  VhostPort& vhost, uint32_t& ttl_ms) {
  if (view.user_id && *view.user_id != login.user && !vhost.may_impersonate(login)) {
    return PeerError::precondition_failed("user_id property set to '" + std::string(*view.user_id) +
                                          "' but authenticated user was '" + login.user + "'");
  }
  if (view.expiration && !parse_expiration(*view.expiration, ttl_ms)) {
    return PeerError::precondition_failed(
        "invalid expiration '" + std::string(*view.expiration) +
        "': expected a number of milliseconds from 0 to 4294967295");
  }
  return {};
}

Result<std::string, PeerError> check_sender_keys(const PropertiesView& view, ByteSpan header) {
  if (!view.has_cc && !view.has_bcc) return std::string(as_text(header));
  auto table = FieldTable::decode(view.headers);
  if (!table) return PeerError::connection(reply::frame_error, table.error());
  for (const char* name : {"CC", "BCC"}) {
    const FieldValue* value = table->find(name);
    if (value == nullptr || is_array_of_strings(*value)) continue;
    return PeerError::precondition_failed(
        "unsupported type in message header '" + std::string(name) + "': got the value '" +
        value->to_text() + "' of type '" + std::string(value->type_name()) +
        "', expected an array of strings");
  }
  return table->erase("BCC") ? with_headers(header, *table) : std::string(as_text(header));
}

}  // namespace tarry
