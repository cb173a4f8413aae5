#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "tarrymq/io/link_end.h"
#include "tarrymq/storage/replication.h"

// The connections between nodes, as the rules of the cluster see them. TCP implements them for the
// daemon, and the simulation implements them in memory.

namespace tarry {

enum class FrameKind : uint8_t {
  control = 1,  // a message of the cluster's rules
  changes = 2,  // a frame of storage/replication.h
};

/// A connection to a node that has proved that it knows the cluster's secret. Frames arrive whole,
/// intact and in order. Any thread may call it, and no call blocks or calls back.
class Link : public ChangeChannel {
 public:
  virtual void send_control(ByteSpan message) = 0;
  /// Ends the connection after a brief attempt to send what is queued. on_close() follows.
  virtual void close() = 0;
  /// Returns the time since bytes last arrived, or 0 while arrived bytes wait to be read.
  virtual int64_t silent_ms() const = 0;
};

/// Gets the events of one link. Each link has its own thread, so these calls may block on the disk.
class LinkReceiver {
 public:
  virtual ~LinkReceiver() = default;
  virtual void on_open(std::shared_ptr<Link> link) = 0;
  /// The payload is valid only during the call.
  virtual void on_frame(FrameKind kind, ByteSpan payload) = 0;
  /// Runs when no more frames are ready, and when the time that it last returned has passed.
  /// Returns that time in milliseconds.
  virtual int64_t on_idle() = 0;
  /// It is the last call, and the only one if the connection could not be made.
  virtual void on_close(const LinkEnd& end) = 0;
};

class Network {
 public:
  using Acceptor = std::function<std::shared_ptr<LinkReceiver>()>;

  /// Closes all links, and waits until their receivers have returned from on_close().
  virtual ~Network() = default;
  /// Begins to accept links. `acceptor` runs on any thread, once for each authenticated peer.
  virtual void accept(Acceptor acceptor) = 0;
  /// Connects to "host:port" without blocking.
  virtual void dial(const std::string& address, std::shared_ptr<LinkReceiver> receiver) = 0;
};

}  // namespace tarry
