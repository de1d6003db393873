package import Disk
import Glibc
package import Runtime

/// The Unix socket in a data directory, through which commands reach the node that runs on it.
package final class CommandSocket: Sendable {
  package let path: FilePath
  /// Valid for as long as this object exists.
  package let address: SocketAddress
  private let directory: Int32

  package init(in data: FilePath) {
    path = data / "admin.sock"
    // The prefix keeps a directory whose name begins with @ out of the abstract namespace.
    let direct = path.string.hasPrefix("/") ? path.string : "./\(path)"
    // An address has only 108 bytes. The link to an open directory is short however long its path is.
    directory =
      direct.utf8.count > SocketAddress.pathBytesMaximum
      ? open(data.string, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1
    let isDirect = direct.utf8.count <= SocketAddress.pathBytesMaximum
    address = .unix(path: isDirect ? direct : "/proc/self/fd/\(directory)/\(path.name)")
  }

  deinit { if directory >= 0 { close(directory) } }
}
