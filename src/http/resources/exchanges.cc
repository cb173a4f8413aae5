// Exchanges.
#include "tarrymq/broker/management/exchanges.h"

#include "http/api/common.h"
#include "http/failures/removals.h"
#include "tarrymq/broker/json_objects.h"

namespace tarry::http {
namespace {

void put_exchange_stats(JsonWriter& out, Context& context, const ExchangeInfo& exchange,
                        HistoryRange range) {
  const auto view = context.monitor.history.look(exchange_thing(exchange.vhost, exchange.name),
                                                 exchange_values(exchange), stats_now());
  out.put("publish_in", exchange.published_in);
  put_details(out, "publish_in", view, kPublishIn, range);
  out.put("publish_out", exchange.published_out);
  put_details(out, "publish_out", view, kPublishOut, range);
}

void put_exchange_fields(JsonWriter& out, Context& context, const ExchangeInfo& exchange,
                         const StatsRange& range) {
  put_fields(out, exchange);
  out.put("vhost", exchange.vhost);
  out.put_name_or_null("policy", exchange.policy);
  out.put("operator_policy", nullptr);
  out.put("effective_policy_definition", exchange.effective_policy_definition);
  if (exchange.messages_delayed) out.put("messages_delayed", *exchange.messages_delayed);
  out.put("user_who_performed_action", "");
  out.object("message_stats", [&] { put_exchange_stats(out, context, exchange, range.msg_rates); });
}

Result<Listing, Response> list_exchanges(Context& context, const Request& request) {
  auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  VhostFilter visible(context, request.caller);
  std::vector<ExchangeInfo> exchanges =
      context.broker.exchanges->list(visible.scope(request.scope_vhost));
  std::erase_if(exchanges, [&](const ExchangeInfo& exchange) { return !visible(exchange.vhost); });
  return listing_of(std::move(exchanges), &ExchangeInfo::name,
                    [&context, wanted = *range](JsonWriter& out, const ExchangeInfo& one) {
                      put_exchange_fields(out, context, one, wanted);
                    });
}

Response get_exchange(Context& context, const Request& request) {
  const auto exchange =
      context.broker.exchanges->find(request.capture(0), exchange_of_path(request.capture(1)));
  if (!exchange) return Response::not_found();
  return stats_response(request, [&](JsonWriter& out, const StatsRange& range) {
    put_exchange_fields(out, context, *exchange, range);
  });
}

void put_exchange(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  ExchangeDeclare declare = read_exchange(reader, exchange_of_path(request->capture(1)), false);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.exchanges->declare(login_of(*request), request->capture(0), std::move(declare),
                                    declared(request, responder));
}

void delete_exchange(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->audit.is_dry_run)
    return responder.send(foresee_exchange_deletion(context, *request));
  context.broker.exchanges->remove(login_of(*request), request->capture(0),
                                   exchange_of_path(request->capture(1)),
                                   request->query_flag("if-unused"), no_content(responder));
}

}  // namespace

void add_exchange_routes(Router& router, Context& context) {
  const Routes add{router, context, "Exchanges and bindings"};
  const char* one = "/api/exchanges/{vhost}/{name}";
  add.list("/api/exchanges", in_vhost(list_exchanges), "Lists exchanges")
      .query({kStats})
      .also("/api/exchanges/{vhost}");
  add(kGet, one, in_vhost(get_exchange),
      "Shows an exchange; use amq.default for the default exchange")
      .query({kStats, "columns"});
  add(kPut, one, put_exchange, "Declares an exchange", "201 204")
      .body({{"type", Field::text, kRequired},
             {"durable auto_delete internal delayed", Field::flag},
             {"arguments", Field::object}})
      .shown_by(one, "name")
      .says({"the exchange {name}", "declare", "Declared"});
  add(kDelete, one, delete_exchange, "Deletes an exchange")
      .query({{"if-unused", Field::flag}})
      .unaudited()
      .says({"the exchange {name}"})
      .dry_run(DryRun::checked);
}

}  // namespace tarry::http
