// A library for LD_PRELOAD that counts steps of SQLite, allocations, syncs and wakeups of threads in the file $WORK_FILE.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static struct { _Atomic long steps, allocations, syncs, wakeups; } early, *counts = &early;

__attribute__((constructor)) static void map_counts(void) {
  int file = open(getenv("WORK_FILE"), O_RDWR);
  counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (counts == MAP_FAILED) abort();
  close(file);
}

#define COUNT(counter, amount, name, ...) \
  static __typeof__(name) *original; \
  if (!original) original = dlsym(RTLD_NEXT, #name); \
  counts->counter += amount; \
  return original(__VA_ARGS__)

int sqlite3_step(void *statement) { COUNT(steps, 1, sqlite3_step, statement); }
int fsync(int file) { COUNT(syncs, 1, fsync, file); }
int fdatasync(int file) { COUNT(syncs, 1, fdatasync, file); }
int sem_post(sem_t *semaphore) { COUNT(wakeups, 1, sem_post, semaphore); }
// Eight bytes to an eventfd wake an event loop.
ssize_t write(int file, const void *bytes, size_t count) { COUNT(wakeups, count == 8, write, file, bytes, count); }

// dlsym itself may allocate.
void *__libc_malloc(size_t);
void *malloc(size_t size) {
  counts->allocations++;
  return __libc_malloc(size);
}
