#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/runtime/lead_check.h"
#include "tarrymq/session/outbound_port.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

class Channel;
class ConnectionImpl;

/// The replies that one channel owes for changes of the topology (queues, exchanges, bindings) that
/// have taken effect and are not durable yet, encoded, in the order of their methods.
///
/// How a declaration is answered. The vhost says when a change has taken effect; from there on the
/// channel's next method may be another change, while the reply waits here. A connection numbers
/// its changes, and at the end of each turn asks the vhost once to be told when all so far are
/// durable (one sync of the disk for many changes). Then replies leave in order: a reply that owes
/// nothing waits for those before it. While a channel owes replies
///   - a method of it that is no change of the topology, and any method on channel 0, is not taken,
///     so that what confirms, deliveries and commits rest on is durable (OwedChanges::holds),
///   - an error of it waits until the replies before it are out, and so does one that ends the
///     connection while any channel owes one; no input is taken meanwhile (fail_later),
///   - a change with no-wait has its place in the order, without a reply,
///   - the end of the channel or the connection drops them: nothing is sent afterwards.
/// A client that is not answered (a disk that takes nothing) is stopped after kOwedMax of them.
class OwedReplies {
 public:
  /// `change`: the number of the connection's change that has to be durable; 0: none.
  void add_silent(uint64_t change) { replies_.push_back({change, 0}); }
  template <class M>
  void add(uint64_t change, uint16_t channel, const M& m) {
    const size_t before = frames_.bytes.size();
    append_method(frames_, channel, m);
    replies_.push_back({change, frames_.bytes.size() - before});
  }

  bool empty() const { return replies_.empty(); }
  size_t count() const { return replies_.size(); }

  /// Moves to `out` what may leave now that every change up to `stored` is durable. How many
  /// replies that were, silent ones included.
  size_t release(uint64_t stored, OutboundBuffer& out) {
    size_t due = 0, size = 0;
    for (; due < replies_.size() && replies_[due].change <= stored; ++due)
      size += replies_[due].size_bytes;
    out.append(as_bytes(std::string_view(frames_.bytes).substr(0, size)));
    if (due == replies_.size()) {
      drop();
    } else {
      replies_.erase(replies_.begin(), replies_.begin() + static_cast<ptrdiff_t>(due));
      frames_.bytes.erase(0, size);
    }
    return due;
  }
  /// With its memory: most channels owe nothing.
  void drop() {
    replies_ = {};
    frames_ = {};
  }

 private:
  struct Reply {
    uint64_t change;
    size_t size_bytes;
  };
  std::vector<Reply> replies_;
  FrameString frames_;
};

/// A connection's side of that: it numbers the changes, and asks the vhost when they are durable.
class OwedChanges {
 public:
  explicit OwedChanges(ConnectionImpl& connection) : connection_(connection) {}

  /// Returns the number of a change that has taken effect, or 0 if its reply need not wait. It has
  /// a mark if the reply needs the LeadCheck.
  uint64_t number_change(Stored stored, std::optional<LeadCheck::Mark> mark);
  /// A channel owes one more reply.
  void note_added(OwedReplies& replies);
  /// Drops the replies of a channel that ends.
  void forget(OwedReplies& replies);
  void forget_all();
  void fail_later(Channel* channel, const PeerError& error, uint32_t method);
  /// Returns true, and stops the input, if the frame has to wait for replies that are owed.
  bool holds(const DecodedFrame& frame) { return any() && (stops_input_ = must_wait(frame)); }
  /// At the turn's end: one question for all that has changed since the one before.
  void ask_for_disk();

  bool any() const { return count_ > 0; }
  bool stops_input() const { return stops_input_; }
  uint64_t last_change() const { return last_change_; }
  uint64_t stored_change() const { return stored_change_; }

 private:
  bool must_wait(const DecodedFrame& frame) const;
  void changes_stored(uint64_t change);
  void release_hold();

  ConnectionImpl& connection_;
  // Changes of the topology, by number: given out, those whose durability was asked for, durable.
  uint64_t last_change_ = 0, asked_change_ = 0, stored_change_ = 0;
  uint64_t last_unstored_change_ = 0;  // The later ones wait only for the LeadCheck.
  LeadCheck::Mark change_mark_ = 0;    // the newest of all changes
  size_t count_ = 0;                   // replies, of all channels
  std::vector<OwedReplies*> owing_;    // of the channels that owe some
  std::vector<Task> failures_;         // each reports an error that waits for the replies before it
  bool stops_input_ = false;  // while there are failures, or the next frame waits for replies
};

/// Changes of one connection whose replies are owed. Above it nothing more is taken from it.
inline constexpr size_t kOwedMax = 1024;
/// Taken in a row from one connection before the disk is asked and others have their turn.
inline constexpr size_t kChangesInARow = 128;

}  // namespace tarry
