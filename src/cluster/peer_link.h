#pragma once

#include <deque>
#include <memory>
#include <mutex>
#include <optional>

#include "cluster/context.h"
#include "cluster/records.h"

namespace tarry::cluster {

/// One end of a link. The link's thread leaves control messages here, and the rules collect them in
/// their next step. Frames of changes never reach the rules. Subclasses handle them on the link's
/// thread.
class PeerLink : public LinkReceiver {
 public:
  struct Arrival {
    ControlMessage message;
    int64_t at_ns = 0;
  };

  /// `greeting` is sent as soon as the link is open.
  explicit PeerLink(NodeContext& context, std::optional<ControlMessage> greeting = {})
      : context_(context), greeting_(std::move(greeting)), made_ms_(context.now_ms()) {}

  /// It does nothing while the link is not open.
  void send(const ControlMessage& message);
  /// `reason` becomes the text of end().
  void close(const std::string& reason = "");
  bool closing() const;
  std::optional<Arrival> take();
  /// Returns how the link has ended, once all of its messages were taken.
  std::optional<LinkEnd> end() const;
  /// Counts from the creation while the link is not open.
  int64_t silent_ms() const;

  void on_open(std::shared_ptr<Link> link) final;
  void on_frame(FrameKind kind, ByteSpan payload) final;
  int64_t on_idle() override { return 60'000; }
  void on_close(const LinkEnd& end) final;

 protected:
  std::shared_ptr<Link> link() const;

  // These run on the link's thread.
  /// Runs before take() can return the message, so the rules never see a message without its
  /// effect.
  virtual void on_message(const ControlMessage&) {}
  /// Returns "" or the reason to close the link.
  virtual std::string on_changes(ByteSpan) { return "it sent changes that nobody asked for"; }
  /// Runs before end() reports anything.
  virtual void on_end() {}

 private:
  NodeContext& context_;
  const std::optional<ControlMessage> greeting_;
  const int64_t made_ms_;
  mutable std::mutex mutex_;  // guards what follows
  std::shared_ptr<Link> link_;
  std::deque<Arrival> inbox_;
  std::optional<std::string> close_reason_;
  std::optional<LinkEnd> end_;
};

/// Returns a message that says which process this is and what it can speak.
ControlMessage introduction(const NodeContext& context, ControlMessage::Type type);

/// Removes the address with which the cause of a failed connection may begin.
std::string without_address(const std::string& cause, const std::string& address);

inline constexpr int64_t kProbeIntervalMs = 1000;

/// Asks which process listens at an address. Its answer is the first message of the link.
std::shared_ptr<PeerLink> probe(NodeContext& context, const std::string& address);

/// Answers a greeting with `refuse`, and closes the link.
void refuse(const NodeContext& context, PeerLink& link, uint64_t epoch, const std::string& reason);

}  // namespace tarry::cluster
