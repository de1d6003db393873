import Foundation
import IdleClients
import TestKit

struct BenchmarkFailure: Error, CustomStringConvertible {
  let description: String
  init(_ description: String) { self.description = description }
}

/// A server process on core 0, with its CPU time and memory.
final class ServerProcess {
  static let core = "0"

  let port: Int
  let http2Port: Int
  let tlsPort: Int
  let grpcPort: Int
  private let process: Subprocess

  /// Starts a program on the servers' core and waits until it listens.
  init(
    _ program: String, _ arguments: [String], port: Int, http2Port: Int? = nil, tlsPort: Int? = nil,
    grpcPort: Int? = nil
  ) throws {
    self.port = port
    self.http2Port = http2Port ?? port
    self.tlsPort = tlsPort ?? port
    self.grpcPort = grpcPort ?? port
    // taskset replaces itself with the program, so the process id is the server's.
    process = try Subprocess(
      "taskset", ["-c", Self.core, program] + arguments, input: .null, output: .descriptor(1))
    try waitUntilListening()
  }

  /// Starts a Python program with a port as its last argument, in the environment that scripts/setup installs.
  static func python(_ script: String, _ arguments: [String] = [], port: Int) throws -> ServerProcess {
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    guard FileManager.default.isExecutableFile(atPath: python) else {
      throw BenchmarkFailure(
        "\(python) is missing: run scripts/setup bench, which installs the peers, and scripts/bench")
    }
    return try ServerProcess(python, ["-c", script] + arguments + ["\(port)"], port: port)
  }

  private func waitUntilListening() throws {
    for _ in 0..<200 {
      if !process.isRunning { throw BenchmarkFailure("the server on port \(port) ended at once") }
      let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
      defer { close(descriptor) }
      var address = sockaddr_in()
      address.sin_family = sa_family_t(AF_INET)
      address.sin_port = UInt16(port).bigEndian
      address.sin_addr.s_addr = UInt32(0x7f00_0001).bigEndian
      let result = withUnsafePointer(to: &address) {
        $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
          connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
        }
      }
      if result == 0 { return }
      usleep(20_000)
    }
    throw BenchmarkFailure("the server on port \(port) does not accept connections")
  }

  /// CPU time of all threads, as the scheduler reports it.
  func cpuNanoseconds() throws -> UInt64 {
    let tasks = "/proc/\(process.pid)/task"
    return try FileManager.default.contentsOfDirectory(atPath: tasks).reduce(0) { sum, task in
      let text = try String(contentsOfFile: "\(tasks)/\(task)/schedstat", encoding: .utf8)
      guard let first = text.split(separator: " ").first, let time = UInt64(first) else {
        throw BenchmarkFailure("schedstat is not available")
      }
      return sum + time
    }
  }

  /// The number of allocations of our server's process so far.
  func allocations() throws -> Int {
    let text = try Subprocess("curl", ["-sS", "http://127.0.0.1:\(port)/allocations"]).rest()
    guard let count = Int(text) else { throw BenchmarkFailure("no count of allocations: \(text)") }
    return count
  }

  /// Resident memory.
  func residentBytes() throws -> Int { try IdleClientsProcess.residentBytes(of: process.pid) }

  func stop() { process.kill(SIGTERM) }
}

extension Subprocess {
  /// Starts a load generator on core 1, if there is one.
  static func load(_ command: [String]) throws -> Subprocess {
    try Subprocess("taskset", ["-c", ProcessInfo.processInfo.activeProcessorCount > 1 ? "1" : "0"] + command)
  }
}
