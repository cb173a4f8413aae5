// The status of shovels and federation links, and what operators do with them. They are defined
// through their parameters.
#include "tarrymq/broker/management/links.h"

#include <array>

#include "http/api/common.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/link_view.h"
#include "tarrymq/monitor/log_readers.h"

namespace tarry::http {
namespace {

/// Puts the fields that both kinds of link have.
void put_link_fields(JsonWriter& out, const LinkStatus& link, const std::string& node) {
  const auto instant = [](uint64_t ms) { return ms == 0 ? Json() : Json(ms); };
  out.put("node", node);
  out.put("vhost", link.vhost);
  out.lazy("timestamp", [&] {
    return utc_text(static_cast<int64_t>(link.changed_ms)).substr(0, 19).replace(10, 1, " ");
  });
  out.put_name_or_null("owner", link.owner);
  out.put("health", health_of(link));
  out.put("paused", link.paused);
  out.put("paused_as_copy", link.held);
  out.put("ack_mode", link.ack_mode);
  out.put("warning", link.ack_mode == "on-confirm" ? Json() : Json("may lose messages"));
  out.put_name_or_null("waiting_for", link.waiting_for);
  out.put("blocked_status", link.blocked_status);
  out.put("pending", link.pending);
  out.put("backlog", or_null(link.backlog));
  out.put("forwarded", link.forwarded);
  out.put("returned", link.returned);
  out.put("refused", link.refused);
  out.put("rate", link.rate);
  out.put_name_or_null("last_error", link.last_error);
  out.put("last_error_at", instant(link.last_error_ms));
  out.put("last_message_at", instant(link.last_message_ms));
  out.put("next_attempt_at", instant(link.next_attempt_ms));
  out.put("connected_since", instant(link.connected_since_ms));
}

void put_shovel_end(JsonWriter& out, const std::string& prefix, const LinkStatus::End& end) {
  const auto put = [&](const char* name, const std::optional<std::string>& value) {
    if (value) out.put(prefix + name, *value);
  };
  put("uri", end.uri);
  // rabbitmqadmin refuses the whole list for one protocol that RabbitMQ does not have.
  if (end.protocol != "http") put("protocol", end.protocol);
  put("queue", end.place.queue);
  put("exchange", end.place.exchange);
  put("exchange_key", end.place.key);
}

void put_shovel_status(JsonWriter& out, const LinkStatus& link, const std::string& node) {
  static constexpr std::array kStates{"starting", "running", "terminated"};
  const auto limit = [](std::optional<uint64_t> left) {
    return left ? Json(*left) : Json("unlimited");
  };
  put_link_fields(out, link, node);
  out.put("name", link.name);
  out.put("type", "dynamic");
  out.put("state", kStates.at(static_cast<size_t>(link.state)));
  if (link.state == LinkStatus::State::terminated) out.put("reason", link.reason);
  put_shovel_end(out, "src_", link.source);
  put_shovel_end(out, "dest_", link.target);
  out.put("remaining", limit(link.remaining));
  out.put("remaining_unacked", limit(link.remaining_unacked));
  // LavinMQ's names
  out.put_name_or_null("error", is_down(link) ? link.reason : "");
  out.put("message_count", link.forwarded);
}

void put_federation_link(JsonWriter& out, const LinkStatus& link, const std::string& node) {
  static constexpr std::array kStates{"starting", "running", "error"};
  put_link_fields(out, link, node);
  out.put("id", link.id);
  out.put("type", "queue");
  out.put("upstream", link.name);
  out.put("drained", link.drained);
  out.put("uri", link.source.uri);
  out.put("queue", queue_of(link));
  out.put("upstream_queue", link.source.place.queue.value_or(""));
  out.put("consumer_tag", link.consumer_tag);
  out.put("local_connection", "federation of queue '" + queue_of(link) + "' from '" + link.name +
                                  "' in vhost '" + link.vhost + "'");
  out.put("status", kStates.at(static_cast<size_t>(link.state)));
  if (link.state == LinkStatus::State::terminated) out.put("error", link.reason);
}

/// Returns the links that the caller sees in the vhost of the request, or in all vhosts.
std::vector<LinkStatus> visible_links(Context& context, const Request& request,
                                      LinkStatus::Kind kind) {
  const Scope scope = VhostFilter::for_totals(context, request.caller).scope(request.scope_vhost);
  std::vector<LinkStatus> links = context.broker.links->list(scope);
  std::erase_if(links, [kind](const LinkStatus& link) { return link.kind != kind; });
  for (LinkStatus& link : links) {
    if (request.caller.administrator() || request.caller.is(link.owner))
      link.target.uri += link.target.path;
    link.last_error = last_error_for(context.monitor, request.caller, link);
  }
  return links;
}

Listing list_shovels(Context& context, const Request& request) {
  return listing_of(visible_links(context, request, LinkStatus::Kind::shovel), &LinkStatus::name,
                    [&context](JsonWriter& out, const LinkStatus& link) {
                      put_shovel_status(out, link, context.node);
                    });
}

Listing list_federation_links(Context& context, const Request& request, bool only_down) {
  auto links = visible_links(context, request, LinkStatus::Kind::federation);
  std::erase_if(links, [only_down](const LinkStatus& link) {
    return !link.target.place.queue ||
           (only_down && (link.paused || link.state != LinkStatus::State::terminated));
  });
  return listing_of(
      std::move(links),
      [](const LinkStatus& link) -> std::string_view { return *link.target.place.queue; },
      [&context](JsonWriter& out, const LinkStatus& link) {
        put_federation_link(out, link, context.node);
      });
}

Response no_such_link(const std::string& kind, const Request& request) {
  return Response::not_found("no " + kind + " '" + request.capture(1) + "' in vhost '" +
                             request.capture(0) + "'");
}

Response get_shovel_status(Context& context, const Request& request) {
  const auto links = visible_links(context, request, LinkStatus::Kind::shovel);
  const auto link = std::ranges::find(links, request.capture(1), &LinkStatus::name);
  if (link == links.end()) return no_such_link("shovel", request);
  return object_response(request,
                         [&](JsonWriter& out) { put_shovel_status(out, *link, context.node); });
}

Response get_shovel_definition(Context& context, const Request& request) {
  const auto shovel = context.broker.links->find_shovel(
      request.capture(0), request.capture(1),
      request.caller.administrator()
          ? std::nullopt
          : std::optional(request.caller.token ? "" : request.caller.user));
  if (!shovel) return no_such_link("shovel", request);
  return Response::json(Json{{"component", shovel->component},
                             {"vhost", shovel->vhost},
                             {"name", shovel->name},
                             {"value", Json::parse(shovel->value_json)}});
}

/// As in RabbitMQ, this route also succeeds if the shovel is gone.
void delete_shovel(Context& context, std::shared_ptr<Request> request, Responder responder) {
  context.broker.parameters->remove(
      "shovel", request->capture(0), request->capture(1), [responder](const auto& result) {
        const bool is_gone = result || result.error().code == 404;
        responder.send(is_gone ? Response::no_content() : error_response(result.error()));
      });
}

/// LavinMQ answers 422 if the shovel is in that state already.
void set_shovel_paused(Context& context, std::shared_ptr<Request> request, Responder responder,
                       bool paused) {
  context.broker.links->set_paused(
      request->capture(0), request->capture(1), paused, [responder](const auto& result) {
        if (result) return responder.send(Response::no_content());
        if (result.error().code != 409) return responder.send(error_response(result.error()));
        responder.send(Response::error(422, "wrong_state", result.error().text));
      });
}

void resume_links(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string vhost = request->captures.empty() ? "" : request->capture(0);
  if (vhost.empty() && !request->captures.empty()) return responder.send(Response::not_found());
  if (request->audit.is_dry_run) {
    request->report.warnings.emplace_back(
        "If the original broker still runs, they take its messages or send them again.");
    return responder.send(Response::no_content());
  }
  context.broker.links->resume_held(
      vhost, answer_by(responder, [request](uint64_t count) {
        request->report.summary =
            "Resumed " + counted(count, "link or schedule", "links and schedules") + ".";
        return Response::json(Json{{"resumed", count}});
      }));
}

Response restart_shovel(Context& context, const Request& request) {
  const bool found = context.broker.links->restart(LinkStatus::Kind::shovel, request.capture(0),
                                                   request.capture(1));
  return found ? Response::no_content() : no_such_link("shovel", request);
}

/// The node in the path is ignored, because links move with the lead of a cluster.
void restart_federation_link(Context& context, std::shared_ptr<Request> request,
                             Responder responder) {
  const auto links = visible_links(context, *request, LinkStatus::Kind::federation);
  const auto link = std::ranges::find(links, request->capture(1), &LinkStatus::id);
  if (link == links.end() || !context.broker.links->restart(link->kind, link->vhost, link->id))
    return responder.send(no_such_link("federation link", *request));
  request->audit.value = {{"upstream", link->name}, {"queue", queue_of(*link)}};
  request->report.summary = "Restarted the link of the queue '" + queue_of(*link) +
                            "' to the upstream '" + link->name + "' in vhost '" + link->vhost +
                            "'.";
  responder.send(Response::no_content());
}

void name_upstream(AuditEvent& event, const Request& request, const Json&, bool) {
  event.name = audit_text(request.audit.value, "upstream");
}

}  // namespace

void add_link_routes(Router& router, Context& context) {
  const Routes sees{router, context, "Links", Access::monitoring_or_policymaker};
  const Routes changes{router, context, "Links", Access::policymaker};
  const auto seen = [](const Serve& serve) { return in_vhost(serve, SeesAll::monitoring); };
  const std::string status = "/api/shovels/{vhost}/{name}", links = "/api/federation-links";
  const char* shovel = "/api/shovels/vhost/{vhost}/{name}";
  sees.list("/api/shovels", seen(list_shovels), "Lists the status of shovels and webhooks")
      .also("/api/shovels/{vhost}");
  sees(kGet, status, seen(get_shovel_status), "Shows a shovel's status")
      .on(Work::survey)
      .query({"columns"});
  changes(kPut, status + "/pause", bound(set_shovel_paused, true), "Pauses a shovel", "204 422")
      .audit({"link", "pause", "paused the shovel"})
      .says({"the shovel {name}", "pause", "Paused"});
  changes(kPut, status + "/resume", bound(set_shovel_paused, false), "Starts a paused shovel",
          "204 422")
      .audit({"link", "resume", "resumed the shovel"})
      .says({"the shovel {name}", "resume", "Resumed"});
  changes(kPut, "/api/links/{vhost}/resume", resume_links,
          "Starts the links and schedules that are paused because the data is a copy", "200")
      .on(Work::survey)
      .audit({"link", "resume", "resumed the links of a copy"})
      .says({"all links and schedules that a copy of the data has paused", "resume", "Resumed"})
      .dry_run(DryRun::checked)
      .also("/api/links/resume")
      .needs(Access::administrator);
  sees(kGet, shovel, seen(get_shovel_definition), "Shows a shovel's parameter without its secrets");
  changes(kDelete, shovel, in_vhost(delete_shovel),
          "Deletes a shovel, and also succeeds if there is none")
      .audit({"link", nullptr, "the shovel", shovel, "/value"});
  changes(kDelete, shovel + std::string("/restart"), restart_shovel,
          "Makes it connect again at once")
      .on(Work::survey)
      .audit({"link", "restart", "restarted the shovel"})
      .says({"the shovel {name}", "restart", "Restarted"});
  sees.list(links, seen(bound(list_federation_links, false)), "Lists the links of federated queues")
      .also(links + "/{vhost}");
  sees.list(links + "/state/down", seen(bound(list_federation_links, true)),
            "Lists the failed links")
      .also(links + "/{vhost}/state/down");
  changes(kDelete, links + "/vhost/{vhost}/{id}/{node}/restart", seen(restart_federation_link),
          "Makes a federation link connect again at once")
      .on(Work::survey)
      .audit({.kind = "link",
              .action = "restart",
              .text = "restarted a link of the upstream",
              .amend = name_upstream})
      .says({"the federation link {id}", "restart", "Restarted"});
}

}  // namespace tarry::http
