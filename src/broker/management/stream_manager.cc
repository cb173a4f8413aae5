#include "broker/auth/access.h"
#include "broker/management/managers.h"
#include "tarrymq/broker/management/streams.h"

namespace tarry {
namespace {

class StreamManager final : public StreamOperations {
 public:
  explicit StreamManager(Core& core) : core_(core) {}

  void read(const Login& login, std::string vhost, std::string stream, StreamQuery query,
            Answer<StreamPage> answer) override {
    after_what_was_sent(core_, [=, this] {
      const auto found = open(login, vhost, stream, nullptr);
      if (!found) return answer(found.error());
      (*found)->read_stream(query, [answer, keep = *found](StreamPage page) {
        if (page.error) return answer(*page.error);
        read_body_files(std::make_shared<StreamPage>(std::move(page)), 0, answer);
      });
    });
  }

  void change(const Login& login, std::string vhost, std::string stream, StreamChange change,
              Answer<StreamOutcome> answer) override {
    const bool moves_feed = change.kind == StreamChange::Kind::move_feed;
    if (moves_feed) change.name = meant_queue(core_.registry, vhost, change.name);
    if (change.kind == StreamChange::Kind::move_reader &&
        (change.name.empty() || change.name.size() > kNameBytesMax)) {
      return answer(bad_request("a reader's name is a consumer tag of 1 to 255 bytes, got " +
                                std::to_string(change.name.size())));
    }
    after_what_was_sent(core_, [=, this, done = once_in_force(core_, std::move(answer))] {
      // A feed belongs to its queue. Every other change affects the stream's other readers.
      const std::string configured =
          moves_feed ? change.name : meant_queue(core_.registry, vhost, stream);
      const auto found = open(login, vhost, stream, &configured);
      if (!found) return done(found.error());
      (*found)->change_stream(change, [done, keep = *found](StreamOutcome outcome) {
        if (outcome.error) return done(*outcome.error);
        done(std::move(outcome));
      });
    });
  }

 private:
  /// The user must also have the right to configure `configured`, unless it is null.
  Result<std::shared_ptr<QueueHandle>, PeerError> open(const Login& login,
                                                       const std::string& vhost_name,
                                                       const std::string& stream,
                                                       const std::string* configured) const {
    std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    if (!vhost) return no_vhost(vhost_name);
    const std::string name = meant_queue(*vhost, stream);
    auto right = check_right(*vhost, &login, Right::read, "queue", name);
    if (right && configured)
      right = check_right(*vhost, &login, Right::configure, "queue", *configured);
    if (!right) return right.error();
    if (auto found = vhost->find_stream(name)) return found;
    if (!vhost->find_queue(name)) return no_queue(name, vhost_name);
    return bad_request(queue_named(name, vhost_name) + " is not a stream");
  }

  Core& core_;
};

}  // namespace

std::shared_ptr<StreamOperations> make_stream_manager(Core& core) {
  return std::make_shared<StreamManager>(core);
}

}  // namespace tarry
