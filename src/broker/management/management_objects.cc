#include <algorithm>

#include "broker/management/getting.h"
#include "broker/management/http_message.h"
#include "broker/management/management_face.h"
#include "broker/management/publish_alarm.h"
#include "broker/moves/desk.h"
#include "broker/registry/in_force.h"
#include "broker/registry/meant_names.h"
#include "broker/stored/definition_codec.h"
#include "broker/success.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

/// To each its header: a queue in which messages wait for their x-delay gets the whole of it, since
/// they are routed only when they are due, others get what consumers may see. True: some queue has
/// stored it.
void publish_to(ShardDesk& desk, PublishRequest request, ByteSpan whole_header,
                std::vector<std::shared_ptr<QueueHandle>> targets, Answer<bool> done) {
  std::vector<std::shared_ptr<QueueHandle>> holding;
  std::copy_if(targets.begin(), targets.end(), std::back_inserter(holding),
               [](const auto& queue) { return queue->identity.type == QueueType::holding; });
  std::erase_if(targets,
                [](const auto& queue) { return queue->identity.type == QueueType::holding; });
  auto left = std::make_shared<int>(2);
  auto any = std::make_shared<bool>(false);
  const auto joined = [left, any, done = std::move(done)](bool stored) {
    *any |= stored;
    if (--*left == 0) done(success(*any));
  };
  desk.publish(request, targets, joined);
  request.header = whole_header;
  desk.publish(request, holding, joined);
}

/// Calls `then`, and clears it, as soon as the disk refuses writes. Stops once it is cleared.
void call_if_disk_refuses(Core& core, const std::shared_ptr<Task>& then) {
  constexpr uint32_t kCheckMs = 500;
  if (!*then) return;
  if (core.store.refuses_appends()) return std::exchange(*then, {})();
  core.desks[0]->run_later(kCheckMs, [&core, then] { call_if_disk_refuses(core, then); });
}

/// Runs `then` once the settlements that the first shard has sent to `queue` are durable. It does
/// not wait for a failing disk, because the caller may hold the only copy of the messages.
void when_settled(Core& core, QueueHandle& queue, Task then) {
  const auto once = std::make_shared<Task>(std::move(then));
  ShardDesk& desk = *core.desks[0];
  queue.sync(desk.me(), desk.expect([once](const QueueReply&) {
    if (*once) std::exchange(*once, {})();
  }));
  call_if_disk_refuses(core, once);
}

/// The arguments that `spec` has once it is bound. If an equivalent binding exists, it keeps its
/// arguments, which may have another order or other integer types.
FieldTable arguments_when_bound(const Registry& registry, const std::string& vhost_name,
                                const BindingSpec& spec) {
  if (spec.arguments.empty()) return {};
  const std::shared_lock lock(registry.mutex);
  const auto vhost = registry.find_vhost(vhost_name);
  const Exchange* source = vhost ? vhost->find_exchange(spec.source) : nullptr;
  const auto to = source != nullptr
                      ? destination_in(*vhost, spec.destination, spec.destination_is_queue)
                      : std::nullopt;
  if (!to) return spec.arguments;
  return source->bound_arguments(*to, spec.routing_key, spec.arguments).value_or(spec.arguments);
}

/// Returns true if the ends of `spec` have a binding with its routing key and any arguments.
bool has_binding_with_key(const Registry& registry, const std::string& vhost_name,
                          const BindingSpec& spec) {
  const std::shared_lock lock(registry.mutex);
  const auto vhost = registry.find_vhost(vhost_name);
  const auto to =
      vhost ? destination_in(*vhost, spec.destination, spec.destination_is_queue) : std::nullopt;
  if (!to) return false;
  if (spec.source.empty())
    return to->is_queue() && spec.routing_key == to->name && !is_holding_name(to->name);
  const Exchange* source = vhost->find_exchange(spec.source);
  return source != nullptr && source->has_bindings_to(*to, spec.routing_key);
}

/// An answer that only says whether it went well, as one that says that the thing is (not) new.
Answer<void> told_whether_new(Answer<bool> answer, bool is_new) {
  return [answer, is_new](Result<void, PeerError> result) {
    if (result)
      answer(success(is_new));
    else
      answer(result.error());
  };
}

}  // namespace

template <class T>
void ManagementFace::in_vhost(const Login& login, const std::string& vhost, Answer<T> answer,
                              std::function<void(VhostFace&, const Actor&, Answer<T>)> work) {
  after_what_was_sent(core_, [this, login, vhost, answer = once_in_force(core_, std::move(answer)),
                              work = std::move(work)] {
    std::shared_ptr<Vhost> found;
    {
      std::shared_lock lock(core_.registry.mutex);
      found = core_.registry.find_vhost(vhost);
    }
    if (!found) return answer(PeerError::not_found("no vhost '" + vhost + "'"));
    auto face = core_.face(found);
    Actor actor{&login, ConnectionId{}, core_.desks[0]->me()};
    // The face lives until the answer.
    work(*face, actor, [face, answer](Result<T, PeerError> result) { answer(std::move(result)); });
  });
}

void ManagementFace::declare_exchange(const Login& login, std::string vhost,
                                      ExchangeDeclare declare, Answer<bool> answer) {
  bool is_new = !exchange(vhost, declare.name);
  in_vhost<void>(login, vhost, told_whether_new(std::move(answer), is_new),
                 [declare](VhostFace& face, const Actor& actor, Answer<void> done) {
                   face.declare_exchange(actor, declare, std::move(done));
                 });
}

void ManagementFace::delete_exchange(const Login& login, std::string vhost, std::string name,
                                     bool if_unused, Answer<void> answer) {
  name = without_line_ends(name);
  if (!exchange(vhost, name))
    return answer_already_deleted(core_, definition::exchange_key(vhost, name), answer,
                                  no_exchange(name, vhost));
  in_vhost<void>(login, vhost, std::move(answer),
                 [=](VhostFace& face, const Actor& actor, Answer<void> done) {
                   face.delete_exchange(actor, name, if_unused, std::move(done));
                 });
}

void ManagementFace::declare_queue(const Login& login, std::string vhost, QueueDeclare declare,
                                   Answer<bool> answer) {
  declare.name = meant_queue(core_.registry, vhost, declare.name);
  if (declare.name.empty()) return answer(bad_request("a queue needs a name"));
  if (is_internal_queue_name(declare.name))
    return answer(bad_request(internal_queue(declare.name, vhost).text));
  bool is_new = !queue(vhost, declare.name);
  Answer<QueueDeclared> declared = [answer, is_new](Result<QueueDeclared, PeerError> result) {
    if (result)
      answer(success(is_new));
    else
      answer(result.error());
  };
  in_vhost<QueueDeclared>(
      login, vhost, std::move(declared),
      [declare](VhostFace& face, const Actor& actor, Answer<QueueDeclared> done) {
        face.declare_queue(actor, declare, std::move(done));
      });
}

/// retry-rules 21: an operator may empty or delete a companion; those that wait are gone, and it
/// comes back by itself.
void ManagementFace::drop_companion(const Login& login, std::string vhost, std::string name,
                                    bool if_empty, Answer<uint64_t> answer) {
  after_what_was_sent(core_, [=, this] {
    const auto info = queue(vhost, name);
    if (!info) return answer(no_queue(name, vhost));
    WaitingOrder order{.act = WaitingAct::drop};
    // This filter matches nothing, so a message that is rejected meanwhile is kept.
    if (if_empty) order.filter.emplace().due_before_ms = 0;
    const bool refused = if_empty && info->numbers[Figure::ready] > 0;
    retry_operations()->act_on_waiting(
        login, vhost, is_holding_name(name) ? name : info->owner, std::move(order),
        [=](Result<WaitingOutcome, PeerError> outcome) {
          if (!outcome) return answer(outcome.error());
          if (refused)
            return answer(PeerError::precondition_failed(queue_named(name, vhost) + " not empty"));
          // A drop gives a reason only if it had to leave messages behind.
          if (!outcome->reason.empty()) return answer(PeerError::soft(506, outcome->reason));
          answer(success(outcome->affected));
        });
  });
}

/// The one to come shows itself with the next rejection.
void ManagementFace::hide_companion(const std::string& vhost, const std::string& name) {
  std::unique_lock lock(core_.registry.mutex);
  auto found = core_.registry.find_vhost(vhost);
  auto owner = found ? found->find_queue(companion_owner(name)) : nullptr;
  if (!owner) return;
  const QueueFigures& figures = owner->handle->figures();
  const uint64_t scheduled = figures[Figure::retries_scheduled];
  // A rejection during the deletion has already recreated the companion.
  if (figures[Figure::delayed] == 0) owner->companion_gone_at = scheduled;
}

void ManagementFace::delete_queue(const Login& login, std::string vhost, std::string name,
                                  bool if_unused, bool if_empty, Answer<uint64_t> answer) {
  name = meant_queue(core_.registry, vhost, name);
  if (is_companion_name(name)) {
    return drop_companion(login, vhost, name, if_empty,
                          [this, vhost, name, answer](Result<uint64_t, PeerError> dropped) {
                            if (dropped) hide_companion(vhost, name);
                            answer(std::move(dropped));
                          });
  }
  if (is_holding_name(name))
    return answer(bad_request(internal_queue(name, vhost).text +
                              "; it is deleted together with its exchange"));
  if (!queue(vhost, name))
    return answer_already_deleted(core_, definition::queue_key(vhost, name), answer,
                                  no_queue(name, vhost));
  in_vhost<uint64_t>(login, vhost, std::move(answer),
                     [=](VhostFace& face, const Actor& actor, Answer<uint64_t> done) {
                       face.delete_queue(actor, name, if_unused, if_empty, std::move(done));
                     });
}

void ManagementFace::purge_queue(const Login& login, std::string vhost, std::string name,
                                 Answer<uint64_t> answer) {
  name = meant_queue(core_.registry, vhost, name);
  if (is_internal_queue_name(name))
    return drop_companion(login, vhost, name, false, std::move(answer));
  in_vhost<uint64_t>(login, vhost, std::move(answer),
                     [=](VhostFace& face, const Actor& actor, Answer<uint64_t> done) {
                       face.purge_queue(actor, name, std::move(done));
                     });
}

void ManagementFace::bind(const Login& login, std::string vhost, BindingSpec binding,
                          Answer<std::string> answer) {
  resolve_ends(core_.registry, vhost, binding);
  if (binding.destination_is_queue && is_internal_queue_name(binding.destination)) {
    return answer(bad_request(internal_queue(binding.destination, vhost).text));
  }
  std::string key =
      properties_key_of(binding.routing_key, arguments_when_bound(core_.registry, vhost, binding));
  Answer<void> bound = [answer, key](Result<void, PeerError> result) {
    if (result)
      answer(key);
    else
      answer(result.error());
  };
  in_vhost<void>(login, vhost, std::move(bound),
                 [binding](VhostFace& face, const Actor& actor, Answer<void> done) {
                   face.bind(actor, binding, std::move(done));
                 });
}

void ManagementFace::unbind(const Login& login, std::string vhost, BindingSpec binding,
                            Answer<void> answer) {
  resolve_ends(core_.registry, vhost, binding);
  if (!has_binding_with_key(core_.registry, vhost, binding)) {
    return answer(PeerError::not_found("no binding from '" + binding.source + "' to '" +
                                       binding.destination + "' with routing key '" +
                                       binding.routing_key + "' in vhost '" + vhost + "'"));
  }
  in_vhost<void>(login, vhost, std::move(answer),
                 [binding](VhostFace& face, const Actor& actor, Answer<void> done) {
                   face.unbind(actor, binding, std::move(done));
                 });
}

void ManagementFace::publish(const Login& login, PublishMessage message, Answer<bool> answer) {
  message.exchange = without_line_ends(message.exchange);
  if (message.exchange.empty() && is_internal_queue_name(message.routing_key))
    return answer(success(false));
  if (message.exchange == kRetryExchange) {
    return answer(
        bad_request("cannot publish to exchange 'amq.retry' over HTTP: it settles a delivery on "
                    "the publishing AMQP channel"));
  }
  auto sent = std::make_shared<PublishMessage>(std::move(message));
  in_vhost<bool>(
      login, sent->vhost, std::move(answer),
      [this, sent](VhostFace& face, const Actor& actor, Answer<bool> done) {
        const auto checked =
            check_http_message(core_.options, face, *actor.login,
                               {sent->exchange, sent->routing_key, sent->header, sent->body});
        if (!checked) return done(checked.error());
        const PropertiesView* view = &checked->view;
        std::vector<std::shared_ptr<QueueHandle>> targets;
        auto routed = face.route(*actor.login, sent->exchange, sent->routing_key, view, targets);
        if (!routed) return done(routed.error());
        if (auto alarm = publish_alarm(core_)) return done(std::move(*alarm));
        std::string noted;
        if (routed->deduplicates && !targets.empty() &&
            face.seen_before(sent->exchange, *view, noted)) {
          return done(success(false));
        }
        if (routed->figures) routed->figures->add(1, targets.size());
        const std::string route = make_route(sent->exchange, sent->routing_key);
        PublishRequest request;
        request.ttl_ms = checked->ttl_ms;
        request.route = as_bytes(route);
        request.header = as_bytes(checked->visible_header);
        request.body = as_bytes(sent->body);
        request.persistent = view->delivery_mode == 2 || routed->held_for_quorum;
        request.priority = view->priority;
        request.has_delivery_count = view->has_delivery_count;
        publish_to(*core_.desks[0], request, as_bytes(sent->header), std::move(targets),
                   std::move(done));
      });
}

void ManagementFace::get_messages(const Login& login, std::string vhost, std::string queue_name,
                                  uint32_t count, GetMode mode, uint64_t truncate,
                                  Answer<std::vector<GotMessage>> answer) {
  using Messages = std::vector<GotMessage>;
  const GetOrder order{count, mode, truncate, core_.options.got_bytes_max};
  in_vhost<Messages>(
      login, vhost, std::move(answer),
      [this, queue_name, order](VhostFace& face, const Actor& actor, Answer<Messages> done) {
        auto handle = face.open_queue(actor, queue_name);
        if (!handle) return done(handle.error());
        const bool looks = order.mode == GetMode::ack_requeue_true;
        auto settled = [this, source = *handle, looks, done](Result<Messages, PeerError> got) {
          if (looks || !got || got->empty()) return done(std::move(got));
          when_settled(core_, *source,
                       [done, got = std::move(got)]() mutable { done(std::move(got)); });
        };
        get_for_operator(*core_.desks[0], *handle, order, std::move(settled));
      });
}

}  // namespace tarry
