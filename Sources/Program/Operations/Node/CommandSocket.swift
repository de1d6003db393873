package import AdminGateway
package import Disk
package import Features
import Glibc
import HTTP
import HTTPServer
import Observability
package import Runtime

/// The Unix socket in a data directory, through which commands reach the node that runs on it.
package final class CommandSocket: Sendable {
  package let path: FilePath
  /// Valid for as long as this object exists.
  package let address: SocketAddress
  private let directory: Int32

  /// - Parameter ofVolumeMap: selects the socket of a volume server, which keeps its map in the directory. That server is no node, so
  ///   the other commands must not find it.
  package init(in data: FilePath, ofVolumeMap: Bool = false) {
    path = data / (ofVolumeMap ? "volumes.sock" : "admin.sock")
    // The prefix keeps a directory whose name begins with @ out of the abstract namespace.
    let direct = path.string.beginsWithSlash ? path.string : "./\(path)"
    // An address has only 108 bytes. The link to an open directory is short however long its path is.
    directory =
      direct.utf8.count > SocketAddress.pathBytesMaximum
      ? open(data.string, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1
    let isDirect = direct.utf8.count <= SocketAddress.pathBytesMaximum
    address = .unix(path: isDirect ? direct : "/proc/self/fd/\(directory)/\(path.name)")
  }

  deinit { if directory >= 0 { close(directory) } }

  /// Opens the socket, and returns the function that closes it within a time. If that fails, the process goes on without it.
  package func serve(_ handler: APIResponder, _ scope: FeatureScope) -> @Sendable (Duration) async -> Void {
    var http = HTTPServer.Configuration(name: "admin-socket", address: address)
    http.socketMode = 0o600
    http.connections.isAdmin = true
    http.http2 = nil
    http.health = scope.context.health
    http.limits.bodyBytesMaximum = 1 << 60
    // A command is as slow as the programs in its pipeline, of which one may be a pager.
    http.timeouts.body = .seconds(365 * 86_400)
    http.timeouts.response = .seconds(365 * 86_400)
    do {
      let server = try HTTPServer(
        http, on: scope.loops, time: scope.time, metrics: MetricRegistry(), logger: scope.logger,
        handler: handler)
      return { [self] timeout in
        await server.drain(within: timeout)
        // The next start replaces a file that is left.
        try? LocalFileSystem().remove(path)
      }
    } catch {
      // Some file systems have no sockets, and a full one has no space for it. The data is served all the same.
      scope.logger.warning(
        "opening command socket failed",
        [
          "path": .string(path.string), "cause": .error(error),
          "hint": .string("commands that change something need --node, or this process stopped"),
        ])
      return { _ in }
    }
  }
}
