// Bindings.
#include <algorithm>
#include <set>

#include "http/api/common.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {
namespace {

void put_binding_fields(JsonWriter& out, const BindingInfo& binding) {
  put_fields(out, binding);
  out.put("vhost", binding.vhost);
  out.put("properties_key", binding.properties_key);
}

Listing list_bindings(Context& context, const Request& request, BindingEnds ends) {
  VhostFilter visible(context, request.caller);
  std::vector<BindingInfo> bindings =
      context.broker.exchanges->bindings(visible.scope(request.scope_vhost), ends);
  std::erase_if(bindings, [&](const BindingInfo& b) { return !visible(b.vhost); });
  return listing_of(std::move(bindings), &BindingInfo::source, put_binding_fields);
}

/// Vhost, source and destination of .../bindings/{vhost}/e/{source}/{q|e}/{destination}.
struct Pair {
  std::string vhost, source, destination;
  bool destination_is_queue;

  Pair(const Request& request, bool to_queue)
      : vhost(request.capture(0)),
        source(exchange_of_path(request.capture(1))),
        destination(to_queue ? request.capture(2) : exchange_of_path(request.capture(2))),
        destination_is_queue(to_queue) {}
  BindingEnds ends() const { return {source, destination, destination_is_queue}; }
  std::string destination_in_words() const {
    return (destination_is_queue ? "queue '" : "exchange '") + destination + "'";
  }
};

bool end_exists(Context& context, const std::string& vhost, const std::string& name, bool queue) {
  return queue ? context.broker.queues->find(vhost, name).has_value()
               : context.broker.exchanges->find(vhost, name).has_value();
}

/// Checks the vhost, both ends, and who may look.
std::optional<Response> pair_refusal(Context& context, const Request& request, const Pair& pair) {
  if (auto refusal = vhost_refusal(context, request, pair.vhost)) return refusal;
  const auto missing = [&pair](const std::string& end) {
    return Response::not_found("no " + end + " in vhost '" + pair.vhost + "'");
  };
  if (!end_exists(context, pair.vhost, pair.source, false))
    return missing("exchange '" + pair.source + "'");
  if (!end_exists(context, pair.vhost, pair.destination, pair.destination_is_queue))
    return missing(pair.destination_in_words());
  return std::nullopt;
}

std::string binding_in_words(const Pair& pair, const BindingSpec& spec) {
  return "the binding from the exchange '" + pair.source + "' to the " +
         pair.destination_in_words() + " with the key '" + spec.routing_key + "'" +
         (spec.arguments.empty() ? ""
                                 : " and the arguments " + json_text(to_json(spec.arguments))) +
         " in vhost '" + pair.vhost + "'";
}

/// Answers the request if it is a dry run, and returns true then.
bool answers_dry_run(Context& context, Request& request, const Responder& responder,
                     const BindingSpec& spec, const char* verb, const std::string& what) {
  if (!request.audit.is_dry_run) return false;
  request.report.summary = std::string("This will ") + verb + " " + what + ".";
  no_content(responder)(
      context.broker.exchanges->may_bind(login_of(request), request.capture(0), spec));
  return true;
}

bool is_bound(Context& context, const Pair& pair, const BindingSpec& spec) {
  BindingEnds ends = pair.ends();
  ends.routing_key = spec.routing_key;
  return std::ranges::any_of(
      context.broker.exchanges->bindings({pair.vhost}, ends),
      [&](const BindingInfo& one) { return one.arguments.equivalent(spec.arguments); });
}

/// Returns the request that adds a binding again, or null if JSON cannot carry its arguments.
Json binding_undo(const Pair& pair, const BindingSpec& spec) {
  const Json arguments = to_json(spec.arguments);
  const auto again = table_from_json(arguments);
  if (!again || !again->equivalent(spec.arguments)) return {};
  return {
      {"method", "POST"},
      {"path", "bindings/" + percent_encode(pair.vhost) + "/e/" + percent_encode(pair.source) +
                   (pair.destination_is_queue ? "/q/" : "/e/") + percent_encode(pair.destination)},
      {"body", json_text({{"routing_key", spec.routing_key}, {"arguments", arguments}})}};
}

/// How well the last segment of a path names a binding; the best comes first. A properties_key is
/// percent-encoded already, and some clients encode it once more while others do not.
enum class KeyFit : uint8_t {
  tilde_as_listed,  // "%7E" is the routing key "~", although it decodes to the empty key's name
  encoded_again,
  as_listed,
  encoded_twice_otherwise,
  none,
};

KeyFit key_fit(const std::string& key, const Request& request) {
  const std::string& name = request.capture(3);
  if (key == "%7E" && request.last_segment_as_sent == key) return KeyFit::tilde_as_listed;
  if (key == name) return KeyFit::encoded_again;
  if (key == "~" || name == "~") return KeyFit::none;
  if (percent_decode(key, false) == name) return KeyFit::as_listed;
  return percent_decode(key, true) == percent_decode(name, true) ? KeyFit::encoded_twice_otherwise
                                                                 : KeyFit::none;
}

/// Returns the routing keys and hashes that the last segment of a path may stand for.
std::set<std::pair<std::string, std::string>> meanings_of_key(const Request& request) {
  constexpr size_t kHashBytes = 20;
  const std::string& name = request.capture(3);
  std::string with_spaces = name;
  std::ranges::replace(with_spaces, '+', ' ');
  std::set<std::pair<std::string, std::string>> meanings;
  if (name == "~") meanings.emplace("", "");
  for (const std::string& text :
       {name, with_spaces, percent_decode(name, true).value_or(name),
        percent_decode(request.last_segment_as_sent, true).value_or(name)}) {
    meanings.emplace(text, "");
    if (text.size() <= kHashBytes) continue;
    const size_t tilde = text.size() - kHashBytes - 1;
    if (text[tilde] == '~') meanings.emplace(text.substr(0, tilde), text.substr(tilde + 1));
  }
  return meanings;
}

std::optional<BindingInfo> find_binding(Context& context, const Request& request,
                                        const Pair& pair) {
  std::optional<BindingInfo> found;
  KeyFit best = KeyFit::none;
  const auto consider = [&](const BindingEnds& ends) {
    for (BindingInfo& binding : context.broker.exchanges->bindings({pair.vhost}, ends)) {
      const KeyFit fit = key_fit(binding.properties_key, request);
      if (fit >= best) continue;
      best = fit;
      found = std::move(binding);
    }
  };
  BindingEnds ends = pair.ends();
  for (const auto& [routing_key, hash] : meanings_of_key(request)) {
    ends.routing_key = routing_key;
    ends.arguments_hash = hash;
    consider(ends);
  }
  // If a client has spelt both a space and a plus as "+", only a search can find the key.
  if (!found && std::ranges::count(request.capture(3), '+') > 1) consider(pair.ends());
  return found;
}

void post_binding(Context& context, std::shared_ptr<Request> request, Responder responder,
                  bool to_queue) {
  const Pair pair(*request, to_queue);
  if (to_queue && is_companion_name(pair.destination)) {
    return responder.send(Response::bad_request(
        "queue '" + pair.destination +
        "' is internal: it holds messages waiting for retry and cannot be bound"));
  }
  BodyReader reader(*request);
  BindingSpec spec{pair.source, pair.destination, "", to_queue, {}};
  read_binding(reader, spec);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (auto refusal = pair_refusal(context, *request, pair))
    return responder.send(std::move(*refusal));
  if (request->audit.is_dry_run || request->confirmed) {
    const std::string what = binding_in_words(pair, spec);
    if (answers_dry_run(context, *request, responder, spec, "add", what)) return;
    request->report.summary = is_bound(context, pair, spec)
                                  ? "Nothing was changed, because " + what + " exists already."
                                  : "Added " + what + ".";
  }
  // As on RabbitMQ, the location is relative to the request's path, which ends with the
  // destination.
  const std::string at = percent_encode(request->capture(2)) + '/';
  context.broker.exchanges->bind(login_of(*request), pair.vhost, std::move(spec),
                                 answer_by(responder, [at](const std::string& key) {
                                   Response response = Response::created();
                                   response.headers.emplace_back("Location",
                                                                 at + percent_encode(key));
                                   return response;
                                 }));
}

void delete_binding(Context& context, std::shared_ptr<Request> request, Responder responder,
                    bool to_queue) {
  const Pair pair(*request, to_queue);
  if (auto refusal = pair_refusal(context, *request, pair))
    return responder.send(std::move(*refusal));
  auto binding = find_binding(context, *request, pair);
  if (!binding) return responder.send(Response::not_found("no such binding"));
  BindingSpec spec{pair.source, pair.destination, binding->routing_key, to_queue,
                   std::move(binding->arguments)};
  Report& report = request->report;
  const auto source = context.broker.exchanges->find(pair.vhost, pair.source);
  const bool takes_source = source && source->auto_delete && source->bindings == 1;
  report.facts = takes_source;
  if (takes_source)
    report.warnings.push_back("The auto-delete exchange '" + pair.source +
                              "' goes with its last binding.");
  const std::string what = binding_in_words(pair, spec);
  if (answers_dry_run(context, *request, responder, spec, "remove", what)) return;
  report.summary = "Removed " + what + ".";
  if (!takes_source) report.undo = binding_undo(pair, spec);
  context.broker.exchanges->unbind(login_of(*request), pair.vhost, std::move(spec),
                                   no_content(responder));
}

Result<Listing, Response> list_pair(Context& context, const Request& request, bool to_queue) {
  const Pair pair(request, to_queue);
  if (auto refusal = pair_refusal(context, request, pair)) return std::move(*refusal);
  BindingEnds ends = pair.ends();
  if (const std::string* key = request.query_value("routing_key")) ends.routing_key = *key;
  return list_bindings(context, request, std::move(ends));
}

Response get_binding(Context& context, const Request& request, bool to_queue) {
  const Pair pair(request, to_queue);
  if (auto refusal = pair_refusal(context, request, pair)) return std::move(*refusal);
  const auto binding = find_binding(context, request, pair);
  if (!binding) return Response::not_found();
  return object_response(request, [&](JsonWriter& out) { put_binding_fields(out, *binding); });
}

/// Lists the bindings to a queue, to an exchange or from an exchange, as the path says.
Result<Listing, Response> list_end(Context& context, const Request& request) {
  const bool queue = request.segments.at(1) == "queues", from = request.segments.back() == "source";
  const std::string& vhost = request.capture(0);
  const std::string name = queue ? request.capture(1) : exchange_of_path(request.capture(1));
  if (!end_exists(context, vhost, name, queue)) return Response::not_found();
  return list_bindings(context, request,
                       from ? BindingEnds{name} : BindingEnds{std::nullopt, name, queue});
}

}  // namespace

void add_binding_routes(Router& router, Context& context) {
  const Routes add{router, context, "Exchanges and bindings"}, queues{router, context, "Queues"};
  add.list("/api/bindings", in_vhost(bound(list_bindings, BindingEnds{})), "Lists bindings")
      .also("/api/bindings/{vhost}");
  for (const bool to_queue : {true, false}) {
    const std::string pair = std::string("/api/bindings/{vhost}/e/{source}/") +
                             (to_queue ? "q" : "e") + "/{destination}";
    add.list(pair, in_vhost(bound(list_pair, to_queue)), "Lists the bindings between the two")
        .query({"routing_key"});
    add(kPost, pair, bound(post_binding, to_queue),
        "Binds a queue (q) or an exchange (e); the header Location has the relative path", "201")
        .body({"routing_key", {"arguments", Field::object}})
        .unaudited()
        .says({"a binding of {destination}"})
        .dry_run(DryRun::checked);
    add(kGet, pair + "/{props}", bound(get_binding, to_queue), "Shows a binding").on(Work::listing);
    add(kDelete, pair + "/{props}", bound(delete_binding, to_queue), "Deletes a binding")
        .on(Work::survey)
        .unaudited()
        .says({"a binding of {destination}"})
        .dry_run(DryRun::checked);
  }
  const std::string of_exchange = "/api/exchanges/{vhost}/{name}/bindings/";
  queues.list("/api/queues/{vhost}/{name}/bindings", in_vhost(list_end),
              "Lists the bindings of a queue");
  add.list(of_exchange + "source", in_vhost(list_end), "Lists the bindings from an exchange");
  add.list(of_exchange + "destination", in_vhost(list_end), "Lists the bindings to an exchange");
}

}  // namespace tarry::http
