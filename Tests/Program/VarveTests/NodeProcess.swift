// The built `varve` as a child process: started with arguments, its output read line by line (so a test waits
// for what the node says, never for time), signalled by process id, reaped at the end.

import Foundation
import Glibc
import TestKit

/// A running `varve`.
final class NodeProcess {
  enum Ending: Equatable {
    case exited(Int32)
    case signalled(Int32)
  }

  private let process = Process()
  /// A file, because what is printed may be more than a pipe holds before anybody reads it.
  private let output: FileHandle
  private let errors = Pipe()
  private var pendingErrors = Data()
  /// Every line of standard error read so far.
  private(set) var errorLines: [String] = []

  var pid: pid_t { process.processIdentifier }

  /// Starts `varve` with `arguments`.
  init(_ arguments: [String], environment: [String: String] = [:], in folder: URL? = nil) throws {
    output = try Self.unnamedFile()
    process.executableURL = Self.executable
    process.arguments = arguments
    process.environment = Self.environment.merging(environment) { $1 }
    if let folder { process.currentDirectoryURL = folder }
    process.standardOutput = output
    process.standardError = errors
    process.standardInput = FileHandle.nullDevice
    try InteropProgram.start(process)
  }

  deinit {
    if process.isRunning {
      kill(pid, SIGKILL)
      process.waitUntilExit()
    }
  }

  /// A clean environment: a developer's own VARVE_ variables must not change what is tested. Only what sanitizers were told
  /// holds for the child too, and where it notes which lines it has run.
  static let environment = {
    let inherited = ProcessInfo.processInfo.environment.filter {
      $0.key.hasSuffix("SAN_OPTIONS") || $0.key == "LLVM_PROFILE_FILE"
    }
    return ["PATH": "/usr/bin:/bin", "TERM": "dumb"].merging(inherited) { $1 }
  }()

  /// The `varve` built beside this test bundle.
  static let executable = BuiltProgram.url("varve")

  func signal(_ number: Int32) { kill(pid, number) }

  /// Reads standard error until a line contains `text`, and returns that line; nil when the process ended first.
  func waitForError(containing text: String) -> String? {
    while let line = nextErrorLine() {
      if line.contains(text) { return line }
    }
    return nil
  }

  private func nextErrorLine() -> String? {
    while true {
      if let end = pendingErrors.firstIndex(of: UInt8(ascii: "\n")) {
        let line = String(decoding: pendingErrors[pendingErrors.startIndex..<end], as: UTF8.self)
        pendingErrors = Data(pendingErrors[(end + 1)...])
        errorLines.append(line)
        return line
      }
      let more = errors.fileHandleForReading.available()
      if more.isEmpty { return nil }
      pendingErrors.append(more)
    }
  }

  /// Waits for the end; returns how it ended and what it printed.
  func wait() -> (ending: Ending, output: String) {
    while nextErrorLine() != nil {}
    process.waitUntilExit()
    let ending: Ending =
      process.terminationReason == .exit
      ? .exited(process.terminationStatus) : .signalled(process.terminationStatus)
    return (ending, printed())
  }

  /// Waits up to 10 s until the output contains `text`, and returns the output; nil after that time.
  func waitForOutput(containing text: String) -> String? {
    for _ in 0..<1000 {
      let output = outputSoFar
      if output.contains(text) { return output }
      usleep(10_000)  // lint:allow-sleep: the process does not say when it has written
    }
    return nil
  }

  /// The output of the running process, up to 64 KiB. Reads without moving the offset, which the process shares.
  private var outputSoFar: String {
    var buffer = [UInt8](repeating: 0, count: 64 << 10)
    let count = pread(output.fileDescriptor, &buffer, buffer.count, 0)
    return String(decoding: buffer.prefix(max(0, count)), as: UTF8.self)
  }

  private func printed() -> String {
    do {
      try output.seek(toOffset: 0)
      return String(decoding: try output.readToEnd() ?? Data(), as: UTF8.self)
    } catch {
      return "the output cannot be read: \(error)"
    }
  }

  /// A file that is gone with its last descriptor.
  private static func unnamedFile() throws -> FileHandle {
    let url = FileManager.default.temporaryDirectory.appendingPathComponent("varve-\(UUID().uuidString).out")
    try Data().write(to: url)
    defer { unlink(url.path) }
    return try FileHandle(forUpdating: url)
  }
}
