// The built `varve` as a child process: started with arguments, its output read line by line (so a test waits
// for what the node says, never for time), signalled by process id, reaped at the end.

import Foundation
import TestKit
import Testing

/// A running `varve`. A wait that reaches its limit fails the test, and kills the process.
final class NodeProcess {
  private let process: Subprocess
  /// Standard output is a file in it, because it may be more than a pipe holds.
  private let outputFolder: TemporaryFolder
  /// Every line of standard error read so far.
  private(set) var errorLines: [String] = []

  var pid: Int32 { process.pid }

  /// Starts `varve` with `arguments`.
  init(_ arguments: [String], environment: [String: String] = [:], in folder: URL? = nil) throws {
    outputFolder = try TemporaryFolder()
    process = try Subprocess(
      Self.executable.path, arguments, environment: environment, base: Self.environment, in: folder?.path,
      input: .null, output: .file(outputFolder.path("output")), errors: .pipe)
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

  func signal(_ number: Int32) { process.signal(number) }

  /// Reads standard error until a line contains `text`, and returns that line; nil when the process ended first.
  func waitForError(containing text: String) -> String? {
    var patience = Patience()
    do {
      while let line = try nextErrorLine() {
        if line.contains(text) { return line }
        try patience.check()
      }
    } catch {
      fail(waitingFor: text, error)
    }
    return nil
  }

  /// Waits for the end; returns how it ended and what it printed.
  func wait() -> (ending: Subprocess.Ending, output: String) {
    var patience = Patience()
    do {
      while try nextErrorLine() != nil { try patience.check() }
      return (try process.wait(), try output())
    } catch {
      fail(waitingFor: "its end", error)
      return (.signalled(SIGKILL), "")
    }
  }

  /// Waits until the output contains `text`, and returns the output.
  func waitForOutput(containing text: String) -> String? {
    do {
      try blockUntil { try output().contains(text) }
      return try output()
    } catch {
      fail(waitingFor: text, error)
      return nil
    }
  }

  private func nextErrorLine() throws -> String? {
    let line = try process.nextLine()
    if let line { errorLines.append(line) }
    return line
  }

  private func output() throws -> String {
    String(decoding: try Data(contentsOf: outputFolder.url("output")), as: UTF8.self)
  }

  private func fail(waitingFor awaited: String, _ error: any Error) {
    Issue.record(error, "waited for \(awaited); the last lines were \(Array(errorLines.suffix(20)))")
    process.kill()
  }
}
