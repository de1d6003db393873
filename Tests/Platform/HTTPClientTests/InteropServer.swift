import Foundation
import Glibc
import Runtime
import TestKit

/// A server of another project on a free port of 127.0.0.1.
final class InteropServer {
  let port: UInt16
  let folder: TemporaryFolder
  private let process: Subprocess

  /// Starts `program` and waits until it listens. `@port` and `@folder` in its arguments are replaced.
  init(
    _ program: String, _ arguments: [String], port: UInt16? = nil, files: [String: Data] = [:]
  ) throws {
    folder = try TemporaryFolder()
    self.port = try port ?? freePort()
    for (name, data) in files {
      let place = folder.url(name)
      try FileManager.default.createDirectory(
        at: place.deletingLastPathComponent(), withIntermediateDirectories: true)
      try data.write(to: place)
    }
    let port = self.port
    let path = folder.path
    let output = folder.path("output")
    let arguments = arguments.map {
      $0.replacingOccurrences(of: "@port", with: "\(port)").replacingOccurrences(of: "@folder", with: path)
    }
    // Some servers end with their input, so it is a pipe that stays open.
    let process = try Subprocess(program, arguments, in: path, output: .file(output), errors: .file(output))
    self.process = process
    try blockUntil {
      guard process.isRunning else {
        throw TestFailure("\(program) ended: \(try String(contentsOfFile: output, encoding: .utf8))")
      }
      return Self.listens(port)
    }
  }

  private static func listens(_ port: UInt16) -> Bool {
    let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
    guard descriptor >= 0 else { return false }
    defer { close(descriptor) }
    var address = sockaddr_in()
    address.sin_family = sa_family_t(AF_INET)
    address.sin_port = port.bigEndian
    address.sin_addr.s_addr = inet_addr("127.0.0.1")
    return withUnsafePointer(to: &address) {
      $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
        connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
      }
    }
  }

  deinit { process.kill() }
}

/// A server that a test's tasks share.
///
/// `@unchecked Sendable`: a server holds constants, and a process that is ended when it is dropped.
struct SharedServer: @unchecked Sendable {
  let server: InteropServer

  static func start(_ program: String, _ arguments: [String], files: [String: Data] = [:]) async throws
    -> SharedServer
  {
    try await blocking { SharedServer(server: try InteropServer(program, arguments, files: files)) }
  }

  /// A certificate for 127.0.0.1 and its key, as `certificate.pem` and `key.pem` in a folder.
  static func certificate() async throws -> (certificate: Data, key: Data) {
    try await blocking {
      let folder = try TemporaryFolder()
      _ = try InteropProgram.run(
        "openssl",
        [
          "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
          "-subj",
          "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", folder.path("key.pem"),
          "-out",
          folder.path("certificate.pem"),
        ])
      return (
        try Data(contentsOf: folder.url("certificate.pem")), try Data(contentsOf: folder.url("key.pem"))
      )
    }
  }
}
