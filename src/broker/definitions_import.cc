#include "broker/definitions_import.h"

#include "broker/declare.h"
#include "broker/definitions.h"
#include "broker/desk.h"
#include "broker/foreign_arguments.h"
#include "broker/holding.h"
#include "broker/in_force.h"
#include "broker/management_face.h"
#include "broker/meant_names.h"
#include "broker/misspelt_arguments.h"
#include "broker/retry_overrides.h"
#include "broker/vhost_face.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

/// Arguments of queues that mean something to another broker and nothing to this one.
constexpr std::string_view kWithoutEffect[] = {"x-queue-mode",
                                               "x-queue-version",
                                               "x-queue-leader-locator",
                                               "x-queue-master-locator",
                                               "x-quorum-initial-group-size",
                                               "x-quorum-target-group-size",
                                               "x-max-in-memory-length",
                                               "x-max-in-memory-bytes",
                                               "x-consumer-disconnected-timeout"};

constexpr const char* kLeftOut = " left out";
constexpr const char* kKeepsItsSettings = " already exists and keeps its current settings";

VhostInfo with_definition(VhostInfo info, const VhostDefinition& about) {
  info.description = about.description.value_or(info.description);
  info.tags = about.tags.value_or(info.tags);
  info.default_queue_type = about.default_queue_type.value_or(info.default_queue_type);
  info.protected_from_deletion =
      about.protected_from_deletion.value_or(info.protected_from_deletion);
  return info;
}

/// One import. It runs on the first shard, and each of its steps ends when its change is durable.
class Import : public std::enable_shared_from_this<Import> {
 public:
  Import(Core& core, Management& management, std::shared_ptr<Definitions> definitions,
         Answer<ImportReport> answer)
      : core_(core),
        management_(management),
        all_(std::move(definitions)),
        answer_(std::move(answer)),
        report_{std::move(all_->notes)} {}

  /// All steps start at once, because each takes effect in the registry before it waits for the
  /// disk.
  void start() {
    if (all_->source_vhost) compare_vhost(*all_->source_vhost);
    for (const auto& vhost : all_->vhosts) {
      management_.put_vhost(with_definition(current_vhost(vhost.vhost), vhost.value),
                            step<bool>(vhost.label));
    }
    for (const auto& user : all_->users)
      management_.put_user(user.value.info, user.value.password, step<bool>(user.label));
    for (const auto& [key, limit] : all_->user_limits)
      management_.put_user_limit(key.first, key.second, limit.value, step<void>(limit.label));
    for (const auto& [key, limit] : all_->vhost_limits)
      management_.put_vhost_limit(key.first, key.second, limit.value, step<void>(limit.label));
    for (const auto& rights : all_->permissions)
      management_.put_permission(rights.value, step<bool>(rights.label));
    for (const auto& rights : all_->topic_permissions)
      management_.put_topic_permission(rights.value, step<bool>(rights.label));
    for (const auto& parameter : all_->global_parameters)
      management_.put_parameter(parameter.value, step<bool>(parameter.label));
    for (const auto& policy : all_->policies)
      management_.put_policy(policy.value, false, step<bool>(policy.label));
    for (const auto& policy : all_->operator_policies)
      management_.put_policy(policy.value, true, step<bool>(policy.label));
    for (const auto& rule : all_->retry_rules)
      management_.retry_rules()->put(rule.value, step<bool>(rule.label));
    for (auto& entry : all_->exchanges) exchange(entry);
    for (auto& entry : all_->queues) queue(entry);
    step_done();
  }

 private:
  void note(std::string line) { report_.skipped.push_back(std::move(line)); }

  /// Returns the answer for one step. A failure goes into the report, and the import continues.
  template <class T>
  Answer<T> step(std::string label, std::shared_ptr<VhostFace> keep_alive = nullptr,
                 const char* on_failure = kLeftOut) {
    ++open_steps_;
    return [self = shared_from_this(), label = std::move(label), on_failure,
            keep_alive = std::move(keep_alive)](const Result<T, PeerError>& result) {
      if (!result) self->note(label + on_failure + ": " + result.error().text);
      self->step_done();
    };
  }

  /// The bindings come last, because a queue may have to wait for its id.
  void step_done() {
    if (--open_steps_ > 0) return;
    if (bindings_begun_) {
      // An object that was skipped because it exists may still be on its way to the disk.
      return core_.when_durable(
          [self = shared_from_this()] { self->answer_(std::move(self->report_)); });
    }
    bindings_begun_ = true;
    open_steps_ = 1;
    for (auto& entry : all_->bindings) binding(entry);
    step_done();
  }

  /// Returns the entry's vhost, or null after a line in the report.
  template <class T>
  std::shared_ptr<Vhost> vhost_of(const Defined<T>& entry) {
    std::shared_lock lock(core_.registry.mutex);
    auto found = core_.registry.find_vhost(entry.vhost);
    if (!found) note(entry.label + " left out: no vhost '" + entry.vhost + "'");
    return found;
  }

  /// Only an administrator can import, so no permissions are checked.
  Actor actor() { return {nullptr, ConnectionId{}, core_.desks[0]->me()}; }

  VhostInfo current_vhost(const std::string& name) {
    std::shared_lock lock(core_.registry.mutex);
    const auto found = core_.registry.find_vhost(name);
    VhostInfo info = found ? found->about : VhostInfo();
    info.name = name;
    return info;
  }

  /// As in RabbitMQ, an import into one vhost does not change the vhost itself.
  void compare_vhost(const Defined<VhostDefinition>& source) {
    const VhostInfo current = current_vhost(source.vhost);
    const VhostInfo wanted = with_definition(current, source.value);
    const auto note_if = [&](bool differs, const char* what) {
      if (differs) note(what + source.label + " left out: the vhost keeps its current value");
    };
    const auto type = [](const VhostInfo& info) {
      return info.default_queue_type.empty() ? "classic" : info.default_queue_type;
    };
    note_if(wanted.description != current.description, "description of ");
    note_if(wanted.tags != current.tags, "tags of ");
    note_if(type(wanted) != type(current), "default queue type of ");
    note_if(wanted.protected_from_deletion != current.protected_from_deletion,
            "deletion protection of ");
  }

  void exchange(Defined<ExchangeDeclare>& entry) {
    const auto vhost = vhost_of(entry);
    if (!vhost) return;
    const bool exists = management_.exchange(entry.vhost, entry.value.name).has_value();
    if (exists && is_system_exchange(entry.value.name)) return;
    // A declaration of an existing exchange changes nothing, and its error names the difference.
    const auto face = core_.face(vhost);
    face->declare_exchange(actor(), std::move(entry.value),
                           step<void>(entry.label, face, exists ? kKeepsItsSettings : kLeftOut));
  }

  void queue(Defined<QueueDefinition>& entry) {
    QueueDeclare& declare = entry.value.declare;
    declare.name = meant_queue(core_.registry, entry.vhost, declare.name);
    if (declare.name.empty()) return note(entry.label + " left out: it has no name");
    if (is_internal_queue_name(declare.name)) {
      return note(entry.label +
                  " left out: it is an internal queue, which is created with the queue or exchange "
                  "that owns it");
    }
    const auto vhost = vhost_of(entry);
    if (!vhost || compare_if_exists(*vhost, entry)) return;
    leave_out_refused(declare.arguments, entry.label);
    for (const auto& [argument, value] : declare.arguments.entries) {
      if (std::ranges::find(kWithoutEffect, argument) != std::end(kWithoutEffect))
        note(entry.label + ": argument " + argument + " is kept but has no effect on this broker");
    }
    const auto face = core_.face(vhost);
    // The override's step begins before the queue's step ends, so the import cannot end between
    // them.
    Answer<QueueDeclared> declared = [this, &entry, done = step<QueueDeclared>(entry.label, face)](
                                         const Result<QueueDeclared, PeerError>& result) {
      if (result) finish_queue(entry, result->name);
      done(result);
    };
    face->declare_queue_unchecked(actor(), std::move(declare), std::move(declared));
  }

  /// An invalid argument that would have no effect is no reason to lose the queue. LavinMQ and
  /// older versions of RabbitMQ store any argument.
  void leave_out_refused(FieldTable& arguments, const std::string& label) {
    if (asks_for_stream(arguments)) return;  // The whole queue is refused.
    const QueueType type = queue_type_of(arguments);
    std::erase_if(arguments.entries, [&](const auto& entry) {
      auto complaint = foreign_complaint(entry.first, entry.second, type);
      if (const auto hint = spelling_hint(entry.first)) complaint = ": " + *hint;
      if (complaint)
        note(label + ": argument " + entry.first + " left out: not a valid argument" + *complaint);
      return complaint.has_value();
    });
  }

  void finish_queue(const Defined<QueueDefinition>& entry, const std::string& name) {
    const QueueDefinition& wanted = entry.value;
    const auto made = wanted.type.empty() ? std::nullopt : management_.queue(entry.vhost, name);
    if (made && declarable_queue_type(wanted.type) != made->type) {
      note(entry.label + ": type " + wanted.type +
           " is ignored: only the argument x-queue-type sets the type of a queue");
    }
    if (wanted.retry_override && !wanted.retry_override->empty()) {
      change_retry_override(core_, nullptr, entry.vhost, name, *wanted.retry_override,
                            step<void>(entry.label + ": retry_override"));
    }
  }

  /// Returns whether the queue exists, and reports how it differs from the file. The queue is not
  /// declared again, because that would count as a use and put off its expiry.
  bool compare_if_exists(const Vhost& vhost, Defined<QueueDefinition>& entry) {
    QueueDeclare& declare = entry.value.declare;
    std::shared_lock lock(core_.registry.mutex);
    const auto existing = vhost.find_queue(declare.name);
    if (!existing) return false;
    // The queue may have its type from the vhost's default.
    const FieldValue* type = existing->arguments.find("x-queue-type");
    if (type && !vhost.about.default_queue_type.empty() && !declare.arguments.find("x-queue-type"))
      declare.arguments.set("x-queue-type", *type);
    const auto same = check_queue_equivalent(
        vhost.name, declare,
        {existing->durable, existing->identity().auto_delete, existing->arguments});
    if (existing->identity().exclusive)
      note(entry.label + kKeepsItsSettings + ": it is exclusive to a connection");
    else if (!same)
      note(entry.label + kKeepsItsSettings + ": " + same.error().text);
    const auto& wanted_override = entry.value.retry_override;
    if (wanted_override && *wanted_override != existing->retry_override)
      note(entry.label + ": retry_override left out: the queue" + kKeepsItsSettings);
    return true;
  }

  void binding(Defined<BindingSpec>& entry) {
    if (entry.value.destination_is_queue && is_internal_queue_name(entry.value.destination))
      return note(entry.label + " left out: its destination is an internal queue");
    const auto vhost = vhost_of(entry);
    if (!vhost) return;
    const auto face = core_.face(vhost);
    face->bind(actor(), std::move(entry.value), step<void>(std::move(entry.label), face));
  }

  Core& core_;
  Management& management_;
  const std::shared_ptr<Definitions> all_;
  Answer<ImportReport> answer_;
  ImportReport report_;
  size_t open_steps_ = 1;  // start() itself
  bool bindings_begun_ = false;
};

}  // namespace

void apply_definitions(Core& core, Management& management, std::shared_ptr<Definitions> definitions,
                       Answer<ImportReport> answer) {
  auto import = std::make_shared<Import>(core, management, std::move(definitions),
                                         once_in_force(core, std::move(answer)));
  core.shards[0]->post([import] { import->start(); });
}

void ManagementFace::import_definitions(const std::string& vhost, std::string text,
                                        Answer<ImportReport> answer) {
  auto definitions = std::make_shared<Definitions>();
  if (auto parsed = parse_definitions(text, vhost, "", *definitions); !parsed)
    return answer(PeerError::soft(400, parsed.error()));
  apply_definitions(core_, *this, std::move(definitions), std::move(answer));
}

}  // namespace tarry
