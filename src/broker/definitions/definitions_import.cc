#include <functional>
#include <map>
#include <utility>
#include <vector>

#include "broker/auth/access.h"
#include "broker/auth/passwords.h"
#include "broker/definitions/definitions.h"
#include "broker/definitions/imported_lavinmq.h"
#include "broker/definitions/imported_policies.h"
#include "broker/management/dead_letter_queues.h"
#include "broker/management/link_parameters.h"
#include "broker/management/managers.h"
#include "broker/management/preview.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/policy/rule_changes.h"
#include "broker/registry/in_force.h"
#include "broker/vhost/declare.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/misspelt_arguments.h"
#include "broker/vhost/vhost_face.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

constexpr const char* kLeftOut = " left out";
constexpr const char* kKeepsItsSettings = " already exists and keeps its current settings";

/// JSON has no timestamps, so an export has the text of a StreamPoint in their place.
void read_start_time(FieldTable& arguments) {
  const FieldValue* start = arguments.find("x-stream-offset");
  const auto point = start && start->text() ? StreamPoint::parse(*start->text()) : std::nullopt;
  if (point && point->kind == StreamPoint::Kind::time)
    arguments.set("x-stream-offset", {'T', static_cast<int64_t>(point->value / 1000)});
}

/// A file may take the tag from the last administrator before it gives it to another user. Entries
/// with one name keep their order.
void put_administrators_first(std::vector<Defined<UserDefinition>>& users) {
  std::set<std::string> names;
  for (const auto& one : users) {
    const auto& [info, password] = one.value;
    if (info.has_tag("administrator") && (password || !info.password_hash.empty()))
      names.insert(info.name);
  }
  std::ranges::stable_partition(
      users, [&](const auto& one) { return names.contains(one.value.info.name); });
}

/// An import pauses while this many of its steps wait for the disk, so that their answers do not
/// all arrive in one turn.
constexpr size_t kOpenStepsMax = 256;

template <class Rule>
using PreparedRules = std::vector<Defined<Result<std::shared_ptr<const Rule>, PeerError>>>;

template <class Rule, class Info, class Prepare>
PreparedRules<Rule> prepare_rules(std::vector<Defined<Info>> rules, Prepare prepare) {
  PreparedRules<Rule> prepared;
  prepared.reserve(rules.size());
  for (Defined<Info>& rule : rules)
    prepared.push_back({std::move(rule.label), rule.vhost, prepare(std::move(rule.value))});
  return prepared;
}

/// One import. It runs in slices on the first shard, with one step for each object.
class Import : public std::enable_shared_from_this<Import> {
 public:
  /// Compiles the rules on the calling thread.
  Import(Core& core, const Management& management, std::shared_ptr<Definitions> definitions,
         Answer<ImportReport> answer)
      : core_(core),
        management_(management),
        all_(std::move(definitions)),
        answer_(std::move(answer)),
        report_{std::move(all_->notes)},
        policies_(prepare_rules<Policy>(
            std::move(all_->policies),
            [&](PolicyInfo info) { return prepare_policy(core, std::move(info), false); })),
        operator_policies_(prepare_rules<Policy>(
            std::move(all_->operator_policies),
            [&](PolicyInfo info) { return prepare_policy(core, std::move(info), true); })),
        retry_rules_(prepare_rules<RetryRule>(
            std::move(all_->retry_rules),
            [&](RetryRuleInfo info) { return prepare_retry_rule(core, std::move(info)); })) {
    if (all_->source_vhost) compare_vhost(*all_->source_vhost);
    note_losses();
    plan_access();
    plan_rules();
    plan_topology();
  }

  void resume() {
    core_.sliced.add([self = shared_from_this()](Slice& slice) { return self->run_slice(slice); });
  }

 private:
  /// A stage starts the step for its next object. It returns false if it has none left.
  struct Stage {
    std::function<bool()> next;
    int64_t cost = 0;
    bool after_open_steps = false;
  };

  /// Each object is destroyed after its step, because destroying all at once would take too long.
  template <class T, class Start>
  void add_stage(std::vector<T>& objects, int64_t cost, Start start) {
    stages_.push_back({[&objects, start, at = size_t{0}]() mutable {
                         if (at == objects.size()) return false;
                         T object = std::move(objects[at++]);
                         start(object);
                         return true;
                       },
                       cost});
  }
  template <class Key, class T, class Start>
  void add_stage(std::map<Key, T>& objects, int64_t cost, Start start) {
    stages_.push_back({[&objects, start] {
                         if (objects.empty()) return false;
                         auto object = objects.extract(objects.begin());
                         start(object.key(), object.mapped());
                         return true;
                       },
                       cost});
  }
  /// The stages after this one need the objects of those before, which may have had to wait for a
  /// reserved name or a queue id.
  void add_wait() {
    stages_.push_back({[] { return false; }, 0, true});
  }

  /// Importing a broker's own export again is no attempt to change its protected users.
  bool is_protected_as_is(const UserDefinition& wanted) const {
    const auto user = management_.users->find(wanted.info.name);
    if (!user || !user->has_tag(kProtectedTag) || user->tags != wanted.info.tags) return false;
    if (!wanted.password) return user->password_hash == wanted.info.password_hash;
    return !is_slow_algorithm(user->hashing_algorithm) &&
           password_matches(user->password_hash, user->hashing_algorithm, *wanted.password);
  }

  void note_losses() {
    std::map<std::string, RuleChange> changes;  // by vhost
    const auto add = [&changes](const auto& prepared, auto edit) {
      for (const auto& rule : prepared) {
        if (rule.value) (changes[rule.vhost].*edit).put.put(*rule.value);
      }
    };
    add(retry_rules_, &RuleChange::rules);
    add(policies_, &RuleChange::policies);
    add(operator_policies_, &RuleChange::operator_policies);
    for (const auto& [vhost, change] : changes) {
      const bool has_policies =
          !change.policies.put.empty() || !change.operator_policies.put.empty();
      const std::string what = !has_policies              ? "retry rules"
                               : change.rules.put.empty() ? "policies"
                                                          : "policies and retry rules";
      add_preview(core_, vhost, change, false, preview_);
      for (const auto& [settings, queues] : std::exchange(preview_.losses, {})) {
        note("vhost '" + vhost + "': the file's " + what + " take " + settings + " from queue '" +
             *queues.names.begin() + "'" +
             (queues.count > 1 ? " and " + std::to_string(queues.count - 1) + " more" : ""));
      }
    }
  }

  void plan_access() {
    constexpr int64_t kCost = Slice::kStepsOfQueue;
    add_stage(all_->vhosts, kCost, [this](const auto& vhost) {
      management_.vhosts->put(vhost.value.applied_to(current_vhost(vhost.vhost)),
                              step<bool>(vhost.label));
    });
    add_wait();
    put_administrators_first(all_->users);
    add_stage(all_->users, kCost, [this](const auto& user) {
      if (is_protected_as_is(user.value)) return;
      store_user(core_, user.value.info, user.value.password, {}, all_->is_at_start,
                 step<bool>(user.label));
    });
    add_stage(all_->user_limits, kCost, [this](const auto& key, const auto& limit) {
      management_.users->put_limit(key.first, key.second, limit.value, step<void>(limit.label));
    });
    add_stage(all_->vhost_limits, kCost, [this](const auto& key, const auto& limit) {
      management_.vhosts->put_limit(key.first, key.second, limit.value, step<void>(limit.label));
    });
    add_stage(all_->permissions, kCost, [this](const auto& rights) {
      management_.permissions->put(rights.value, step<bool>(rights.label));
    });
    add_stage(all_->topic_permissions, kCost, [this](const auto& rights) {
      management_.permissions->put_topic(rights.value, step<bool>(rights.label));
    });
    add_stage(all_->global_parameters, kCost, [this](const auto& parameter) {
      management_.parameters->put(parameter.value, step<bool>(parameter.label));
    });
  }

  void plan_rules() {
    const auto gather_into = [this](auto list) {
      return [this, list](const auto& rule) {
        if (!rule.value) return note(rule.label + kLeftOut + ": " + rule.value.error().text);
        if (vhost_of(rule)) (rules_[rule.vhost].*list).push_back(*rule.value);
      };
    };
    add_stage(policies_, 1, gather_into(&NewRules::policies));
    add_stage(operator_policies_, 1, gather_into(&NewRules::operator_policies));
    add_stage(retry_rules_, 1, gather_into(&NewRules::retry_rules));
    add_stage(rules_, Slice::kStepsOfQueue,
              [this](const std::string& vhost, const NewRules& rules) {
                auto changed = store_rules(core_, vhost, rules);
                if (!changed)
                  return note("policies and retry rules left out: " + changed.error().text);
                changed_rules_.push_back(std::move(*changed));
                if (!rules.retry_rules.empty()) vhosts_with_delays_.insert(vhost);
                for (const auto& rule : rules.retry_rules)
                  want_dead_letter_queue(vhost, rule->info.settings);
                for (const auto& policy : rules.policies) {
                  if (!policy->rule) continue;
                  vhosts_with_delays_.insert(vhost);
                  want_dead_letter_queue(vhost, policy->rule->info.settings);
                }
              });
  }

  void plan_topology() {
    add_stage(all_->exchanges, Slice::kStepsOfQueue / 2, [this](auto& entry) { exchange(entry); });
    // A queue that is older than its stream would be fed from the first message.
    add_stage(all_->queues, Slice::kStepsOfQueue, [this](auto& entry) {
      if (!entry.value.declare.arguments.find(kStreamSource)) return queue(entry);
      read_start_time(entry.value.declare.arguments);
      respell_stream_age(entry.value.declare.arguments, "x-stream-offset");
      fed_queues_.push_back(std::move(entry));
    });
    add_wait();
    add_stage(fed_queues_, Slice::kStepsOfQueue, [this](auto& entry) { queue(entry); });
    add_wait();
    add_stage(dead_letter_queues_, Slice::kStepsOfQueue,
              [this](const auto&, const auto& entry) { dead_letter_queue(entry); });
    add_wait();
    add_stage(all_->bindings, 4, [this](auto& entry) { binding(entry); });
    // A new limit can dead-letter messages at once, so the existing queues get it only when the
    // exchanges and bindings for those letters are there.
    add_stage(changed_rules_, Slice::kStepsOfQueue, [this](ChangedRules& changed) {
      spread_rules(core_, std::move(changed), step<void>("policies and retry rules"));
    });
    add_wait();
    add_stage(lavinmq_queues_, 4, [this](const auto& one) { remains_.look_at(core_, one); });
    // A link would declare a queue that is missing, and without its arguments.
    add_stage(all_->links, Slice::kStepsOfQueue, [this](const auto& link) {
      if (const std::string why = why_link_waits(core_, link.value); !why.empty())
        note(link.label + " does not run, because " + why);
      management_.parameters->put(link.value, step<bool>(link.label));
    });
    add_stage(all_->schedules, Slice::kStepsOfQueue, [this](const auto& entry) {
      management_.schedules->put(entry.value, step<bool>(entry.label));
      const auto kept = management_.schedules->find(entry.vhost, entry.value.spec.name);
      if (kept && !kept->problem.empty())
        note(entry.label + " is kept, but cannot publish now: " + kept->problem);
    });
    add_wait();
  }

  /// Returns true if the import has ended, or has paused until its open steps have ended.
  bool run_slice(Slice& slice) {
    while (stage_ < stages_.size()) {
      const Stage& stage = stages_[stage_];
      paused_ = open_steps_ >= (stage.after_open_steps ? 1 : kOpenStepsMax);
      if (paused_) return true;
      if (!slice.has_room()) return false;
      if (stage.next())
        slice.spend(stage.cost);
      else
        ++stage_;
    }
    for (std::string& line : remains_.lines()) note(std::move(line));
    core_.when_durable([self = shared_from_this()] { self->count_and_answer(); });
    return true;
  }

  void count_and_answer() {
    const auto removals = std::move(preview_.risks.removals);
    if (!removals || !all_->tell_removed) return answer_(std::move(report_));
    removals->then([self = shared_from_this()](uint64_t count) {
      self->all_->tell_removed(count);
      self->answer_(std::move(self->report_));
    });
  }

  void note(std::string line) { report_.skipped.push_back(std::move(line)); }

  /// Returns the answer for one step. A failure goes into the report, and the import continues.
  template <class T>
  Answer<T> step(std::string label, const char* on_failure = kLeftOut) {
    ++open_steps_;
    return [self = shared_from_this(), label = std::move(label),
            on_failure](const Result<T, PeerError>& result) {
      if (!result) self->note(label + on_failure + ": " + result.error().text);
      if (--self->open_steps_ == 0 && std::exchange(self->paused_, false)) self->resume();
    };
  }

  /// A declaration's step ends as soon as it is in effect. The import waits for the disk at its
  /// end.
  template <class T>
  static VhostAnswer<T> when_in_effect(Answer<T> answer) {
    return [answer = std::move(answer)](Result<T, PeerError> result, Stored) {
      answer(std::move(result));
    };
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
  static Actor actor() { return {}; }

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
    const VhostInfo wanted = source.value.applied_to(current);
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
    const bool exists = management_.exchanges->find(entry.vhost, entry.value.name).has_value();
    if (exists && is_system_exchange(entry.value.name)) return;
    // A declaration of an existing exchange changes nothing, and its error names the difference.
    VhostFace(core_, vhost)
        .declare_exchange(
            actor(), std::move(entry.value),
            when_in_effect(step<void>(entry.label, exists ? kKeepsItsSettings : kLeftOut)));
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
    if (entry.value.origin == FileOrigin::lavinmq)
      lavinmq_queues_.push_back({entry.vhost, declare.name, entry.value.retries_without_limit});
    const auto vhost = vhost_of(entry);
    if (!vhost || compare_if_exists(*vhost, entry)) return;
    leave_out_refused(declare.arguments, entry.label);
    const bool gets_delays =
        entry.value.retry_override || vhosts_with_delays_.contains(entry.vhost);
    for (const std::string& hint : argument_hints(declare.arguments, gets_delays))
      note(entry.label + ": " + hint);
    for (const auto& [argument, value] : declare.arguments.entries) {
      const QueueArgument* row = find_queue_argument(argument);
      if (row && row->has(QueueArgument::kNoEffect | QueueArgument::kQuorum))
        note(entry.label + ": argument " + argument + " is kept but has no effect on this broker");
    }
    QueueDeclare checked = std::move(declare);
    // The override's step begins before the queue's step ends, so the import cannot end between
    // them.
    Answer<QueueDeclared> declared = [this, entry, done = step<QueueDeclared>(entry.label)](
                                         const Result<QueueDeclared, PeerError>& result) {
      if (result) finish_queue(entry, result->name);
      done(result);
    };
    VhostFace(core_, vhost)
        .declare_queue_unchecked(actor(), std::move(checked), when_in_effect(std::move(declared)));
  }

  /// An invalid argument that would have no effect is no reason to lose the queue. LavinMQ and
  /// older versions of RabbitMQ store any argument.
  void leave_out_refused(FieldTable& arguments, const std::string& label) {
    const QueueType type = queue_type_of(arguments);
    std::erase_if(arguments.entries, [&](const auto& entry) {
      auto complaint = foreign_complaint(entry.first, entry.second, type);
      if (const auto hint = retry_misspelling(entry.first)) complaint = ": " + *hint;
      if (complaint)
        note(label + ": argument " + entry.first + " left out: not a valid argument" + *complaint);
      return complaint.has_value();
    });
  }

  void finish_queue(const Defined<QueueDefinition>& entry, const std::string& name) {
    const QueueDefinition& wanted = entry.value;
    const auto made =
        wanted.type.empty() ? std::nullopt : management_.queues->find(entry.vhost, name);
    if (made && declarable_queue_type(wanted.type) != made->type) {
      note(entry.label + ": type " + wanted.type +
           " is ignored: only the argument x-queue-type sets the type of a queue");
    }
    if (wanted.retry_override && !wanted.retry_override->empty()) {
      change_retry_override(core_, nullptr, entry.vhost, name, *wanted.retry_override,
                            step<void>(entry.label + ": retry_override"));
      want_dead_letter_queue(entry.vhost, *wanted.retry_override);
    }
    const auto change = [&](const char* what, const QueueEdit& edit) {
      change_queue(core_, nullptr, entry.vhost, name, what, edit,
                   step<void>(entry.label + ": " + what));
    };
    if (wanted.flow_override && !wanted.flow_override->empty()) {
      change("flow_override", [&](QueueEntry& queue, DefinitionBatch& batch) {
        set_flow_override(queue, *wanted.flow_override, batch);
        for (const auto& [key, reason] : resolve(queue.identity(), queue).skipped_flow()) {
          if (queue.flow_override->find(key->name))
            note(entry.label + ": " + key->name + " is kept but has no effect: it " + reason);
        }
        return Result<void, PeerError>();
      });
    }
    if (wanted.exceptions && !wanted.exceptions->empty()) {
      change("group_exceptions", [&](QueueEntry& queue, DefinitionBatch& batch) {
        return set_exceptions(queue, *wanted.exceptions, batch);
      });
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
    if (wanted_override && *wanted_override != *existing->retry_override)
      note(entry.label + ": retry_override left out: the queue" + kKeepsItsSettings);
    const QueueFlow& flow = existing->flow();
    if (entry.value.flow_override &&
        !entry.value.flow_override->equivalent(*existing->flow_override))
      note(entry.label + ": flow_override left out: the queue" + kKeepsItsSettings);
    const auto& exceptions = entry.value.exceptions;
    if (exceptions && (flow.exceptions ? *exceptions != *flow.exceptions : !exceptions->empty()))
      note(entry.label + ": group_exceptions left out: the queue" + kKeepsItsSettings);
    return true;
  }

  void want_dead_letter_queue(const std::string& vhost, const RetryOverride& settings) {
    if (const auto& name = settings.dead_letter_queue)
      dead_letter_queues_[{vhost, *name}] = {named("dead-letter queue", *name, vhost), vhost,
                                             *name};
  }

  /// This comes after the file's queues, which may give the queue arguments.
  void dead_letter_queue(const Defined<std::string>& entry) {
    const auto vhost = vhost_of(entry);
    if (!vhost) return;
    const std::string& name = entry.value;
    std::shared_lock lock(core_.registry.mutex);
    const auto fit =
        check_dead_letter_queue(*vhost, nullptr, name, queue_leading_to(*vhost, name, name));
    if (!fit) note(entry.label + " is used despite a problem: " + fit.error().text);
    if (vhost->find_queue(meant_queue(*vhost, name))) return;
    lock.unlock();
    VhostFace(core_, vhost)
        .declare_queue(actor(), {.name = name, .durable = true, .arguments = {}},
                       when_in_effect(step<QueueDeclared>(entry.label)));
  }

  void binding(Defined<BindingSpec>& entry) {
    if (entry.value.destination_is_queue && is_internal_queue_name(entry.value.destination))
      return note(entry.label + " left out: its destination is an internal queue");
    const auto vhost = vhost_of(entry);
    if (!vhost) return;
    VhostFace(core_, vhost)
        .bind(actor(), std::move(entry.value), when_in_effect(step<void>(std::move(entry.label))));
  }

  Core& core_;
  const Management& management_;
  const std::shared_ptr<Definitions> all_;
  Answer<ImportReport> answer_;
  ImportReport report_;
  SettingsPreview preview_;
  PreparedRules<Policy> policies_, operator_policies_;
  PreparedRules<RetryRule> retry_rules_;
  std::map<std::string, NewRules> rules_;  // by vhost
  std::set<std::string> vhosts_with_delays_;
  std::vector<ChangedRules> changed_rules_;
  std::vector<Defined<QueueDefinition>> fed_queues_;
  std::map<std::pair<std::string, std::string>, Defined<std::string>> dead_letter_queues_;
  std::vector<LavinmqRemains::Queue> lavinmq_queues_;
  LavinmqRemains remains_;
  std::vector<Stage> stages_;
  size_t stage_ = 0, open_steps_ = 0;
  bool paused_ = false;
};

}  // namespace

void apply_definitions(Core& core, const Management& management,
                       std::shared_ptr<Definitions> definitions, Answer<ImportReport> answer) {
  keep_storage_of_lavinmq(core, *definitions);
  adapt_policies(core, *definitions);
  std::make_shared<Import>(core, management, std::move(definitions),
                           once_in_force(core, std::move(answer)))
      ->resume();
}

}  // namespace tarry
