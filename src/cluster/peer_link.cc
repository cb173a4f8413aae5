#include "cluster/peer_link.h"

namespace tarry::cluster {

std::shared_ptr<Link> PeerLink::link() const {
  std::lock_guard lock(mutex_);
  return link_;
}

void PeerLink::send(const ControlMessage& message) {
  if (const auto open = link()) open->send_control(as_bytes(encode(message)));
}

void PeerLink::close(const std::string& reason) {
  std::shared_ptr<Link> open;
  {
    std::lock_guard lock(mutex_);
    if (close_reason_) return;
    close_reason_ = reason;
    open = link_;
  }
  if (open) open->close();
}

bool PeerLink::closing() const {
  std::lock_guard lock(mutex_);
  return close_reason_ || end_;
}

std::optional<PeerLink::Arrival> PeerLink::take() {
  std::lock_guard lock(mutex_);
  if (inbox_.empty()) return std::nullopt;
  Arrival first = std::move(inbox_.front());
  inbox_.pop_front();
  return first;
}

std::optional<LinkEnd> PeerLink::end() const {
  std::lock_guard lock(mutex_);
  return inbox_.empty() ? end_ : std::nullopt;
}

int64_t PeerLink::silent_ms() const {
  const auto open = link();
  return open ? open->silent_ms() : closing() ? 0 : context_.since_ms(made_ms_);
}

void PeerLink::on_open(std::shared_ptr<Link> opened) {
  bool unwanted = false;
  {
    std::lock_guard lock(mutex_);
    link_ = opened;
    unwanted = close_reason_.has_value();
  }
  if (unwanted)
    opened->close();
  else if (greeting_)
    send(*greeting_);
}

void PeerLink::on_frame(FrameKind kind, ByteSpan payload) {
  if (kind == FrameKind::changes) {
    if (const std::string reason = on_changes(payload); !reason.empty()) close(reason);
    return;
  }
  if (kind != FrameKind::control) return;
  const auto message = decode_message(as_text(payload));
  if (!message) return close("it sent a message that cannot be parsed");
  if (message->type == ControlMessage::Type::unknown) return;
  const int64_t at_ns = context_.now_ns();
  on_message(*message);
  {
    std::lock_guard lock(mutex_);
    inbox_.push_back({*message, at_ns});
  }
  context_.wake();
}

void PeerLink::on_close(const LinkEnd& how) {
  on_end();
  {
    std::lock_guard lock(mutex_);
    link_.reset();
    end_ = how;
    if (close_reason_ && !close_reason_->empty()) end_->text = *close_reason_;
  }
  context_.wake();
}

ControlMessage introduction(const NodeContext& context, ControlMessage::Type type) {
  ControlMessage message;
  message.type = type;
  message.node = context.options.node;
  message.instance = context.instance;
  message.version = context.options.version;
  message.protocol_min = kLinkProtocolMin;
  message.protocol_max = kLinkProtocolMax;
  message.format_min = context.options.format_min;
  message.format_max = context.options.format_max;
  return message;
}

std::string without_address(const std::string& cause, const std::string& address) {
  const std::string prefix = address + ": ";
  return cause.starts_with(prefix) ? cause.substr(prefix.size()) : cause;
}

std::shared_ptr<PeerLink> probe(NodeContext& context, const std::string& address) {
  auto link =
      std::make_shared<PeerLink>(context, introduction(context, ControlMessage::Type::probe));
  context.ports.network.dial(address, link);
  return link;
}

void refuse(const NodeContext& context, PeerLink& link, uint64_t epoch, const std::string& reason) {
  ControlMessage message = introduction(context, ControlMessage::Type::refuse);
  message.epoch = epoch;
  message.text = reason;
  message.system_ms = context.system_ms();
  link.send(message);
  link.close();
}

}  // namespace tarry::cluster
