// A library for LD_PRELOAD that stops the wall clock at the second that the file $CLOCK_FILE holds as a native integer.
// With libfaketime and a clock that stands still, the servers keep a core busy.

#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile long *seconds;

__attribute__((constructor)) static void map_clock_file(void) {
  int file = open(getenv("CLOCK_FILE"), O_RDONLY);
  seconds = mmap(NULL, sizeof *seconds, PROT_READ, MAP_SHARED, file, 0);
  if (seconds == MAP_FAILED) abort();
  close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  // The constructors of other libraries may run before the one above.
  if (clock != CLOCK_REALTIME || !seconds) return syscall(SYS_clock_gettime, clock, time);
  *time = (struct timespec){.tv_sec = *seconds};
  return 0;
}
