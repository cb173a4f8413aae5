#include "tarrymq/queue/death_reason.h"

namespace tarry {

const char* death_reason_name(DeathReason reason) {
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
