// Runs the built `varve` on a folder with a log. Output goes to files, so no command blocks on a full pipe.

import Foundation
import TestKit
import Testing

struct CommandOutcome {
  let code: Int32
  let output: String
  let errors: String

  /// The lines of its output.
  var lines: [String] { output.split(separator: "\n").map(String.init) }

  /// Each line of its output as an object.
  func objects() throws -> [[String: Any]] {
    try lines.map {
      try #require(try JSONSerialization.jsonObject(with: Data($0.utf8)) as? [String: Any])
    }
  }
}

/// A log of a test's own.
struct LogCommandFixture {
  let folder: TemporaryFolder

  init() throws { folder = try TemporaryFolder() }

  /// The data directory.
  var data: String { folder.path("data") }

  /// Runs `varve log` with these arguments and `--data`, to its end.
  func log(_ arguments: String..., input: Data = Data()) throws -> CommandOutcome {
    try run(["log"] + arguments + ["--data", data], input: input)
  }

  /// The same, which must succeed.
  @discardableResult
  func must(
    _ arguments: String..., input: Data = Data(), at location: SourceLocation = #_sourceLocation
  ) throws -> CommandOutcome {
    let outcome = try run(["log"] + arguments + ["--data", data], input: input)
    try #require(outcome.code == 0, "\(arguments): \(outcome.errors)", sourceLocation: location)
    return outcome
  }

  /// Runs `varve`, to its end.
  func run(_ arguments: [String], input: Data = Data()) throws -> CommandOutcome {
    let outcome = try InteropProgram.outcome(
      NodeProcess.executable.path, arguments, input: input, environment: NodeProcess.environment)
    return CommandOutcome(
      code: outcome.ending.code, output: String(decoding: outcome.output, as: UTF8.self),
      errors: String(decoding: outcome.errors, as: UTF8.self))
  }
}

extension Subprocess.Ending {
  /// The exit code, or the signal's number below zero.
  fileprivate var code: Int32 {
    switch self {
    case .exited(let code): code
    case .signalled(let number): -number
    }
  }
}

/// A `varve` that runs beside the test: lines in, lines out. A wait that reaches its limit fails the test.
final class LogProcess {
  private let process: Subprocess
  private let errorFile: URL

  /// - Parameter file: what it reads; nil: what the test writes.
  init(_ arguments: [String], in folder: TemporaryFolder, reading file: URL? = nil) throws {
    errorFile = folder.url("\(UUID().uuidString).err")
    process = try Subprocess(
      NodeProcess.executable.path, arguments, base: NodeProcess.environment,
      input: file.map { Subprocess.Stream.file($0.path) } ?? .pipe, errors: .file(errorFile.path))
  }

  var pid: Int32 { process.pid }
  var errors: String {
    do {
      return String(decoding: try Data(contentsOf: errorFile), as: UTF8.self)
    } catch {
      return "standard error cannot be read: \(error)"
    }
  }

  func write(_ text: String) throws { try process.write(text) }
  func stopReading() throws { try process.closeOutput() }
  func closeInput() throws { try process.closeInput() }

  /// The next line of its output; nil at the end. Waits for it.
  func nextLine() -> String? {
    do {
      return try process.nextLine()
    } catch {
      Issue.record(error, "\(errors)")
      return nil
    }
  }

  func signal(_ number: Int32) { process.signal(number) }

  /// Waits for the end, and returns the exit code, or the signal's number below zero.
  func wait() -> Int32 {
    do {
      return try process.wait().code
    } catch {
      Issue.record(error, "\(errors)")
      process.kill()
      return -SIGKILL
    }
  }
}
