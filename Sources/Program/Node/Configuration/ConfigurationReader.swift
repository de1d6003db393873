import ClusterCalls
import Configuration
import Core
import Glibc
import Runtime

/// Reads the configuration file and the files of secrets, and remembers their contents.
///
/// A leader that steps down executes its program again. Nobody has asked for that restart, so it must neither fail because a file is
/// being edited, nor apply keys that were meant for the next start. The old image therefore passes the contents on, in a pipe.
final class ConfigurationReader: Sendable {
  /// By their paths.
  typealias Contents = [String: [UInt8]]

  /// The configuration of a running node.
  struct Kept: Codable, Sendable {
    let started: Contents
    /// As of the last reload that has succeeded.
    var reloaded: Contents
    var hasReloadFailed = false
  }

  /// It has the descriptor of the pipe. The prefix `VARVE_` would make it a key of the configuration.
  private static let variable = "_VARVE_CONFIGURATION"
  /// F_SETPIPE_SZ, and the size up to which any user may set it.
  private static let setPipeSize: Int32 = 1031
  private static let pipeBytes: Int32 = 1 << 20

  private let kept: Contents
  private let read = LockedValue(Contents())

  /// - Parameter kept: takes the place of these files.
  init(_ kept: Contents = [:]) { self.kept = kept }

  var contents: Contents { read.withLock { $0 } }

  func file(_ path: String) throws(ConfigurationError) -> ConfigurationFile {
    let bytes = if let bytes = kept[path] { bytes } else { try ConfigurationFile.read(path).bytes }
    read.withLock { $0[path] = bytes }
    return ConfigurationFile(path: path, bytes: bytes)
  }

  func secret(_ path: String) throws(ConfigurationError) -> [UInt8] {
    let bytes = if let bytes = kept[path] { bytes } else { try ConfigurationFile.readSecret(path) }
    read.withLock { $0[path] = bytes }
    return bytes
  }

  /// Returns the entry of the environment by which the next image finds the contents; nil if they do not fit into a pipe.
  static func keepAcrossExec(_ kept: Kept) -> String? {
    var ends: [Int32] = [-1, -1]
    // Without them the restart depends on the files, like any other start.
    guard let bytes = try? CallBody.encode(kept), pipe(&ends) == 0 else { return nil }
    defer { close(ends[1]) }
    _ = fcntl(ends[1], setPipeSize, pipeBytes)
    _ = fcntl(ends[1], F_SETFL, O_NONBLOCK)
    if bytes.withReadableBytes({ write(ends[1], $0.baseAddress, $0.count) }) == bytes.count {
      return "\(variable)=\(ends[0])"
    }
    close(ends[0])
    return nil
  }

  /// Takes what the former image of this process has kept; nil after any other start.
  static func inherited() -> Kept? {
    guard let descriptor = getenv(variable).flatMap({ Int32(String(cString: $0)) }) else { return nil }
    unsetenv(variable)
    defer { close(descriptor) }
    var bytes = ByteBuffer()
    bytes.withWritableBytes(minimum: Int(pipeBytes)) {
      max(0, Glibc.read(descriptor, $0.baseAddress, $0.count))
    }
    // Another release may have written it.
    return try? CallBody.decode(Kept.self, from: bytes)
  }
}
