/* Injects faults into file operations of a server: errors, short writes and delays. Loaded with
 * LD_PRELOAD.
 *
 * The environment variable CONTROL (a macro) names a file of 4096 bytes, which the test maps as well
 * (struct control). It contains the current rule as text, or nothing:
 *
 *     <kind> <part of the path> <number>
 *
 * The kinds are:
 *
 *     sync, read, write   the operation fails with the errno <number>
 *     short               writes store half of the data; writes below 16 bytes fail with <number>
 *     slow                a sync is delayed by <number> milliseconds
 *     hold                a read at an offset blocks until the rule is removed
 *     rate                the disk writes <number> bytes per second
 *
 * The file also counts the operations that the rule has affected. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define CONTROL_BYTES 4096
#define RULE_BYTES 1024

/* Size of the simulated disk cache. Writes block while it is full. */
#define CACHE_BYTES (8 << 20)

struct control {
  _Atomic unsigned armed;
  char rule[RULE_BYTES];
  _Atomic unsigned hits;
};

static struct control *control;

__attribute__((constructor)) static void attach(void) {
  const char *path = getenv(CONTROL);
  int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
  if (fd < 0) return;
  void *at = mmap(NULL, CONTROL_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  close(fd);
  if (at != MAP_FAILED) control = at;
}

/* Whether the current rule has this kind and applies to the file. Sets its number. */
static int hit(const char *kind, int fd, long *number) {
  if (!control || !atomic_load(&control->armed)) return 0;
  char has[16], part[RULE_BYTES], link[64], path[4096];
  if (sscanf(control->rule, "%15s %1023s %ld", has, part, number) != 3 || strcmp(has, kind)) return 0;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, sizeof path - 1);
  if (length < 0) return 0;
  path[length] = 0;
  if (!strstr(path, part)) return 0;
  atomic_fetch_add(&control->hits, 1);
  return 1;
}

/* Whether the operation must fail. If so, errno is set. */
static int fails(const char *kind, int fd) {
  long number;
  int saved = errno;
  int is_hit = hit(kind, fd, &number);
  errno = is_hit ? (int)number : saved;
  return is_hit;
}

/* How many bytes of a write are stored: all, half, or none (-1). */
static ssize_t part_of(int fd, size_t count) {
  if (fails("write", fd)) return -1;
  if (!fails("short", fd)) return (ssize_t)count;
  return count >= 16 ? (ssize_t)(count / 2) : -1;
}

static void delay(int fd) {
  long millis;
  if (!hit("slow", fd, &millis)) return;
  struct timespec left = {millis / 1000, millis % 1000 * 1000000};
  while (nanosleep(&left, &left) && errno == EINTR) {
  }
}

static void hold(int fd) {
  long unused;
  if (!hit("hold", fd, &unused)) return;
  while (atomic_load(&control->armed)) usleep(1000);
}

static long long now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

/* The time at which the simulated disk will have written its whole cache. */
static _Atomic long long busy_until;

static void wait_until(long long then) {
  struct timespec at = {then / 1000000000, then % 1000000000};
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL) == EINTR) {
  }
}

/* Adds bytes to the cache of the simulated disk. Waits while the cache is full. */
static void give(int fd, ssize_t count) {
  long rate;
  int saved = errno;
  if (count > 0 && hit("rate", fd, &rate) && rate > 0) {
    long long before = atomic_load(&busy_until), after;
    do {
      long long now = now_ns();
      after = (before > now ? before : now) + count * 1000000000LL / rate;
    } while (!atomic_compare_exchange_weak(&busy_until, &before, after));
    wait_until(after - CACHE_BYTES * 1000000000LL / rate);
  }
  errno = saved;
}

/* Waits until the simulated disk has written its cache. */
static void drain(int fd) {
  long rate;
  int saved = errno;
  if (hit("rate", fd, &rate)) wait_until(atomic_load(&busy_until));
  errno = saved;
}

static ssize_t given(int fd, ssize_t count) {
  give(fd, count);
  return count;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int fsync(int fd) {
  delay(fd);
  drain(fd);
  return fails("sync", fd) ? -1 : REAL(fsync)(fd);
}

int fdatasync(int fd) {
  delay(fd);
  drain(fd);
  return fails("sync", fd) ? -1 : REAL(fdatasync)(fd);
}

int sync_file_range(int fd, off64_t from, off64_t count, unsigned flags) {
  return fails("sync", fd) ? -1 : REAL(sync_file_range)(fd, from, count, flags);
}

ssize_t read(int fd, void *to, size_t count) {
  return fails("read", fd) ? -1 : REAL(read)(fd, to, count);
}

ssize_t pread(int fd, void *to, size_t count, off_t at) {
  hold(fd);
  return fails("read", fd) ? -1 : REAL(pread)(fd, to, count, at);
}

ssize_t pread64(int fd, void *to, size_t count, off64_t at) {
  hold(fd);
  return fails("read", fd) ? -1 : REAL(pread64)(fd, to, count, at);
}

ssize_t write(int fd, const void *from, size_t count) {
  ssize_t part = part_of(fd, count);
  return part < 0 ? -1 : given(fd, REAL(write)(fd, from, (size_t)part));
}

ssize_t pwrite(int fd, const void *from, size_t count, off_t at) {
  ssize_t part = part_of(fd, count);
  return part < 0 ? -1 : given(fd, REAL(pwrite)(fd, from, (size_t)part, at));
}

ssize_t pwrite64(int fd, const void *from, size_t count, off64_t at) {
  ssize_t part = part_of(fd, count);
  return part < 0 ? -1 : given(fd, REAL(pwrite64)(fd, from, (size_t)part, at));
}

int fallocate(int fd, int mode, off_t from, off_t count) {
  return fails("write", fd) || fails("short", fd) ? -1 : REAL(fallocate)(fd, mode, from, count);
}

int posix_fallocate(int fd, off_t from, off_t count) {
  if (fails("write", fd) || fails("short", fd)) return errno;
  return REAL(posix_fallocate)(fd, from, count);
}
