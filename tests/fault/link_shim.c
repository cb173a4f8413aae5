/* Gives a broker a resolver of the test's own, keeps its connections on loopback, and lets the test
 * move the clock of its links. Load it with LD_PRELOAD. LINK_SHIM_DIR is a folder with these files:
 *   hosts/NAME  A line of addresses for each lookup of NAME, of which the last one repeats. While
 *               the file is empty, lookups wait. Only localhost needs no file.
 *   connects    Gets the line "passed ADDRESS PORT" or "stopped ADDRESS PORT" for each connect().
 *   skipped     The milliseconds by which the links' steady clock is ahead, as a 64-bit number.
 *               A second one has the seconds by which the time of day is ahead for all threads.
 * With LINK_SHIM_BROKER_TIME, the links' broker time moves with their steady clock.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum { kFirstTestPort = 10000, kLongestWaitNs = 20000000 };
static const volatile int64_t* skipped_ms;
static int moves_broker_time;

static int open_file(const char* folder, const char* name, int flags) {
  char path[1024];
  snprintf(path, sizeof path, "%s/%s%s", getenv("LINK_SHIM_DIR"), folder, name);
  return open(path, flags | O_CLOEXEC);
}

int connect(int fd, const struct sockaddr* to, socklen_t size) {
  if (to->sa_family == AF_INET || to->sa_family == AF_INET6) {
    char host[128] = "", port[16] = "";
    getnameinfo(to, size, host, sizeof host, port, sizeof port, NI_NUMERICHOST | NI_NUMERICSERV);
    int passes =
        (!strncmp(host, "127.", 4) || !strcmp(host, "::1")) && atoi(port) >= kFirstTestPort;
    int record = open_file("", "connects", O_WRONLY | O_APPEND);
    dprintf(record, "%s %s %s\n", passes ? "passed" : "stopped", host, port);
    close(record);
    if (!passes) return errno = ENETUNREACH, -1;
  }
  return (int)syscall(SYS_connect, fd, to, size);
}

/* Reads the next answer for a name. Returns 0 if the name is unknown. */
static int next_answer(const char* name, char* text, size_t size) {
  for (;; usleep(10000)) {
    int file = open_file("hosts/", name, O_RDWR);
    if (file < 0) return 0;
    ssize_t length = read(file, text, size - 1);
    text[length > 0 ? length : 0] = 0;
    char* end = strchr(text, '\n');
    if (end) {
      *end++ = 0;
      pwrite(file, end, strlen(end), 0);
      ftruncate(file, (off_t)strlen(end));
    }
    close(file);
    if (length > 0) return 1;
  }
}

int getaddrinfo(const char* name, const char* port, const struct addrinfo* hints,
                struct addrinfo** out) {
  __typeof__(getaddrinfo)* real = dlsym(RTLD_NEXT, "getaddrinfo");
  struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
  int wants_numeric = numeric.ai_flags & AI_NUMERICHOST;
  numeric.ai_flags = (numeric.ai_flags | AI_NUMERICHOST) & ~AI_ADDRCONFIG;
  int result = real(name, port, &numeric, out);
  if (result == 0 || wants_numeric || !name) return result;
  if (!strcmp(name, "localhost")) return real("127.0.0.1", port, &numeric, out);
  char text[1024], *rest = text;
  if (!next_answer(name, text, sizeof text)) return EAI_NONAME;
  for (char* address; (address = strsep(&rest, " "));) {
    if (real(address, port, &numeric, out) != 0) abort();
    while (*out) out = &(*out)->ai_next;
  }
  return 0;
}

static int runs_links(void) {
  static __thread char name[16];
  if (!name[0]) prctl(PR_GET_NAME, name);
  return skipped_ms && strstr(name, "link");
}

int clock_gettime(clockid_t id, struct timespec* out) {
  int result = (int)syscall(SYS_clock_gettime, id, out);
  if (result == 0 && id == CLOCK_REALTIME && skipped_ms) out->tv_sec += skipped_ms[1];
  int moves = id == CLOCK_MONOTONIC || (id == CLOCK_BOOTTIME && moves_broker_time);
  if (result == 0 && moves && runs_links()) {
    int64_t ns = out->tv_sec * 1000000000LL + out->tv_nsec + *skipped_ms * 1000000;
    *out = (struct timespec){ns / 1000000000, ns % 1000000000};
  }
  return result;
}

/* The loop has to wake up to notice that its clock has moved. */
int timerfd_settime(int fd, int flags, const struct itimerspec* value, struct itimerspec* old) {
  struct itimerspec capped = *value;
  if (runs_links() && flags == 0 &&
      (value->it_value.tv_sec > 0 || value->it_value.tv_nsec > kLongestWaitNs)) {
    capped.it_value = (struct timespec){0, kLongestWaitNs};
  }
  return (int)syscall(SYS_timerfd_settime, fd, flags, &capped, old);
}

__attribute__((constructor)) static void begin(void) {
  int file = open_file("", "skipped", O_RDONLY);
  skipped_ms = mmap(NULL, 2 * sizeof *skipped_ms, PROT_READ, MAP_SHARED, file, 0);
  moves_broker_time = getenv("LINK_SHIM_BROKER_TIME") != NULL;
  if (skipped_ms == MAP_FAILED) abort();
  close(file);
}
