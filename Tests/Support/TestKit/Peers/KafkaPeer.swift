import Foundation
import Glibc

/// A running server with Kafka's protocol. It stops with the last reference.
public final class KafkaPeer: Sendable {
  public enum Maker: CaseIterable, Sendable {
    /// A broker of another project, with transactions and compaction. It keeps its data in memory.
    case noida
    /// The Kafka port of a Varve node.
    case varve
  }

  private let server: SeaweedServer

  /// The address for clients.
  public var address: String { server.address }

  /// Starts a server and waits until it accepts connections.
  ///
  /// - Parameter configuration: of a Varve node, in YAML.
  public init(_ maker: Maker = .noida, configuration: String = "") throws {
    switch maker {
    case .noida:
      // The package's Python program would leave the broker running when it is killed.
      let package = try InteropProgram.python(
        "import noida_db, os; print(os.path.dirname(noida_db.__file__), end='')", input: "")
      server = try SeaweedServer.start(
        package + "/noida-db",
        { ["start", "--only", "kafka", "--kafka-port", "\($0.port)", "--data-dir", $0.folder.path("data")] },
        until: { SeaweedServer.accepts($0.port) })
    case .varve:
      server = try SeaweedServer.start(
        BuiltProgram.url("varve").path,
        { server in
          let file = server.folder.url("varve.yaml")
          // The node reports a missing file.
          _ = FileManager.default.createFile(atPath: file.path, contents: Data(configuration.utf8))
          return [
            "serve", "--quiet", "--config", file.path, "--data", server.folder.path("data"), "--set",
            "kafka.listen=\(server.address)", "--set",
            "admin.listen=unix:\(server.folder.path("admin.sock"))",
          ]
        }, until: { SeaweedServer.accepts($0.port) })
    }
  }

  deinit { server.kill() }

  /// Lets the server no longer respond.
  public func pause() { server.signal(SIGSTOP) }

  public func resume() { server.signal(SIGCONT) }

  /// Kills the server and starts it again, with its data if it has any on disk.
  public func restart() throws {
    server.kill()
    try server.start()
  }
}
