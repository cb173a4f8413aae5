#include <dirent.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>
#include <sys/uio.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdlib>
#include <fstream>

#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/disk_space.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {
namespace {

FileError last_error() { return {errno, boost::system::system_category()}; }
FileError result_of(int rc) { return rc == 0 ? FileError{} : last_error(); }

constexpr size_t kPiecesPerCall = 512;  // below IOV_MAX

bool is_supported_file_system(uint32_t type) {
  return type == EXT4_SUPER_MAGIC || type == XFS_SUPER_MAGIC || type == BTRFS_SUPER_MAGIC;
}

/// Returns the driver that has mounted the device of `path`, such as "ext4". It returns "" without
/// /proc, and for a subvolume of btrfs, which has a device number of its own.
std::string driver_of_mount(const std::string& path) {
  struct stat st;
  if (::stat(path.c_str(), &st) != 0) return "";
  const std::string device = fmt::format(" {}:{} ", major(st.st_dev), minor(st.st_dev));
  std::ifstream mounts("/proc/self/mountinfo");
  for (std::string line; std::getline(mounts, line);) {  // "36 35 8:1 / /mnt rw - ext4 /dev/a rw"
    const size_t dash = line.find(" - ");
    if (dash != line.npos && line.find(device) < line.find('/'))
      return line.substr(dash + 3, line.find(' ', dash + 3) - dash - 3);
  }
  return "";
}

/// Returns 0 if it is unknown. 9p and other file systems that pass statfs on report the type of
/// what lies behind them, so a local type counts only if the table of mounts does not contradict
/// it.
uint32_t type_of_file_system(const std::string& path) {
  struct statfs st;
  if (::statfs(path.c_str(), &st) != 0) return 0;
  const auto type = static_cast<uint32_t>(st.f_type);
  const std::string driver = driver_of_mount(path);
  if (driver == "9p") return V9FS_MAGIC;
  for (const char* local : {"", "ext2", "ext3", "ext4", "xfs", "btrfs", "tmpfs", "rootfs"}) {
    if (driver == local) return type;
  }
  return is_supported_file_system(type) || type == TMPFS_MAGIC ? 0 : type;
}

std::string describe_file_system(uint32_t type) {
  constexpr uint32_t kZfsMagic = 0x2fc12fc1;
  switch (type) {
    case TMPFS_MAGIC:
    case RAMFS_MAGIC:
      return "tmpfs or ramfs, which loses all data when the machine stops";
    case OVERLAYFS_SUPER_MAGIC:
      return "overlayfs, so a container without a volume loses all data when it is removed";
    case kZfsMagic:
      return "ZFS, where the broker may not get out of a full disk by itself";
    case FUSE_SUPER_MAGIC:
      return "a FUSE file system, whose syncs and locks may not hold";
    case NFS_SUPER_MAGIC:
    case CIFS_SUPER_MAGIC:
    case SMB2_SUPER_MAGIC:
    case CEPH_SUPER_MAGIC:
    case V9FS_MAGIC:
      return "a network file system, whose syncs and locks may not hold";
    case 0:
      return "a file system of an unknown type, whose syncs and locks may not hold";
    default:
      return fmt::format("a file system of type {:#x}, whose syncs and locks may not hold", type);
  }
}

class PosixFile final : public File {
 public:
  explicit PosixFile(int fd) : fd_(fd) {}
  ~PosixFile() override { ::close(fd_); }

  Result<size_t> pread(std::span<std::byte> out, uint64_t offset) override {
    size_t done = 0;
    while (done < out.size()) {
      ssize_t n =
          ::pread(fd_, out.data() + done, out.size() - done, static_cast<off_t>(offset + done));
      if (n < 0) {
        if (errno == EINTR) continue;
        return last_error();
      }
      if (n == 0) break;
      done += static_cast<size_t>(n);
    }
    return done;
  }

  Result<size_t> pread_nowait(std::span<std::byte> out, uint64_t offset) override {
    iovec piece{out.data(), out.size()};
    for (;;) {
      ssize_t n = ::preadv2(fd_, &piece, 1, static_cast<off_t>(offset), RWF_NOWAIT);
      if (n >= 0) return static_cast<size_t>(n);
      if (errno == EINTR) continue;
      // Where the file system does not know the flag, the caller reads on its other thread.
      if (errno == EOPNOTSUPP) errno = EAGAIN;
      return last_error();
    }
  }

  FileError pwritev(std::span<const ByteSpan> pieces, uint64_t offset) override {
    iovec out[kPiecesPerCall];
    size_t next = 0, within = 0;
    while (next < pieces.size()) {
      size_t count = 0;
      for (size_t i = next; i < pieces.size() && count < kPiecesPerCall; ++i) {
        size_t from = i == next ? within : 0;
        out[count++] = {const_cast<std::byte*>(pieces[i].data()) + from, pieces[i].size() - from};
      }
      ssize_t n = ::pwritev(fd_, out, static_cast<int>(count), static_cast<off_t>(offset));
      if (n < 0) {
        if (errno == EINTR) continue;
        return last_error();
      }
      offset += static_cast<uint64_t>(n);
      size_t left = static_cast<size_t>(n);
      while (next < pieces.size() && left >= pieces[next].size() - within) {
        left -= pieces[next].size() - within;
        ++next;
        within = 0;
      }
      within += left;
    }
    written_end_.store(offset, std::memory_order_relaxed);
    return {};
  }

  void start_sync() override { (void)::sync_file_range(fd_, 0, 0, SYNC_FILE_RANGE_WRITE); }
  void drop_cached_pages() override { (void)::posix_fadvise(fd_, 0, 0, POSIX_FADV_DONTNEED); }
  void will_read(uint64_t offset, uint64_t bytes) override {
    (void)::posix_fadvise(fd_, static_cast<off_t>(offset), static_cast<off_t>(bytes),
                          POSIX_FADV_WILLNEED);
  }

  FileError sync_data() override {
    if (::fdatasync(fd_) != 0) return last_error();
    if (!process_memory.sizes.keeps_synced_pages) drop_synced_pages();
    return {};
  }
  FileError sync_file_system() override { return result_of(::syncfs(fd_)); }
  FileError truncate(uint64_t size_bytes) override {
    return result_of(::ftruncate(fd_, static_cast<off_t>(size_bytes)));
  }
  FileError punch(uint64_t offset, uint64_t bytes) override {
    return result_of(::fallocate(fd_, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                                 static_cast<off_t>(offset), static_cast<off_t>(bytes)));
  }
  Result<uint64_t> size() override {
    struct stat st;
    if (::fstat(fd_, &st) != 0) return last_error();
    return static_cast<uint64_t>(st.st_size);
  }
  uint64_t block_bytes() override {
    struct statvfs st;
    return ::fstatvfs(fd_, &st) == 0 ? st.f_frsize : 0;
  }

 private:
  /// When the page cache fills a small container, the kernel pauses reads and writes for 100 ms at
  /// a time to reclaim it. The last pages stay because the next append would have to read them.
  void drop_synced_pages() {
    constexpr uint64_t kStepBytes = 512 << 10;
    const uint64_t end = written_end_.load(std::memory_order_relaxed) / kStepBytes * kStepBytes;
    const uint64_t start = dropped_end_.exchange(end, std::memory_order_relaxed);
    if (start >= end) return;
    (void)::posix_fadvise(fd_, static_cast<off_t>(start), static_cast<off_t>(end - start),
                          POSIX_FADV_DONTNEED);
  }

  const int fd_;
  std::atomic<uint64_t> written_end_{0}, dropped_end_{0};
};

struct PosixLock final : FileLock {
  explicit PosixLock(Descriptor locked) : fd(std::move(locked)) {}
  const Descriptor fd;
};

class PosixFileSystem final : public FileSystem {
 public:
  Result<std::unique_ptr<File>> open(const std::string& path, Open how) override {
    int flags = O_CLOEXEC;
    flags |= how == Open::read ? O_RDONLY : how == Open::write ? O_RDWR : O_RDWR | O_CREAT;
    int fd = ::open(path.c_str(), flags, 0640);
    if (fd < 0) return last_error();
    return std::make_unique<PosixFile>(fd);
  }
  FileError unlink(const std::string& path) override { return result_of(::unlink(path.c_str())); }
  FileError rename(const std::string& from, const std::string& to) override {
    return result_of(::rename(from.c_str(), to.c_str()));
  }
  FileError link(const std::string& from, const std::string& to) override {
    return result_of(::link(from.c_str(), to.c_str()));
  }
  Result<FileStatus> status(const std::string& path) override {
    struct stat st;
    if (::stat(path.c_str(), &st) != 0 && (errno != ENOENT || ::lstat(path.c_str(), &st) != 0))
      return last_error();
    return FileStatus{S_ISDIR(st.st_mode), static_cast<uint64_t>(st.st_size)};
  }
  FileError make_directory(const std::string& path) override {
    return result_of(::mkdir(path.c_str(), 0750));
  }
  FileError remove_directory(const std::string& path) override {
    return result_of(::rmdir(path.c_str()));
  }
  Result<std::vector<DirectoryEntry>> list(const std::string& path) override {
    const std::unique_ptr<DIR, int (*)(DIR*)> dir(::opendir(path.c_str()), ::closedir);
    if (!dir) return last_error();
    std::vector<DirectoryEntry> entries;
    for (;;) {
      errno = 0;  // only errno tells an error from the end of the directory
      const dirent* e = ::readdir(dir.get());
      if (!e && errno != 0) return last_error();
      if (!e) break;
      std::string name = e->d_name;
      if (name == "." || name == "..") continue;
      bool directory = e->d_type == DT_DIR;
      if (e->d_type == DT_UNKNOWN) {
        struct stat st;
        if (::fstatat(::dirfd(dir.get()), e->d_name, &st, AT_SYMLINK_NOFOLLOW) != 0) {
          if (errno == ENOENT) continue;
          return last_error();
        }
        directory = S_ISDIR(st.st_mode);
      }
      entries.push_back({std::move(name), directory});
    }
    std::ranges::sort(entries, {}, &DirectoryEntry::name);
    return entries;
  }
  FileError sync_directory(const std::string& path) override {
    const Descriptor fd(::open(path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    return fd ? result_of(::fsync(fd.get())) : last_error();
  }
  bool syncfs_is_reliable(const std::string& path) const override {
    utsname system{};
    return ::uname(&system) == 0 &&
           syncfs_is_reliable_on(system.release, type_of_file_system(path));
  }
  Result<uint64_t> free_bytes(const std::string& path) override {
    struct statvfs st;
    if (::statvfs(path.c_str(), &st) != 0) return last_error();
    return disk_space_of(st).free_bytes;
  }
  Result<std::unique_ptr<FileLock>> lock(const std::string& path) override {
    Descriptor fd(::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0640));
    if (!fd || ::flock(fd.get(), LOCK_EX | LOCK_NB) != 0) return last_error();
    return std::make_unique<PosixLock>(std::move(fd));
  }
};

}  // namespace

// ZFS reports success for a suspended pool, FUSE does not pass the call on, and overlayfs misses
// the write errors of the file system below it. Before 5.17, Linux ignores a failed commit.
bool syncfs_is_reliable_on(const std::string& release, uint32_t type) {
  char* rest = nullptr;
  const long major = std::strtol(release.c_str(), &rest, 10);
  return (is_supported_file_system(type) || type == TMPFS_MAGIC) &&
         (major > 5 || (major == 5 && *rest == '.' && std::strtol(rest + 1, nullptr, 10) >= 17));
}

std::string file_system_warning(const std::string& path) {
  const uint32_t type = type_of_file_system(path);
  if (is_supported_file_system(type)) return "";
  return "the data directory " + path + " is on " + describe_file_system(type) +
         "; the supported file systems are ext4, XFS and btrfs";
}

FileSystem& posix_file_system() {
  static PosixFileSystem files;
  return files;
}

}  // namespace tarry
