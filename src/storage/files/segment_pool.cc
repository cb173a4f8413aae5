#include "storage/files/segment_pool.h"

#include <algorithm>
#include <array>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/format/record_codec.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

SegmentPool::SegmentPool(FileSystem& files, std::string directory, uint32_t segment_bytes,
                         std::function<void(Task)> aside)
    : files_(files),
      aside_(std::move(aside)),
      directory_(std::move(directory)),
      segment_bytes_(segment_bytes) {}

std::optional<std::string> SegmentPool::put(const std::string& path) {
  if (closed.load()) return {};
  {
    std::lock_guard lock(mutex_);
    if (off_ || wiping_ || count_ >= kFilesMax) return {};
    ++count_;
    unused_seconds_ = 0;
  }
  if (auto name = move_in(path)) {
    forget_end(path);
    return name;
  }
  std::lock_guard lock(mutex_);
  --count_;
  return {};
}

std::optional<std::string> SegmentPool::move_in(const std::string& path) {
  const std::string name = std::to_string(next_name_++);
  FileError error = files_.rename(path, path_of(name));
  if (is_absent(error)) {
    error = files_.make_directory(directory_);
    if (!error) error = files_.rename(path, path_of(name));
  }
  return error ? std::nullopt : std::optional(name);
}

bool SegmentPool::discard(const std::string& path) {
  constexpr size_t kDiscardedMax = 4096;
  std::unique_lock lock(mutex_);
  if (off_ || discarded_.size() >= kDiscardedMax) return false;
  lock.unlock();
  const auto name = move_in(path);
  if (!name) return false;
  lock.lock();
  discarded_.push_back(*name);
  if (std::exchange(unlinking_, true)) return true;
  lock.unlock();
  aside_([this] { unlink_next_discarded(); });
  return true;
}

void SegmentPool::unlink_later(std::string path) {
  aside_([this, path = std::move(path)] {
    const FileError error = files_.unlink(path);
    if (error && !is_absent(error))
      log_for("storage")->warn("could not unlink {}: {}", path, error.message());
  });
}

/// Each task unlinks one file, so that other work on the same thread does not wait for all of them.
void SegmentPool::unlink_next_discarded() {
  std::unique_lock lock(mutex_);
  unlinking_ = !discarded_.empty();
  if (!unlinking_) return;
  const std::string name = std::move(discarded_.back());
  discarded_.pop_back();
  lock.unlock();
  unlink_file(name);
  aside_([this] { unlink_next_discarded(); });
}

void SegmentPool::prepare(const std::string& name) {
  aside_([this, name] {
    const FileError error = make_unusable(path_of(name));
    if (!error) {
      std::lock_guard lock(mutex_);
      if (!off_ && !wiping_) {
        ready_.push_back(name);
        return;
      }
    }
    unlink(name);
  });
}

/// Its header says that it is no segment, and there is no trailer at its end; durably, for the file
/// may get its next name before anything else of it is.
FileError SegmentPool::make_unusable(const std::string& path) {
  auto file = files_.open(path, FileSystem::Open::write);
  if (!file) return file.error();
  auto size = (*file)->size();
  if (!size) return size.error();
  if (*size < kFileHeaderBytes + kTrailerBytes || *size > file_bytes_max())
    return make_error_code(boost::system::errc::file_too_large);
  std::array<std::byte, kFileHeaderBytes> header{};
  encode_unused_header(header.data());
  const std::array<std::byte, kTrailerBytes> nothing{};
  FileError error = write_at(**file, nothing, *size - nothing.size());
  if (!error) error = write_at(**file, header, 0);
  return error ? error : (*file)->sync_data();
}

bool SegmentPool::take(const std::string& path) {
  std::string name;
  {
    std::lock_guard lock(mutex_);
    if (ready_.empty()) return false;
    name = ready_.back();
    ready_.pop_back();
    unused_seconds_ = 0;
  }
  if (files_.rename(path_of(name), path)) {
    unlink(name);
    return false;
  }
  ++taken_;
  std::lock_guard lock(mutex_);
  --count_;
  ends_[path] = {kFileHeaderBytes, false};
  return true;
}

void SegmentPool::note_end(const std::string& path, uint64_t end) {
  std::lock_guard lock(mutex_);
  // Without an entry, trim_idle() has cut the file, and it may well go on behind `end`.
  if (const auto known = ends_.find(path); known != ends_.end())
    known->second = {std::max(known->second.bytes, end), false};
}

void SegmentPool::forget_end(const std::string& path) {
  std::lock_guard lock(mutex_);
  ends_.erase(path);
}

void SegmentPool::forget_below(const std::string& directory) {
  const std::string prefix = directory + "/";
  std::lock_guard lock(mutex_);
  for (auto end = ends_.lower_bound(prefix); end != ends_.end() && end->first.starts_with(prefix);)
    end = ends_.erase(end);
}

std::optional<uint64_t> SegmentPool::end_of(const std::string& path) {
  std::lock_guard lock(mutex_);
  auto it = ends_.find(path);
  return it == ends_.end() ? std::optional<uint64_t>() : it->second.bytes;
}

FileError SegmentPool::cut(const std::string& path, uint64_t bytes, bool durably) {
  const FileError error = change_file(files_, path, [&](File& file) {
    const FileError failed = file.truncate(bytes);
    return failed || !durably ? failed : file.sync_data();
  });
  return is_absent(error) ? FileError{} : error;
}

void SegmentPool::trim_idle() {
  std::lock_guard lock(mutex_);
  for (auto it = ends_.begin(); it != ends_.end();) {
    const bool was_idle = std::exchange(it->second.idle, true);
    if (was_idle && !cut(it->first, it->second.bytes, false))
      it = ends_.erase(it);
    else
      ++it;
  }
}

void SegmentPool::each_second() {
  constexpr uint64_t kUnusedSecondsMax = 5;
  std::unique_lock lock(mutex_);
  if (++unused_seconds_ >= kUnusedSecondsMax) unlink_ready(std::move(lock));
}

void SegmentPool::unlink_ready(std::unique_lock<std::mutex> lock) {
  const std::vector<std::string> names = std::exchange(ready_, {});
  count_ -= names.size();
  lock.unlock();
  for (const std::string& name : names) unlink_later(path_of(name));
}

FileError SegmentPool::trim_all() {
  std::lock_guard lock(mutex_);
  FileError first;
  std::erase_if(ends_, [&](const auto& one) {
    const FileError error = cut(one.first, one.second.bytes, true);
    if (error && !first) first = error;
    return !error;
  });
  return first;
}

void SegmentPool::set_wiping(bool wiping) {
  std::unique_lock lock(mutex_);
  wiping_ = wiping;
  if (wiping) unlink_ready(std::move(lock));
}

void SegmentPool::unlink_discarded() {
  std::unique_lock lock(mutex_);
  const std::vector<std::string> names = std::exchange(discarded_, {});
  lock.unlock();
  for (const std::string& name : names) unlink_file(name);
}

void SegmentPool::set_off(bool off) {
  std::vector<std::string> names, discarded;
  {
    std::lock_guard lock(mutex_);
    off_ = off;
    if (off) names.swap(ready_);
    if (off) discarded.swap(discarded_);
  }
  for (const std::string& name : names) unlink(name);
  for (const std::string& name : discarded) unlink_file(name);
}

void SegmentPool::unlink_file(const std::string& name) {
  if (FileError error = files_.unlink(path_of(name)))
    log_for("storage")->warn("could not unlink {}: {}", path_of(name), error.message());
}

void SegmentPool::unlink(const std::string& name) {
  unlink_file(name);
  std::lock_guard lock(mutex_);
  --count_;
}

}  // namespace tarry
