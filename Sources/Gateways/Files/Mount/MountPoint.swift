import CFuse
import Glibc
import Observability
import Runtime

/// The system calls for the directory of a mount. They may block.
struct MountPoint: Sendable {
  let directory: String
  let logger: Logger

  /// Unmounts what processes that no longer exist had mounted. Checks the directory.
  func removeStaleMounts() throws(MountError) {
    // The kernel responds to stat(2) from its cache, also for a dead mount. It never does for statvfs(3).
    var space = statvfs()
    // ECONNABORTED: the process ended during the call.
    while statvfs(directory, &space) != 0 && (errno == ENOTCONN || errno == ECONNABORTED) {
      let error = SystemError.last("statvfs")
      guard try unmount(isForced: true) else { throw .unusableDirectory(directory, error) }
      logger.warning("removed the mount of a process that has ended", ["directory": .string(directory)])
    }
    var status = stat()
    guard stat(directory, &status) == 0 else { throw .unusableDirectory(directory, .last("stat")) }
    guard status.st_mode & S_IFMT == S_IFDIR else {
      throw .unusableDirectory(directory, SystemError(code: ENOTDIR, operation: "stat"))
    }
  }

  /// - Parameter isForced: ends the connection to the kernel, so that programs get errors from the files that they use.
  /// - Returns: false if files are in use.
  @discardableResult
  func unmount(isForced: Bool) throws(MountError) -> Bool {
    if umount2(directory, isForced ? Int32(MNT_FORCE | MNT_DETACH) : 0) == 0 { return true }
    let error = SystemError.last("umount")
    switch error.code {
    case EBUSY: return false
    case EPERM: return try unmountAsUser(isForced: isForced)
    default: throw .system(error)
    }
  }

  /// Only fusermount3 may unmount for other users than root.
  private func unmountAsUser(isForced: Bool) throws(MountError) -> Bool {
    let words = ["fusermount3", "-u", "-q"] + (isForced ? ["-z"] : []) + ["--", directory]
    let arguments: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) } + [nil]
    defer { for argument in arguments { free(argument) } }
    var process: pid_t = 0
    let error = posix_spawnp(&process, "fusermount3", nil, nil, arguments, environ)
    guard error == 0 else { throw .system(SystemError(code: error, operation: "starting fusermount3")) }
    var status: Int32 = 0
    while waitpid(process, &status, 0) < 0 {
      guard errno == EINTR else { throw .system(.last("waitpid")) }
    }
    return status == 0
  }

  /// The numbers of the file system that is mounted now, as `major:minor`.
  var device: String? {
    var major: UInt32 = 0
    var minor: UInt32 = 0
    return cfuse_device_number(directory, &major, &minor) == 0 ? "\(major):\(minor)" : nil
  }

  /// Sets how much the kernel reads ahead. Without root's rights it stays at 128 KiB.
  func setReadAhead(bytes: Int) {
    guard geteuid() == 0, let device else { return }
    let setting = open("/sys/class/bdi/\(device)/read_ahead_kb", O_WRONLY | O_CLOEXEC)
    let text = String(bytes / 1024)
    if setting < 0 || write(setting, text, text.utf8.count) < 0 {
      logger.debug("changing the kernel's read-ahead failed", ["error": .error(SystemError.last("write"))])
    }
    if setting >= 0 { close(setting) }
  }
}
