#pragma once

namespace tarry {

/// The reason with which a leader blocks publishers while it imports load_definitions. Other alarms
/// let a connection's first publish through. This one does not, because the bindings may still be
/// missing, and the message would be confirmed as unroutable.
inline constexpr char kLeaderImporting[] = "load_definitions is not finished";

}  // namespace tarry
