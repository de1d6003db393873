// Preloaded with libfaketime, which speeds up the monotonic clock but does not know sem_clockwait. The kernel would take a deadline of
// the fast clock for one of its own, so that a pause of a millisecond would last as long as the fast clock is ahead.
#define _GNU_SOURCE
#include <semaphore.h>
#include <time.h>

static long long nanoseconds(struct timespec time) { return time.tv_sec * 1000000000LL + time.tv_nsec; }

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
  struct timespec now, wall;
  clock_gettime(clock, &now);
  clock_gettime(CLOCK_REALTIME, &wall);
  long long end = nanoseconds(wall) + nanoseconds(*deadline) - nanoseconds(now);
  return sem_timedwait(semaphore, &(struct timespec){end / 1000000000, end % 1000000000});
}
