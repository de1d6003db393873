// Preloaded with libfaketime, which speeds up the monotonic clock but does not know sem_clockwait. The kernel would take a deadline of
// the fast clock for one of its own, so that a pause of a millisecond would last as long as the fast clock is ahead.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <semaphore.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long long nanoseconds(struct timespec time) { return time.tv_sec * 1000000000LL + time.tv_nsec; }

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
  int (*original)(sem_t *, clockid_t, const struct timespec *) = dlsym(RTLD_NEXT, "sem_clockwait");
  struct timespec fast, real;
  clock_gettime(clock, &fast);
  syscall(SYS_clock_gettime, clock, &real);
  long long end = nanoseconds(real) + (nanoseconds(*deadline) - nanoseconds(fast)) / SPEED;
  return original(semaphore, clock, &(struct timespec){end / 1000000000, end % 1000000000});
}
