/* Notes how to undo each write that was not synced, so that power_cut.py can play a power cut. Preload it into the daemon.
 *   POWER_SHIM_DIR    Files below it are watched.
 *   POWER_SHIM_NOTES  This directory has the file `log`, and gets a hard link to each written file, named by its inode.
 * The log begins with its own length, which leaves out an entry that a kill has torn. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { CHANGED = 1, SYNCED = 2 };

/* CHANGED: the file had this size, and `bytes` old bytes from `offset` on follow the entry.
 * SYNCED: the changes that the log has before `offset` are durable. Inode 0 stands for all files. */
struct entry {
  uint64_t kind, inode, size, offset, bytes;
};

static const char *dir, *notes;
static int log_fd;
static volatile uint64_t* log_end;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

#define REAL(name)                                                \
  ({                                                              \
    static __typeof__(&name) real;                                \
    if (!real) real = (__typeof__(&name))dlsym(RTLD_NEXT, #name); \
    real;                                                         \
  })

static void require(int good, const char* what) {
  if (good) return;
  perror(what);
  abort();
}

__attribute__((constructor)) static void begin(void) {
  char path[PATH_MAX];
  dir = getenv("POWER_SHIM_DIR");
  notes = getenv("POWER_SHIM_NOTES");
  if (!dir || !notes) return;
  snprintf(path, sizeof path, "%s/log", notes);
  log_fd = open(path, O_RDWR | O_CLOEXEC);
  void* mapped = mmap(NULL, sizeof *log_end, PROT_READ | PROT_WRITE, MAP_SHARED, log_fd, 0);
  require(mapped != MAP_FAILED, "power_shim: cannot open the log");
  log_end = mapped;
}

static int is_watched(int fd, struct stat* status) {
  char link[64], path[PATH_MAX] = "";
  if (!log_end || fstat(fd, status) != 0 || !(S_ISREG(status->st_mode) || S_ISDIR(status->st_mode))) return 0;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  return readlink(link, path, sizeof path - 1) > 0 && strncmp(path, dir, strlen(dir)) == 0;
}

static void append(struct entry entry, const void* bytes) {
  const struct iovec pieces[] = {{&entry, sizeof entry}, {(void*)bytes, entry.bytes}};
  const long size = sizeof entry + entry.bytes;
  require(syscall(SYS_pwritev, log_fd, pieces, 2, *log_end, 0) == size, "power_shim: cannot write the log");
  *log_end += size;
}

/* Saves what a change will overwrite. A negative offset stands for the descriptor's position. */
static void save(int fd, off_t offset, uint64_t bytes) {
  char source[64], kept[PATH_MAX];
  struct stat status;
  fstat(fd, &status);
  snprintf(source, sizeof source, "/proc/self/fd/%d", fd);
  snprintf(kept, sizeof kept, "%s/%lu", notes, (unsigned long)status.st_ino);
  /* The link also keeps the inode's number from being used again. A file that has lost its name needs no entry. */
  if (linkat(AT_FDCWD, source, AT_FDCWD, kept, AT_SYMLINK_FOLLOW) != 0 && errno != EEXIST) {
    require(errno == ENOENT, "power_shim: cannot link a file");
    return;
  }
  if (offset < 0) offset = fcntl(fd, F_GETFL) & O_APPEND ? status.st_size : lseek(fd, 0, SEEK_CUR);
  const uint64_t behind = offset < status.st_size ? status.st_size - offset : 0;
  if (bytes > behind) bytes = behind;
  char* old = malloc(bytes + 1);
  if (bytes > 0) {
    const int reader = open(kept, O_RDONLY | O_CLOEXEC);
    require(syscall(SYS_pread64, reader, old, bytes, offset) == (long)bytes, "power_shim: cannot read a file");
    close(reader);
  }
  append((struct entry){CHANGED, status.st_ino, status.st_size, offset, bytes}, old);
  free(old);
}

#define CHANGE(fd, offset, bytes, call)          \
  struct stat status;                            \
  if (!is_watched(fd, &status)) return call;     \
  pthread_mutex_lock(&mutex);                    \
  save(fd, offset, bytes);                       \
  const ssize_t result = call;                   \
  pthread_mutex_unlock(&mutex);                  \
  return result

static uint64_t total(const struct iovec* pieces, int count) {
  uint64_t bytes = 0;
  for (int i = 0; i < count; ++i) bytes += pieces[i].iov_len;
  return bytes;
}

ssize_t write(int fd, const void* p, size_t n) { CHANGE(fd, -1, n, REAL(write)(fd, p, n)); }
ssize_t pwrite(int fd, const void* p, size_t n, off_t at) { CHANGE(fd, at, n, REAL(pwrite)(fd, p, n, at)); }
ssize_t pwrite64(int fd, const void* p, size_t n, off64_t at) { CHANGE(fd, at, n, REAL(pwrite64)(fd, p, n, at)); }
ssize_t pwritev(int fd, const struct iovec* v, int n, off_t at) { CHANGE(fd, at, total(v, n), REAL(pwritev)(fd, v, n, at)); }
ssize_t pwritev64(int fd, const struct iovec* v, int n, off64_t at) {
  CHANGE(fd, at, total(v, n), REAL(pwritev64)(fd, v, n, at));
}
int ftruncate(int fd, off_t size) { CHANGE(fd, size, UINT64_MAX, REAL(ftruncate)(fd, size)); }
int ftruncate64(int fd, off64_t size) { CHANGE(fd, size, UINT64_MAX, REAL(ftruncate64)(fd, size)); }
int fallocate(int fd, int mode, off_t at, off_t n) { CHANGE(fd, at, n, REAL(fallocate)(fd, mode, at, n)); }
int fallocate64(int fd, int mode, off64_t at, off64_t n) { CHANGE(fd, at, n, REAL(fallocate64)(fd, mode, at, n)); }

/* A sync covers only the changes that were complete when it began. */
static int sync_with(int (*real)(int), int fd, int all_files) {
  struct stat status;
  if (!is_watched(fd, &status)) return real(fd);
  pthread_mutex_lock(&mutex);
  const uint64_t covered = *log_end;
  pthread_mutex_unlock(&mutex);
  if (real(fd) != 0) return -1;
  pthread_mutex_lock(&mutex);
  append((struct entry){SYNCED, all_files ? 0 : status.st_ino, 0, covered, 0}, NULL);
  pthread_mutex_unlock(&mutex);
  return 0;
}

int fdatasync(int fd) { return sync_with(REAL(fdatasync), fd, 0); }
int fsync(int fd) { return sync_with(REAL(fsync), fd, 0); }
int syncfs(int fd) { return sync_with(REAL(syncfs), fd, 1); }
