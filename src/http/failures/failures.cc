// Counts failed messages by cause, and acts on those that match a filter (retry-spec 46, 49).
#include "tarrymq/broker/management/failures.h"

#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/runtime/duration.h"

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
                              {"problems", list->problems}})
                       .substr(1);
    return false;
  };
}

void keep_failed_in(CauseList& list, const std::string& queue) {
  std::erase_if(list.rows, [&](const CauseRow& row) { return row.queue != queue; });
  std::erase_if(list.snoozed, [&](const auto& entry) { return entry.first != queue; });
}

/// Adds the letters of other queues that `queue` holds, of which `held` has the counts.
void add_held(CauseList& list, CauseList held, const std::string& queue) {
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
  const auto send = [request, responder, day = context.broker.node->time_of_day()](CauseList list) {
    if (const std::string* queue = request->query_value("queue")) keep_failed_in(list, *queue);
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
  count(stored_in, [=, queue = *in_queue](CauseList list) {
    keep_failed_in(list, queue);
    if (!stored_in.empty() || queue.empty()) return send(std::move(list));
    count(queue, [=, list = std::move(list)](CauseList held) mutable {
      add_held(list, std::move(held), queue);
      send(std::move(list));
    });
  });
}

// -- Actions

std::string matches_text(MatchCounts matched) {
  if (const uint64_t dropped =
          std::exchange(matched.dropped, 0) + std::exchange(matched.discarded, 0)) {
    return (matched.taken() > 0 ? matches_text(matched) + " " : "") +
           counted(dropped, "message in the trash matches.", "messages in the trash match.");
  }
  if (const uint64_t planned = std::exchange(matched.planned, 0)) {
    return (matched.taken() > 0 ? matches_text(matched) + " " : "") +
           counted(planned, "planned message matches.", "planned messages match.");
  }
  if (matched.waiting + matched.dead == 0) return "No message matches.";
  if (matched.waiting == 0)
    return counted(matched.dead, "dead letter matches.", "dead letters match.");
  if (matched.dead + matched.last_attempt == 0)
    return counted(matched.waiting, "waiting message matches.", "waiting messages match.");
  const std::string text =
      matched.dead == 0
          ? counted(matched.waiting, "matches", "match")
          : counted(matched.waiting, "waiting message and ", "waiting messages and ") +
                counted(matched.dead, "dead letter match", "dead letters match");
  if (matched.last_attempt == 0) return text + ".";
  if (matched.waiting + matched.dead == 1) return text + ", and it is on its last attempt.";
  return text + ", and " +
         counted(matched.last_attempt, "is on its last attempt.", "are on their last attempt.");
}

std::string retry_text(const FailureOrder& order, const MatchCounts& matched) {
  std::string text;
  if (matched.waiting > 0 && order.reset_budget.value_or(false)) {
    text += " Waiting messages are retried early, with a fresh budget.";
  } else if (matched.waiting > 0) {
    text += " Waiting messages are retried early, and each failure uses up an attempt.";
  }
  if (matched.planned > 0) text += " Planned messages are sent before their time.";
  if (matched.dead + matched.dropped > 0) {
    text += matched.dropped == 0 ? " Dead letters"
            : matched.dead == 0  ? " Dropped messages"
                                 : " Dead letters and dropped messages";
    text += " go back to the queue in which they died, ";
    text += order.reset_budget.value_or(true) ? "with a fresh budget." : "and keep their count.";
  }
  if (matched.discarded > 0) text += " Discarded messages go back to the end of their queue.";
  if (!order.rate) return text;
  const double seconds = static_cast<double>(matched.taken()) / *order.rate;
  const auto whole = static_cast<uint64_t>(std::clamp(seconds + 0.5, 1.0, 1e15));
  return text + " At this rate it takes about " + rough_duration_text(whole * 1000) + ".";
}

std::string left_held_text(const MessageFilter& filter, uint64_t count) {
  if (count == 0) return "";
  return " This leaves " + counted(count, "dead letter", "dead letters") + " that '" +
         filter.queue.value_or("") +
         "' holds for other queues. To take what it holds, name it as stored_in (--stored-in) "
         "instead of queue.";
}

std::string why_no_match(const FailureOrder& order, uint64_t unreadable) {
  const MessageFilter& filter = order.filter;
  std::string text;
  if (unreadable > 0)
    text += " You may not read " + counted(unreadable, "queue", "queues") + " with messages.";
  if (order.act == WaitingAct::postpone || order.act == WaitingAct::dead_letter)
    text += " This action takes no dead letters.";
  if (filter.queue && !order.or_held)
    text += " The queue is the one in which a message failed, by its whole name.";
  if (filter.message_id && !filter.names(MessageState::planned))
    text += " A job that waits for its due time needs the state planned.";
  if (order.act == WaitingAct::redeliver && !filter.halted && filter.ids.empty() &&
      (filter.message_id || filter.error))
    text += " A job whose due time cannot be read needs the filter halted.";
  if (filter.names(MessageState::dropped) && !filter.names(MessageState::discarded))
    text += " What a user has purged, deleted or let expire needs the state discarded.";
  if (filter.names(MessageState::discarded) && order.act == WaitingAct::redeliver &&
      !filter.reason && filter.ids.empty())
    text += " A duplicate needs its id or the reason duplicate.";
  if (!filter.cause_ids.empty()) text += " A cause needs its whole id or name.";
  if (filter.error)
    text += " An error is a text that a consumer has sent; a crash has only a cause.";
  if (filter.error || filter.body || filter.text) text += " Upper and lower case differ.";
  return text;
}

/// A filter may match in a queue that nobody had in mind.
std::string places_text(const std::map<std::string, uint64_t>& failed_in, const char* verb) {
  constexpr size_t kNamedMax = 5;
  if (failed_in.size() < 2) return "";
  std::string text;
  size_t named = 0;
  for (const auto& [queue, count] : failed_in) {
    if (named++ == kNamedMax) return text + ", and in other queues.";
    text += (named == 1                  ? std::string(" They ") + verb + " in '"
             : named == failed_in.size() ? " and '"
                                         : ", '") +
            queue + "' (" + std::to_string(count) + ")";
  }
  return text + ".";
}

/// Says what matches and what follows for it, in words that fit a dry run too.
std::string summary_of(const FailureOrder& order, const FailureOutcome& outcome) {
  const MatchCounts& matched = outcome.matched;
  const std::string text =
      matches_text(matched) +
      places_text(outcome.failed_in, matched.planned > 0 ? "are or failed" : "failed");
  if (matched.taken() == 0 && (outcome.left_held > 0 || !outcome.left.text().empty()))
    return "No message is taken.";
  if (matched.taken() == 0) return text + why_no_match(order, outcome.unreadable);
  if (order.act == WaitingAct::redeliver) return text + retry_text(order, matched);
  if (order.act == WaitingAct::postpone)
    return text + " No retry comes for at least " + duration_text(order.delay_ms) + ".";
  if (order.act == WaitingAct::drop) return text + " What you drop cannot be brought back.";
  return text + " Each goes to the dead-letter exchange of its queue, without another attempt.";
}

constexpr Field kActionFields[] = {{"filter", Field::object, kOptional, kWideFilterFields},
                                   {"all", Field::flag},
                                   kDryRun,
                                   {"rate", Field::rate},
                                   {"reset_budget", Field::flag},
                                   {"delay", Field::duration}};

FailureOrder read_failure_order(Context& context, WaitingAct act, BodyReader& reader) {
  FailureOrder order{act};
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
  const FilterTerms terms = filter_terms(reader, false);
  if (reader.flag("all", false) && body.contains("filter"))
    reader.fail("the body must have either 'filter' or 'all'");
  if (!reader.flag("all", false) && terms.empty()) reader.fail(kNoCondition);
  order.filter = wide_filter_of_terms(context, terms, reader, order.or_held);
  return order;
}

void act_on_failures(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto act = read_action(*request, "retry, postpone, dead-letter or drop");
  if (!act) return responder.send(act.error());
  if (auto refusal = vhost_refusal(context, *request, request->capture(0), false))
    return responder.send(std::move(*refusal));
  BodyReader reader(*request);
  // The filter of a list is in its query. Here it would be ignored, and the action would take more.
  if (!request->query.empty()) reader.fail("an action takes no query; put the filter in the body");
  FailureOrder order = read_failure_order(context, *act, reader);
  order.dry_run = read_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.failures->act(
      login_of(*request), request->capture(0), order,
      answer_by(responder,
                [request, order,
                 day = context.broker.node->time_of_day()](const FailureOutcome& outcome) {
                  request->audit.is_dry_run = order.dry_run;
                  request->audit.objects.emplace(outcome.queues.begin(), outcome.queues.end());
                  const MatchCounts& matched = outcome.matched;
                  Json counts{{"waiting", matched.waiting}, {"dead", matched.dead}};
                  if (shows_dropped(order.filter, matched)) counts["dropped"] = matched.dropped;
                  if (matched.discarded > 0) counts["discarded"] = matched.discarded;
                  if (matched.planned > 0) counts["planned"] = matched.planned;
                  return Response::json(
                      {{"matched", std::move(counts)},
                       {"last_attempt", matched.last_attempt},
                       {"summary", summary_of(order, outcome) + outcome.left.text() +
                                       left_held_text(order.filter, outcome.left_held)},
                       {"left_stored", outcome.left_held},
                       {"at", day.from_broker_ms(outcome.at_ms)},
                       {"affected", outcome.affected},
                       {"failed", outcome.failed},
                       {"queues", outcome.queues},
                       {"redrives", outcome.redrives},
                       {"problems", outcome.problems}});
                }));
}

void word_filtered_action(AuditEvent& event, const Request& request, const Json& body, bool) {
  word_action(event, request, body, false);
  const Json filter = audit_field(body, "filter");
  event.name = audit_text(filter, filter.contains("in_queue") ? "in_queue" : "queue");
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
      "Acts on the failed messages that match a filter; {action} is retry (which takes rate "
      "and reset_budget), postpone (which needs delay), dead-letter or drop",
      "200")
      .on(Work::survey)
      .body(kActionFields)
      .audit({.kind = "queue", .amend = word_filtered_action});
}

}  // namespace tarry::http
