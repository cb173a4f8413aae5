#include "http/protect/protect_words.h"

#include "http/api/common.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/shell_word.h"

namespace tarry::http::protect {

Sentences fate_of_a_failure(const RetryRuleInfo& rule, bool has_framework) {
  const RetrySettings retry = with_override({}, rule.settings);
  const RetrySchedule schedule =
      retry_schedule(retry, rule.settings.limit.value_or(retry.default_limit()));
  const FlowSettings flow = flow_settings_of(rule.flow);
  const auto& target = rule.settings.dead_letter_queue;
  Sentences out{schedule.delays_ms.empty()
                    ? "A message that fails is not retried."
                    : "A message that fails is retried " +
                          counted(schedule.deliveries_max - 1, "time", "times") + " over about " +
                          rough_duration_text(schedule.total_ms) + ", first after " +
                          duration_text(schedule.delays_ms[0]) + "."};
  out[0] += flow.group_order == GroupOrder::strict ? " Then its group halts."
            : target
                ? " Then it goes to the queue '" + *target + "'."
                : " Then it is dropped, unless a dead-letter exchange or another rule keeps it.";
  if (retry.max_age_ms) {
    out.push_back("It gets no further retry if it fails when it is older than " +
                  duration_text(*retry.max_age_ms) + ".");
  }
  if (flow.breaker_failures > 0) {
    out.push_back("After failures of " + counted(flow.breaker_failures, "message", "messages") +
                  " in a row, a breaker waits out the outage for up to " +
                  duration_text(flow.breaker_hold_max_ms) +
                  ", and further failures cost no attempt.");
  }
  if (flow.isolate_suspects)
    out.emplace_back(
        "A deployment costs no attempt, and a crash counts only against the message that causes "
        "it.");
  const FieldValue *group = rule.flow.find("group_by"), *kind = rule.flow.find("breaker_by");
  if (group || (kind && asks_for_groups(rule.flow)))
    out.push_back("Messages are grouped by " + (group ? group : kind)->to_text() +
                  (flow.group_order == GroupOrder::none
                       ? ", and the groups take turns."
                       : ". Each group keeps its order, even across retries."));
  else if (kind)
    out.push_back("Each kind of job, by " + kind->to_text() +
                  ", has a breaker of its own. Kinds change no order and take no turns.");
  if (flow.group_limit) {
    out.push_back("Each group has at most " + counted(*flow.group_limit, "job", "jobs") +
                  " with the workers at a time.");
  }
  if (flow.rate) out.push_back("Deliveries are limited to " + rate_text(*flow.rate) + ".");
  if (flow.group_rate)
    out.push_back("Each group's deliveries are limited to " + rate_text(*flow.group_rate) + ".");
  if (const FieldValue* key = rule.flow.find("job_due_by"))
    out.push_back("A message waits in the broker until the time in " + key->to_text() + ".");
  if (const FieldValue* key = rule.flow.find("job_id_by"))
    out.push_back("Of two jobs with the same " + key->to_text() + ", only the " +
                  (flow.job_keep == JobKeep::first ? "first" : "last") + " is kept.");
  if (flow.job_window_ms > 0)
    out.push_back("An id stays taken for " + duration_text(flow.job_window_ms) +
                  ", even if its job is done.");
  if (flow.job_deadline_ms > 0)
    out.push_back("A job that exceeds the deadline of " + duration_text(flow.job_deadline_ms) +
                  " is retried, even if it still runs or the worker has put it aside, but a late "
                  "acknowledgement ends it. The "
                  "broker cannot stop it, so workers also need a time limit or a liveness probe.");
  if (rule.protects && target)
    out.push_back("What a TTL or a length limit removes does not go to '" + *target +
                  "' unless it has failed.");
  out.emplace_back(flow.retry_rejected ? "A rejection without requeue is a failure too."
                                       : "A rejection without requeue is dead-lettered at once.");
  if (!flow.retry_rejected && !has_framework)
    out.back() +=
        " Many frameworks fail that way, so name yours with --framework, or add --retry-rejected "
        "to have such a message retried.";
  return out;
}

Sentences changes_between(const Json& before, const Json& after) {
  Sentences out;
  Json both = before;
  both.update(after);
  for (const auto& item : both.items()) {
    const SettingKey* row = find_setting(kRetryRows, item.key());
    if (!row) row = find_setting(kFlowRows, item.key());
    const auto shown = [&](const Json& rule) {
      const Json value = rule.value(item.key(), Json("none"));
      if (value.is_number() && row && row->values.type == ValueRange::Type::duration)
        return duration_text(value.get<uint64_t>());
      return value.is_string() ? value.get<std::string>()
                               : value.dump(-1, ' ', false, Json::error_handler_t::replace);
    };
    if (shown(before) != shown(after))
      out.push_back(item.key() + ": from " + shown(before) + " to " + shown(after));
  }
  return out;
}

std::string some_names(const NamedQueues& queues) {
  constexpr uint64_t kShownMax = 20;
  std::string text;
  uint64_t shown = 0;
  for (const std::string& name : queues.names) {
    if (shown == kShownMax) return text + " and " + std::to_string(queues.count - shown) + " more";
    text += (shown++ == 0 ? "" : ", ") + name;
  }
  return text;
}

void put_coverage(Json& out, const Protection& plan) {
  std::map<Degree, NamedQueues> by_degree;
  for (const auto& [queue, degree] : plan.queues) by_degree[degree].add(queue);
  Sentences lines;
  for (const auto& [degree, key, label] :
       {std::tuple{Degree::full, "protected", "Protected: "},
        {Degree::partial, "partly_protected", "Protected, except as the warnings say: "},
        {Degree::none, "unprotected", "Not protected by this rule: "}}) {
    out[key] = by_degree[degree].names;
    if (by_degree[degree].count > 0) lines.push_back(label + some_names(by_degree[degree]));
  }
  if (lines.empty())
    lines.emplace_back(
        "No work queue matches yet. The rule applies to those that are declared later.");
  out["queues"] = by_degree[Degree::full].count + by_degree[Degree::partial].count;
  out["standing_by"] = plan.standing_by.names;
  if (plan.standing_by.count > 0)
    lines.push_back(
        "Standing by (they look like wait, reply or dead-letter queues, so repeat this if a worker "
        "subscribes): " +
        some_names(plan.standing_by));
  out["left_out"] = Json::array();
  for (const auto& [reason, queues] : plan.left_out) {
    lines.push_back("Left out (" + reason + "): " + some_names(queues));
    for (const std::string& queue : queues.names)
      out["left_out"].push_back({{"queue", queue}, {"reason", reason}});
  }
  if (plan.left_out.size() > plan.left_out.count(Protection::kOwnTarget) +
                                 plan.left_out.count(Protection::kStream) +
                                 plan.left_out.count(Protection::kExcepted))
    lines.emplace_back(
        "If one of those is a work queue, protect it by its whole name, as in '^name$'.");
  for (const std::string& rule : plan.based_on)
    lines.push_back("The rule begins with the values of rule '" + rule +
                    "', and does not follow its later changes.");
  out["coverage"] = lines;
}

uint64_t limit_of(const RetryRuleInfo& rule) {
  return rule.settings.limit.value_or(with_override({}, rule.settings).default_limit());
}

std::string with_limit(std::string_view recipe, const RetryRuleInfo& rule) {
  const uint64_t limit = limit_of(rule);
  std::string text(recipe);
  for (const auto& [name, number] : {std::pair{"{limit}", limit}, {"{attempts}", limit + 1}}) {
    for (size_t at = text.find(name); at != text.npos; at = text.find(name, at))
      text.replace(at, std::string_view(name).size(), std::to_string(number));
  }
  return text;
}

Sentences failures_so_far(const NamedQueues& seen, const NamedQueues& unseen) {
  Sentences out;
  if (seen.count > 0) out.push_back("The broker has seen failures in: " + some_names(seen));
  if (unseen.count == 0 && seen.count > 0) return out;
  out.push_back("No failure has been seen yet" +
                (unseen.count > 0 ? " in: " + some_names(unseen) : "."));
  out.emplace_back(
      "A worker that acknowledges its failed jobs cannot be protected. To try yours, let one job "
      "fail, and look for it with: tarrymqctl list_messages");
  return out;
}

}  // namespace tarry::http::protect
