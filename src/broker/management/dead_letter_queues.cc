#include "broker/management/dead_letter_queues.h"

#include "broker/policy/dead_letter_way.h"

namespace tarry {

Result<void, PeerError> check_dead_letter_queue(const Vhost& vhost, const Login* login,
                                                const std::string& queue,
                                                const std::string& circle) {
  const auto on_queue = [&](Right right) {
    return check_right(vhost, login, right, "queue", queue);
  };
  // With all three rights, the user could also fill the queue through an exchange of the same name.
  const bool is_own = on_queue(Right::configure) && on_queue(Right::write) && on_queue(Right::read);
  if (auto right = check_right(vhost, login, Right::write, "exchange", ""); !right && !is_own)
    return right;
  const auto entry = vhost.find_queue(queue);
  if (auto right = on_queue(Right::configure); !right && !entry) return right;
  if (const std::string_view kind = entry ? short_lived_kind(*entry) : ""; !kind.empty()) {
    return bad_request("dead_letter_queue: queue '" + queue + "' is " + std::string(kind) +
                       ", so it would lose dead letters; name a durable queue or a new one");
  }
  if (circle.empty()) return {};
  return bad_request("dead_letter_queue: the dead letters of queue '" + queue +
                     "' go on to queue '" + circle +
                     "', so they would move in a circle; name another queue, or keep one of "
                     "the two out of the rules and overrides");
}

void provide_dead_letter_queue(Core& core, const Login& login, const std::string& vhost,
                               const std::string& queue, Answer<void> answer) {
  in_vhost(core, login, vhost, std::move(answer),
           [queue](VhostFace& face, const Actor& actor, const Answer<void>& done) {
             if (face.find_queue(queue)) return done({});
             const Answer<QueueDeclared> declared =
                 [done](const Result<QueueDeclared, PeerError>& made) {
                   done(made ? Result<void, PeerError>() : made.error());
                 };
             face.declare_queue(actor, {.name = queue, .durable = true, .arguments = {}}, declared);
           });
}

}  // namespace tarry
