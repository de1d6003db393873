// Preloaded into Varve's processes: counts their syncs and copies in the file that COUNTS names.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

// A round is a time in which syncs overlap. The benchmark sets the delay, so that they also do on a fast disk.
static struct { _Atomic long delay_microseconds, syncs, rounds, copied_bytes, running; } early, *counts = &early;

__attribute__((constructor)) static void begin(void) {
  int file = open(getenv("COUNTS"), O_RDWR);
  counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (counts == MAP_FAILED) abort();
  close(file);
}

#define REAL(name) \
  static __typeof__(name) *real; \
  if (!real) real = dlsym(RTLD_NEXT, #name)

#define SYNC(name) \
  int name(int file) { \
    REAL(name); \
    counts->syncs++; \
    if (counts->running++ == 0) counts->rounds++; \
    if (counts->delay_microseconds) usleep(counts->delay_microseconds); \
    int result = real(file); \
    counts->running--; \
    return result; \
  }

// Shorter copies are not content.
#define COPY(name) \
  void *name(void *target, const void *source, size_t count) { \
    REAL(name); \
    if (count >= 1024) counts->copied_bytes += count; \
    return real(target, source, count); \
  }

SYNC(fsync) SYNC(fdatasync) SYNC(syncfs) COPY(memcpy) COPY(memmove)
