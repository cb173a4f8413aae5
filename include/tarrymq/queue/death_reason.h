#pragma once

#include <array>
#include <cstdint>

namespace tarry {

/// Why a message is dead-lettered. `unused` fills the field for a message that leaves a holding
/// queue, which has not died. If that finds no route, the trash calls it "unroutable".
/// The last three lead only to the trash, and are in no x-death header.
enum class DeathReason : uint8_t {
  rejected,
  expired,
  maxlen,
  delivery_limit,
  max_age,
  unused,
  purged,
  deleted,
  duplicate,
};
constexpr bool is_removal(DeathReason reason) { return reason >= DeathReason::purged; }

/// The reasons that clients and operators see.
inline constexpr std::array kDeathReasons{DeathReason::rejected, DeathReason::expired,
                                          DeathReason::maxlen, DeathReason::delivery_limit,
                                          DeathReason::max_age};

/// Returns the name that x-death, the HTTP API and the metrics use.
constexpr const char* death_reason_name(DeathReason reason) {
  switch (reason) {
    case DeathReason::rejected:
      return "rejected";
    case DeathReason::expired:
      return "expired";
    case DeathReason::maxlen:
      return "maxlen";
    case DeathReason::delivery_limit:
      return "delivery_limit";
    case DeathReason::max_age:
      return "max_age";
    case DeathReason::unused:
      return "unroutable";
    case DeathReason::purged:
      return "purged";
    case DeathReason::deleted:
      return "deleted";
    case DeathReason::duplicate:
      return "duplicate";
  }
  return "unknown";
}

}  // namespace tarry
