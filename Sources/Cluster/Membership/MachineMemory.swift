import Core
import Crypto
package import Disk
import Features
import Glibc
package import Observability

/// A node's directory in the machine's memory. It outlasts the process but not a reboot, and does not go back in time with the disk.
///
/// Its files only tell a starting node how far the last process had come. Without them, the node starts as after a power cut.
package enum MachineMemory {
  private static let root: FilePath = "/dev/shm"

  /// Creates the directory that belongs to a data directory, unless it exists. Returns nil if it cannot be used. It blocks.
  package static func directory(for data: FilePath, logger: Logger) -> FilePath? {
    var cause = "another user can change it"
    var path = root
    do {
      let name = SHA256.hash(ByteBuffer(try FilePath(absolute: data.string).string)).withBytes {
        Hex.encode($0)
      }
      path = root / "varve-\(name.prefix(16))"
      var status = stat()
      try LocalFileSystem().createDirectories(path)
      // Check the owner and the permissions, because any user can create entries in /dev/shm.
      if lstat(path.string, &status) == 0, status.st_uid == geteuid(),
        status.st_mode & (S_IWGRP | S_IWOTH) == 0
      {
        return path
      }
    } catch {
      cause = "\(error)"
    }
    logger.warning(
      "directory in memory unusable, so a crash of this process counts as a power cut",
      ["path": .string(path.string), "cause": .string(cause)])
    return nil
  }
}
