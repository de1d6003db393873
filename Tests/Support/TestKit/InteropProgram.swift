public import Foundation

/// Programs of other projects, such as Python libraries, protoc and openssl. Input and output are files,
/// because pipes could deadlock when program and test both write before they read.
public enum InteropProgram {
  /// Runs a program with `input`, and returns its standard output. Throws unless it exits with 0.
  ///
  /// - Parameter program: a path, or a name to search on PATH.
  public static func run(_ program: String, _ arguments: [String], input: Data = Data()) throws -> Data {
    let result = try outcome(program, arguments, input: input)
    guard result.ending == .exited(0) else {
      throw TestFailure("\(program) \(result.ending): \(String(decoding: result.errors, as: UTF8.self))")
    }
    return result.output
  }

  /// Runs a program with `input` to its end, whatever that is.
  public static func outcome(
    _ program: String, _ arguments: [String], input: Data = Data(),
    environment: [String: String] = ProcessInfo.processInfo.environment, in directory: String? = nil
  ) throws -> (ending: Subprocess.Ending, output: Data, errors: Data) {
    let folder = try TemporaryFolder()
    defer { withExtendedLifetime(folder) {} }
    try input.write(to: folder.url("input"))
    let process = try Subprocess(
      program, arguments, base: environment, in: directory, input: .file(folder.path("input")),
      output: .file(folder.path("output")), errors: .file(folder.path("errors")))
    // The program may be a whole test suite.
    let ending = try process.wait(seconds: Patience.seconds * (TestLength.isLong ? 10 : 3))
    return (ending, try Data(contentsOf: folder.url("output")), try Data(contentsOf: folder.url("errors")))
  }

  /// Runs a Python program with the packages that scripts/setup installs, and returns its standard output.
  public static func python(_ script: String, _ arguments: [String] = [], input: String) throws -> String {
    try TestLength.requirePeers()
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    guard FileManager.default.isExecutableFile(atPath: python) else {
      throw TestFailure("\(python) is missing: see scripts/dependencies.txt")
    }
    return String(
      decoding: try run(python, ["-X", "utf8", "-c", script] + arguments, input: Data(input.utf8)),
      as: UTF8.self)
  }
}

extension String {
  /// The lines that are not empty. For the megabytes that a peer prints, this is much faster than splitting by characters.
  public var nonEmptyLines: [String] {
    utf8.split(separator: UInt8(ascii: "\n")).map { String(Substring($0)) }
  }
}

/// Runs a cleanup script when this process ends, even after a crash or SIGKILL.
enum Watchdog {
  /// Closes inherited descriptors. Foundation detects the end of a process when a descriptor that it inherits
  /// is closed everywhere, so a child that outlives its parent must not keep it. Otherwise the parent remains
  /// a zombie, and a test that waits for a process never resumes.
  static let lettingGo = """
    for descriptor in /proc/self/fd/*; do
      number=${descriptor##*/}
      [ "$number" -le 2 ] || eval "exec $number>&-"
    done

    """

  /// Starts a bash script that reads its standard input to the end and then cleans up. The input ends when the result
  /// is released, or with this process.
  static func start(_ script: String, _ arguments: [String]) throws -> Subprocess {
    // A separate session, so that an interrupt from the keyboard does not end the watchdog. It is no child of
    // this process, which would have to wait for it.
    let watchdog = try Subprocess(
      "setsid", ["--fork", "bash", "-c", lettingGo + script, "watchdog"] + arguments, output: .null,
      errors: .null)
    // This is the forking process, which ends at once.
    try watchdog.wait()
    return watchdog
  }
}
