// Wrappers that need _GNU_SOURCE before the first system header, which a Clang module imported by Swift
// cannot guarantee.
#define _GNU_SOURCE
#include "clinux.h"

int clinux_set_thread_name(const char *name) { return pthread_setname_np(pthread_self(), name); }

#include <sys/syscall.h>

int64_t clinux_kernel_nanoseconds(clockid_t clock) {
  struct timespec now;
  return syscall(SYS_clock_gettime, clock, &now) == 0 ? now.tv_sec * 1000000000LL + now.tv_nsec : -1;
}

void clinux_lower_priority(void) {
  // Linux applies both calls to the calling thread only. Lowering a priority is always permitted, so errors
  // are ignored. SCHED_BATCH with nice 10 gets about a tenth of a busy core. Since Linux 6.12 the time slice
  // is 0.1 ms, so that waking threads wait no longer; older kernels ignore it.
  struct {
    unsigned size, policy;
    unsigned long long flags;
    int nice;
    unsigned priority;
    unsigned long long turn_ns, deadline_ns, period_ns;
  } attributes = {.size = 48, .policy = 3 /* SCHED_BATCH */, .nice = 10, .turn_ns = 100000};
  if (syscall(SYS_sched_setattr, 0, &attributes, 0) != 0) (void)!nice(10);
  // The lowest priority of the best-effort class (2); glibc has no wrapper.
  syscall(SYS_ioprio_set, 1, 0, 2 << 13 | 7);
}

#include <string.h>

const char *clinux_error_name(int code) { return strerrorname_np(code); }

const char *clinux_error_text(int code) { return strerrordesc_np(code); }
int clinux_dup3(int from, int to, int flags) { return dup3(from, to, flags); }

#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/uio.h>

_Thread_local void *clinux_loop_of_thread;
_Thread_local void *clinux_wakeup_batch_of_thread;

int clinux_accept(int listener, void *address, unsigned *length) {
  return accept4(listener, address, length, SOCK_NONBLOCK | SOCK_CLOEXEC);
}

ssize_t clinux_pread_cached(int descriptor, void *bytes, size_t count, off_t offset) {
  struct iovec range = {.iov_base = bytes, .iov_len = count};
  return preadv2(descriptor, &range, 1, offset, RWF_NOWAIT);
}

ssize_t clinux_sendfile(int socket, int file, off_t offset, size_t count) {
  return sendfile(socket, file, &offset, count);
}

#include <sched.h>

int clinux_core_count(void) {
  cpu_set_t cores;
  return sched_getaffinity(0, sizeof cores, &cores) == 0 ? CPU_COUNT(&cores) : 1;
}

#include <semaphore.h>

int clinux_semaphore_wait_until(void *semaphore, int64_t seconds, int64_t nanoseconds) {
  struct timespec deadline = {.tv_sec = seconds, .tv_nsec = nanoseconds};
  return sem_clockwait(semaphore, CLOCK_MONOTONIC, &deadline);
}

// Defined only in coverage builds.
__attribute__((weak)) int __llvm_profile_write_file(void);

void clinux_exit(int status) {
  if (__llvm_profile_write_file) __llvm_profile_write_file();
  _exit(status);
}
