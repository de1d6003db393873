import Foundation

/// A Python program with grpcio and the Echo service, as client or server.
public enum EchoPeer {
  /// Runs a client, and returns the lines that it prints.
  public static func run(_ script: String, _ arguments: [String]) async throws -> [String] {
    let folder = try TemporaryFolder()
    try writeMessages(to: folder)
    let source = try self.source(script)
    let all = [folder.url("").path] + arguments
    let output = try await blocking { try InteropProgram.python(source, all, input: "") }
    return output.split(separator: "\n").map { String($0) }
  }

  static func source(_ script: String) throws -> String {
    try String(
      contentsOf: Repository.root.appendingPathComponent("Tests/System/clients/\(script)"), encoding: .utf8)
  }

  /// Generates the Python messages.
  static func writeMessages(to folder: TemporaryFolder) throws {
    let schemas = Repository.root.appendingPathComponent("Schemas/testing").path
    _ = try InteropProgram.run(
      "protoc", ["-I", schemas, "--python_out", folder.url("").path, "echo.proto"])
  }
}

/// A running Echo server with grpcio.
///
/// `@unchecked Sendable`: only the process changes, and any thread may end it.
public final class EchoPeerServer: @unchecked Sendable {
  private let folder: TemporaryFolder
  private let process: Subprocess
  /// The server's port on 127.0.0.1.
  public let port: UInt16

  /// Starts a server, and waits until it listens.
  ///
  /// - Parameter arguments: `gzip` to compress responses, `port=N` for a fixed port.
  public init(_ arguments: [String] = []) throws {
    folder = try TemporaryFolder()
    try EchoPeer.writeMessages(to: folder)
    process = try Subprocess(
      Repository.root.appendingPathComponent(".venv/bin/python").path,
      ["-X", "utf8", "-c", try EchoPeer.source("grpc_server_peer.py"), folder.url("").path] + arguments)
    guard let port = UInt16(try process.next()) else {
      throw TestFailure("the Python server printed no port")
    }
    self.port = port
  }

  /// Kills the server.
  public func kill() { process.kill() }
}
