// Retry rules (retry-spec 43 to 45 and section 8).
#include "tarrymq/broker/management/retry_rules.h"

#include "http/api/common.h"
#include "http/failures/lost_settings.h"
#include "http/json/filter_json.h"
#include "http/json/retry_json.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

/// What a rule shows beside its settings. A body may have these keys, so that a rule that was read
/// can be sent back as it is, and the audit leaves them out.
constexpr std::string_view kRuleFigures =
    "- vhost name queues skipped without_dead_letter_exchange with_unroutable_dead_letters "
    "asking_for_no_limit queue_names_asking_for_no_limit dead_lettering_to_themselves "
    "queue_names_dead_lettering_to_themselves with_own_dead_letter_exchange "
    "queue_names_with_own_dead_letter_exchange";

Json notes_json(const std::vector<QueueNote>& notes, const char* text_key) {
  Json out = Json::array();
  for (const QueueNote& note : notes) out.push_back({{"queue", note.queue}, {text_key, note.text}});
  return out;
}

Json rule_json(const RetryRuleState& state) {
  Json out = to_json(state.rule);
  out["vhost"] = state.rule.vhost;
  out["name"] = state.rule.name;
  out["queues"] = state.queues;
  out["without_dead_letter_exchange"] = state.without_dead_letter_exchange;
  out["with_unroutable_dead_letters"] = state.with_unroutable_dead_letters;
  out["asking_for_no_limit"] = state.asking_for_no_limit.count;
  out["queue_names_asking_for_no_limit"] = state.asking_for_no_limit.names;
  out["dead_lettering_to_themselves"] = state.dead_lettering_to_themselves.count;
  out["queue_names_dead_lettering_to_themselves"] = state.dead_lettering_to_themselves.names;
  if (state.rule.settings.dead_letter_queue) {
    out["with_own_dead_letter_exchange"] = state.with_own_dead_letter_exchange.count;
    out["queue_names_with_own_dead_letter_exchange"] = state.with_own_dead_letter_exchange.names;
  }
  out["skipped"] = notes_json(state.skipped, "reason");
  return out;
}

/// A cap is meant to end the growth of a formula, but not to cut a delay that was spelt out.
void warn_of_cut_delays(const RetryRuleInfo& rule, Report& report) {
  const RetrySettings retry = with_override({}, rule.settings);
  const uint64_t longest_ms = retry.delays ? std::ranges::max(retry.delays.ms()) : retry.min_ms;
  if (rule.protects || !retry.max_ms || *retry.max_ms >= longest_ms) return;
  report.warnings.push_back("The rule's max of " + duration_text(*retry.max_ms) +
                            " cuts its delay of " + duration_text(longest_ms) +
                            ". Raise the max, or leave it out.");
}

void warn_of_removed_settings(const RetryRuleInfo& before, const RetryRuleInfo& after,
                              Report& report) {
  const Json old = to_json(before), next = to_json(after);
  std::string removed;
  for (const auto& item : old.items()) {
    if (!next.contains(item.key())) add_listed(removed, item.key() + " " + json_text(item.value()));
  }
  if (!removed.empty()) report.warnings.push_back("The rule loses " + removed + ".");
}

Json preview_json(Request& request, const RetryRulePreview& preview) {
  Json out = rule_json(preview.state);
  put_preview(request, out, preview.settings);
  request.report.notes.push_back("The rule covers " +
                                 counted(preview.state.queues, "queue", "queues") + " and skips " +
                                 std::to_string(preview.state.skipped.size()) +
                                 ". It also applies to matching queues that are declared later.");
  out["queue_names"] = preview.queues;
  out["queue_names_without_dead_letter_exchange"] = preview.without_dead_letter_exchange;
  out["queue_names_no_longer_covered"] = preview.no_longer_covered;
  out["unroutable_dead_letters"] = notes_json(preview.unroutable, "reason");
  out["overruled"] = notes_json(preview.overruled, "rule");
  out["completed_by_protect"] = preview.completed_by_protect.count;
  const RetryOverride& settings = preview.state.rule.settings;
  if (!settings.has_first_delay() || settings.disables()) {
    out.update({{"schedule", Json::array()}, {"total_ms", 0}, {"deliveries_max", nullptr}});
    return out;
  }
  warn_of_cut_delays(preview.state.rule, request.report);
  put_schedule(out, with_override({}, settings), settings.limit);
  return out;
}

Listing list_rules(Context& context, const Request& request) {
  VhostFilter visible(context, request.caller);
  std::vector<RetryRuleState> states;
  RetryRuleOperations& rules = *context.broker.retry_rules;
  if (visible.sees_all()) {
    states = rules.list(request.scope_vhost);
  } else {
    for (const VhostInfo& one :
         context.broker.vhosts->list_without_totals(visible.scope(request.scope_vhost)))
      std::ranges::move(rules.list(one.name), std::back_inserter(states));
  }
  return listing_of(
      std::move(states),
      [](const RetryRuleState& state) -> std::string_view { return state.rule.name; }, rule_json);
}

Response get_rule(Context& context, const Request& request) {
  const auto state = context.broker.retry_rules->find(request.capture(0), request.capture(1));
  return state ? Response::json(rule_json(*state)) : Response::not_found();
}

void refuse_other_keys(BodyReader& reader) {
  const auto figures = items_of(kRuleFigures.substr(2), " ");
  for (const auto& item : reader.body().items()) {
    const std::string& key = item.key();
    if (reader.knows(key) || std::ranges::count(figures, key) > 0) continue;
    reader.fail("unknown key '" + key + "': expected " + setting_names(kRetryRows) +
                "; a rule also takes pattern, priority, apply-to, except, protects and dry_run, "
                "and the flow settings " +
                setting_names(kFlowRows));
  }
}

/// A 204 has no body, so the numbers that retry-spec 44 asks for are also in the headers.
Response rule_stored(Context& context, const RetryRuleInfo& rule, bool is_new) {
  // Another request may have deleted the rule meanwhile.
  const auto state =
      context.broker.retry_rules->find(rule.vhost, rule.name).value_or(RetryRuleState{rule});
  Response out = is_new ? Response::json(rule_json(state), 201) : Response::no_content();
  out.headers.emplace_back("Tarry-Queues", std::to_string(state.queues));
  out.headers.emplace_back("Tarry-Without-Dead-Letter-Exchange",
                           std::to_string(state.without_dead_letter_exchange));
  out.headers.emplace_back("Tarry-Skipped", std::to_string(state.skipped.size()));
  out.headers.emplace_back("Tarry-Asking-For-No-Limit",
                           std::to_string(state.asking_for_no_limit.count));
  out.headers.emplace_back("Tarry-Dead-Lettering-To-Themselves",
                           std::to_string(state.dead_lettering_to_themselves.count));
  return out;
}

void put_rule(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  const RetryRuleInfo rule = read_retry_rule(reader, request->capture(0), request->capture(1));
  const bool dry_run = asks_for_dry_run(*request, reader);
  refuse_other_keys(reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  Login login = login_of(*request);
  login.unrestricted = request->caller.administrator();  // as for a policy
  if (dry_run) {
    request->audit.is_dry_run = true;
    const auto preview = context.broker.retry_rules->preview(login, rule);
    if (!preview) return responder.send(error_response(preview.error()));
    if (const auto present = context.broker.retry_rules->find(rule.vhost, rule.name))
      warn_of_removed_settings(present->rule, rule, request->report);
    return responder.send(Response::json(preview_json(*request, *preview)));
  }
  const SettingsPreview losses = context.broker.retry_rules->losses_by_put(rule);
  context.broker.retry_rules->put(
      login, rule, answer_later<bool>(responder, [=, &context](bool is_new) {
        send_with_losses(request, responder, losses, rule_stored(context, rule, is_new));
      }));
}

std::vector<std::string> removal_notes(const RetryRuleState& state) {
  std::vector<std::string> notes{"The rule covers " + counted(state.queues, "queue", "queues") +
                                 ". Messages that are waiting still come back when they are due."};
  if (const auto& target = state.rule.settings.dead_letter_queue)
    notes.push_back("It sends no more dead letters to the queue '" + *target + "'.");
  return notes;
}

void delete_rule(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string &vhost = request->capture(0), &name = request->capture(1);
  const bool dry_run = request->query.size() == 1 && request->query.begin()->first == "dry_run" &&
                       request->query.begin()->second == "true";
  if (!dry_run && !request->query.empty())
    return responder.send(
        Response::bad_request("a DELETE of a retry rule takes no parameters but dry_run=true"));
  RetryRuleOperations& rules = *context.broker.retry_rules;
  const SettingsPreview preview = rules.preview_removal(vhost, name);
  if (dry_run || request->audit.is_dry_run) {
    request->audit.is_dry_run = true;
    const auto state = rules.find(vhost, name);
    if (!state) return responder.send(Response::not_found());
    request->report.notes = removal_notes(*state);
    Json out;
    put_preview(*request, out, preview);
    return responder.send(Response::json(out));
  }
  rules.remove(vhost, name, [=](const Result<void, PeerError>& removed) {
    if (!removed) return responder.send(error_response(removed.error()));
    send_with_losses(request, responder, preview, Response::no_content());
  });
}

}  // namespace

/// A misspelt dry run must not change anything, so every other parameter is refused.
bool asks_for_dry_run(const Request& request, BodyReader& reader) {
  bool asked = reader.flag("dry_run", false) || request.audit.is_dry_run;
  for (const auto& [key, value] : request.query) {
    if (key != "dry_run")
      reader.fail("unknown query parameter '" + key + "': expected dry_run");
    else if (value.empty() || value == "true" || value == "1")
      asked = true;
    else if (value != "false" && value != "0")
      reader.fail("dry_run: got '" + value + "', expected true or false");
  }
  return asked;
}

void add_retry_rule_routes(Router& router, Context& context) {
  const Routes add{router, context, "Retries", Access::policymaker};
  const char* path = "/api/retry-rules/{vhost}/{name}";
  const Audit audit{"retry_rule", nullptr,      "the retry rule",  path,
                    "",           kRuleFigures, amend_with_removed};
  add.list("/api/retry-rules", in_vhost(list_rules), "Lists retry rules")
      .needs(Access::management)
      .also("/api/retry-rules/{vhost}");
  add(kGet, path, in_vhost(get_rule),
      "Shows a retry rule, how many queues it covers and which it skips")
      .on(Work::listing);
  add(kPut, path, in_vhost(put_rule),
      "Creates or replaces a retry rule; a dry run only names its queues", "200 201 204")
      .on(Work::survey)
      .query({kDryRun})
      .body({{"pattern", Field::text, kRequired},
             {"priority", Field::integer},
             "apply-to",
             {"except", Field::words},
             {"protects", Field::flag},
             kDryRun})
      .body(fields_of(kRetryRows))
      .body(fields_of(kFlowRows))
      .produces("application/json")
      .audit(audit)
      .says({"the retry rule {name}"})
      .dry_run(DryRun::checked);
  add(kDelete, path, in_vhost(delete_rule),
      "Deletes a retry rule; a dry run names what queues would lose", "200 204")
      .on(Work::survey)
      .query({kDryRun})
      .produces("application/json")
      .audit(audit)
      .says({"the retry rule {name}", "remove", "Removed"})
      .dry_run(DryRun::checked)
      .undone_by_put();
}

}  // namespace tarry::http
