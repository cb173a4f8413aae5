#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>

#include "storage/commit/barrier.h"
#include "storage/files/directory_remover.h"

namespace tarry {

/// The steps of a wipe that concern a whole data directory, which are the same on every node
/// (WIPE.md). Other threads do the work. One thread at a time may call it, and no call blocks
/// unless it says so.
class FileWipe {
 public:
  struct Parts {
    FileSystem& files;
    std::string data_dir;
    Barrier& barrier;
    SegmentPool& pool;
    DirectoryRemover& remover;
    std::function<void(Task)> on_removal_thread;
  };
  /// Blocks, and returns "" or an error line.
  using Work = std::function<std::string()>;

  explicit FileWipe(Parts parts) : parts_(std::move(parts)) {}

  /// Returns the note of the last wipe that this node has completed, or 0. It blocks.
  uint64_t completed_note() const;
  /// Keeps old bytes out of new segments. Only the barrier's thread may call it, with everything
  /// synced. It blocks, and returns "" or an error line.
  static std::string close_pool(SegmentPool& pool);

  // Each of the next two is called until it returns true.
  /// Has the barrier call close_pool().
  bool prepare(SteadyTime now);
  /// Requires that the segments are wiped. It retires the journal, removes what waits for that, and
  /// runs `rest`. Then it stores `note` unless that is 0.
  bool finish(SteadyTime now, const Work& rest, uint64_t note);
  /// Gives up what is under way.
  void reset();
  /// Says why the last attempt has failed, or is "".
  const std::string& failure() const { return failure_; }

 private:
  struct Attempt {
    std::atomic<bool> ended = false;
    bool too_early = false;
    std::string failure;
  };
  /// Returns true once an attempt that `begin` has started has succeeded.
  bool attempt(SteadyTime now, const std::function<void(const std::shared_ptr<Attempt>&)>& begin);

  const Parts parts_;
  std::shared_ptr<Attempt> attempt_;
  SteadyTime next_attempt_;
  bool journal_is_retired_ = false;
  std::string failure_;
};

}  // namespace tarry
