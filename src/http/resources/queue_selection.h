#pragma once

#include <string>
#include <vector>

#include "http/api/api.h"
#include "http/api/listing.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

/// This value of `sort` names no field, so only select_queues() can apply it.
inline constexpr std::string_view kByTrouble = "trouble";

/// Which companions a list has. A filter that is meant for ordinary queues, such as KEDA's, would
/// match the companion of each of them too. So by default, it finds a companion only if its text
/// has "amq" and it does not match the owner.
enum class Companions : uint8_t { none, unless_filtered, all };

/// The queues that a list needs to render.
struct QueueSelection {
  std::vector<QueueInfo> queues;  // They are in order only with kByTrouble.
  Omitted omitted;
};

/// Returns the queues of `vhost` ("" for all vhosts) that the caller may see. As far as possible it
/// applies the query's filter and page first, so that it does not copy every queue for one page.
/// `findings` are the items of /api/attention, which kByTrouble needs.
QueueSelection select_queues(Context& context, const Caller& caller, const std::string& vhost,
                             ListQuery& query, Companions companions, const Json& findings);

}  // namespace tarry::http
