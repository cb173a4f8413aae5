#include "broker/management/retry_face.h"

#include "broker/management/http_message.h"
#include "broker/management/publish_alarm.h"
#include "broker/moves/desk.h"
#include "broker/moves/redrives.h"
#include "broker/registry/in_force.h"
#include "broker/registry/meant_names.h"
#include "broker/stored/definition_codec.h"
#include "broker/success.h"
#include "broker/vhost/holding.h"
#include "broker/vhost/vhost_face.h"
#include "broker/wording.h"
#include "tarrymq/retry/retry_arguments.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

/// Reads the payloads that are in files, from message `next` on, and then answers.
void read_body_files(const std::shared_ptr<WaitingPage>& page, size_t next,
                     const Answer<WaitingPage>& answer) {
  while (next < page->messages.size() && !page->messages[next].body_file) ++next;
  if (next == page->messages.size()) return answer(std::move(*page));
  WaitingMessage& message = page->messages[next];
  const auto file = std::move(message.body_file);
  file->read(*Shard::current(), 0, message.body.size(), [page, next, answer](BodyFile::Read read) {
    if (!read.failure.empty()) return answer(PeerError::soft(506, read.failure));
    page->messages[next].body = std::move(read.bytes);
    read_body_files(page, next + 1, answer);
  });
}

/// Checks each message as if it were published with the exchange and routing key that its consumer
/// will see, and removes what the consumer must not see.
Result<void, PeerError> check_given(Core& core, const Login& login, const std::string& vhost_name,
                                    std::vector<GivenMessage>& messages) {
  std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(vhost_name);
  lock.unlock();
  if (!vhost) return no_vhost(vhost_name);
  VhostFace face(core, vhost);
  for (GivenMessage& message : messages) {
    auto checked =
        check_http_message(core.options, face, login,
                           {message.exchange, message.routing_key, message.header, message.body});
    if (!checked) return checked.error();
    message.header = std::move(checked->visible_header);
  }
  return {};
}

}  // namespace

Result<std::shared_ptr<QueueHandle>, PeerError> RetryFace::find(const Login& login,
                                                                const std::string& vhost_name,
                                                                const std::string& queue,
                                                                bool publishing) {
  std::shared_ptr<Vhost> vhost;
  {
    std::shared_lock lock(core_.registry.mutex);
    vhost = core_.registry.find_vhost(vhost_name);
    if (!vhost) return PeerError::not_found("no vhost '" + vhost_name + "'");
    if (publishing) {
      if (auto right = Core::check_right(*vhost, &login, Right::write, "exchange", ""); !right)
        return right.error();
    }
  }
  if (is_holding_name(queue) &&
      !publishing) {  // what waits for an x-delay: no client's, but an operator's to see
    std::shared_lock lock(core_.registry.mutex);
    if (auto right = Core::check_right(*vhost, &login, Right::read, "queue", queue); !right)
      return right.error();
    if (auto entry = vhost->find_queue(queue)) return entry->handle;
    return no_queue(queue, vhost_name);
  }
  return core_.face(vhost)->open_queue({&login, ConnectionId{}, core_.desks[0]->me()}, queue);
}

void RetryFace::with_queue(
    const Login& login, std::string vhost, std::string queue, bool publishing,
    std::function<void(Result<std::shared_ptr<QueueHandle>, PeerError>)> work) {
  queue = meant_queue(core_.registry, vhost, queue);
  after_what_was_sent(core_,
                      [this, login, vhost = std::move(vhost), queue = std::move(queue), publishing,
                       work = std::move(work)] { work(find(login, vhost, queue, publishing)); });
}

void RetryFace::list_waiting(const Login& login, std::string vhost, std::string queue,
                             WaitingQuery query, Answer<WaitingPage> answer) {
  with_queue(login, std::move(vhost), std::move(queue), false,
             [query, answer = std::move(answer)](auto found) {
               if (!found) return answer(found.error());
               (*found)->list_waiting(query, [answer, keep = *found](WaitingPage page) {
                 if (page.error)
                   answer(*page.error);
                 else
                   read_body_files(std::make_shared<WaitingPage>(std::move(page)), 0, answer);
               });
             });
}

void RetryFace::act_on_waiting(const Login& login, std::string vhost, std::string queue,
                               WaitingOrder order, Answer<WaitingOutcome> answer) {
  with_queue(login, std::move(vhost), std::move(queue), false,
             [order = std::move(order),
              answer = once_in_force(core_, std::move(answer))](auto found) {
               if (!found) return answer(found.error());
               (*found)->act_on_waiting(order, [answer, keep = *found](WaitingOutcome outcome) {
                 if (outcome.error)
                   answer(*outcome.error);
                 else
                   answer(std::move(outcome));
               });
             });
}

void RetryFace::park(const Login& login, std::string vhost, std::string queue,
                     std::vector<GivenMessage> messages, Answer<uint64_t> answer) {
  with_queue(
      login, std::move(vhost), std::move(queue), true,
      [core = &core_, login, messages = std::move(messages),
       answer = once_in_force(core_, std::move(answer))](auto found) mutable {
        if (!found) return answer(found.error());
        if (auto checked = check_given(*core, login, (*found)->identity.vhost, messages); !checked)
          return answer(checked.error());
        if (auto alarm = publish_alarm(*core)) return answer(std::move(*alarm));
        (*found)->park_given(messages, [core, answer, keep = *found](WaitingOutcome outcome) {
          if (outcome.error) return answer(*outcome.error);
          // A crash would lose the messages of a queue whose definition is not stored.
          when_stored(*core, definition::queue_key(keep->identity.vhost, keep->identity.name),
                      [answer, count = outcome.affected] { answer(success(count)); });
        });
      });
}

void RetryFace::start_redrive(const Login& login, std::string vhost, std::string queue,
                              RedriveRequest request, Answer<RedriveStarted> answer) {
  queue = meant_queue(core_.registry, vhost, queue);
  request.target = meant_queue(core_.registry, vhost, request.target);
  if (is_companion_name(queue) || is_holding_name(queue)) {
    return answer(
        bad_request(queue_named(queue, vhost) +
                    " holds delayed messages, not dead letters; to release them now, POST to "
                    "delayed/redeliver of " +
                    (is_companion_name(queue) ? "the queue that owns it" : "this queue")));
  }
  if (is_companion_name(request.target)) {
    return answer(bad_request("'target': " + internal_queue(request.target, vhost).text));
  }
  if (request.target == queue) {
    return answer(bad_request("'target': queue '" + queue +
                              "' is the source queue; name another queue or \"origin\""));
  }
  with_queue(login, std::move(vhost), std::move(queue), true,
             [this, request = std::move(request),
              answer = once_in_force(core_, std::move(answer))](auto found) {
               if (!found) return answer(found.error());
               core_.redrives->start(*found, request, answer);
             });
}

std::vector<RedriveInfo> RetryFace::redrives() { return core_.redrives->list(); }

std::optional<RedriveInfo> RetryFace::redrive(uint64_t id) { return core_.redrives->find(id); }

void RetryFace::cancel_redrive(const Login& login, uint64_t id, Answer<void> answer) {
  auto info = core_.redrives->find(id);
  if (!info) return answer(PeerError::not_found("no redrive " + std::to_string(id)));
  auto found = find(login, info->vhost, info->queue, true);
  if (!found && found.error().code != 404) return answer(found.error());
  core_.shards[0]->post([this, id, done = once_in_force(core_, std::move(answer))] {
    core_.redrives->cancel(id, [done] { done({}); });
  });
}

}  // namespace tarry
