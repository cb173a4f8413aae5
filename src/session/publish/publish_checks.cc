#include "tarrymq/session/publish_checks.h"

#include <algorithm>
#include <charconv>

#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry {
namespace {

constexpr std::string_view kCancelHeader = "x-retry-cancel";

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
  const auto stored = [&] {
    return view.has_receipt ? without_receipt(header, view) : std::string(as_text(header));
  };
  if (!view.has_cc && !view.has_bcc) return stored();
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
  if (!view.has_bcc) return stored();
  for (const std::string_view name : {kReceiptHeader, kLastAttemptHeader}) table->erase(name);
  hide_blind_keys(*table);
  return with_headers(header, *table);
}

bool is_job_cancel(const PropertiesView& view) {
  return find_field(view.headers, kCancelHeader).has_value();
}

Result<JobCancel, PeerError> check_job_cancel(const PropertiesView& view, std::string_view queue,
                                              const Actor& actor, VhostPort& vhost) {
  auto handle = vhost.open_queue(actor, queue);
  if (!handle) return handle.error();
  const auto refuse = [](const std::string& why) {
    return PeerError::precondition_failed(
        "invalid header 'x-retry-cancel' in a publish to exchange 'amq.retry': " + why);
  };
  if (!(*handle)->figures().has_job_ids.load(std::memory_order_relaxed)) {
    return refuse("queue '" + std::string(queue) + "' in vhost '" + vhost.name() +
                  "' has no job ids (declare it with x-job-id-by, or set a rule or an override)");
  }
  const auto headers = FieldTable::decode(view.headers);
  if (!headers) return PeerError::connection(reply::frame_error, headers.error());
  for (const auto& [name, value] : headers->entries) {
    if (name.starts_with("x-retry-") && name != kCancelHeader)
      return refuse("expected no other x-retry- header beside it, got '" + name + "'");
  }
  const auto id = *find_field(view.headers, kCancelHeader);
  if (const auto number = field_integer(id)) return JobCancel{*handle, std::to_string(*number)};
  if ((id.type != 'S' && id.type != 'x') || id.value.empty())
    return refuse("expected the id of a job, as an integer or a string that is not empty");
  return JobCancel{*handle, std::string(as_text(id.value))};
}

}  // namespace tarry
