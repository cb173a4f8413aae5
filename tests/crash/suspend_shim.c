/* Simulates a suspend of one hour for each SIGUSR1. Load it into the broker with LD_PRELOAD.
 * As in a real suspend, CLOCK_REALTIME, CLOCK_BOOTTIME and their timers move on, while
 * CLOCK_MONOTONIC and its timers do not.
 */
#define _GNU_SOURCE
#include <signal.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum { kSuspendSeconds = 3600, kDescriptors = 1024 };
static atomic_long slept_seconds;
static atomic_bool timer_moves[kDescriptors];

static int moves(clockid_t id) { return id == CLOCK_REALTIME || id == CLOCK_BOOTTIME; }

int clock_gettime(clockid_t id, struct timespec* out) {
  int result = (int)syscall(SYS_clock_gettime, id, out);
  if (result == 0 && moves(id)) out->tv_sec += slept_seconds;
  return result;
}

int timerfd_create(clockid_t id, int flags) {
  int fd = (int)syscall(SYS_timerfd_create, id, flags);
  if (fd >= 0 && fd < kDescriptors) timer_moves[fd] = moves(id);
  return fd;
}

static void suspend(int number) {
  (void)number;
  slept_seconds += kSuspendSeconds;
  for (int fd = 0; fd < kDescriptors; ++fd) {
    struct itimerspec left;
    if (!timer_moves[fd] || timerfd_gettime(fd, &left) != 0) continue;
    if (left.it_value.tv_sec == 0 && left.it_value.tv_nsec == 0) continue;
    left.it_value.tv_sec -= kSuspendSeconds;
    if (left.it_value.tv_sec < 0) left.it_value = (struct timespec){0, 1};
    timerfd_settime(fd, 0, &left, NULL);
  }
}

__attribute__((constructor)) static void begin(void) { signal(SIGUSR1, suspend); }
