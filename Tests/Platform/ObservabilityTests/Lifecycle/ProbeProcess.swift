import Foundation
import TestKit

/// A running lifecycle-probe.
final class ProbeProcess {
  private let process: Subprocess
  /// Every line of standard error so far.
  private(set) var lines: [String] = []

  init(_ arguments: [String], errors: Subprocess.Stream = .pipe) throws {
    // Sanitizers and Swift's backtracer leave fatal signals to the probe.
    let quiet = ["segv", "abort", "sigill", "sigbus", "sigfpe"].map { "handle_\($0)=0" }.joined(
      separator: ":")
    let environment = [
      "SWIFT_BACKTRACE": "enable=no", "ASAN_OPTIONS": "detect_leaks=0:\(quiet)", "TSAN_OPTIONS": quiet,
    ]
    process = try Subprocess(
      BuiltProgram.url("lifecycle-probe").path, arguments, environment: environment, errors: errors)
  }

  /// Reads lines until one contains `text`; fails when standard error ends before.
  @discardableResult
  func wait(for text: String) throws -> String {
    while let line = try readLine() {
      if line.contains(text) { return line }
    }
    throw TestFailure("no line with \"\(text)\" in \(lines)")
  }

  func send(_ signal: Int32) { process.signal(signal) }

  /// Reads the remaining output and waits for the process to exit.
  func end() throws -> Subprocess.Ending {
    while try readLine() != nil {}
    return try process.wait()
  }

  private func readLine() throws -> String? {
    let line = try process.nextLine()
    if let line { lines.append(line) }
    return line
  }
}
