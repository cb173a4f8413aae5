// Gives one message to more queues than a turn has time for.
#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {
namespace {

/// A copy of a publish, because the frames that it came in do not outlive the turn.
struct WidePublish {
  PublishRequest request;
  std::string route, header, whole_header, body;
  std::shared_ptr<BodyFile> file;
  RouteTargets targets;  // that have no copy yet
};

}  // namespace

/// The chore does not refer to the channel. It reaches all targets even if the channel closes.
void Channel::post_in_slices(const RouteTargets& targets, const PublishRequest& request,
                             ByteSpan whole_header) {
  constexpr size_t kBytesPerStep = 2048;
  const auto wide = std::make_shared<WidePublish>();
  wide->route = as_text(request.route);
  wide->header = as_text(request.header);
  wide->whole_header = as_text(routed_.held ? whole_header : request.header);
  wide->body = as_text(request.body.bytes());
  if (&targets == &asked_targets_) {
    wide->targets.swap(asked_targets_);
  } else {
    wide->targets = targets;
  }
  wide->request = request;
  wide->request.route = as_bytes(wide->route);
  if (request.body.in_file()) {
    wide->file = request.body.file().shared_from_this();
  } else {
    wide->request.body = as_bytes(wide->body);
  }
  const auto steps_each =
      static_cast<int64_t>(2 + (wide->header.size() + wide->body.size()) / kBytesPerStep);
  connection_.start_chore([wide, steps_each](int64_t& steps) {
    for (; !wide->targets.empty() && steps > 0; wide->targets.pop_back(), steps -= steps_each) {
      QueueHandle& queue = *wide->targets.back();
      const bool holds = queue.identity.type == QueueType::holding;
      wide->request.header = as_bytes(holds ? wide->whole_header : wide->header);
      queue.publish(wide->request);
    }
    return wide->targets.empty();
  });
}

}  // namespace tarry
