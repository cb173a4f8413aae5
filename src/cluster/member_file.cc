#include "cluster/member_file.h"

#include <isa-l/crc.h>

#include <cerrno>

#include "cluster/recovery_plan.h"
#include "tarrymq/cluster/membership.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry::cluster {
namespace {

constexpr int64_t kDataTimeIntervalMs = 10'000, kWriteRetryMs = 1000;

std::string member_path(const std::string& data_dir) { return data_dir + "/member"; }

/// The file has a line of JSON and a line with its checksum.
std::string with_checksum(const std::string& json) {
  const auto* bytes = reinterpret_cast<const unsigned char*>(json.data());
  return fmt::format("{}\n{:08x}\n", json, crc32_gzip_refl(0, bytes, json.size()));
}

FileError write_member(FileSystem& files, const std::string& data_dir, const MemberRecord& record) {
  return replace_file(files, member_path(data_dir), as_bytes(with_checksum(encode(record))));
}

std::string member_write_line(const std::string& data_dir, const FileError& error) {
  return "cannot write " + member_path(data_dir) + ": " + error.message();
}

/// Reports whether the machine has only run out of space, descriptors or memory.
bool is_passing_shortage(const FileError& error) {
  const int code = error.value();
  return code == ENOSPC || code == EDQUOT || code == EMFILE || code == ENFILE || code == ENOMEM;
}

/// Returns nothing if there is no file.
Result<std::optional<MemberRecord>, std::string> read_member(FileSystem& files,
                                                             const std::string& data_dir) {
  const std::string path = member_path(data_dir);
  const auto file = files.open(path, FileSystem::Open::read);
  if (file.error() == boost::system::errc::no_such_file_or_directory)
    return std::optional<MemberRecord>();
  if (!file) return "cannot read " + path + ": " + file.error().message();
  std::string text(size_t{16} << 10, '\0');
  const auto size = (*file)->pread(std::as_writable_bytes(std::span(text)), 0);
  if (!size) return "cannot read " + path + ": " + size.error().message();
  text.resize(*size);
  const std::string json = text.substr(0, text.find('\n'));
  auto record = text == with_checksum(json) ? decode_member(json) : std::nullopt;
  if (record) return record;
  return path +
         " is damaged; run tarrymq --set-data-aside to let this node copy the cluster's data "
         "again, or tarrymq --leave-cluster to use its data without the cluster";
}

std::string take_lock(FileSystem& files, const std::string& data_dir, const char* name,
                      std::unique_ptr<FileLock>& lock) {
  auto taken = files.lock(data_dir + "/" + name);
  if (taken.error() == boost::system::errc::resource_unavailable_try_again)
    return "the data directory " + data_dir + " is in use by another process";
  if (!taken) return "cannot open the data directory " + data_dir + ": " + taken.error().message();
  lock = std::move(*taken);
  return "";
}

FileError make_data_directory(FileSystem& files, const std::string& path) {
  if (files.status(path)) return {};
  const std::string parent = parent_directory(path);
  if (parent != path) {
    if (const FileError error = make_data_directory(files, parent)) return error;
  }
  const FileError error = files.make_directory(path);
  if (error && error != boost::system::errc::file_exists) return error;
  return files.sync_directory(parent);
}

}  // namespace

std::string check_standalone(FileSystem& files, const std::string& data_dir) {
  if (!files.status(member_path(data_dir))) return "";  // The store reports a bad directory.
  const auto record = read_member(files, data_dir);
  if (!record) return record.error();
  if (!*record || (*record)->cluster_id.empty()) return "";
  return fmt::format(
      "the data directory {} belongs to node {} of the cluster {}, but etcd_endpoints is not set; "
      "set it, or run tarrymq --leave-cluster to use this data without the cluster",
      data_dir, (*record)->node, (*record)->cluster);
}

std::string describe_member(FileSystem& files, const std::string& data_dir) {
  const auto record = read_member(files, data_dir);
  if (!record || !*record || (*record)->cluster_id.empty()) return "";
  return fmt::format(
      "This was node {}. {} Unless it was the last leader, other nodes may have later messages.",
      (*record)->node, describe_data((*record)->data_epoch, (*record)->data_time_ms));
}

Result<uint32_t, std::string> format_of_cluster(FileSystem& files, const std::string& data_dir) {
  const auto record = read_member(files, data_dir);
  if (!record) return record.error();
  return *record && !(*record)->cluster_id.empty() ? (*record)->seen_format : 0;
}

Result<bool, std::string> leave_cluster(FileSystem& files, const std::string& data_dir) {
  if (const auto status = files.status(data_dir); !status) {
    return "cannot open the data directory " + data_dir + ": " + status.error().message();
  }
  std::unique_ptr<FileLock> member_lock, store_lock;
  std::string line = take_lock(files, data_dir, "lock", store_lock);
  if (!line.empty()) return line;
  const std::string path = member_path(data_dir);
  if (files.status(path).error() == boost::system::errc::no_such_file_or_directory) return false;
  line = take_lock(files, data_dir, "member.lock", member_lock);
  if (!line.empty()) return line;
  if (const FileError error = set_copy_mark(files, data_dir))
    return "cannot write to " + data_dir + ": " + error.message();
  FileError error = files.unlink(path);
  if (!error) error = files.sync_directory(data_dir);
  if (error) return "cannot remove " + path + ": " + error.message();
  return true;
}

std::string check_cluster_format(const NodeOptions& options, uint32_t format) {
  if (format >= options.format_min && format <= options.format_max) return "";
  return fmt::format(
      "the cluster {} uses format {}, but version {} only knows the formats {} to {}; {}",
      options.cluster, format, options.version, options.format_min, options.format_max,
      format > options.format_max
          ? "upgrade this node"
          : "stop all nodes before you start the first one with this version");
}

std::string MemberFile::open() {
  FileSystem& files = context_.ports.files;
  const NodeOptions& options = context_.options;
  const std::string& directory = options.data_dir;
  if (const FileError error = make_data_directory(files, directory))
    return "cannot open the data directory " + directory + ": " + error.message();
  std::string line = take_lock(files, directory, "lock", store_lock_);
  if (line.empty()) line = take_lock(files, directory, "member.lock", member_lock_);
  if (!line.empty()) return line;

  const auto found = read_member(files, directory);
  if (!found) return found.error();
  const auto has_data = context_.ports.host.holds_data();
  if (!has_data)
    return "cannot read the data directory " + directory + ": " + has_data.error().message();
  found_data_ = *has_data;
  record_ = found->value_or(MemberRecord{});
  if (line = check_identity(); !line.empty()) return line;
  // The format only rises, so a program that is too old is refused before it touches the data.
  if (record_.seen_format > options.format_max)
    return check_cluster_format(options, record_.seen_format);
  record_.cluster = options.cluster;
  record_.node = options.node;
  if (record_.token.empty()) record_.token = context_.random_id();
  if (record_.data_epoch != 0 && !found_data_) {
    context_.log->warn("the data in {} is gone, so this node no longer counts as in sync",
                       directory);
    record_.token = context_.random_id();
    record_.data_epoch = record_.data_time_ms = 0;
  }
  if (line = check_last_stop(); !line.empty()) return line;
  // What was read may not be durable yet, because the last process may have been killed.
  const FileError error = write_member(files, directory, record_);
  const bool may_pass = is_passing_shortage(error) || error.value() == EIO;
  if (error && !(joined() && may_pass)) return member_write_line(directory, error);
  note_write(record_, error);
  return "";
}

std::string MemberFile::check_identity() const {
  const NodeOptions& options = context_.options;
  if (!joined() || (record_.cluster == options.cluster && record_.node == options.node)) return "";
  return fmt::format(
      "the data directory {} belongs to node {} of the cluster {}, but the settings name node {} "
      "of the cluster {}; correct data_dir, cluster_node and cluster_name, or run tarrymq "
      "--set-data-aside "
      "to join as a new node",
      options.data_dir, record_.node, record_.cluster, options.node, options.cluster);
}

std::string MemberFile::check_last_stop() {
  const NodeOptions& options = context_.options;
  const std::string& last_boot = record_.unsynced_boot_id;
  if (!last_boot.empty() && last_boot != options.boot_id) {
    context_.log->warn(
        "the machine went down while this node ran with durability \"os\", so the node may have "
        "lost data and no longer counts as in sync");
    record_.token = context_.random_id();
  } else if (!last_boot.empty() && options.syncs) {
    if (const FileError error = sync_tree(context_.ports.files, options.data_dir, "member"))
      return "cannot sync the data directory " + options.data_dir + ": " + error.message();
  }
  record_.unsynced_boot_id = options.syncs             ? ""
                             : options.boot_id.empty() ? "unknown"
                                                       : options.boot_id;
  return "";
}

void MemberFile::record_clean_stop() {
  FileSystem& files = context_.ports.files;
  const std::string& directory = context_.options.data_dir;
  if (!record_.unsynced_boot_id.empty() && !sync_tree(files, directory, "member"))
    record_.unsynced_boot_id.clear();
  if (const FileError error = write_member(files, directory, record_))
    context_.log->warn("{}", member_write_line(directory, error));
}

void MemberFile::note_state(const ClusterState& state) {
  if (record_.cluster_id == state.cluster_id && record_.seen == state.version &&
      record_.seen_in_sync == state.in_sync && record_.seen_format == state.format)
    return;
  // A later recovery may choose this node after all.
  record_.missed_recovery =
      !state.has_in_sync(record_.node, record_.token) &&
      (record_.missed_recovery || has_missed_recovery(record_, state.recovery));
  record_.cluster_id = state.cluster_id;
  record_.seen = state.version;
  record_.seen_in_sync = state.in_sync;
  record_.seen_format = state.format;
  touch();
}

void MemberFile::note_data(uint64_t epoch, uint64_t time_ms) {
  const bool due = context_.since_ms(saved_at_ms_) >= kDataTimeIntervalMs;
  const bool new_epoch = epoch != record_.data_epoch;
  record_.data_epoch = epoch;
  record_.data_time_ms = time_ms;
  if (new_epoch || (due && saved())) touch();
}

void MemberFile::note_data_set_aside() {
  record_.data_epoch = record_.data_time_ms = 0;
  record_.missed_recovery = false;
  touch();
}

void MemberFile::take_new_token() {
  record_.token = context_.random_id();
  touch();
}

void MemberFile::touch() {
  if (!std::exchange(dirty_, true)) context_.wake();
}

void MemberFile::step() {
  if (!dirty_ || writing_since_ms_ || context_.since_ms(failed_at_ms_) < kWriteRetryMs) return;
  dirty_ = false;
  writing_since_ms_ = context_.now_ms();
  context_.on_disk(
      [this, record = record_] {
        return write_member(context_.ports.files, context_.options.data_dir, record);
      },
      [this, record = record_](const FileError& error) { note_write(record, error); });
}

void MemberFile::note_write(const MemberRecord& written, const FileError& error) {
  writing_since_ms_.reset();
  if (!error) {
    durable_ = written;
    saved_at_ms_ = context_.now_ms();
    return error_.clear();
  }
  const std::string line = member_write_line(context_.options.data_dir, error);
  if (line != std::exchange(error_, line)) context_.log->error("{}; the node will try again", line);
  dirty_ = true;
  failed_at_ms_ = context_.now_ms();
}

}  // namespace tarry::cluster
