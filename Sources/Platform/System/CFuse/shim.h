// libfuse 3: the low-level interface of file systems in user space, and the kernel's protocol below it.
#pragma once
#define FUSE_USE_VERSION 314
#include <errno.h>
#include <fcntl.h>
#include <fuse_lowlevel.h>
#include <linux/fuse.h>
#include <linux/stat.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

// In libfuse 3.17, fuse_session_new is a macro that Swift cannot call.
static inline struct fuse_session *cfuse_session_new(struct fuse_args *arguments, const struct fuse_lowlevel_ops *callbacks,
                                                     void *context) {
  return fuse_session_new(arguments, callbacks, sizeof *callbacks, context);
}

// Has the kernel look up a name again before its next use. A kernel that cannot expire names removes the name from its cache.
static inline int cfuse_expire_entry(struct fuse_session *session, fuse_ino_t directory, const char *name, size_t length) {
#if FUSE_VERSION < FUSE_MAKE_VERSION(3, 15)
  return fuse_lowlevel_notify_expire_entry(session, directory, name, length, FUSE_LL_EXPIRE_ONLY);
#else
  int result = fuse_lowlevel_notify_expire_entry(session, directory, name, length);
  return result == -ENOSYS ? fuse_lowlevel_notify_inval_entry(session, directory, name, length) : result;
#endif
}

// Lets a newly opened /dev/fuse serve the same mount as `session`. The request's number is a macro that Swift cannot read.
static inline int cfuse_clone(int device, int session) {
  uint32_t source = (uint32_t)session;
  return ioctl(device, FUSE_DEV_IOC_CLONE, &source);
}

// The device number of a mount, without a request to its file system (AT_STATX_DONT_SYNC).
static inline int cfuse_device_number(const char *path, uint32_t *major, uint32_t *minor) {
  struct statx status;
  if (syscall(SYS_statx, AT_FDCWD, path, 0x4000, 0, &status) != 0) return -1;
  *major = status.stx_dev_major;
  *minor = status.stx_dev_minor;
  return 0;
}
