// A library for LD_PRELOAD that shifts the wall clock by the seconds in the file $WALL_CLOCK_FILE, as `date --set` would.
// With -DSTOPPED, the clock stands still at that second instead.
// libfaketime can do neither. If it spares the monotonic clock, Swift's timers never fire, and on a stopped clock the servers spin.

#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *seconds;

__attribute__((constructor)) static void map_file(void) {
  int file = open(getenv("WALL_CLOCK_FILE"), O_RDONLY);
  seconds = mmap(NULL, sizeof *seconds, PROT_READ, MAP_SHARED, file, 0);
  if (seconds == MAP_FAILED) abort();
  close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  int result = syscall(SYS_clock_gettime, clock, now);
  // The constructors of other libraries may run before the one above.
  if (clock != CLOCK_REALTIME || !seconds) return result;
#ifdef STOPPED
  *now = (struct timespec){0};
#endif
  now->tv_sec += *seconds;
  return result;
}

time_t time(time_t *result) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (result) *result = now.tv_sec;
  return now.tv_sec;
}
