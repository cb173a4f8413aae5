// Assembles a message that arrives in several frames, in memory or in a file.
#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {

void Channel::on_header(ByteSpan payload) {
  if (content_.state != Content::State::header) {
    return connection_.fail(
        nullptr,
        PeerError::connection(reply::unexpected_frame,
                              content_.state == Content::State::body
                                  ? "expected content body, got non content body frame instead"
                                  : "expected method frame, got non method frame instead"));
  }
  PropertiesView view;
  if (!check_header(payload, view)) return;
  content_.header.assign(as_text(payload));
  content_.body.clear();
  content_.body_size = view.body_size;
  content_.state = Content::State::body;
  content_.received = 0;

  // A header cannot go to a file. A usual one costs about as much as its channel does anyway.
  constexpr size_t kUsualHeaderBytes = 4096;
  const SessionSettings& settings = connection_.settings();
  if (payload.size() > kUsualHeaderBytes && unfinished_memory_exhausted())
    return refuse_for_memory();
  const bool large = view.body_size > settings.large_message_bytes;
  if (!large) content_.charge.set(payload.size() + view.body_size);
  if (large || (view.body_size > 0 && should_spill(view.body_size))) {
    content_.charge.set(payload.size());
    content_.file = settings.body_files->create(
        static_cast<uint32_t>(view.body_size),
        {.persistent = view.delivery_mode == 2 || is_bound_for_quorum(view),
         .uncommitted = tx_ != nullptr});
  } else {
    // The promised body may never come, so a large buffer grows only as it arrives.
    content_.body.reserve(static_cast<size_t>(std::min<uint64_t>(view.body_size, 1 << 20)));
  }
  if (view.body_size == 0) on_body({});
}

/// A wrong guess costs a copy of the file, or a needless sync.
bool Channel::is_bound_for_quorum(const PropertiesView& view) {
  if (imports_) return true;
  const RouteParts names = split_route(as_bytes(content_.route));
  RouteTargets targets;
  VhostPort& vhost = connection_.vhost();
  const auto routed =
      only_queue_.empty()
          ? vhost.route(connection_.login(), names.exchange, names.routing_key, &view, targets)
          : vhost.route(connection_.login(), "", only_queue_, nullptr, targets);
  return routed && (routed->held_to_be_stored || any_stores_every_message(targets));
}

void Channel::on_body(ByteSpan payload) {
  if (content_.state != Content::State::body) {
    return connection_.fail(
        nullptr,
        PeerError::connection(
            reply::unexpected_frame,
            content_.state == Content::State::header
                ? "expected content header for class 60, got non content header frame instead"
                : "expected method frame, got non method frame instead"));
  }
  if (payload.size() > content_.body_size - content_.received) {
    return connection_.fail(
        nullptr, PeerError::connection(
                     reply::unexpected_frame,
                     "content body of " + std::to_string(content_.received + payload.size()) +
                         " bytes is longer than the " + std::to_string(content_.body_size) +
                         " bytes announced in its header"));
  }
  content_.received += payload.size();
  const bool whole = content_.received == content_.body_size;
  if (!content_.file) {
    content_.body.append(as_text(payload));
    if (whole) publish_content();
  } else if (!payload.empty()) {
    spill(*content_.file, std::string(as_text(payload)),
          whole || connection_.settings().body_files->busy());
  }
}

void Channel::publish_content() {
  Content content;
  std::swap(content, content_);
  // Parsed again: the first view borrowed the frame. It was checked, so it parses.
  auto view = PropertiesView::parse(as_bytes(content.header));
  if (!view)
    return connection_.fail(nullptr, PeerError::connection(reply::frame_error, view.error()));
  PublishRequest request;
  request.route = as_bytes(content.route);
  request.header = as_bytes(content.header);
  request.body = content.file ? Body(*content.file) : Body(as_bytes(content.body));
  content.charge.set(0);
  if (!content.way.targets)
    publish(request, content.mandatory, *view);
  else if (check_properties(*view, request.ttl_ms))
    publish_to_queues(content.way, request, content.mandatory, *view);
  // Small buffers serve the next message. Larger ones would add up over thousands of channels.
  constexpr size_t kKeptBytesMax = 4096;
  if (!content.file && content.header.capacity() + content.body.capacity() <= kKeptBytesMax) {
    content.state = Content::State::none;
    if (content_.state == Content::State::none) std::swap(content, content_);
  }
}

Channel::Fate Channel::publish_through_file(const HeldPublishes::Publish& message,
                                            bool persistent) {
  content_.state = Content::State::body;
  content_.route.assign(as_text(message.route));
  content_.header.assign(as_text(message.header));
  content_.mandatory = message.mandatory;
  content_.body_size = content_.received = message.body.size();
  content_.file = connection_.settings().body_files->create(
      static_cast<uint32_t>(content_.body_size), {persistent});
  if (message.body.in_file())
    message.body.file().copy_to(connection_.shard(), content_.file, begin_spill(true));
  else
    spill(*content_.file, std::string(as_text(message.body.bytes())), true);
  return Fate::being_stored;
}

}  // namespace tarry
