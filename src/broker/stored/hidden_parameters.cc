#include "broker/stored/hidden_parameters.h"

#include "broker/audit_port.h"
#include "broker/moves/trashes.h"
#include "broker/moves/wipe.h"

namespace tarry {
namespace {

/// Keeps the ledgers of this queue and of the trash that has its id.
void keep_imports(Core& core, QueueId id) {
  for (const QueueId one : {id, trash_id(id), trash_id(id, TrashKind::discarded)})
    core.imports.note_queue(one);
}

}  // namespace

bool restore_hidden_parameter(Core& core, const std::string& key, const definition::Parsed& parsed,
                              const FieldTable& table) {
  if (parsed.kind != definition::Kind::parameter) return false;
  const std::string &component = parsed.parts[0], &name = parsed.parts[2];
  const auto value = [&] {
    return definition::object_from<ParameterInfo>(parsed.parts, table).value_json;
  };
  if (component == AuditPort::kComponent) {
    core.audit->restore(key, value());
    return true;
  }
  if (!parsed.parts[1].empty()) return false;
  if (component == AuditPort::kRecordComponent) {
    core.stored_records[name] = value();
    return true;
  }
  if (component == BegunDeletions::kComponent)
    return core.trashes->stored_deletions().restore(name, value());
  if (component == kWipeComponent) return restore_wipe(core, value());
  if (component == StoredTtls::kComponent) return core.ttls.restore(name, value());
  return core.failed_jobs.restore(component, name, value()) ||
         core.imports.restore(component, name, value());
}

void keep_hidden_parameters_of_trash(Core& core, QueueId id) {
  core.failed_jobs.note_queue(trash_id(id));
  keep_imports(core, id);
}

void keep_hidden_parameters(Core& core, QueueId id, const QueueIdentity& identity,
                            const QueueEntry& entry) {
  core.failed_jobs.note_queue(id);
  keep_imports(core, id);
  core.trashes->stored_deletions().note_queue(id, identity);
  core.ttls.note_queue(core.registry, id, identity, entry);
}

void erase_unused_hidden_parameters(Core& core, DefinitionBatch& batch) {
  core.failed_jobs.erase_unused(batch);
  core.imports.erase_unused(batch);
  core.trashes->stored_deletions().erase_unused(batch);
  core.ttls.erase_unused(batch);
}

}  // namespace tarry
