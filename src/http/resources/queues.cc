// Queues and their companions: list, look at, declare, delete, purge.
#include "tarrymq/broker/management/queues.h"

#include "http/api/change_words.h"
#include "http/api/common.h"
#include "http/failures/removals.h"
#include "http/json/consumer_json.h"
#include "http/json/queue_json.h"
#include "http/json/stream_json.h"
#include "http/resources/queue_selection.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/monitor/concerns.h"

namespace tarry::http {
namespace {

/// What disable_stats=true leaves of a queue, and what enable_queue_totals=true adds to that
/// (RabbitMQ's words).
const Fields& fields_without_stats(const Request& request) {
  static const std::vector<std::string> kNames = {
      "name",      "vhost",    "type",  "node",      "state",  "durable",        "auto_delete",
      "exclusive", "internal", "owner", "arguments", "policy", "operator_policy"};
  static const Fields kPlain(kNames);
  static const Fields kTotals([] {
    auto names = kNames;
    names.insert(names.end(), {"messages", "messages_ready", "messages_unacknowledged"});
    return names;
  }());
  return request.query_flag("enable_queue_totals") ? kTotals : kPlain;
}

Companions wanted_companions(const Request& request) {
  if (request.query_flag("hide_companions")) return Companions::none;
  return request.query_value("hide_companions") ? Companions::all : Companions::unless_filtered;
}

void send_queues(Context& context, std::shared_ptr<Request> request, Responder responder,
                 const Json& findings) {
  auto range = StatsRange::parse(*request);
  if (!range) return responder.send(Response::bad_request(range.error()));
  auto query = ListQuery::parse(*request);
  if (!query) return responder.send(Response::bad_request(query.error()));
  const auto all = std::make_shared<const QueueSelection>(
      select_queues(context, request->caller, request->scope_vhost, *query,
                    wanted_companions(*request), findings));
  if (const auto failure = query->filter_failure())
    return responder.send(Response::bad_request(*failure));
  std::vector<const QueueInfo*> order;
  for (const QueueInfo& queue : all->queues) order.push_back(&queue);
  if (query->sort != kByTrouble) {
    std::sort(order.begin(), order.end(), [](const QueueInfo* a, const QueueInfo* b) {
      return std::tie(a->vhost, a->name) < std::tie(b->vhost, b->name);
    });
  }
  const bool plain = request->query_flag("disable_stats");
  const auto render = [&context, all, plain, request, range = *range](JsonWriter& out,
                                                                      const QueueInfo* queue) {
    if (plain && out.wants_all()) out.want_only(fields_without_stats(*request));
    put_queue_fields(out, context, *queue, range, true);
  };
  Listing listing = listing_of(std::move(order), &QueueInfo::name, render);
  listing.omitted = all->omitted;
  send_list(request, std::move(responder), std::move(listing));
}

void list_queues(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->query_text("sort") != kByTrouble)
    return send_queues(context, std::move(request), std::move(responder), Json::array());
  with_attention(context, *request, responder, [&context, request, responder](const Json& found) {
    send_queues(context, request, responder, found["items"]);
  });
}

/// The consumer that has the queue to itself, in RabbitMQ's fields. In lists they stay null: each
/// queue would have to be asked.
void put_chosen_consumer(Json& object, const QueueInfo& queue,
                         const std::vector<ConsumerInfo>& consumers) {
  const FieldValue* single = queue.arguments.find("x-single-active-consumer");
  const bool has_single = single && single->boolean().value_or(false);
  for (const ConsumerInfo& consumer : consumers) {
    if (consumer.exclusive) object["exclusive_consumer_tag"] = consumer.tag;
    if (has_single && consumer.active) object["single_active_consumer_tag"] = consumer.tag;
  }
}

/// Sends a queue with what only itself can tell.
void send_looked_at(Context& context, const Request& request, const Responder& responder,
                    const QueueInfo& info, QueueLook look, const StatsRange& range,
                    size_t consumers_max) {
  Json own{{"argument_hints", info.argument_hints},
           {"exclusive_consumer_tag", nullptr},
           {"single_active_consumer_tag", nullptr},
           {"head_message_timestamp", or_null(look.head_timestamp_s)}};
  put_chosen_consumer(own, info, look.consumers);
  look.consumers.resize(std::min(look.consumers.size(), consumers_max));
  look.readers.resize(std::min(look.readers.size(), consumers_max));
  std::vector<std::pair<std::string, Listing>> lists;
  lists.emplace_back("consumer_details",
                     consumer_listing(context, info, std::move(look.consumers)));
  if (info.type == QueueType::stream)
    lists.emplace_back("reader_details", reader_listing(std::move(look.readers)));
  const auto render = [&](JsonWriter& out) {
    put_queue_fields(out, context, info, range, false);
    put_fields(out, own);
  };
  send_object(request, responder, render, std::move(lists));
}

/// Only the queue's shard knows these fields, and it has to copy every consumer for them.
bool needs_a_look(const Request& request) {
  const auto query = ListQuery::parse(request);
  if (!query) return false;
  const Fields fields(query->columns);
  return fields.wants("consumer_details") || fields.wants("head_message_timestamp") ||
         fields.wants("exclusive_consumer_tag") || fields.wants("single_active_consumer_tag") ||
         fields.wants("reader_details");
}

/// Returns how many consumers `consumer_details` may have. The error is the reason for a 400.
Result<size_t, std::string> consumer_details_max(const Request& request) {
  const std::string* text = request.query_value("consumer_details_max");
  if (text == nullptr) return size_t{SIZE_MAX};
  if (const auto value = whole_number<size_t>(*text)) return *value;
  return "invalid consumer_details_max '" + *text + "': must be an integer of 0 or more";
}

void get_queue(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string& vhost = request->capture(0);
  auto queue = context.broker.queues->find(vhost, request->capture(1));
  if (!queue) return responder.send(Response::not_found());
  auto range = StatsRange::parse(*request);
  if (!range) return responder.send(Response::bad_request(range.error()));
  const auto most = consumer_details_max(*request);
  if (!most) return responder.send(Response::bad_request(most.error()));
  const auto send = [&context, request, responder, info = *queue, range = *range,
                     most = *most](QueueLook look) {
    send_looked_at(context, *request, responder, info, std::move(look), range, most);
  };
  if (queue->internal || !needs_a_look(*request)) return send({});
  context.broker.queues->look_at(vhost, queue->name, [responder, send](QueueLook found) {
    responder.go_on_later([send, look = std::move(found)]() mutable { send(std::move(look)); });
  });
}

void put_queue(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (is_companion_name(request->capture(1))) {
    return responder.send(Response::bad_request(
        "queue name '" + request->capture(1) +
        "' is reserved: queues that begin with amq.retry- hold messages waiting for retry, and are "
        "created and deleted with the queue that owns them"));
  }
  BodyReader reader(*request);
  QueueDeclare declare = read_queue(reader, request->capture(1), false);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.queues->declare(login_of(*request), request->capture(0), std::move(declare),
                                 declared(request, responder));
}

/// Answers 204 as RabbitMQ does, unless the caller asks for the number of messages.
Answer<RemovedMessages> answer_removal(const Request& request, const Responder& responder) {
  if (!request.query_flag("count")) return no_content(responder);
  return answer_by(responder, [](const RemovedMessages& removed) {
    Json answer{{"message_count", removed.count}};
    if (removed.kept) answer["kept"] = *removed.kept;
    if (removed.undo) answer["undo"] = removed.undo->command();
    return Response::json(answer);
  });
}

/// Puts the result into the request's report before it answers.
Answer<RemovedMessages> report_removal(const std::shared_ptr<Request>& request,
                                       const Responder& responder, bool deletes) {
  return
      [=, answer = answer_removal(*request, responder)](Result<RemovedMessages, PeerError> done) {
        if (done && request->confirmed) {
          if (done->undo) request->report.undo = undo_request(*done->undo);
          const uint64_t count = done->count + done->unacked;
          const std::string messages = counted(count, "message", "messages");
          const std::string queue = object_words(*request);
          request->report.summary = (!deletes     ? "Purged " + messages + " from " + queue
                                     : count == 0 ? "Deleted " + queue
                                                  : "Deleted " + queue + " with " + messages) +
                                    "." + trash_in_words(count, done->kept.value_or(0));
        }
        answer(std::move(done));
      };
}

/// A companion looks empty in a list, so a script that deletes empty queues must not purge it.
void delete_queue(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->audit.is_dry_run) return foresee_queue_deletion(context, request, responder);
  const bool if_empty = request->query_flag("if-empty") || is_companion_name(request->capture(1));
  context.broker.queues->remove(login_of(*request), request->capture(0), request->capture(1),
                                request->query_flag("if-unused"), if_empty,
                                report_removal(request, responder, true),
                                request->query_flag("erase"), confirmed_messages(*request));
}

void purge_queue(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->audit.is_dry_run) return foresee_purge(context, request, responder);
  context.broker.queues->purge(login_of(*request), request->capture(0), request->capture(1),
                               report_removal(request, responder, false),
                               request->query_flag("erase"), confirmed_messages(*request));
}

}  // namespace

void add_queue_routes(Router& router, Context& context) {
  const Routes add{router, context, "Queues"};
  const char* const one = "/api/queues/{vhost}/{name}";
  add.list("/api/queues", in_vhost(list_queues),
           "Lists queues, including the internal retry queues")
      .query({kStats, {"disable_stats enable_queue_totals hide_companions", Field::flag}})
      .also("/api/queues/detailed")
      .also("/api/queues/{vhost}");
  add(kGet, one, in_vhost(get_queue), "Shows a queue and its consumers")
      .on(Work::listing)
      .query({kStats, "columns", {"consumer_details_max", Field::integer}});
  add(kPut, one, put_queue, "Declares a queue", "201 204")
      .body({{"durable auto_delete", Field::flag}, {"arguments", Field::object}})
      .shown_by(one, "name")
      .says({"the queue {name}", "declare", "Declared"});
  add(kDelete, one, delete_queue,
      "Deletes a queue; with `count`, it says how many messages went and how to undo that, and "
      "with `erase` its trash goes too",
      "200 204")
      .query({{"if-unused if-empty count erase", Field::flag}})
      .unaudited()
      .says({"the queue {name}"})
      .dry_run(DryRun::checked);
  add(kDelete, std::string(one) + "/contents", purge_queue,
      "Purges a queue; with `count`, it says how many went and how to undo that, and with `erase` "
      "the trash gets none",
      "200 204")
      .query({{"count erase", Field::flag}})
      .unaudited()
      .says({"the queue {name}", "purge", "Purged"})
      .dry_run(DryRun::checked);
}

}  // namespace tarry::http
