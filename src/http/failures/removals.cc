#include "http/failures/removals.h"

#include "http/api/change_words.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/link_view.h"
#include "tarrymq/queue/trash.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr size_t kNamesInWordsMax = 10;

/// The queue or exchange that is to be deleted.
struct Doomed {
  std::string vhost, name;
  bool is_queue;
};

/// Returns words such as "12 messages (8 ready, 4 waiting)".
std::string held_in_words(const QueueInfo& queue, uint64_t messages, bool with_unfinished) {
  const QueueNumbers& has = queue.numbers;
  const uint64_t special = has[Figure::planned] + has[Figure::halted];
  std::string states;
  const auto add = [&states](uint64_t count, const char* state) {
    if (count > 0) add_listed(states, counted(count, state, state));
  };
  add(has[Figure::ready], "ready");
  add(has[Figure::delayed] - std::min(has[Figure::delayed], special), "waiting");
  add(has[Figure::planned], "planned");
  add(has[Figure::halted], "halted");
  if (with_unfinished) {
    add(has[Figure::unacked], "unacknowledged");
    add(has[Figure::dead_lettering], "held as dead");
  }
  const bool has_states = !states.empty() && !queue.internal && queue.type != QueueType::stream;
  return counted(messages, "message", "messages") + (has_states ? " (" + states + ")" : "");
}

void warn_of(Report& report, const char* before, const NamedQueues& all, const char* one,
             const char* many, bool shows_names = true) {
  if (all.count > 0)
    report.warnings.push_back(before + names_in_words(all, one, many, shows_names) + ".");
}

bool is_end_of(const LinkStatus& link, const LinkStatus::End& end, const Doomed& doomed) {
  const bool is_in_own_vhost = end.uri.empty() || end.uri == "amqp://" || end.uri == "amqp:///";
  const bool is_here = is_in_own_vhost
                           ? link.vhost == doomed.vhost
                           : percent_decode(end.uri, false) == "amqp:///" + doomed.vhost;
  return is_here && (doomed.is_queue ? end.place.queue : end.place.exchange) == doomed.name;
}

void warn_of_links(Context& context, Request& request, const Doomed& doomed) {
  const Caller& caller = request.caller;
  NamedQueues links, schedules;
  for (const LinkStatus& link :
       context.broker.links->list(VhostFilter::for_totals(context, caller).scope(""))) {
    if (is_end_of(link, link.source, doomed) || is_end_of(link, link.target, doomed))
      links.add(link.name);
  }
  for (const ScheduleInfo& one : context.broker.schedules->list({doomed.vhost}, 0)) {
    const ScheduleSpec& to = *one.spec;
    if (doomed.is_queue ? to.exchange.empty() && to.routing_key == doomed.name
                        : to.exchange == doomed.name)
      schedules.add(to.name);
  }
  const bool sees_them = caller.monitoring() || caller.policymaker();
  warn_of(request.report, "It is used by ", links, "link", "links", sees_them);
  warn_of(request.report, "It is the target of ", schedules, "schedule", "schedules", sees_them);
}

void warn_of_dependents(Context& context, Request& request, const Doomed& doomed) {
  const Dependents all =
      context.broker.queues->dependents(doomed.vhost, doomed.name, doomed.is_queue);
  Report& report = request.report;
  const bool sees_rules = request.caller.policymaker();
  warn_of(report, "It is the dead-letter queue of ", all.rules, "retry rule", "retry rules",
          sees_rules);
  warn_of(report, "It is named in ", all.policies, "policy", "policies", sees_rules);
  warn_of(report, "It receives the dead letters of ", all.dead_lettering, "queue", "queues");
  warn_of(report, "It feeds ", all.fed, "queue", "queues");
  warn_of(report, "It is the alternate of ", all.alternating, "exchange", "exchanges");
  warn_of_links(context, request, doomed);
}

/// A binding that is added later makes the dry run outdated, unless its queue is a temporary one.
void note_bindings(Context& context, Report& report, const Doomed& doomed, bool are_from_it) {
  const BindingEnds ends = are_from_it ? BindingEnds{doomed.name}
                                       : BindingEnds{std::nullopt, doomed.name, doomed.is_queue};
  std::set<std::string> queues, exchanges;
  uint64_t count = 0, hash = 0;
  for (const BindingInfo& one : context.broker.exchanges->bindings({doomed.vhost}, ends)) {
    if (one.source.empty()) continue;
    ++count;
    const std::string& other = are_from_it ? one.destination : one.source;
    (are_from_it && one.destination_is_queue ? queues : exchanges).insert(other);
    if (!other.starts_with("amq.gen-")) hash += stable_hash(other + '/' + one.properties_key);
  }
  report.facts.push_back(hash);
  std::string others;
  const auto add = [&others](const std::set<std::string>& names, const char* one,
                             const char* many) {
    if (!names.empty())
      add_listed(others, names_in_words({names.size(), names}, one, many), " and ");
  };
  add(queues, "queue", "queues");
  add(exchanges, "exchange", "exchanges");
  if (count > 0) {
    report.notes.push_back("This also removes " + counted(count, "binding", "bindings") +
                           (are_from_it ? " to " : " from ") + others + ".");
  }
}

/// Only the trash of a durable queue or exchange outlives it.
void warn_of_lost_trash(Request& request, const QueueInfo& queue) {
  const uint64_t count =
      queue.numbers[Figure::trash_messages] + queue.numbers[Figure::trash_discarded];
  if (count == 0 || (queue.durable && !request.query_flag("erase"))) return;
  request.report.messages_lost += count;
  request.report.warnings.push_back("Its trash will be lost, with " +
                                    counted(count, "message", "messages") + ".");
}

std::optional<Response> failed_condition(const Request& request, const QueueInfo& queue) {
  const bool if_empty = request.query_flag("if-empty") || queue.internal;
  if (if_empty && queue.numbers[Figure::ready] + queue.numbers[Figure::delayed] > 0)
    return Response::bad_request(object_words(request) + " is not empty; purge it first");
  if (request.query_flag("if-unused") && queue.numbers[Figure::consumers] > 0)
    return Response::bad_request(object_words(request) + " is in use");
  return std::nullopt;
}

Response describe_queue_deletion(Context& context, Request& request, const QueueInfo& queue,
                                 const QueueLook& look) {
  if (auto refusal = failed_condition(request, queue)) return std::move(*refusal);
  Report& report = request.report;
  report.facts = Json::array({queue.id});
  if (queue.internal) {
    report.notes.emplace_back("It comes back when the next message has to wait.");
    return Response::no_content();
  }
  const uint64_t messages = queue.numbers[Figure::messages];
  if (messages > 0) {
    report.summary = "This will delete " + object_words(request) + " with " +
                     held_in_words(queue, messages, true) + ".";
  }
  foresee_trash(context, request, queue, messages);
  warn_of_lost_trash(request, queue);
  NamedQueues consumers, readers;
  for (const ConsumerInfo& consumer : look.consumers) consumers.add(consumer.tag);
  for (const StreamReaderInfo& reader : look.readers) {
    if (!reader.is_queue) readers.add(reader.name);
  }
  warn_of(report, "This cancels ", consumers, "consumer", "consumers");
  warn_of(report, "This forgets ", readers, "reader", "readers");
  const Doomed doomed{queue.vhost, queue.name, true};
  warn_of_dependents(context, request, doomed);
  note_bindings(context, report, doomed, false);
  return Response::no_content();
}

}  // namespace

Answer<bool> declared(std::shared_ptr<Request> request, Responder responder) {
  return answer_by(std::move(responder), [request = std::move(request)](bool is_new) {
    if (is_new) return Response::created();
    request->report.summary =
        "Nothing was changed, because " + object_words(*request) + " exists already.";
    return Response::no_content();
  });
}

std::string names_in_words(const NamedQueues& all, const char* one, const char* many,
                           bool shows_names) {
  if (!shows_names) return counted(all.count, one, many);
  std::string names;
  uint64_t shown = 0;
  for (const std::string& name : all.names) {
    if (shown == kNamesInWordsMax) break;
    add_listed(names, "'" + name + "'", ++shown == all.count ? " and " : ", ");
  }
  if (shown < all.count) names += " and " + counted(all.count - shown, "more", "more");
  return std::string("the ") + (all.count == 1 ? one : many) + " " + names;
}

void foresee_trash(Context& context, Request& request, const QueueInfo& queue, uint64_t messages) {
  Report& report = request.report;
  report.messages = messages;
  if (messages == 0) return;
  const bool erases = request.query_flag("erase");
  const uint64_t kept =
      fitting_in_trash(erases ? 0 : context.broker.queues->room_in_trash(queue),
                       queue.numbers[Figure::messages], queue.numbers[Figure::message_bytes]);
  report.messages_lost = messages - std::min(messages, kept);
  if (kept >= messages) {
    report.summary += messages == 1 ? " The trash will keep it." : " The trash will keep them.";
    return;
  }
  if (kept > 0) {
    return report.warnings.push_back("The trash has room for about " +
                                     counted(kept, "message", "messages") +
                                     ", and the others will be lost.");
  }
  const char* why = queue.keeps_jobs
                        ? ", because the trash is full or turned off"
                        : ", because the trash is only for durable queues with retries "
                          "or job settings, and for their dead-letter queues";
  if (erases || queue.type == QueueType::stream) why = "";
  report.warnings.push_back(std::string(messages == 1 ? "It" : "They") + " will be lost" + why +
                            ".");
}

void note_unacked(Report& report, uint64_t count) {
  if (count > 0)
    report.notes.push_back(
        counted(count, "unacknowledged message stays.", "unacknowledged messages stay."));
}

std::string trash_in_words(uint64_t messages, uint64_t kept) {
  if (messages == 0) return "";
  if (kept == 0) return messages == 1 ? " It is lost." : " They are lost.";
  if (kept >= messages) return messages == 1 ? " The trash keeps it." : " The trash keeps them.";
  return " The trash keeps " + counted(kept, "message", "messages") + ", and the others are lost.";
}

void when_may_take(Context& context, const Request& request, const Responder& responder,
                   bool deletes, std::function<void()> then) {
  context.broker.queues->may_take(
      login_of(request), request.capture(0), request.capture(1), deletes,
      [responder, then = std::move(then)](const Result<void, PeerError>& allowed) {
        allowed ? responder.go_on_later(then) : responder.send(error_response(allowed.error()));
      });
}

void foresee_purge(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto describe = [&context, request] {
    const auto queue = context.broker.queues->find(request->capture(0), request->capture(1));
    if (!queue) return Response::not_found(object_words(*request) + " does not exist");
    if (queue->type == QueueType::stream)
      return Response::bad_request(object_words(*request) +
                                   " is a stream, which can only be trimmed");
    const uint64_t messages = queue->numbers[Figure::ready] + queue->numbers[Figure::delayed];
    Report& report = request->report;
    report.facts = queue->id;
    report.summary = "This will purge " + held_in_words(*queue, messages, false) + " from " +
                     object_words(*request) + ".";
    foresee_trash(context, *request, *queue, messages);
    note_unacked(report, queue->numbers[Figure::unacked]);
    return Response::no_content();
  };
  when_may_take(context, *request, responder, false, [=] { responder.send(describe()); });
}

void foresee_queue_deletion(Context& context, std::shared_ptr<Request> request,
                            Responder responder) {
  const auto describe = [&context, request, responder](QueueLook found) {
    responder.send_later([&context, request, look = std::move(found)] {
      const auto queue = context.broker.queues->find(request->capture(0), request->capture(1));
      if (!queue) return Response::not_found(object_words(*request) + " does not exist");
      return describe_queue_deletion(context, *request, *queue, look);
    });
  };
  when_may_take(context, *request, responder, true, [&context, request, describe] {
    context.broker.queues->look_at(request->capture(0), request->capture(1), describe);
  });
}

Response foresee_exchange_deletion(Context& context, Request& request) {
  const Doomed doomed{request.capture(0), without_line_ends(exchange_of_path(request.capture(1))),
                      false};
  const auto allowed =
      context.broker.exchanges->may_remove(login_of(request), doomed.vhost, doomed.name);
  if (!allowed) return error_response(allowed.error());
  const auto exchange = context.broker.exchanges->find(doomed.vhost, doomed.name);
  if (!exchange) return Response::not_found(object_words(request) + " does not exist");
  if (request.query_flag("if-unused") && exchange->bindings > 0)
    return Response::bad_request(object_words(request) + " is in use");
  Report& report = request.report;
  report.facts = Json::array({exchange->type});
  if (const auto holding =
          context.broker.queues->find(doomed.vhost, "amq.delayed-" + doomed.name)) {
    const uint64_t planned = holding->numbers[Figure::ready];
    report.summary = "This will delete " + object_words(request) + " with " +
                     counted(planned, "planned message", "planned messages") + ".";
    foresee_trash(context, request, *holding, planned);
    warn_of_lost_trash(request, *holding);
  }
  warn_of_dependents(context, request, doomed);
  note_bindings(context, report, doomed, true);
  note_bindings(context, report, doomed, false);
  report.notes.emplace_back("Publishing to it will fail. The messages in queues stay.");
  return Response::no_content();
}

}  // namespace tarry::http
