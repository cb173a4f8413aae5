#pragma once

// All that the choice of settings knows about frameworks: the names of their queues, and what
// `protect` turns on for each (`ProtectOptions::set_framework`).

#include <string_view>

#include "broker/policy/work_queues.h"

namespace tarry {

inline constexpr QueueRole kReplyRole{QueueRole::reply, "named like a reply queue"},
    kWaitRole{QueueRole::wait, "named like a wait queue"};

QueueRole role_by_name(std::string_view name);

}  // namespace tarry
