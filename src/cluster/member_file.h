#pragma once

#include <memory>
#include <optional>
#include <string>

#include "cluster/context.h"
#include "cluster/records.h"

namespace tarry::cluster {

/// Returns the error line if this program does not know the cluster's format, and "" otherwise.
std::string check_cluster_format(const NodeOptions& options, uint32_t format);

/// Keeps `<data_dir>/member`, which binds the node's membership to its data. The file is never sent
/// to a follower or copied into a backup. Its writes also show whether the disk works.
class MemberFile {
 public:
  explicit MemberFile(NodeContext& context) : context_(context) {}

  /// Locks the directory, and reads or creates the file. Returns "" or the error line. It blocks,
  /// and runs before the first step. A member whose disk is full or fails starts all the same, and
  /// durable() is empty until a write has succeeded.
  std::string open();
  /// Lets the replica or the store take the directory's lock.
  void release_store_lock() { store_lock_.reset(); }
  /// It blocks, and runs after the last step.
  void record_clean_stop();

  /// The newest content, which may not be durable yet.
  const MemberRecord& record() const { return record_; }
  /// The content that is known to be on the disk.
  const MemberRecord& durable() const { return durable_; }
  /// Returns the epoch of the data if the disk has the newest value, and 0 otherwise.
  uint64_t durable_data_epoch() const {
    return durable_.data_epoch == record_.data_epoch ? record_.data_epoch : 0;
  }
  bool joined() const { return !record_.cluster_id.empty(); }
  /// Reports whether the directory holds the data of a broker that has not joined a cluster.
  bool has_standalone_data() const { return found_data_ && !joined(); }

  /// Notes a state of the node's cluster, which must cover all that were noted before.
  void note_state(const ClusterState& state);
  /// Notes how far the data goes. It is written with the next change, or after some seconds.
  void note_data(uint64_t epoch, uint64_t time_ms);
  void note_data_set_aside();
  /// Makes the node a stranger to the set of nodes in sync.
  void take_new_token();
  /// Causes a write even if nothing has changed.
  void touch();
  void step();

  bool saved() const { return !dirty_ && !writing_since_ms_; }
  int64_t saved_at_ms() const { return saved_at_ms_; }
  /// Returns for how long the present write has been running, or 0.
  int64_t busy_ms() const { return writing_since_ms_ ? context_.since_ms(*writing_since_ms_) : 0; }
  /// Says why the last write failed, or is "".
  const std::string& error() const { return error_; }

 private:
  std::string check_identity() const;
  std::string check_last_stop();
  void note_write(const MemberRecord& written, const FileError& error);

  NodeContext& context_;
  std::unique_ptr<FileLock> member_lock_, store_lock_;
  MemberRecord record_, durable_;
  bool found_data_ = false, dirty_ = false;
  std::optional<int64_t> writing_since_ms_;
  int64_t saved_at_ms_ = kLongAgo, failed_at_ms_ = kLongAgo;
  std::string error_;
};

}  // namespace tarry::cluster
