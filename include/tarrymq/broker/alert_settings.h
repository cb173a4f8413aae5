#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// The components of the parameters that hold AlertSettings. Each parameter has the name of its
/// queue or exchange, so it outlasts a deletion.
inline constexpr const char* kQueueAlerts = "tarry-queue-alerts";
inline constexpr const char* kExchangeAlerts = "tarry-exchange-alerts";

/// What a user has said about when a queue or an exchange needs action.
struct AlertSettings {
  std::optional<uint64_t> max_wait_ms{};
  bool muted = false;
  std::optional<uint64_t> muted_until_ms{};  // a time of day

  friend bool operator==(const AlertSettings&, const AlertSettings&) = default;
  bool is_muted_at(uint64_t time_of_day_ms) const {
    return muted && time_of_day_ms < muted_until_ms.value_or(UINT64_MAX);
  }
  std::string json_text() const;
  /// The error says what is wrong with the text.
  static Result<AlertSettings, std::string> from_json_text(std::string_view text);
};

}  // namespace tarry
