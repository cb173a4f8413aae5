// Counts failed messages by cause, and acts on those that match a filter (retry-spec 46, 49).
#include "tarrymq/broker/management/failures.h"

#include "http/api/common.h"
#include "http/failures/action_words.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/monitor/concerns.h"

namespace tarry::http {
namespace {

Json cause_json(const CauseRow& row, TimeOfDay day) {
  const auto instant = [day](uint64_t ms) {
    return ms == 0 ? Json() : Json(day.from_broker_ms(ms));
  };
  return {{"id", text_or_null(row.id)},
          {"cause", row.cause},
          {"example", text_or_null(row.example)},
          {"vhost", row.vhost},
          {"queue", row.queue},
          {"waiting", row.waiting},
          {"due", row.due},
          {"snoozed", row.snoozed},
          {"failed_waiting", row.failed_waiting},
          {"failed_due", row.failed_due},
          {"breaker_since", instant(row.breaker_since_ms)},
          {"dead", row.dead},
          {"dropped", row.dropped},
          {"reasons", row.reasons},
          {"stored_in", row.stored_in},
          {"first_seen", instant(row.first_ms)},
          {"last_seen", instant(row.last_ms)},
          {"last_dead_at", instant(row.last_dead_ms)}};
}

BodyWriter causes_writer(const std::shared_ptr<const CauseList>& list, TimeOfDay day) {
  constexpr size_t kCausesPerSlice = 256;
  return [list, day, next = size_t{0}, sum = CauseRow{}](std::string& text) mutable {
    if (next == 0) text += R"({"causes":[)";
    for (const size_t end = std::min(next + kCausesPerSlice, list->rows.size()); next < end;
         ++next) {
      const CauseRow& row = list->rows[next];
      text += (next > 0 ? "," : "") + json_text(cause_json(row, day));
      for (const auto count : {&CauseRow::waiting, &CauseRow::failed_waiting, &CauseRow::failed_due,
                               &CauseRow::dead, &CauseRow::dropped})
        sum.*count += row.*count;
    }
    if (next < list->rows.size()) return true;
    for (const auto& [queue, count] : list->snoozed) sum.snoozed += count;
    text += "]," + json_text({{"waiting", sum.waiting},
                              {"failed_waiting", sum.failed_waiting},
                              {"failed_due", sum.failed_due},
                              {"snoozed_waiting", sum.snoozed},
                              {"dead", sum.dead},
                              {"dropped", sum.dropped},
                              {"hidden", list->unreadable},
                              {"problems", list->problems}})
                       .substr(1);
    return false;
  };
}

void keep_failed_in(Context& context, const Request& request, CauseList& list,
                    const std::string& queue) {
  // The other queues that the user may not read have nothing of this one.
  if (const std::string& vhost = request.scope_vhost; !vhost.empty()) {
    const bool may_read = context.broker.permissions->may_read(login_of(request), vhost, queue);
    list.unreadable = may_read ? list.unreadable_holders : std::max<uint64_t>(list.unreadable, 1);
  }
  std::erase_if(list.rows, [&](const CauseRow& row) { return row.queue != queue; });
  std::erase_if(list.snoozed, [&](const auto& entry) { return entry.first != queue; });
}

/// Adds the letters of other queues that `queue` holds, of which `held` has the counts.
void add_held(CauseList& list, CauseList held, const std::string& queue) {
  list.unreadable = std::max(list.unreadable, held.unreadable);
  for (CauseRow& row : held.rows) {
    if (row.queue != queue) list.rows.push_back(std::move(row));
  }
  std::ranges::stable_sort(list.rows, std::greater<>(), [](const CauseRow& row) {
    return row.waiting + row.dead + row.dropped;
  });
}

void list_causes(Context& context, std::shared_ptr<Request> request, Responder responder) {
  for (const auto& [key, value] : request->query) {
    if (key == "queue" || key == "stored_in" || key == "in_queue") continue;
    return responder.send(Response::bad_request(
        "'" + key + "' is not a parameter of this route; valid ones: queue, stored_in, in_queue"));
  }
  const auto send = [&context, request, responder,
                     day = context.broker.node->time_of_day()](CauseList list) {
    if (const std::string* queue = request->query_value("queue"))
      keep_failed_in(context, *request, list, *queue);
    note_unreadable(list.unreadable, list.problems);
    send_in_pieces(responder, {}, causes_writer(std::make_shared<CauseList>(std::move(list)), day));
  };
  const auto count = [&context, request, responder](const std::string& stored_in,
                                                    std::function<void(CauseList)> take) {
    context.broker.failures->causes(login_of(*request), request->scope_vhost, stored_in,
                                    answer_later<CauseList>(responder, std::move(take)));
  };
  const std::string stored_in = request->query_text("stored_in");
  const std::string* in_queue = request->query_value("in_queue");
  if (in_queue == nullptr || (!stored_in.empty() && stored_in == *in_queue))
    return count(stored_in, send);
  count(stored_in, [=, &context, queue = *in_queue](CauseList list) {
    keep_failed_in(context, *request, list, queue);
    if (!stored_in.empty() || queue.empty()) return send(std::move(list));
    count(queue, [=, list = std::move(list)](CauseList held) mutable {
      add_held(list, std::move(held), queue);
      send(std::move(list));
    });
  });
}

// -- Actions

constexpr Field kActionFields[] = {{"filter", Field::object, kOptional, kWideFilterFields},
                                   {"all", Field::flag},
                                   kDryRun,
                                   {"rate", Field::rate},
                                   {"reset_budget", Field::flag},
                                   {"delay", Field::duration}};

FailureOrder read_failure_order(Context& context, Request& request, WaitingAct act,
                                BodyReader& reader) {
  FailureOrder order{.act = act, .as_of_ms = pin_time(context, request)};
  if (request.confirmed) order.limit = request.confirmed->messages;
  const Json& body = reader.body();
  std::vector<Field> known(std::begin(kActionFields), std::end(kActionFields));
  std::erase_if(known, [act](const Field& field) {
    if (field.name == "delay") return act != WaitingAct::postpone;
    return (field.name == "rate" || field.name == "reset_budget") && act != WaitingAct::redeliver;
  });
  reader.refuse_unknown(known);
  if (act == WaitingAct::redeliver) {
    order.rate = read_rate(reader);
    if (reader.has("reset_budget")) order.reset_budget = reader.flag("reset_budget", false);
  } else if (act == WaitingAct::postpone) {
    order.delay_ms = static_cast<uint32_t>(read_duration_ms(reader, "delay", {.bare_unit_ms = 1}));
  }
  const FilterTerms terms = filter_terms(reader, false, act == WaitingAct::erase);
  const auto is_state = [](const auto& term) { return term.first == "state"; };
  if (act == WaitingAct::erase && std::ranges::all_of(terms, is_state))
    reader.fail("'filter' needs a condition other than the state, such as a header or a text");
  if (reader.flag("all", false) && body.contains("filter"))
    reader.fail("the body must have either 'filter' or 'all'");
  if (!reader.flag("all", false) && terms.empty()) reader.fail(kNoCondition);
  order.filter = wide_filter_of_terms(context, terms, reader, order.or_held, order.as_of_ms);
  order.help = context.monitor.erasure_help;
  return order;
}

Json left_json(const FailureOutcome& outcome) {
  std::map<std::string, uint64_t> by_state;
  for (const auto& [what, count] : outcome.left) by_state[message_state_name(what.second)] += count;
  const FaultsLeft& faults = outcome.faults_left;
  if (const uint64_t count = faults.unnamed + faults.without_origin + faults.doubtful)
    by_state["dead"] += count;
  return by_state;
}

Json outcome_json(const FailureOrder& order, const FailureOutcome& outcome, TimeOfDay day) {
  using enum MessageState;
  MatchCounts matched = outcome.matched;
  Json counts{{"waiting", matched.waiting}, {"dead", matched.dead}};
  if (shows_dropped(order.filter, matched)) counts["dropped"] = matched.dropped;
  for (const MessageState state : {discarded, planned, ready, unacked}) {
    if (matched.of(state) > 0) counts[message_state_name(state)] = matched.of(state);
  }
  Json out{{"matched", std::move(counts)},
           {"last_attempt", matched.last_attempt},
           {"summary", summary_of(order, outcome)},
           {"complete", is_complete(order, outcome)},
           {"left", left_json(outcome)},
           {"left_stored", outcome.left_held},
           {"streams", outcome.streams},
           {"at", day.from_broker_ms(outcome.at_ms)},
           {"affected", outcome.affected},
           {"started", outcome.started},
           {"failed", outcome.failed},
           {"queues", outcome.queues},
           {"redrives", outcome.redrives},
           {"problems", outcome.problems}};
  if (outcome.blocked > 0) out["blocked"] = outcome.blocked;
  if (order.act == WaitingAct::erase) out["incidents"] = outcome.incidents.count;
  return out;
}

void act_on_failures(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto act = read_action(*request, "retry, postpone, dead-letter, drop or erase");
  if (!act) return responder.send(act.error());
  if (auto refusal = vhost_refusal(context, *request, request->capture(0), false))
    return responder.send(std::move(*refusal));
  BodyReader reader(*request);
  // The filter of a list is in its query. Here it would be ignored, and the action would take more.
  if (!request->query.empty()) reader.fail("an action takes no query; put the filter in the body");
  FailureOrder order = read_failure_order(context, *request, *act, reader);
  order.dry_run = read_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  const auto answer = [request, order,
                       day = context.broker.node->time_of_day()](const FailureOutcome& outcome) {
    if (outcome.has_grown) {
      return Response::error(
          412, "more_messages",
          "Nothing was changed, because " +
              counted(outcome.matched.sum(), "message matches", "messages match") +
              " now instead of " + std::to_string(order.limit) + ".");
    }
    report_action(request->capture(0), order, outcome, request->report);
    request->audit.is_dry_run = order.dry_run;
    if (outcome.started > 0) request->audit.value = {{"redrives", outcome.redrives}};
    request->audit.count = outcome.affected;
    // An erasure may change the records although it finds no message.
    if (order.act != WaitingAct::erase || !outcome.queues.empty())
      request->audit.objects.emplace(outcome.queues.begin(), outcome.queues.end());
    return Response::json(outcome_json(order, outcome, day));
  };
  context.broker.failures->act(login_of(*request), request->capture(0), order,
                               answer_by(responder, answer));
}

void word_filtered_action(AuditEvent& event, const Request& request, const Json& body, bool) {
  word_action(event, request, body, false);
  if (request.audit.value.contains("redrives")) {
    event.text = "started to retry #";
    event.new_value.update(body);
  }
  const Json filter = audit_field(body, "filter");
  if (event.text == "retried #" && audit_field(filter, "state") == "discarded")
    event.text = "restored #";
  event.name = audit_text(filter, filter.contains("in_queue") ? "in_queue" : "queue");
  if (request.segments.back() != "erase") return;
  // The record must not keep what was to be erased, and nothing has checked the body of an intent.
  Json keys = Json::object();
  for (const auto& term : filter.items()) {
    if (MessageFilter::is_key(term.key()) || term.key() == "in_queue")
      keys[term.key()] = kHiddenSecret;
  }
  event.new_value = {{"filter", std::move(keys)}};
}

}  // namespace

void add_failure_routes(Router& router, Context& context) {
  const Routes add{router, context, "Failures"};
  add(kGet, "/api/failures", in_vhost(list_causes),
      "Counts waiting messages and dead letters by cause")
      .on(Work::listing)
      .query({"queue", "stored_in", "in_queue"})
      .also("/api/failures/{vhost}");
  add(kPost, "/api/messages/{vhost}/{action}", act_on_failures,
      "Acts on the messages that match a filter; {action} is retry (which takes rate "
      "and reset_budget), postpone (which needs delay), dead-letter, drop or erase",
      "200")
      .on(Work::survey)
      .body(kActionFields)
      .says({"the messages that match"})
      .dry_run(DryRun::bounded)
      .audit({.kind = "queue", .amend = word_filtered_action});
}

}  // namespace tarry::http
