#include "broker/management/managers.h"

#include "broker/management/link_manager.h"
#include "broker/management/schedule_manager.h"

namespace tarry {

void make_managers(Core& core, const std::shared_ptr<LinkManager>& links,
                   const std::shared_ptr<ScheduleManager>& schedules, Management& out) {
  out.audit = make_audit_manager(core);
  out.records = make_record_manager(core);
  out.users = make_user_manager(core, *links);
  out.permissions = make_permission_manager(core, *links);
  out.vhosts = make_vhost_manager(core);
  out.connections = make_connection_manager(core);
  out.node = make_node_manager(core, *out.connections);
  out.exchanges = make_exchange_manager(core);
  out.retries = make_retry_manager(core);
  out.queues = make_queue_manager(core, *out.retries);
  out.retry_rules = make_retry_rule_manager(core);
  out.flows = make_flow_manager(core);
  out.imports = make_import_manager(core);
  out.streams = make_stream_manager(core);
  out.failures = make_failure_manager(core, *out.retries);
  out.policies = make_policy_manager(core);
  out.parameters = make_parameter_manager(core, *links);
  out.links = links;
  out.schedules = schedules;
  out.definitions = make_definition_manager(core, out);
}

}  // namespace tarry
