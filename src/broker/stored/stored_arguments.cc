#include "broker/stored/stored_arguments.h"

#include "broker/stored/flow_format.h"
#include "broker/vhost/declare.h"
#include "broker/vhost/misspelt_arguments.h"
#include "broker/wording.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// An older release stored flow arguments without checking or heeding them. They take effect now if
/// they are valid and the format allows it, and otherwise the queue opens without them.
bool must_ignore_flow_arguments(const Core& core, const std::string& vhost, QueueDeclare declare) {
  saturate_amounts(declare.arguments);
  std::erase_if(declare.arguments.entries, [](const auto& given) {
    return given.first == kStreamSource || is_job_argument(given.first) ||
           is_id_argument(given.first);
  });
  const auto checked = check_queue(vhost, declare);
  auto usable = checked ? check_flow_format(core) : checked.error();
  if (usable &&
      (respell_arguments(declare.arguments) || arguments_need_job_format(declare.arguments)))
    usable = PeerError::precondition_failed("a value has a spelling that was not valid then");
  log_for("broker")->warn("the flow arguments that an older release stored for {} {}",
                          queue_named(declare.name, vhost),
                          usable ? "now take effect" : "have no effect: " + usable.error().text);
  return !usable;
}

}  // namespace

Result<CheckedQueue, PeerError> check_stored_queue(const Core& core, const std::string& vhost,
                                                   definition::StoredQueue& stored,
                                                   QueueEntry& entry) {
  QueueDeclare& declare = stored.declare;
  entry.ignores_flow_arguments = !stored.heeds_flow_arguments &&
                                 needs_flow_format(declare.arguments) &&
                                 must_ignore_flow_arguments(core, vhost, declare);
  entry.ignores_stream_source =
      !stored.heeds_stream_source && declare.arguments.find(kStreamSource);
  if (entry.ignores_stream_source) {
    log_for("broker")->warn(
        "the x-stream-source that an older release stored for {} has no effect; delete the queue "
        "and declare it again to have it fed",
        queue_named(declare.name, vhost));
  }
  entry.has_older_override = !stored.has_job_override;
  entry.has_older_arguments =
      !stored.has_job_arguments && arguments_need_job_format(declare.arguments);
  entry.ignores_id_arguments = !stored.heeds_id_arguments && has_id_arguments(declare.arguments);
  for (const auto& [argument, value] : declare.arguments.entries) {
    const bool is_ignored = (entry.has_older_arguments && is_job_argument(argument)) ||
                            (entry.ignores_id_arguments && is_id_argument(argument));
    if (!is_ignored) continue;
    log_for("broker")->warn(
        "the {} that an older release stored for {} has no effect; a rule or an override can set "
        "it",
        argument, queue_named(declare.name, vhost));
  }
  const auto check = [&] {
    if (!entry.ignores_some_arguments()) return check_queue(vhost, declare, RetriesFrom::anywhere);
    entry.arguments = declare.arguments;
    QueueDeclare heeded = declare;
    heeded.arguments = heeded_arguments(entry);
    return check_queue(vhost, heeded, RetriesFrom::anywhere);
  };
  auto checked = check();
  if (!checked) {
    saturate_amounts(declare.arguments);
    checked = check();
  }
  log_argument_hints(vhost, declare.name, declare.arguments);
  entry.arguments = std::move(declare.arguments);
  return checked;
}

}  // namespace tarry
