#pragma once

#include <sys/uio.h>

#include <atomic>
#include <deque>
#include <memory>
#include <mutex>
#include <optional>
#include <span>
#include <vector>

#include "cluster/transport/link_frames.h"
#include "tarrymq/cluster/link.h"
#include "tarrymq/io/socket_stream.h"

namespace tarry::transport {

/// The bytes that a socket has not taken yet. They lie in blocks, so that none is copied twice.
class SendQueue {
 public:
  size_t size() const { return size_; }
  void append(ByteSpan bytes);
  /// Points `pieces` at the first blocks, and returns the part of `pieces` that it has used.
  std::span<iovec> front(std::span<iovec> pieces) const;
  void drop_front(size_t bytes);

 private:
  using Block = std::unique_ptr<std::byte[]>;
  std::deque<Block> blocks_;
  std::vector<Block> spare_;
  size_t begin_ = 0;  // in the first block
  size_t size_ = 0;
};

/// A link over a connection that has passed the greeting. Senders write to the socket themselves.
/// The thread in run() reads, and sends what the kernel did not take at once.
class SocketLink final : public Link, public std::enable_shared_from_this<SocketLink> {
 public:
  /// `wake` is an eventfd that does not block. `peer` names the other side in texts.
  SocketLink(SocketStream stream, Descriptor wake, std::string peer);

  /// Makes all calls of the receiver, and returns when the socket is closed.
  void run(LinkReceiver& receiver);

  void send_changes(std::span<const ByteSpan> pieces) override;
  void send_control(ByteSpan message) override;
  size_t queued_bytes() const override { return queued_bytes_; }
  void close() override;
  int64_t silent_ms() const override;

 private:
  void send(FrameKind kind, std::span<const ByteSpan> pieces);
  // These require send_mutex_.
  size_t write_directly(ByteSpan header, std::span<const ByteSpan> pieces);
  void write_queued();
  void stop_sending(LinkEnd end);
  void begin_closing(std::string text);

  // These run on the link's thread.
  LinkEnd serve(LinkReceiver& receiver);
  Transfer receive(std::span<std::byte> room);
  LinkEnd explain(LinkEnd read_end);
  /// Returns true if the socket has something to read.
  bool wait(int64_t until_us);
  void send_the_rest();
  void await_peers_close();

  const std::string peer_;
  const bool encrypted_;
  SocketStream stream_;
  Descriptor wake_;

  std::mutex send_mutex_;
  SendQueue queue_;
  std::optional<LinkEnd> send_end_;  // why nothing can be sent any more
  std::string closing_text_;
  std::atomic<size_t> queued_bytes_{0};
  std::atomic<bool> closing_{false};

  std::mutex plain_receive_mutex_;
  std::mutex& receive_mutex_;  // A TLS session has one state for both directions.
  int64_t heard_ms_ = 0;
};

}  // namespace tarry::transport
