// Load for a mounted directory, without an interpreter: its cost would hide the file system's. Prints one line of figures, in seconds.
//
// files-load write  FILE BYTES           the whole, the part in fsync
// files-load read   FILE                 the whole
// files-load poke   FILE COUNT           the whole, for COUNT writes of 4 KiB at random places, each with fsync
// files-load peek   FILE COUNT           the whole, for COUNT reads of 4 KiB at random places, with O_DIRECT
// files-load create DIRECTORY COUNT SIZE the whole, the parts in open, write and close
// files-load list   DIRECTORY COUNT      the whole, the part before the first entry; stats every entry as `ls -l` does
// files-load names  DIRECTORY COUNT      the same without stat
// files-load stat   DIRECTORY COUNT TIMES   the whole, for TIMES calls over the first COUNT files
// files-load delete DIRECTORY COUNT      the whole
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK = 1 << 20 };

static void fail(const char *what, const char *path) {
  fprintf(stderr, "files-load: %s %s: %s\n", what, path, strerror(errno));
  exit(1);
}

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

// Bytes that neither compress nor repeat from block to block.
static void fill(unsigned char *bytes, size_t count, unsigned long seed) {
  for (size_t index = 0; index + 8 <= count; index += 8) {
    seed ^= seed << 13, seed ^= seed >> 7, seed ^= seed << 17;
    memcpy(bytes + index, &seed, 8);
  }
}

static void write_file(const char *path, long bytes) {
  static unsigned char block[BLOCK];
  int file = open(path, O_CREAT | O_WRONLY | O_TRUNC, 0644);
  if (file < 0) fail("creating", path);
  fill(block, BLOCK, 88172645463325252);
  double began = now();
  for (long number = 0; number * BLOCK < bytes; number++) {
    memcpy(block, &number, sizeof number);
    long left = bytes - number * BLOCK, size = left < BLOCK ? left : BLOCK;
    for (long done = 0, count; done < size; done += count)
      if ((count = write(file, block + done, size - done)) <= 0) fail("writing", path);
  }
  double written = now();
  if (fsync(file) != 0) fail("syncing", path);
  double synced = now();
  if (close(file) != 0) fail("closing", path);
  printf("%f %f\n", now() - began, synced - written);
}

static void read_file(const char *path) {
  static char block[BLOCK];
  double began = now();
  int file = open(path, O_RDONLY);
  if (file < 0) fail("opening", path);
  long bytes = 0, count;
  while ((count = read(file, block, BLOCK)) > 0) {
    long number;
    memcpy(&number, block, sizeof number);
    if (count == BLOCK && number != bytes / BLOCK) {
      fprintf(stderr, "files-load: %s has other bytes at %ld\n", path, bytes);
      exit(1);
    }
    bytes += count;
  }
  if (count < 0) fail("reading", path);
  close(file);
  printf("%f %ld\n", now() - began, bytes);
}

static void use_at_random(const char *path, long count, int writes) {
  static unsigned char page[4096] __attribute__((aligned(4096)));
  int file = open(path, writes ? O_WRONLY : O_RDONLY | O_DIRECT);
  struct stat status;
  if (file < 0 || fstat(file, &status) != 0) fail("opening", path);
  fill(page, sizeof page, 1234567);
  double began = now();
  srandom(getpid());
  for (long number = 0; number < count; number++) {
    off_t offset = random() % (status.st_size / sizeof page) * sizeof page;
    long done = writes ? pwrite(file, page, sizeof page, offset) : pread(file, page, sizeof page, offset);
    if (done != sizeof page || (writes && fsync(file) != 0)) fail(writes ? "writing" : "reading", path);
  }
  printf("%f\n", now() - began);
  close(file);
}

// A name in the working directory. printf would take longer than a cached stat.
static const char *name_of(long number) {
  static char name[] = "file-0000000";
  for (int digit = 11; digit > 4; digit--, number /= 10) name[digit] = '0' + number % 10;
  return name;
}

static void enter(const char *directory) {
  if (chdir(directory) != 0) fail("entering", directory);
}

static void create_files(const char *directory, long count, long size) {
  unsigned char *bytes = malloc(size + 8);
  enter(directory);
  fill(bytes, size, 1234567);
  double opening = 0, writing = 0, closing = 0, began = now(), last = began, time;
  for (long number = 0; number < count; number++) {
    const char *path = name_of(number);
    int file = open(path, O_CREAT | O_EXCL | O_WRONLY, 0644);
    if (file < 0) fail("creating", path);
    opening += (time = now()) - last, last = time;
    if (write(file, bytes, size) != size) fail("writing", path);
    writing += (time = now()) - last, last = time;
    if (close(file) != 0) fail("closing", path);
    closing += (time = now()) - last, last = time;
  }
  printf("%f %f %f %f\n", last - began, opening, writing, closing);
}

static void list_files(const char *directory, long count, int with_stat) {
  double began = now(), first = 0;
  DIR *entries = opendir(directory);
  if (!entries) fail("opening", directory);
  long found = 0;
  struct dirent *entry;
  while (errno = 0, (entry = readdir(entries))) {
    if (entry->d_name[0] == '.') continue;
    if (found++ == 0) first = now() - began;
    struct stat status;
    if (with_stat && fstatat(dirfd(entries), entry->d_name, &status, AT_SYMLINK_NOFOLLOW) != 0) fail("stat", entry->d_name);
  }
  if (errno) fail("listing", directory);
  closedir(entries);
  if (found != count) {
    fprintf(stderr, "files-load: %s has %ld entries, not %ld\n", directory, found, count);
    exit(1);
  }
  printf("%f %f\n", now() - began, first);
}

static void stat_files(const char *directory, long count, long times) {
  struct stat status;
  enter(directory);
  for (long number = 0; number < count; number++)
    if (stat(name_of(number), &status) != 0) fail("stat", name_of(number));
  double began = now();
  for (long time = 0; time < times; time++)
    if (stat(name_of(time % count), &status) != 0) fail("stat", name_of(time % count));
  printf("%f\n", now() - began);
}

static void delete_files(const char *directory, long count) {
  enter(directory);
  double began = now();
  for (long number = 0; number < count; number++)
    if (unlink(name_of(number)) != 0) fail("deleting", name_of(number));
  printf("%f\n", now() - began);
}

int main(int count, char **arguments) {
  const char *command = count > 2 ? arguments[1] : "", *path = arguments[2];
  long first = count > 3 ? atol(arguments[3]) : 0, second = count > 4 ? atol(arguments[4]) : 0;
  if (!strcmp(command, "write") && count == 4) write_file(path, first);
  else if (!strcmp(command, "read") && count == 3) read_file(path);
  else if (!strcmp(command, "poke") && count == 4) use_at_random(path, first, 1);
  else if (!strcmp(command, "peek") && count == 4) use_at_random(path, first, 0);
  else if (!strcmp(command, "create") && count == 5) create_files(path, first, second);
  else if (!strcmp(command, "list") && count == 4) list_files(path, first, 1);
  else if (!strcmp(command, "names") && count == 4) list_files(path, first, 0);
  else if (!strcmp(command, "stat") && count == 5) stat_files(path, first, second);
  else if (!strcmp(command, "delete") && count == 4) delete_files(path, first);
  else {
    fprintf(stderr, "files-load: see the head of files.c\n");
    return 64;
  }
  return 0;
}
