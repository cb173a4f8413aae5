#pragma once

#include <compare>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/lead_check.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/storage/store.h"

// Copies a store to other machines (storage/REPLICATION.md). This module knows nothing about
// elections. The caller decides whose frames it accepts, and for whom a confirm waits.

namespace tarry {

/// No frame of this protocol is larger.
inline constexpr size_t kChangeFrameBytesMax = size_t{2} << 20;

/// Says how far a node's data goes in the order of all leaders' changes.
struct Stamp {
  uint64_t epoch = 0, position = 0;
  friend std::strong_ordering operator<=>(const Stamp&, const Stamp&) = default;
};

/// Carries frames to one other node, in order, until it breaks. Any thread may call it.
class ChangeChannel {
 public:
  virtual ~ChangeChannel() = default;
  /// Sends the concatenation of `pieces` as one frame. It never blocks, copies what it cannot send
  /// at once, and never calls back. A broken channel drops the frame.
  virtual void send_changes(std::span<const ByteSpan> pieces) = 0;
  /// Returns how many bytes it has copied and not yet sent.
  virtual size_t queued_bytes() const = 0;
};

/// What the leader knows about a follower's copy.
struct FollowerProgress {
  bool connected = false;
  /// The follower has got everything that it lacked, and takes changes as they happen.
  bool live = false;
  /// Everything up to this position is durable there. It survives a new connection.
  uint64_t acknowledged = 0;
  uint64_t lag_bytes = 0;
  /// The age of the oldest change that it has not acknowledged, or 0 if there is none. A follower
  /// acknowledges at once only what somebody waits for, so up to 200 ms is normal.
  int64_t lag_ms = 0;
  uint64_t copied_bytes = 0;   // by comparisons, since this leader began
  uint64_t bytes_to_copy = 0;  // an estimate of what the present comparison still has to send
  /// Why the follower cannot store anything, such as a full disk, or "". It goes on by itself.
  std::string trouble;
  std::string_view wipe = {};  // one of the states in wipe.h
};

/// How the leader's own disk does the work that clients wait for.
struct LocalDisk {
  /// Why commits fail, or "". Publishers wait meanwhile.
  std::string commit_failure;
  /// Why reads or the writes of large bodies fail, or "".
  std::string other_failure;
  /// For how long the present commit and the oldest other call have been running, or 0.
  int64_t commit_ms = 0, other_ms = 0;
};

/// The leader's end of the connection to one follower. Destroying it ends the transfer and may
/// block briefly. It must not outlive its source.
class ChangeFeed {
 public:
  virtual ~ChangeFeed() = default;
  /// Takes a frame from the follower, on one thread at a time. Returns "" or the reason to close
  /// the connection.
  [[nodiscard]] virtual std::string receive(ByteSpan frame) = 0;
};

/// Sends everything that a store makes durable to followers, and holds the store's answers until
/// the change has *passed*: it is durable here and on all members that the source waits for.
///
/// Changes have growing positions. Position 1 stands for all that the store held when it was
/// opened. Nothing passes before the first call of wait_for(). Any thread may call it.
class ChangeSource {
 public:
  virtual ~ChangeSource() = default;

  /// Begins to serve a follower, and ends an earlier feed of the same member. Requires that the
  /// broker has started. `member` has to name the node together with its join token.
  virtual std::unique_ptr<ChangeFeed> open_feed(const std::string& member,
                                                std::shared_ptr<ChangeChannel> channel) = 0;
  /// Names the other nodes that a change has to reach before it passes. With `hold`, nothing passes
  /// at all. Returns the present position: a member that has acknowledged it holds all that has
  /// passed.
  virtual uint64_t wait_for(std::vector<std::string> members, bool hold) = 0;
  /// Drops what it knows about a member that it does not wait for.
  virtual void forget(const std::string& member) = 0;

  virtual uint64_t position() const = 0;
  virtual uint64_t passed() const = 0;
  virtual FollowerProgress progress(const std::string& member) const = 0;
  /// Asks the followers to acknowledge the present position without delay.
  virtual void hurry() = 0;
  /// Returns for how long something has waited while nothing passed, or 0.
  virtual int64_t stalled_ms() const = 0;
  virtual LocalDisk local_disk() const = 0;
  /// Returns the state of this node, as in wipe.h.
  virtual std::string_view wipe_state() const { return "unknown"; }
  /// The result expires with the next erasure, which outdates the states that were returned before.
  virtual std::weak_ptr<void> wipe_states_hold() const { return {}; }
};

struct ChangeSourceOptions {
  const Clock* clock = nullptr;  // Only its steady time is used. It must outlive the store.
  /// Limits the copy for a follower that no confirm waits for. 0 sets no limit.
  uint64_t copy_bytes_per_s = 0;
  /// Another node could lead, and repair this one. Store::begin_writing() then refuses if the start
  /// has found damage, unless the node has refused for that reason before.
  bool yields_if_damaged = false;
  uint64_t epoch = 0;  // for the stamps
};

/// Makes the store a leader's. Call it once, on a store that was opened with `defer_writing`,
/// before any StoreShard exists. The source ends with the store.
ChangeSource& replicate(Store& store, const ChangeSourceOptions& options);
bool is_replicated(Store& store);
/// Returns null for a store that is not replicated. The check ends with the store.
LeadCheck* lead_check_of(Store& store);

/// A follower's copy of the leader's store. After it is destroyed, Store::open() opens the same
/// directory. Its calls block on the disk, and only one thread at a time may make them.
class Replica {
 public:
  /// Writes what it has received, and releases the data directory.
  virtual ~Replica() = default;
  /// Does the destructor's work, after which only the destructor may be called. It returns memory
  /// that takes long to free, so that the caller can choose the moment.
  virtual std::shared_ptr<void> close() { return nullptr; }

  /// Begins to follow a leader, in place of any earlier one, and tells it what is here. With
  /// `keeps_originals`, it copies the messages that the comparison takes away to `set-aside`.
  virtual void follow(std::shared_ptr<ChangeChannel> leader, uint64_t epoch,
                      bool keeps_originals) = 0;
  /// Sends no acknowledgement from now on.
  virtual void leave() = 0;
  /// Takes a frame from the leader. Returns "" or the reason to close the connection.
  [[nodiscard]] virtual std::string receive(ByteSpan frame) = 0;
  /// Writes, syncs and acknowledges what was received, and does a step of background work. Call it
  /// whenever no frame is waiting. Returns the milliseconds after which it wants the next call.
  virtual int64_t work() = 0;

  struct Status {
    bool live = false;     // The comparison with the present leader is complete.
    bool damaged = false;  // It has found damage that no leader has repaired yet.
    std::string trouble;   // as in FollowerProgress
    /// A broker on this disk would block its publishers. The replica may still have room.
    bool disk_alarm = false;
    /// It covers all changes that the replica has acknowledged, unless the disk has lost them.
    Stamp stamp = {};
  };
  /// Any thread may call this one.
  virtual Status status() const = 0;
};

struct ReplicaFailure {
  /// StoreError::locked, StoreError::wrong_format, the system's error, or StoreError::damaged if
  /// the definitions or the journal cannot be used. Only set_data_aside() helps with the last.
  boost::system::error_code code;
  std::string text;
};

/// Opens or creates a data directory as a follower's. `clock` must outlive the replica.
Result<std::unique_ptr<Replica>, ReplicaFailure> open_replica(const StoreOptions& options,
                                                              FileSystem& files,
                                                              const Clock& clock);

/// Reports whether the directory has definitions or messages of any broker.
Result<bool> holds_broker_data(FileSystem& files, const std::string& data_dir);

/// Moves the definitions and messages into a new directory below `set-aside`, and returns its path.
/// The error is a line for the operator. It fails if a store or a replica has the directory open.
/// The next call completes one that was interrupted, and returns the same path.
Result<std::string, ReplicaFailure> set_data_aside(FileSystem& files, const std::string& data_dir);

}  // namespace tarry
