// A library for LD_PRELOAD that adds the bytes of all long calls of memcpy and memmove to the counter in the file $COPIES_FILE.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static uint64_t *copied;

__attribute__((constructor)) static void map_counter(void) {
  int file = open(getenv("COPIES_FILE"), O_RDWR);
  copied = mmap(NULL, sizeof *copied, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (copied == MAP_FAILED) abort();
  close(file);
}

void *memmove(void *target, const void *source, size_t count) {
  static void *(*original)(void *, const void *, size_t);
  if (!original) original = dlsym(RTLD_NEXT, "memmove");
  if (copied && count >= 1024) __atomic_fetch_add(copied, count, __ATOMIC_RELAXED);
  return original(target, source, count);
}

void *memcpy(void *target, const void *source, size_t count) { return memmove(target, source, count); }
