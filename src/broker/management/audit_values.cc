// What the audit record tells of undoing a removal, and of the end of a redrive.
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/redrive_words.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/queue/undo.h"

namespace tarry {

nlohmann::json undo_request(const Undo& undo) {
  nlohmann::json filter{
      {"queue", undo.queue}, {"state", "discarded"}, {"reason", death_reason_name(undo.reason)}};
  if (undo.removed_ms != 0)
    filter.update({{"header", kRemovedAtHeader}, {"value", std::to_string(undo.removed_ms)}});
  return {{"method", "POST"},
          {"path", "messages/" + percent_encode(undo.vhost) + "/retry"},
          {"body", {{"filter", std::move(filter)}}}};
}

nlohmann::json undo_value(const Undo& undo, std::optional<uint64_t> kept) {
  nlohmann::json value{{"undo", undo.command()}, {"undo_request", undo_request(undo)}};
  if (kept) value["kept"] = *kept;
  return value;
}

std::vector<AuditEvent> end_events(const Login& login, const RedriveInfo& redrive) {
  AuditEvent event{login,         "end_redrive",           "queue",      redrive.vhost,
                   redrive.queue, redrive_record(redrive), redrive.moved};
  event.new_value = {{"id", redrive.id}, {"state", redrive.state}, {"matched", redrive.matched}};
  std::vector<AuditEvent> events{event};
  event.name = redrive.request.target;
  if (event.name.empty()) event.name = redrive.request.filter.queue.value_or(redrive.queue);
  if (event.name != redrive.queue) events.push_back(std::move(event));
  return events;
}

}  // namespace tarry
