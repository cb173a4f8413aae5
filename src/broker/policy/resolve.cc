#include "broker/policy/resolve.h"

#include <algorithm>

#include "broker/policy/dead_letter_way.h"
#include "broker/policy/protected_queue.h"
#include "broker/policy/retry_keys.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

using Source = QueueSetting::Source;

struct From {
  Source source;
  std::string_view name{};
  bool is_rule = false;
};
From from_rule(const RetryRule& rule) { return {rule.source, rule.info.name, true}; }

bool is_declared_without_retries(const QueueInputs& inputs) {
  const FieldValue* type = inputs.arguments.find(kRetryTypeArgument);
  return type && type->text() && *type->text() == "disabled";
}

/// Returns the rule of the operator policy if it is for such a queue.
const RetryRule* operator_rule(const QueueIdentity& identity, const QueueInputs& inputs) {
  const SharedPolicy& policy = inputs.rules->operator_policy;
  const RetryRule* rule = policy ? policy->rule.get() : nullptr;
  return rule && rule->admits({identity.name, identity.type}) ? rule : nullptr;
}

/// Returns the strongest rule that decides whether the queue has retries, or null.
const RetryRule* deciding_rule(const QueueIdentity& identity, const QueueInputs& inputs) {
  const RetryRule* rule = operator_rule(identity, inputs);
  return rule ? rule : inputs.rules->retries.get();
}

/// Offers the values of each kind of setting from the strongest source down, and the first wins.
class Resolver {
 public:
  Resolver(const QueueIdentity& identity, const QueueInputs& inputs, const Surroundings& around)
      : identity_(identity), inputs_(inputs), around_(around), out_{*inputs.declared, {}} {}

  Resolved run() && {
    if (identity_.type != QueueType::stream) {
      if (rules_.protection)
        offer(kProtection, FieldValue::boolean(true), from_rule(*rules_.protection));
      resolve_retries();
    }
    resolve_limits();
    if (identity_.type == QueueType::stream) return std::move(out_);
    resolve_delivery_limit();
    resolve_flow();
    resolve_dead_letters();
    note_left_out_rule();
    settings_.is_protected = rules_.protection != nullptr;
    settings_.allows_looks = allows_looks(identity_, inputs_);
    // A fed queue is nearly always full, so it would drop a message whenever another came back.
    if (inputs_.stream_source()) settings_.overflow = Overflow::hold_feed;
    settings_.limits_waiting = has_quorum_retries() && settings_.overflow != Overflow::hold_feed;
    decide_keeping();
    // This comes last, because these ids do not make the queue keep jobs (job-spec 1).
    if (identity_.deduplication && !identity_.deduplication->asks_for_cache) {
      FlowSettings jobs = settings_.jobs ? *settings_.jobs : FlowSettings();
      jobs.job_id_by = KeySource{KeySource::Kind::header, identity_.deduplication->header};
      jobs.job_keep = JobKeep::first;
      settings_.jobs = std::make_shared<const FlowSettings>(std::move(jobs));
    }
    return std::move(out_);
  }

 private:
  QueueSetting* find(std::string_view name) {
    const auto found = std::ranges::find_if(
        out_.values, [name](const auto& one) { return one.name == name && one.is_in_effect(); });
    return found == out_.values.end() ? nullptr : &*found;
  }

  QueueSetting& offer(std::string_view name, const FieldValue& value, const From& from) {
    const bool is_beaten = find(name) != nullptr;
    return out_.values.emplace_back(
        QueueSetting{name, value, from.source, std::string(from.name), from.is_rule, is_beaten});
  }

  /// Of two numbers the lower one wins, and -1 is the highest.
  void offer_if_lower(std::string_view name, const FieldValue& value, const From& from) {
    QueueSetting* present = value.is_integer() ? find(name) : nullptr;
    const auto size = [](const FieldValue& one) { return static_cast<uint64_t>(*one.integer()); };
    if (present && size(value) < size(present->value)) present->is_beaten = true;
    offer(name, value, from);
  }

  void skip(std::string_view name, std::string reason) {
    if (QueueSetting* setting = find(name)) setting->skipped = std::move(reason);
  }

  // -- Retries

  /// `merged` is the result of all sources, or null if the queue takes nothing from this one.
  void offer_retries(const FieldTable& values, const From& from, const RetryOverride* merged) {
    for (const auto& [name, value] : values.entries) {
      if (name == kDeadLetterQueueKey) continue;
      const bool disables = name == "type" && *value.text() == "disabled";
      QueueSetting& setting = offer(find_setting(kRetryRows, name)->name, value, from);
      if (merged) {  // A list of delays and a formula replace each other.
        setting.is_beaten |=
            disables || (merged->delays ? name == "min" || name == "multiplier" : name == "delays");
      } else if (!setting.is_beaten && (!disables || settings_.retry_enabled) &&
                 (name != "limit" || from.source != Source::arguments)) {
        const std::string_view obstacle = retry_rule_obstacle(identity_, inputs_);
        setting.skipped = obstacle.empty() || !from.is_rule
                              ? "requires retries"
                              : "is left out, because " + std::string(obstacle);
      }
    }
  }

  /// As in RabbitMQ, an operator policy raises the minimum and lowers the maximum.
  static RetryOverride operator_settings(const RetryRule& rule, const RetryRule* other) {
    RetryOverride settings = rule.info.settings;
    if (!other) return settings;
    const RetryOverride& theirs = other->info.settings;
    if (theirs.min_ms > settings.min_ms) settings.min_ms.reset();
    if (theirs.max_ms && theirs.max_ms < settings.max_ms) settings.max_ms.reset();
    return settings;
  }

  void resolve_retries() {
    settings_.retry_enabled = has_retries(identity_, inputs_);
    settings_.retry = {};
    const RetryOverride& changes = *inputs_.retry_override;
    out_.declared = retry_override_of(inputs_.arguments, &SettingKey::argument);
    if (out_.declared.limit != kNoDeliveryLimit)
      out_.declared.limit = inputs_.declared->delivery_limit;
    const RetryRule *first = deciding_rule(identity_, inputs_), *second = rules_.retries.get();
    if (!first && changes.empty() && out_.declared.empty()) return;

    const RetryRule* third = rules_.protection.get();
    // An operator policy's type replaces the type `disabled` of a policy, whose delays then count.
    if (second == first || (second && !gives_retries(*second) && !second->is_of_policy()))
      second = nullptr;
    if (third == first || third == second) third = nullptr;
    const bool is_fit = first && retry_rule_obstacle(identity_, inputs_).empty();
    const bool takes_rules = is_fit && gives_retries(*first);
    const RetryOverride strongest = first ? operator_settings(*first, second) : RetryOverride();
    if (is_fit) out_.rule = first;
    if (is_fit) out_.of_rule.type = strongest.type;
    if (takes_rules) out_.of_rule = strongest;
    for (const RetryRule* weaker : {second, third}) {
      if (takes_rules && weaker) out_.of_rule = with_fallback(out_.of_rule, weaker->info.settings);
    }
    RetryOverride merged = with_fallback(changes, out_.declared);
    if (takes_rules) merged = with_fallback(merged, out_.of_rule);
    const RetryOverride* result = settings_.retry_enabled ? &merged : nullptr;
    offer_retries(retry_values_of(changes), {Source::override_}, result);
    offer_retries(retry_values_of(out_.declared), {Source::arguments}, result);
    if (first) {
      offer_retries(second ? retry_values_of(strongest) : first->retry_values, from_rule(*first),
                    takes_rules || (is_fit && result) ? result : nullptr);
    }
    for (const RetryRule* weaker : {second, third}) {
      if (weaker && takes_rules) offer_retries(weaker->retry_values, from_rule(*weaker), result);
    }
    if (!result) return;
    // RabbitMQ's delay grows only up to a maximum.
    if (const QueueSetting* min = find("min");
        min && min->is_of_rule && min->source != Source::rule && !merged.max_ms &&
        !merged.multiplier && !(first->info.protects || (second && second->info.protects))) {
      merged.multiplier = 1;
      offer("multiplier", FieldValue::int64(1), {Source::default_});
    }
    settings_.retry = with_override({}, merged);
  }

  /// Says whether the queue retries as a quorum queue of RabbitMQ does (retry-spec 56).
  bool has_quorum_retries() const {
    return identity_.type == QueueType::quorum && settings_.retry_enabled &&
           settings_.retry.type != RetryType::rejections;
  }

  /// See retry-spec 7.
  void resolve_delivery_limit() {
    each_policy([this](const Policy& policy, const From& from) {
      if (const FieldValue* limit = policy.info.definition.find("delivery-limit"))
        offer_if_lower("limit", *limit, from);
    });
    if (settings_.retry_enabled && !find("limit")) {
      offer("limit", FieldValue::int64(static_cast<int64_t>(settings_.retry.default_limit())),
            {Source::default_});
      settings_.limits_only_failures = identity_.type == QueueType::quorum;
    }
    const QueueSetting* limit = find("limit");
    settings_.delivery_limit.reset();
    if (limit && limit->value.integer() >= 0) settings_.delivery_limit = *limit->value.integer();
  }

  // -- The settings that arguments and policies have in common

  template <class Visit>
  void each_policy(Visit visit) const {
    if (const SharedPolicy& policy = rules_.operator_policy)
      visit(*policy, From{Source::operator_policy, policy->info.name});
    if (const SharedPolicy& policy = rules_.policy)
      visit(*policy, From{Source::policy, policy->info.name});
  }

  /// A stream's policy rules over its arguments, and its operator policy may only lower them.
  void resolve_limits() {
    const bool is_stream = identity_.type == QueueType::stream;
    const auto offer_keys = [&](const FieldTable& table, const From& from) {
      const bool is_argument = from.source == Source::arguments;
      for (const auto& [name, value] : table.entries) {
        const QueueArgument* row =
            is_argument ? find_queue_argument(name) : find_policy_key(name, false);
        if (!row || !row->store || row->has(QueueArgument::kSetting) ||
            !row->has_effect_on(identity_.type) || !row->values.include(value) ||
            table.find(name) != &value)
          continue;
        if (is_stream && is_argument)
          offer(row->key(), value, from);
        else
          offer_if_lower(row->key(), value, from);
      }
    };
    const size_t first = out_.values.size();
    if (const SharedPolicy& policy = rules_.policy; policy && is_stream)
      offer_keys(policy->info.definition, {Source::policy, policy->info.name});
    offer_keys(inputs_.arguments, {Source::arguments});
    each_policy([&](const Policy& policy, const From& from) {
      if (!is_stream || from.source != Source::policy) offer_keys(policy.info.definition, from);
    });
    if (const auto& ms = around_.consumer_timeout_ms; ms && !is_stream)
      offer("consumer-timeout", FieldValue::int64(static_cast<int64_t>(*ms)), {Source::broker});
    if (out_.values.size() > first) store_limits(first);
  }

  void store_limits(size_t first) {
    CheckedQueue merged{{}, std::move(settings_)};
    merged.settings.max_length_bytes = merged.settings.segment_bytes = std::nullopt;
    for (const QueueSetting& one : std::span(out_.values).subspan(first)) {
      if (one.is_in_effect())
        find_queue_argument("x-" + std::string(one.name))->store(one.value, merged);
    }
    settings_ = std::move(merged.settings);
    if (auto& exchange = settings_.dead_letter_exchange) exchange = without_line_ends(*exchange);
  }

  // -- Flow and job settings

  void offer_flow(const FlowValues& values, const From& from) {
    for (const auto& [name, value] : values.entries) {
      const SettingKey* key = find_setting(kFlowRows, name);
      if (key) offer(key->name, value, from);
    }
  }

  /// One id rightly comes several times to a queue for replies or waits (job-spec 9).
  void restrict_ids(const RetryRule& rule) {
    const QueueSetting* ids = find("job_id_by");
    if (!ids || !ids->is_of_rule || ids->source != rule.source ||
        ids->source_name != rule.info.name || rule.spells_out(identity_.name))
      return;
    if (!identity_.exclusive && !identity_.auto_delete) {
      settings_.ids_from_broad_rule = true;
      return;
    }
    skip("job_id_by",
         "requires a pattern that spells out the name of an exclusive or auto-delete queue");
  }

  void resolve_flow() {
    const size_t first = out_.values.size();
    offer_flow(*inputs_.flow_override, {Source::override_});
    offer_flow(*inputs_.declared_flow, {Source::arguments});
    const RetryRule* rule = rules_.flow.get();
    const RetryRule* protection = rule && rule->info.protects ? nullptr : rules_.protection.get();
    for (const RetryRule* one : {rule, protection}) {
      if (one) offer_flow(one->info.flow, from_rule(*one));
    }
    if (out_.values.size() == first) return;
    for (const RetryRule* one : {rule, protection}) {
      if (one) restrict_ids(*one);
    }
    for (const QueueSetting& one : std::span(out_.values).subspan(first)) {
      if (one.is_in_effect()) out_.flow.set(one.name, one.value);
    }
    for (auto& [key, reason] :
         drop_skipped(out_.flow, settings_.retry_enabled, identity_, &SettingKey::name)) {
      QueueSetting* setting = find(key->name);
      if (!setting) continue;
      QueueSetting weaker = *setting;
      setting->skipped = std::move(reason);
      if (const FieldValue* value = out_.flow.find(key->name)) {  // strict has become keep.
        weaker.value = *value;
        out_.values.push_back(std::move(weaker));
      }
    }
    // Kinds of jobs give way to groups, or become them.
    if (QueueSetting* kinds = find("breaker_by"); kinds && !out_.flow.find("breaker_by")) {
      kinds->is_beaten = find("group_by") != nullptr;
      if (!kinds->is_beaten) kinds->name = "group_by";
    }
    store_flow();
  }

  void store_flow() {
    FlowSettings flow = flow_settings_of(out_.flow), jobs;
    if (flow.breaker_by) {
      flow.group_by = flow.breaker_by;
      flow.takes_turns = false;
    }
    std::swap(jobs.job_due_by, flow.job_due_by);
    std::swap(jobs.job_deadline_ms, flow.job_deadline_ms);
    std::swap(jobs.retry_rejected, flow.retry_rejected);
    std::swap(jobs.job_id_by, flow.job_id_by);
    std::swap(jobs.job_keep, flow.job_keep);
    std::swap(jobs.job_window_ms, flow.job_window_ms);
    if (flow != FlowSettings()) settings_.flow = std::make_shared<const FlowSettings>(flow);
    if (jobs != FlowSettings()) settings_.jobs = std::make_shared<const FlowSettings>(jobs);
  }

  // -- The rest

  void resolve_dead_letters() {
    const DeadLetterWay way = dead_letter_way(inputs_);
    const auto offer_queue = [&](const RetryOverride& settings, const From& from) {
      if (!settings.dead_letter_queue) return;
      QueueSetting& setting =
          offer(kDeadLetterQueueKey, FieldValue::text(*settings.dead_letter_queue), from);
      if (way.source.empty()) setting.skipped = "gives way to the queue's dead-letter exchange";
    };
    offer_queue(*inputs_.retry_override, {Source::override_});
    if (rules_.letters) offer_queue(rules_.letters->info.settings, from_rule(*rules_.letters));
    if (!way.exchange || !way.source.empty()) {
      for (const char* name : {"dead-letter-routing-key", "dead-letter-strategy"})
        skip(name, "requires dead-letter-exchange");
    }
    if (way.source.empty()) return;
    settings_.dead_letter_exchange = *way.exchange;
    settings_.dead_letter_routing_key = *way.key;
    settings_.dead_letter_at_least_once = true;
    settings_.dead_letters_only_failures = way.source == "rule" && rules_.letters->info.protects;
  }

  void note_left_out_rule() {
    const auto note = [this](const RetryRule& rule, std::string_view reason) {
      const bool protects = rule.info.protects;
      QueueSetting& setting = protects
                                  ? offer(kProtection, FieldValue::boolean(true), from_rule(rule))
                                  : offer("type", *rule.retry_values.find("type"), from_rule(rule));
      setting.is_beaten = false;
      setting.skipped = reason;
    };
    if (!rules_.left_out.empty()) note(*rules_.policy->rule, rules_.left_out);
    if (const SharedPolicy& policy = rules_.operator_policy;
        policy && policy->rule && !operator_rule(identity_, inputs_))
      note(*policy->rule, kOnlyForQuorumQueues);
  }

  /// See retry-spec 50.
  void decide_keeping() {
    if (!identity_.durable) return;
    settings_.takes_dead_letters = around_.takes_dead_letters;
    settings_.keeps_jobs = settings_.retry_enabled || settings_.jobs ||
                           settings_.takes_dead_letters || identity_.type == QueueType::holding;
    if (!settings_.keeps_jobs) return;
    settings_.stores_every_message = around_.stores_every_job;
    const QueueSettings& own = *inputs_.declared;
    // Nobody uses a dead-letter queue, so a policy that removes unused queues would always take it.
    if (settings_.takes_dead_letters && settings_.expires_ms != own.expires_ms) {
      settings_.expires_ms = own.expires_ms;
      skip("expires", "does not apply to a dead-letter queue");
      for (QueueSetting& one : out_.values)
        one.is_beaten &= one.name != "expires" || one.source != Source::arguments;
    }
    settings_.expires_from_policy = settings_.expires_ms != own.expires_ms;
    settings_.ttl_from_policy = settings_.message_ttl_ms != own.message_ttl_ms;
    settings_.length_from_policy = settings_.max_length != own.max_length ||
                                   settings_.max_length_bytes != own.max_length_bytes;
  }

  const QueueIdentity& identity_;
  const QueueInputs& inputs_;
  const Surroundings& around_;
  const ChosenRules& rules_ = *inputs_.rules;
  Resolved out_;
  QueueSettings& settings_ = out_.settings;
};

}  // namespace

Resolved resolve(const QueueIdentity& identity, const QueueInputs& inputs,
                 const Surroundings& around) {
  return Resolver(identity, inputs, around).run();
}

std::vector<SkippedSetting> Resolved::skipped_flow() const {
  std::vector<SkippedSetting> skipped;
  for (const QueueSetting& one : values) {
    const SettingKey* key = one.skipped.empty() ? nullptr : find_setting(kFlowRows, one.name);
    if (key) skipped.push_back({key, one.skipped});
  }
  return skipped;
}

std::string_view retry_obstacle(const QueueIdentity& identity) {
  static_assert(kRetryQueueNameBytesMax == 245);
  if (identity.type == QueueType::holding || identity.is_outbox()) return "it is internal";
  if (identity.type == QueueType::stream)
    return "it is a stream; a queue with x-stream-source can retry its messages";
  if (identity.deduplication) return "it uses message deduplication (x-message-deduplication)";
  if (identity.name.size() > kRetryQueueNameBytesMax)
    return "its name is longer than 245 bytes, so the name amq.retry-<queue> would be too long";
  return {};
}

std::string_view retry_rule_obstacle(const QueueIdentity& identity, const QueueInputs& inputs) {
  if (is_declared_without_retries(inputs))
    return "it is declared with x-delayed-retry-type: disabled";
  return retry_obstacle(identity);
}

bool has_own_retries(const QueueIdentity& identity, const QueueInputs& inputs) {
  return inputs.declared->retry_enabled ||
         (inputs.retry_override->has_first_delay() && retry_obstacle(identity).empty());
}

bool has_retries(const QueueIdentity& identity, const QueueInputs& inputs) {
  const RetryRule* rule = deciding_rule(identity, inputs);
  return !inputs.retry_override->disables() &&
         (has_own_retries(identity, inputs) ||
          (rule && gives_retries(*rule) && retry_rule_obstacle(identity, inputs).empty()));
}

bool asks_for_no_limit(const QueueInputs& inputs) {
  const FieldValue* limit = inputs.arguments.find("x-delivery-limit");
  if (!limit) limit = inputs.definition().find("delivery-limit");
  return limit && limit->integer() == -1;
}

void log_if_rule_skips(const QueueIdentity& identity, const QueueInputs& inputs) {
  const RetryRule* rule = deciding_rule(identity, inputs);
  if (!rule || !gives_retries(*rule)) return;
  const std::string_view obstacle = retry_rule_obstacle(identity, inputs);
  if (obstacle.empty()) return;
  log_for("broker")->warn("{} skips {} because {}", rule->label(),
                          queue_named(identity.name, identity.vhost), obstacle);
}

}  // namespace tarry
