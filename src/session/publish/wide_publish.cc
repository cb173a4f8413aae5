// Gives one message to more queues than a turn has time for.
#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/queue/owned_publish.h"

namespace tarry {

/// The job does not refer to the channel. It reaches all targets even if the channel closes.
void Channel::post_in_slices(const RouteTargets& targets, const PublishRequest& request) {
  constexpr size_t kBytesPerCommand = 2048;
  const size_t bytes = request.header.size() + request.body.bytes().size();
  const int64_t steps = static_cast<int64_t>(2 + bytes / kBytesPerCommand) * Slice::kStepsOfCommand;
  RouteTargets all =
      &targets == &asked_targets_ ? std::exchange(asked_targets_, {}) : RouteTargets(targets);
  connection_.start_job([&connection = connection_, copy = std::make_shared<OwnedPublish>(request),
                         left = std::move(all), steps](Slice& slice) mutable {
    for (; !left.empty() && slice.has_room(); left.pop_back(), slice.spend(steps)) {
      connection.before_publish(left.back());
      left.back()->publish(copy->request);
    }
    return left.empty();
  });
}

}  // namespace tarry
