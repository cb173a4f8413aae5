// The route behind `tarrymqctl protect` and the button on a queue's page.
#include "http/api/auditor.h"
#include "http/failures/lost_settings.h"
#include "http/json/filter_json.h"
#include "http/json/retry_json.h"
#include "http/protect/frameworks.h"
#include "http/protect/protect_words.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace protect {

/// The delays outlast a weekend, even if the jitter shortens each of them.
constexpr const char* kDefaults = R"({
  "delays": "1s,5s,15s,1m,5m,15m,30m,1h,2h,4h,6h,6h,12h,12h,12h,12h,12h,12h", "jitter": 20,
  "dead_letter_queue": "failed-messages", "breaker_failures": 5, "breaker_hold_max": "7d",
  "isolate_suspects": true})";

FieldTable values_in(const Json& object, BodyReader& reader) {
  RetryRuleInfo rule;
  if (auto read = read_rule_settings(object, rule); !read) reader.fail(read.error());
  return values_of(rule);
}

const Framework* read_framework(BodyReader& reader) {
  const std::string given = reader.text("framework");
  if (given.empty()) return nullptr;
  std::string word = in_lower_case(given), known;
  std::erase_if(word, [](char c) { return c < 'a' || c > 'z'; });
  for (const Framework& one : kFrameworks) {
    if (one.name == word || std::ranges::count(items_of(one.spellings, " "), word) > 0) return &one;
    add_listed(known, one.name);
  }
  reader.fail("framework: got '" + given + "', expected one of " + known);
  return nullptr;
}

ProtectRequest read_request(const std::string& vhost, BodyReader& reader,
                            const Framework* framework) {
  ProtectRequest out{vhost, reader.text("name"), reader.required_text("pattern")};
  out.defaults = values_in(Json::parse(kDefaults), reader);
  if (framework) out.suggested = values_in(Json::parse(framework->values), reader);
  out.given = values_in(reader.body(), reader);
  if (reader.has("priority")) out.priority = reader.integer("priority", 0, INT32_MIN, INT32_MAX);
  out.apply_to = reader.optional_text("apply-to");
  if (reader.has("except")) out.except = reader.words("except");
  if (!reader.has("off")) return out;
  for (std::string key : reader.words("off")) {
    // Each option is also named like its queue argument, as in --rate-limit.
    for (const SettingKeys rows : {kRetryRows, kFlowRows}) {
      if (const auto* row = find_setting(rows, "x-" + key, &SettingKey::argument)) key = row->name;
    }
    std::ranges::replace(key, '-', '_');
    for (const auto& [part, setting] : {std::pair{"breaker", "breaker_failures"},
                                        {"suspects", "isolate_suspects"},
                                        {"deadline", "job_deadline"},
                                        {"groups", "group_by"}}) {
      if (key != part) continue;
      if (key == "groups" && !reader.has("breaker_by")) out.off.emplace_back("breaker_by");
      key = setting;
    }
    if (key != "except" && !find_setting(kRetryRows, key) && !find_setting(kFlowRows, key)) {
      reader.fail(
          "off: got '" + key +
          "', expected breaker, suspects, deadline, groups, except or a setting such as jitter");
    }
    if (reader.has(key.c_str())) reader.fail(key + " is both set and turned off");
    out.off.push_back(std::move(key));
  }
  return out;
}

void check_consumers(Context& context, const std::vector<ConsumerView>& consumers,
                     Protection& plan) {
  struct Seen {
    bool acks = false, no_ack = false, unlimited = false, celery = false;
  };
  std::map<std::string_view, Seen> seen;
  for (const auto& [vhost, queue, consumer] : consumers) {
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

Json report(const ProtectRequest& asked, const Protection& plan, const Framework* framework) {
  const Json rule = rule_fields(plan.rule);
  Json out = rule;
  out.update({{"vhost", plan.rule.vhost}, {"name", plan.rule.name}, {"created", !plan.before}});
  out["changes"] = plan.before ? changes_between(rule_fields(*plan.before), rule) : Sentences();
  out["losses"] = losses_json(plan.losses);
  out["summary"] = fate_of_a_failure(plan.rule, framework != nullptr);
  put_coverage(out, plan);
  Sentences warnings;
  if (plan.before && limit_of(*plan.before) != limit_of(plan.rule))
    warnings.push_back("The limit is now " + std::to_string(limit_of(plan.rule)) +
                       ". The lines for Celery, Dramatiq, Laravel and Symfony contain it, so "
                       "workers that have them need the new ones, which --framework prints.");
  for (const auto& [settings, queues] : plan.losses)
    warnings.push_back(some_names(queues) + ": It loses " + settings + ".");
  for (const auto& [sentence, queues] : plan.warnings)
    warnings.push_back(some_names(queues) + ": " + sentence);
  for (const auto& [key, value] : asked.suggested.entries) {
    const FieldValue* kept = plan.rule.flow.find(key);
    if (kept && !(kept->to_text() + ",").starts_with(value.to_text() + ",") &&
        !asked.given.find(key))
      warnings.push_back("The rule keeps " + key + " " + kept->to_text() +
                         ", although the framework's value is " + value.to_text() + ".");
  }
  out["warnings"] = warnings;
  const std::string lines = with_limit(framework ? framework->lines : "", plan.rule);
  out["configuration"] = Json::array();
  if (!lines.empty()) out["configuration"] = split(without_white_space(lines), "\n");
  out["configuration_note"] = with_limit(framework ? framework->note : "", plan.rule);
  for (const Framework& one : kFrameworks) out["frameworks"].push_back(one.name);
  return out;
}

void serve(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (auto refusal = vhost_refusal(context, *request, request->capture(0)))
    return responder.send(std::move(*refusal));
  BodyReader reader(*request);
  const Framework* framework = read_framework(reader);
  const ProtectRequest asked = read_request(request->capture(0), reader, framework);
  const bool dry_run = asks_for_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  Login login = login_of(*request);
  login.unrestricted = request->caller.administrator();  // as for any rule
  const auto go_on = [=, &context](const std::vector<ConsumerView>& consumers) {
    auto plan = context.broker.retry_rules->plan_protection(login, asked);
    if (!plan) return responder.send(error_response(plan.error()));
    check_consumers(context, consumers, *plan);
    const Json failures = check_failures(context, *plan);
    Json out = report(asked, *plan, framework);
    out.update(failures);
    out["dry_run"] = dry_run;
    const Json before = plan->before ? rule_fields(*plan->before) : Json(),
               after = rule_fields(plan->rule);
    request->audit.is_dry_run = dry_run || before == after;
    request->audit.value = {{"name", plan->rule.name}, {"old", before}, {"new", after}};
    if (dry_run) return responder.send(Response::json(out));
    context.broker.retry_rules->put(login, plan->rule, answer_by(responder, [out](bool is_new) {
                                      return Response::json(out, is_new ? 201 : 200);
                                    }));
  };
  context.broker.connections->consumers({asked.vhost},
                                        answer_later<std::vector<ConsumerView>>(responder, go_on));
}

/// The path does not have the rule's name, so the auditor cannot look the rule up.
void amend_audit(AuditEvent& event, const Request& request, const Json&, bool) {
  event.name = audit_text(request.audit.value, "name");
  event.old_value = audit_field(request.audit.value, "old");
  event.new_value = audit_field(request.audit.value, "new");
}

}  // namespace protect

void add_protect_route(Router& router, Context& context) {
  const Routes add{router, context, "Retries", Access::policymaker};
  add(kPut, "/api/protect/{vhost}", protect::serve,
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
      .audit({.kind = "retry_rule", .text = "the retry rule", .amend = protect::amend_audit});
}

}  // namespace tarry::http
