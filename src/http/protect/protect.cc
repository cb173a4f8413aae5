// The route behind `tarrymqctl protect` and the button on a queue's page.
#include "http/api/auditor.h"
#include "http/api/common.h"
#include "http/failures/lost_settings.h"
#include "http/json/filter_json.h"
#include "http/json/retry_json.h"
#include "http/protect/recipe.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace protect {

using Degree = Protection::Degree;
using Sentences = std::vector<std::string>;

constexpr std::string_view kClientOfCelery = "py-amqp";  // its property `product`

// -- The sentences that say what a rule does

uint64_t limit_of(const RetryRuleInfo& rule) {
  return rule.settings.limit.value_or(with_override({}, rule.settings).default_limit());
}

Sentences fate_of_a_failure(const RetryRuleInfo& rule, bool has_framework) {
  const RetrySettings retry = with_override({}, rule.settings);
  const RetrySchedule schedule = retry_schedule(retry, limit_of(rule));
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
    out.push_back("Jobs with the same " + kind->to_text() +
                  " have a breaker of their own, so one failing kind of job does not stop the "
                  "others.");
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
    out.push_back("A message that expires or is pushed out without a failure does not go to '" +
                  *target + "'. A queue that keeps jobs puts it into its trash.");
  out.emplace_back(flow.retry_rejected ? "A rejection without requeue is a failure too."
                                       : "A rejection without requeue is dead-lettered at once.");
  if (!flow.retry_rejected && !has_framework)
    out.back() +=
        " Many frameworks fail that way, so name yours with --framework, or add --retry-rejected "
        "to have such a message retried.";
  return out;
}

/// Compares the fields of two rules.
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
      return value.is_string() ? value.get<std::string>() : json_text(value);
    };
    if (shown(before) != shown(after))
      out.push_back(item.key() + ": from " + shown(before) + " to " + shown(after));
  }
  return out;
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
    lines.emplace_back("No queue matches yet. The rule applies to those that are declared later.");
  out["queues"] = by_degree[Degree::full].count + by_degree[Degree::partial].count;
  out["left_out"] = Json::array();
  for (const auto& [reason, queues] : plan.left_out) {
    lines.push_back("Left out (" + reason + "): " + some_names(queues));
    for (const std::string& queue : queues.names)
      out["left_out"].push_back({{"queue", queue}, {"reason", reason}});
  }
  if (plan.left_out.size() > plan.left_out.count(kRulesOwnTarget) +
                                 plan.left_out.count(kStreamQueue) +
                                 plan.left_out.count(kExceptedQueue))
    lines.emplace_back(
        "If one of those is a work queue, protect it by its whole name, as in '^name$'.");
  for (const std::string& rule : plan.based_on)
    lines.push_back("The rule begins with the values of rule '" + rule +
                    "', and does not follow its later changes.");
  out["coverage"] = lines;
}

/// `seen` and `unseen` are the protected queues with and without a failure since the start.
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

// -- The request

ProtectRequest read_request(const std::string& vhost, BodyReader& reader) {
  ProtectRequest out{vhost, reader.text("name"), reader.required_text("pattern")};
  const auto check = [&reader](const Result<void, std::string>& read) {
    if (!read) reader.fail(read.error());
  };
  if (const std::string name = reader.text("framework"); !name.empty())
    check(out.options.set_framework(name));
  RetryRuleInfo given;
  check(read_rule_settings(reader.body(), given));
  out.options.given = values_of(given);
  if (reader.has("priority")) out.priority = reader.integer("priority", 0, INT32_MIN, INT32_MAX);
  out.apply_to = reader.optional_text("apply-to");
  if (reader.has("except")) out.except = reader.words("except");
  for (const std::string& word : reader.words("off")) {
    check(out.options.turn_off(word));
    if (word == "except" && reader.has("except")) reader.fail("except is both set and turned off");
  }
  return out;
}

void check_consumers(Context& context, const std::vector<ConsumerView>& consumers,
                     Protection& plan) {
  struct Seen {
    bool acks = false, no_ack = false, unlimited = false, celery = false;
  };
  std::map<std::string_view, Seen> seen;
  for (const auto& [vhost, queue, consumer, timeout_ms] : consumers) {
    Seen& one = seen[queue];
    (consumer.no_ack ? one.no_ack : one.acks) = true;
    const auto connection = context.broker.connections->find(consumer.connection);
    const auto* product = connection ? connection->info.client_properties.find("product") : nullptr;
    one.celery |= product && product->to_text() == kClientOfCelery;
    if (consumer.no_ack || consumer.prefetch > 0) continue;
    const auto channel = connection ? connection->channel(consumer.channel) : nullptr;
    one.unlimited |= channel && channel->global_prefetch == 0;
  }
  for (auto& [queue, degree] : plan.queues) {
    if (degree == Degree::none) continue;
    const Seen one = seen[queue];
    if (one.no_ack)
      plan.warn(queue,
                "A consumer uses automatic acknowledgements, so a message that fails there is "
                "lost. Let it acknowledge after the work.");
    if (one.unlimited)
      plan.warn(queue,
                "A consumer has no prefetch limit, so it takes the whole backlog before a breaker "
                "or a group can hold it back. Set one, such as 10.");
    const bool gives_up = one.celery && !plan.rule.flow.find("retry_rejected");
    if (gives_up)
      plan.warn(queue,
                "A consumer looks like Celery, whose failed tasks are not retried without "
                "--framework celery.");
    if (!one.acks && !one.no_ack)
      plan.warn(
          queue,
          "There are no consumers to check. Repeat this when the workers run, unless they poll "
          "with basic.get.");
    if (one.no_ack || one.unlimited || gives_up) degree = one.acks ? Degree::partial : Degree::none;
  }
}

/// The counters begin with the broker, so a message that still waits is a sign too.
Json check_failures(Context& context, Protection& plan) {
  NamedQueues seen, unseen;
  const bool retries_all = flow_settings_of(plan.rule.flow).retry_rejected;
  context.broker.queues->each({plan.rule.vhost}, [&](const QueueSummary& queue) {
    const auto found = plan.queues.find(std::string(queue.name));
    if (found == plan.queues.end() || found->second == Degree::none) return;
    const QueueNumbers& of = queue.numbers;
    const bool has_failed = of[Figure::rejected] > of[Figure::snoozed] || of[Figure::overdue] > 0 ||
                            of[Figure::delayed] > of[Figure::planned];
    (has_failed ? seen : unseen).add(found->first);
    if (!retries_all && of[Figure::rejected] > 0 && of[Figure::dead_lettered] > 0 &&
        of[Figure::retries_scheduled] == 0)
      plan.warn(found->first,
                "It has made dead letters, but no retry. If its worker rejects without requeue, "
                "add --framework or --retry-rejected.");
  });
  return {{"failures_seen", seen.count > 0}, {"failures", failures_so_far(seen, unseen)}};
}

Json report(const ProtectRequest& asked, const Protection& plan) {
  const Json rule = to_json(plan.rule);
  Json out = rule;
  out.update({{"vhost", plan.rule.vhost}, {"name", plan.rule.name}, {"created", !plan.before}});
  out["changes"] = plan.before ? changes_between(to_json(*plan.before), rule) : Sentences();
  out["losses"] = losses_json(plan.settings.losses);
  out["summary"] = fate_of_a_failure(plan.rule, !asked.options.framework.empty());
  put_coverage(out, plan);
  Sentences warnings;
  for (const auto& [settings, queues] : plan.settings.losses)
    warnings.push_back(some_names(queues) + ": It loses " + settings + ".");
  for (const auto& [sentence, queues] : plan.warnings)
    warnings.push_back(some_names(queues) + ": " + sentence);
  for (const auto& [key, value] : asked.options.suggested.entries) {
    const FieldValue* kept = plan.rule.flow.find(key);
    if (kept && !(kept->to_text() + ",").starts_with(value.to_text() + ",") &&
        !asked.options.given.find(key))
      warnings.push_back("The rule keeps " + key + " " + kept->to_text() +
                         ", although the framework's value is " + value.to_text() + ".");
  }
  out["warnings"] = warnings;
  const Recipe recipe = recipe_for(asked.options.framework);
  out["configuration"] = recipe.lines;
  out["configuration_note"] = recipe.note;
  out["frameworks"] = framework_names();
  return out;
}

void fill_dry_run(const Protection& plan, Json& out, Report& report) {
  for (const char* key : {"changes", "coverage", "summary", "failures"})
    report.notes.insert(report.notes.end(), out[key].begin(), out[key].end());
  report.warnings = out["warnings"].get<Sentences>();
  report_risks(plan.settings.risks, false, report, out);
}

std::string summary_of(const Protection& plan, bool is_same, bool dry_run) {
  const std::string rule =
      "the retry rule '" + plan.rule.name + "' in vhost '" + plan.rule.vhost + "'.";
  if (is_same) return "There is nothing to change in " + rule;
  if (dry_run) return (plan.before ? "This will change " : "This will create ") + rule;
  return (plan.before ? "Changed " : "Created ") + rule;
}

void serve(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  const ProtectRequest asked = read_request(request->capture(0), reader);
  const bool dry_run = asks_for_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  Login login = login_of(*request);
  login.unrestricted = request->caller.administrator();  // as for any rule
  const auto go_on = [=, &context](const std::vector<ConsumerView>& consumers) {
    auto plan = context.broker.retry_rules->plan_protection(login, asked);
    if (!plan) return responder.send(error_response(plan.error()));
    check_consumers(context, consumers, *plan);
    const Json failures = check_failures(context, *plan);
    Json out = report(asked, *plan);
    out.update(failures);
    out["dry_run"] = dry_run;
    const Json before = plan->before ? to_json(*plan->before) : Json(), after = to_json(plan->rule);
    request->audit.is_dry_run = dry_run || before == after;
    request->audit.value = {{"name", plan->rule.name}, {"old", before}, {"new", after}};
    request->report.summary = summary_of(*plan, before == after, dry_run);
    if (dry_run) {
      request->report.facts["rule"] = request->audit.value;
      fill_dry_run(*plan, out, request->report);
      return responder.send(Response::json(out));
    }
    context.broker.retry_rules->put(
        login, plan->rule, [=, risks = plan->settings.risks](const Result<bool, PeerError>& made) {
          if (!made) return responder.send(error_response(made.error()));
          send_with_removed(request, responder, risks, Response::json(out, *made ? 201 : 200));
        });
  };
  context.broker.connections->consumers({asked.vhost},
                                        answer_later<std::vector<ConsumerView>>(responder, go_on));
}

/// The path does not have the rule's name, so the auditor cannot look the rule up.
void amend_audit(AuditEvent& event, const Request& request, const Json& body, bool is_shown) {
  amend_with_removed(event, request, body, is_shown);
  event.name = audit_text(request.audit.value, "name");
  event.old_value = audit_field(request.audit.value, "old");
  event.new_value = audit_field(request.audit.value, "new");
}

}  // namespace protect

void add_protect_route(Router& router, Context& context) {
  const Routes add{router, context, "Retries", Access::policymaker};
  add(kPut, "/api/protect/{vhost}", in_vhost(protect::serve),
      "Writes or amends a retry rule with good values, and says what defeats it", "200 201")
      .on(Work::survey)
      .query({kDryRun})
      .strict_body({{"pattern", Field::text, kRequired},
                    "name framework apply-to",
                    {"priority", Field::integer},
                    {"except off", Field::words},
                    kDryRun})
      .body(fields_of(kRetryRows))
      .body(fields_of(kFlowRows))
      .produces("application/json")
      .audit({.kind = "retry_rule", .text = "the retry rule", .amend = protect::amend_audit})
      .says({"the retry rule of protect"})
      .dry_run(DryRun::checked);
}

}  // namespace tarry::http
