#include "broker/definitions/imported_policies.h"

#include <algorithm>
#include <array>
#include <map>
#include <set>
#include <span>

#include "broker/core.h"
#include "broker/policy/queue_arguments.h"
#include "broker/policy/retry_keys.h"
#include "broker/vhost/declare.h"
#include "broker/wording.h"
#include "tarrymq/broker/policy_keys.h"

namespace tarry {
namespace {

/// A set of PolicyTarget.
using PolicyTargets = unsigned;
constexpr PolicyTargets target_bit(PolicyTarget target) {
  return 1U << static_cast<unsigned>(target);
}
constexpr PolicyTargets kOnExchanges = target_bit(PolicyTarget::exchange),
                        kOnClassic = target_bit(PolicyTarget::classic_queue),
                        kOnQuorum = target_bit(PolicyTarget::quorum_queue),
                        kOnStreams = target_bit(PolicyTarget::stream);

constexpr PolicyTargets kOnQueues = kOnClassic | kOnQuorum;

/// A policy as the broker that wrote the file understands it.
struct FilePolicy : ImportedPolicy {
  FieldTable kept{};  // the keys that a policy can have here
  PolicyTargets targets = 0;
  int64_t file_priority = 0;  // The one in `info` may have been raised to break a tie.
  int64_t place = 0;          // Of two with the same priority, the lower place wins there.
  Pattern pattern{};
  std::vector<Pattern::Clue> clues{};
  bool is_refused = false;  // It matches every name if its pattern is the reason.
};
using SharedFilePolicy = std::shared_ptr<const FilePolicy>;

/// A queue of the file, with the policy and the operator policy that it has on the file's broker.
struct FileQueue {
  QueueDefinition* definition;
  PolicyTarget there, here;  // The default type of a vhost can make them differ.
  std::array<SharedFilePolicy, 2> policies{};

  const std::string& name() const { return definition->declare.name; }
};

/// What a file has for one vhost. One thread uses it, and it borrows from the Definitions.
struct FileVhost {
  std::string name;
  std::array<std::vector<SharedFilePolicy>, 2> policies;  // ordinary ones, and operator policies
  std::vector<FileQueue> queues;
};

bool exists_here(const Core& core, const FileVhost& vhost, const FileQueue& queue) {
  const std::shared_lock lock(core.registry.mutex);
  return core.registry.find_queue(vhost.name, queue.name()) != nullptr;
}

/// Says whether `strong` can keep `weak` away from one of the targets.
bool may_shield(const FilePolicy& strong, const FilePolicy& weak, PolicyTargets targets) {
  const std::string_view a = strong.pattern.prefix(), b = weak.pattern.prefix();
  return (weak.targets & targets) != 0 && outranks(strong, weak) &&
         (a.starts_with(b) || b.starts_with(a));
}

/// Returns a text such as "queues 'a', 'b' and 7 more".
std::string queues_in_words(const std::vector<std::string>& names) {
  constexpr size_t kNamesMax = 20;
  std::string text = names.size() == 1 ? "queue " : "queues ";
  for (size_t i = 0; i < std::min(names.size(), kNamesMax); ++i)
    text += (i == 0 ? "'" : ", '") + names[i] + "'";
  if (names.size() <= kNamesMax) return text;
  return text + " and " + std::to_string(names.size() - kNamesMax) + " more";
}

/// Returns the queues for which RabbitMQ skips a whole policy that has this key. These are the
/// `unsupported_policies` of its queue types.
PolicyTargets skipped_by_rabbitmq(std::string_view key, FileOrigin origin) {
  static const std::map<std::string_view, PolicyTargets> skipped = {
      {"delivery-limit", kOnClassic | kOnStreams},
      {"dead-letter-strategy", kOnClassic | kOnStreams},
      {"max-in-memory-length", kOnClassic | kOnStreams},
      {"max-in-memory-bytes", kOnClassic | kOnStreams},
      {"target-group-size", kOnClassic | kOnStreams},
      {"max-priority", kOnQuorum | kOnStreams},
      {"queue-mode", kOnQuorum | kOnStreams},
      {"queue-master-locator", kOnQuorum | kOnStreams},
      {"max-age", kOnQueues},
      {"stream-max-segment-size-bytes", kOnQueues},
      {"initial-cluster-size", kOnQueues},
      {"selector-fields", kOnQueues | kOnStreams},
      {"selector-field-max-bytes", kOnQueues | kOnStreams},
      {"expires", kOnStreams},
      {"message-ttl", kOnStreams},
      {"dead-letter-exchange", kOnStreams},
      {"dead-letter-routing-key", kOnStreams},
      {"max-length", kOnStreams},
      {"overflow", kOnStreams}};
  if (key.starts_with("ha-")) return kOnQuorum | kOnStreams;
  if (key == "queue-leader-locator" && origin == FileOrigin::rabbitmq_3) return kOnClassic;
  const auto found = skipped.find(key);
  return found == skipped.end() ? 0 : found->second;
}

/// Returns a key for which RabbitMQ skips the policy on one of these targets, or "".
std::string key_against(const FilePolicy& policy, PolicyTargets targets) {
  for (const auto& entry : policy.info.definition.entries) {
    if (skipped_by_rabbitmq(entry.first, policy.origin) & targets) return entry.first;
  }
  return {};
}

PolicyTargets reach_of(const PolicyInfo& info, bool for_operators) {
  PolicyTargets all = 0;
  for (const PolicyTarget target : {PolicyTarget::exchange, PolicyTarget::classic_queue,
                                    PolicyTarget::quorum_queue, PolicyTarget::stream}) {
    if (policy_applies(info, target)) all |= target_bit(target);
  }
  return for_operators ? all & ~kOnExchanges : all;
}

/// Returns the targets of apply-to alone.
PolicyTargets named_targets(const ImportedPolicy& policy) {
  return reach_of({"", "", "", policy.info.apply_to, 0, {}}, policy.for_operators);
}

/// A policy cannot be empty, so one that only shields gets a key without effect.
PolicyInfo with_keys(const ImportedPolicy& policy, FieldTable keys) {
  PolicyInfo info = policy.info;
  if (keys.empty() && policy.for_operators) keys.set("queue-version", FieldValue::int32(2));
  if (keys.empty()) keys.set("queue-leader-locator", FieldValue::text("client-local"));
  info.definition = std::move(keys);
  return info;
}

PolicyTargets targets_there(const FilePolicy& policy) {
  if (!is_foreign(policy.origin))
    return reach_of(with_keys(policy, policy.kept), policy.for_operators);
  PolicyTargets targets = named_targets(policy);
  if (policy.origin == FileOrigin::lavinmq)  // It has only one type of queue beside streams.
    return (targets & kOnQueues) != 0 ? targets | kOnQueues : targets;
  for (const auto& entry : policy.info.definition.entries)
    targets &= ~skipped_by_rabbitmq(entry.first, policy.origin);
  return targets;
}

/// Returns the keys that have an effect on one of the targets.
FieldTable keys_for(FieldTable keys, PolicyTargets targets) {
  std::erase_if(keys.entries, [targets, all = keys](const auto& entry) {
    if (is_retry_key(all, entry.first)) return (targets & kOnQueues) == 0;
    const QueueArgument* row = find_policy_key(entry.first, false);
    if (!row || row->has(QueueArgument::kNoEffect)) return true;
    if (entry.first == "alternate-exchange") return (targets & kOnExchanges) == 0;
    if ((targets & kOnStreams) != 0 && row->has(QueueArgument::kStreamPolicy)) return false;
    return (targets & kOnQueues) == 0 || row->is_only_for_streams();
  });
  return keys;
}

/// Returns a key of the policy by which the target can lose messages, or "".
std::string deleting_key(const FieldTable& definition, PolicyTargets target) {
  const FieldTable keys = keys_for(definition, target);
  for (const char* key :
       {"message-ttl", "expires", "max-length", "max-length-bytes", "max-age", "delivery-limit"}) {
    const FieldValue* value = keys.find(key);
    if (value && value->integer() != -1) return key;
  }
  return {};
}

/// Adapts the ordinary policies or the operator policies of one vhost.
class PolicyAdapter {
 public:
  PolicyAdapter(const Core& core, FileVhost& vhost, bool for_operators, Definitions& all)
      : core_(core), vhost_(vhost), for_operators_(for_operators), all_(all) {}

  void adapt() && {
    for (const SharedPolicy& policy : present_policies()) here_.put(policy);
    for (const SharedFilePolicy& policy : policies_) there_.put(policy);
    break_ties();
    for (FileQueue& queue : vhost_.queues) choose_policy(queue);
    for (const SharedFilePolicy& policy : policies_) add(*policy);
    for (const FileQueue& queue : vhost_.queues) compare(queue);
    // Unlike the other notes, these name every queue.
    constexpr size_t kNamesInLine = 20;
    for (const auto& [sentence, names] : dangers_) {
      for (size_t at = 0; at < names.size(); at += kNamesInLine) {
        const auto some = std::span(names).subspan(at, std::min(kNamesInLine, names.size() - at));
        all_.notes.push_back(sentence + ": " + queues_in_words({some.begin(), some.end()}));
      }
    }
  }

 private:
  std::vector<SharedPolicy> present_policies() const {
    std::vector<SharedPolicy> all;
    const std::shared_lock lock(core_.registry.mutex);
    if (const auto vhost = core_.registry.find_vhost(vhost_.name)) {
      for (const auto& one : for_operators_ ? vhost->operator_policies : vhost->policies)
        all.push_back(one.second);
    }
    return all;
  }

  template <class Filter>
  SharedFilePolicy winner_there(const FileQueue& queue, Filter filter) const {
    return there_.winner(queue.name(), [&](const FilePolicy& one) {
      return !one.is_refused && (one.targets & target_bit(queue.there)) != 0 && filter(one);
    });
  }
  SharedFilePolicy winner_there(const FileQueue& queue) const {
    return winner_there(queue, [](const FilePolicy&) { return true; });
  }

  /// Returns the priorities at which a queue of the file has another policy there than the first by
  /// name. A policy that is here already with that priority keeps its effect.
  std::set<int64_t> contested_priorities() const {
    std::set<int64_t> found;
    for (const FileQueue& queue : vhost_.queues) {
      const SharedFilePolicy first = winner_there(queue);
      if (!first || !is_foreign(first->origin)) continue;
      const SharedFilePolicy better = winner_there(queue, [&](const FilePolicy& one) {
        return one.file_priority == first->file_priority && one.place < first->place;
      });
      const auto is_here = [this](const FilePolicy& one) {
        const SharedPolicy present = here_.find(one.info.name);
        return present && present->info.priority == one.file_priority;
      };
      if (better && !(is_here(*first) && is_here(*better))) found.insert(first->file_priority);
    }
    return found;
  }

  /// Gives the policies of each such priority different ones, and raises those above them.
  void break_ties() {
    const std::set<int64_t> contested = contested_priorities();
    if (contested.empty()) return;
    std::ranges::sort(policies_, {}, [](const SharedFilePolicy& one) {
      return std::pair(one->file_priority, -one->place);
    });
    for (size_t i = 1; i < policies_.size(); ++i) {
      const FilePolicy& below = *policies_[i - 1];
      FilePolicy raised = *policies_[i];
      const bool is_equal =
          raised.file_priority == below.file_priority && !contested.contains(below.file_priority);
      const int64_t least = std::min<int64_t>(below.info.priority, INT32_MAX - 1) + !is_equal;
      if (raised.info.priority >= least) continue;
      raised.info.priority = least;
      note(raised, " gets the priority " + std::to_string(least) +
                       ", to keep the old broker's order among policies of the same priority");
      there_.put(policies_[i] = std::make_shared<const FilePolicy>(std::move(raised)));
    }
  }

  void choose_policy(FileQueue& queue) {
    const PolicyTargets target = target_bit(queue.there);
    const SharedFilePolicy winner = winner_there(queue);
    queue.policies[for_operators_] = winner;
    if (winner) ruled_[winner.get()].push_back(queue.name());
    const SharedFilePolicy skipped = there_.winner(queue.name(), [&](const FilePolicy& one) {
      return (named_targets(one) & target) != 0 && !key_against(one, target).empty();
    });
    if (skipped && (!winner || outranks(*skipped, *winner)))
      spared_[skipped.get()].push_back(queue.name());
  }

  void note(const FilePolicy& policy, const std::string& text) {
    all_.notes.push_back(policy.label + text);
  }

  void put(const FilePolicy& policy, const PolicyInfo& info) {
    (for_operators_ ? all_.operator_policies : all_.policies)
        .push_back({policy.label, vhost_.name, info});
    if (policy.is_refused) return;  // The import reports why.
    here_.put(std::make_shared<const Policy>(Policy{info, policy.pattern, policy.clues}));
    sources_[info.name] = &policy;
  }

  bool shields(const FilePolicy& policy, PolicyTargets targets) const {
    return std::ranges::any_of(policies_, [&](const SharedFilePolicy& weak) {
      return may_shield(policy, *weak, targets) &&
             !keys_for(weak->kept, targets & weak->targets).empty();
    });
  }

  /// Returns policies that together apply to the same targets as the policy does there.
  std::vector<PolicyInfo> parts_of(const FilePolicy& policy) const {
    if (!is_foreign(policy.origin) && !policy.kept.empty()) return {with_keys(policy, policy.kept)};
    std::vector<PolicyInfo> parts;
    PolicyTargets left = policy.targets;
    const auto offer = [&](const std::string& apply_to, const FieldTable& keys) {
      PolicyInfo part = with_keys(policy, keys);
      part.apply_to = apply_to;
      const PolicyTargets reach = reach_of(part, for_operators_);
      if (reach == 0 || (reach & ~left) != 0) return;
      left &= ~reach;
      if (keys.empty() && !shields(policy, reach)) return;
      if (!parts.empty()) {
        do part.name += "." + apply_to;
        while (there_.find(part.name));
      }
      parts.push_back(std::move(part));
    };
    if (policy.info.apply_to != "all") offer("queues", policy.kept);
    offer(policy.info.apply_to, policy.kept);
    for (const char* apply_to : {"queues", "classic_queues", "quorum_queues"})
      offer(apply_to, policy.kept);
    const bool has_only_streams = left == kOnStreams || left == (kOnStreams | kOnExchanges);
    if (parts.empty() && has_only_streams) offer("streams", policy.kept);
    offer("streams", keys_for(policy.kept, kOnStreams));
    offer("exchanges", keys_for(policy.kept, kOnExchanges));
    return parts;
  }

  void add(const FilePolicy& policy) {
    const PolicyInfo plain = with_keys(policy, policy.kept);
    if (policy.is_refused) return put(policy, plain);
    const std::vector<PolicyInfo> parts = parts_of(policy);
    const bool is_plain = parts.size() == 1 && same_policy(parts[0], plain);
    // A file that is imported at every start must not take away what a policy does here already.
    if (const SharedPolicy present = here_.find(plain.name);
        present && !is_plain && !policy.kept.empty() && same_policy(present->info, plain)) {
      note(policy, " exists with these settings and keeps its effect, although " + why(policy) +
                       "; delete it and import it again to get that");
      return put(policy, plain);
    }
    if (parts.empty() && !policy.kept.empty())
      return note(policy,
                  " left out: " + why(policy) + ", so it applies to no queue" + spared(policy));
    if (parts.empty()) return note(policy, " left out: none of its settings is supported");
    std::string scope;
    for (const PolicyInfo& part : parts) {
      put(policy, part);
      scope += (scope.empty() ? "" : ", and as '" + part.name + "' ") + ("to " + part.apply_to);
    }
    if (policy.kept.empty()) {
      const std::vector<std::string>& names = ruled_[&policy];
      note(policy, " is kept with " + parts[0].definition.entries[0].first +
                       ", which has no effect, and applies " + scope +
                       ", so that weaker policies stay away from " +
                       (names.empty() ? "what it matches" : queues_in_words(names)));
    } else if (!is_plain) {
      note(policy, " applies " + scope + ", because " + why(policy) + spared(policy));
    }
  }

  static std::string why(const FilePolicy& policy) {
    if (policy.origin == FileOrigin::lavinmq)
      return "LavinMQ chooses a policy by apply-to alone and has only queues and streams";
    std::string text;
    for (const auto& [target, words] : {std::pair{kOnClassic, "classic queues"},
                                        {kOnQuorum, "quorum queues"},
                                        {kOnStreams, "streams"}}) {
      const std::string key = key_against(policy, target & named_targets(policy));
      if (key.empty() || (target == kOnStreams && !text.empty())) continue;
      text += (text.empty() ? "RabbitMQ skips a policy with " : " and one with ") + key + " for " +
              words;
    }
    return text.empty() ? "RabbitMQ also applies it to streams" : text;
  }

  /// Names the queues that would have the policy if it applied to all that apply-to names.
  std::string spared(const FilePolicy& policy) {
    const std::vector<std::string>& names = spared_[&policy];
    return names.empty() ? "" : "; it does not apply to " + queues_in_words(names);
  }

  /// Notes the ways in which the queue can still fare differently here.
  void compare(const FileQueue& queue) {
    const Policy* winner = ruling_policy(here_, queue.name(), queue.here);
    if (!winner) return;
    const PolicyTargets target = target_bit(queue.there);
    const std::string key = deleting_key(winner->info.definition, target_bit(queue.here));
    const auto warn = [&](const std::string& reason) {
      const std::string label =
          named(for_operators_ ? "operator policy" : "policy", winner->info.name, vhost_.name);
      dangers_[label + (key.empty() ? " applies" : " can delete messages by its " + key) + reason]
          .push_back(queue.name());
    };
    const auto source = sources_.find(winner->info.name);
    if (source == sources_.end()) {
      if (!key.empty() && is_foreign(queue.definition->origin) &&
          !exists_here(core_, vhost_, queue))
        warn(", and is not in the file but matches what it creates");
      return;
    }
    const FilePolicy& policy = *source->second;
    if (!is_foreign(policy.origin)) {
      const std::string against = key_against(policy, target);
      if (policy.origin == FileOrigin::unknown && !key.empty() && key != "delivery-limit" &&
          !against.empty() && !exists_here(core_, vhost_, queue)) {
        warn(" where RabbitMQ would skip it for its " + against +
             " (say what the file is for with rabbit_version, or with the product_name TarryMQ)");
      }
      return;
    }
    const SharedFilePolicy rival = there_.winner(queue.name(), [&](const FilePolicy& one) {
      return &one != &policy && (one.targets & target) != 0 &&
             one.file_priority >= policy.file_priority && one.kept != policy.kept;
    });
    if (rival && rival->file_priority == policy.file_priority && !rival->is_refused) {
      return warn(" where the old broker may choose '" + rival->info.name +
                  "', which has the same priority in the file");
    }
    if (key.empty()) return;
    if (rival && rival->is_refused)
      return warn(" where '" + rival->info.name + "', which is left out, may have been in force");
    if (&policy != queue.policies[for_operators_].get())
      return warn(" where it does not apply on the old broker");
    const FieldValue* ours = queue.definition->declare.arguments.find("x-overflow");
    const FieldValue* theirs = policy.kept.find("overflow");
    if (ours && theirs && *ours == FieldValue::text("drop-head") &&
        *theirs == FieldValue::text("reject-publish") &&
        (policy.origin == FileOrigin::lavinmq || target == kOnQuorum))
      warn(" where the argument x-overflow now takes precedence over its overflow");
  }

  const Core& core_;
  FileVhost& vhost_;
  const bool for_operators_;
  Definitions& all_;
  std::vector<SharedFilePolicy>& policies_ = vhost_.policies[for_operators_];
  RuleSet<FilePolicy> there_;
  PolicySet here_;                                    // as it will be after the import
  std::map<std::string, const FilePolicy*> sources_;  // of the policies in `here_`
  std::map<const FilePolicy*, std::vector<std::string>> ruled_, spared_;
  std::map<std::string, std::vector<std::string>> dangers_;  // the queues for each sentence
};

/// Takes the keys out of a policy that it cannot have here, and notes them.
FilePolicy sort_keys(ImportedPolicy imported, std::vector<std::string>& notes) {
  FilePolicy policy{std::move(imported)};
  PolicyInfo rest = policy.info;
  for (const RemovedKey& one : remove_unknown_keys(rest, policy.for_operators))
    notes.push_back(policy.label + ": " + one.key + " left out: " + one.reason);
  if (const auto warning = why_streams_ignore(rest); warning && !is_foreign(policy.origin))
    notes.push_back(policy.label + ": " + *warning);
  for (const std::string& key : policy_keys_without_effect(rest))
    notes.push_back(policy.label + ": " + key + " is kept but has no effect on this broker");
  policy.kept = std::move(rest.definition);
  policy.file_priority = policy.info.priority;
  policy.targets = targets_there(policy);
  return policy;
}

/// A policy of this broker needs no closer look, and neither does one that RabbitMQ reads alike.
bool needs_no_change(const FilePolicy& policy) {
  if (is_foreign(policy.origin) || policy.kept != policy.info.definition) return false;
  return policy.origin == FileOrigin::tarrymq || key_against(policy, kOnQueues).empty();
}

SharedFilePolicy compiled(FilePolicy policy) {
  const auto checked = check_policy(with_keys(policy, policy.kept), policy.for_operators);
  policy.is_refused = !checked;
  if (checked) {
    policy.pattern = (*checked)->pattern;
    policy.clues = (*checked)->clues;
  } else {
    const auto pattern = Pattern::compile(policy.info.pattern);
    policy.pattern = pattern ? *pattern : *Pattern::compile("");
  }
  return std::make_shared<const FilePolicy>(std::move(policy));
}

std::string default_queue_type(const Core& core, const Definitions& all, const std::string& name) {
  for (auto it = all.vhosts.rbegin(); it != all.vhosts.rend(); ++it) {
    if (it->vhost == name && it->value.default_queue_type) return *it->value.default_queue_type;
  }
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(name);
  return vhost ? vhost->about.default_queue_type : "";
}

FileQueue file_queue(QueueDefinition& queue, const std::string& default_type) {
  const FieldTable& arguments = queue.declare.arguments;
  const bool has_default = queue.declare.durable && !queue.declare.auto_delete;
  const QueueType type = arguments.find("x-queue-type") || !has_default
                             ? queue_type_of(arguments)
                             : declarable_queue_type(default_type).value_or(QueueType::classic);
  return {&queue, policy_target(declarable_queue_type(queue.type).value_or(type)),
          policy_target(type)};
}

/// Gives an override to each new queue whose retries have no limit on the file's broker.
void keep_endless_retries(const Core& core, const FileVhost& vhost, Definitions& all) {
  const auto has_limit = [](const FieldTable& table, const char* key) {
    return table.find(key) && table.find(key)->integer() != -1;
  };
  std::vector<std::string> names;
  for (const FileQueue& queue : vhost.queues) {
    QueueDefinition& definition = *queue.definition;
    if (!definition.retries_without_limit || definition.retry_override ||
        has_limit(definition.declare.arguments, "x-delivery-limit") ||
        std::ranges::any_of(queue.policies, [&](const SharedFilePolicy& one) {
          return one && has_limit(one->kept, "delivery-limit");
        }))
      continue;
    const auto checked = check_queue(vhost.name, definition.declare, RetriesFrom::anywhere);
    if (!checked || !checked->settings.retry_enabled || exists_here(core, vhost, queue)) continue;
    definition.retry_override.emplace().limit = kEndlessLimit;
    names.push_back(queue.name());
  }
  if (names.empty()) return;
  all.notes.push_back("vhost '" + vhost.name + "': a retry override keeps the limit of the old " +
                      "broker for " + queues_in_words(names));
}

}  // namespace

void adapt_policies(const Core& core, Definitions& all) {
  struct Content {
    std::map<std::pair<bool, std::string>, FilePolicy> policies;  // The last of a name counts.
    std::vector<QueueDefinition*> queues;
    bool needs_look = false;
  };
  std::map<std::string, Content> vhosts;
  int64_t place = 0;
  for (ImportedPolicy& imported : std::exchange(all.file_policies, {})) {
    FilePolicy policy = sort_keys(std::move(imported), all.notes);
    // RabbitMQ takes the first of its export, and LavinMQ the last.
    ++place;
    policy.place = policy.origin == FileOrigin::lavinmq ? -place : place;
    Content& content = vhosts[policy.info.vhost];
    content.needs_look = content.needs_look || !needs_no_change(policy);
    const std::pair key(policy.for_operators, policy.info.name);
    content.policies.insert_or_assign(key, std::move(policy));
  }
  for (Defined<QueueDefinition>& queue : all.queues) {
    Content& content = vhosts[queue.vhost];
    content.queues.push_back(&queue.value);
    content.needs_look = content.needs_look || is_foreign(queue.value.origin);
  }
  for (auto& [name, content] : vhosts) {
    FileVhost vhost{name, {}, {}};
    for (auto& [key, policy] : content.policies) {
      if (content.needs_look) {
        vhost.policies[key.first].push_back(compiled(std::move(policy)));
      } else {
        (key.first ? all.operator_policies : all.policies)
            .push_back({std::move(policy.label), name, std::move(policy.info)});
      }
    }
    if (!content.needs_look) continue;
    const std::string default_type = default_queue_type(core, all, name);
    for (QueueDefinition* queue : content.queues)
      vhost.queues.push_back(file_queue(*queue, default_type));
    for (const bool for_operators : {false, true})
      PolicyAdapter(core, vhost, for_operators, all).adapt();
    keep_endless_retries(core, vhost, all);
  }
}

}  // namespace tarry
