#pragma once

#include <string>
#include <string_view>

// The names that the broker reserves for retries. They are in this module because session and http
// need them too, and neither may include retry.

namespace tarry {

/// A publish to this exchange settles the delivery that its routing key names (retry-spec 35).
/// The session handles it, and the exchange has no bindings.
inline constexpr std::string_view kRetryExchange = "amq.retry";

/// With this consumer argument, a link gets a name for each message in place of its exchange. The
/// name is the same for all attempts, and no other message of the broker has it.
inline constexpr std::string_view kIdentifyArgument = "tarry-identify";

/// With this argument, a consumer of any queue gets receipts (retry-spec 57).
inline constexpr std::string_view kReceiptsArgument = "x-tarry-receipts";

/// The companion `amq.retry-<queue>` holds the messages of a queue that wait for a retry
/// (retry-spec 18).
inline constexpr std::string_view kCompanionPrefix = "amq.retry-";

inline std::string companion_name(std::string_view queue) {
  return std::string(kCompanionPrefix).append(queue);
}

/// True for every name with the prefix, whether or not that companion exists (retry-spec 20).
inline bool is_companion_name(std::string_view name) { return name.starts_with(kCompanionPrefix); }

/// Returns the name of the queue that owns a companion. Requires is_companion_name(companion).
inline std::string companion_owner(std::string_view companion) {
  return std::string(companion.substr(kCompanionPrefix.size()));
}

}  // namespace tarry
