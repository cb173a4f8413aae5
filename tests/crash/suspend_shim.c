/* Simulates a suspend of one hour for each SIGUSR1. Load it into the broker with LD_PRELOAD.
 * As in a real suspend, CLOCK_REALTIME, CLOCK_BOOTTIME and their timers move on, while
 * CLOCK_MONOTONIC and its timers do not.
 *   SUSPEND_SHIM_SECONDS  the length of a suspend, instead of an hour
 *   SUSPEND_SHIM_SLEPT    the seconds that the suspends before this start have taken
 */
#define _GNU_SOURCE
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum { kDescriptors = 1024 };
static long suspend_seconds = 3600;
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
  slept_seconds += suspend_seconds;
  for (int fd = 0; fd < kDescriptors; ++fd) {
    struct itimerspec left;
    if (!timer_moves[fd] || timerfd_gettime(fd, &left) != 0) continue;
    if (left.it_value.tv_sec == 0 && left.it_value.tv_nsec == 0) continue;
    left.it_value.tv_sec -= suspend_seconds;
    if (left.it_value.tv_sec < 0) left.it_value = (struct timespec){0, 1};
    timerfd_settime(fd, 0, &left, NULL);
  }
}

__attribute__((constructor)) static void begin(void) {
  const char* seconds = getenv("SUSPEND_SHIM_SECONDS");
  const char* slept = getenv("SUSPEND_SHIM_SLEPT");
  if (seconds) suspend_seconds = atol(seconds);
  if (slept) slept_seconds = atol(slept);
  signal(SIGUSR1, suspend);
}
