public import Foundation
import Glibc

/// Programs of other projects, such as Python libraries, protoc and openssl. Input and output are files,
/// because pipes could deadlock when program and test both write before they read.
public enum InteropProgram {
  /// A program that could not be run, or failed.
  public struct Failure: Error, CustomStringConvertible {
    /// The problem, and the remedy.
    public let description: String
    /// A failure with a description.
    public init(_ description: String) { self.description = description }
  }

  /// Starts a process while no other one is being started. Foundation detects the end of a process by a
  /// descriptor, which a second process would inherit if it were started at the same time. The first one
  /// would then seem to run as long as the second.
  public static func start(_ process: Process) throws {
    starting.lock()
    defer { starting.unlock() }
    // A process inherits the blocked signals of its thread. The threads of an event loop's pool block all
    // signals, so SIGTERM would have no effect.
    var (none, before) = (sigset_t(), sigset_t())
    sigemptyset(&none)
    pthread_sigmask(SIG_SETMASK, &none, &before)
    defer { pthread_sigmask(SIG_SETMASK, &before, nil) }
    try process.run()
  }

  private static let starting = NSLock()

  /// Runs a program with `input`, and returns its standard output.
  ///
  /// - Parameter program: a path, or a name to search on PATH.
  public static func run(_ program: String, _ arguments: [String], input: Data = Data()) throws -> Data {
    let folder = try TemporaryFolder()
    let (inputFile, outputFile, errorFile) = (
      folder.url("input"), folder.url("output"), folder.url("errors")
    )
    try input.write(to: inputFile)
    for file in [outputFile, errorFile] { try Data().write(to: file) }
    let process = Process()
    process.executableURL = URL(fileURLWithPath: "/usr/bin/env")
    process.arguments = [program] + arguments
    process.standardInput = try FileHandle(forReadingFrom: inputFile)
    process.standardOutput = try FileHandle(forWritingTo: outputFile)
    process.standardError = try FileHandle(forWritingTo: errorFile)
    try start(process)
    process.waitUntilExit()
    guard process.terminationStatus == 0 else {
      let errors = String(decoding: try Data(contentsOf: errorFile), as: UTF8.self)
      throw Failure("\(program) ended with \(process.terminationStatus): \(errors)")
    }
    return try Data(contentsOf: outputFile)
  }

  /// Runs a Python program with the packages that scripts/setup installs, and returns its standard output.
  public static func python(_ script: String, _ arguments: [String] = [], input: String) throws -> String {
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    guard FileManager.default.isExecutableFile(atPath: python) else {
      throw Failure("\(python) is missing: run scripts/setup, which installs the test peers")
    }
    return String(
      decoding: try run(python, ["-X", "utf8", "-c", script] + arguments, input: Data(input.utf8)),
      as: UTF8.self)
  }
}

/// A running program with which a test exchanges lines. Waiting for a line blocks the thread.
///
/// `@unchecked Sendable`: only one thread at a time uses it.
public final class InteropConversation: @unchecked Sendable {
  private let process = Process()
  private let (input, output) = (Pipe(), Pipe())
  private var pending = Data()

  /// Starts a program.
  ///
  /// - Parameter program: a path, or a name to search on PATH.
  public init(_ program: String, _ arguments: [String], environment: [String: String] = [:]) throws {
    process.executableURL = URL(fileURLWithPath: "/usr/bin/env")
    process.arguments = [program] + arguments
    process.environment = ProcessInfo.processInfo.environment.merging(environment) { $1 }
    process.standardInput = input
    process.standardOutput = output
    try InteropProgram.start(process)
  }

  deinit {
    if process.isRunning { kill(process.processIdentifier, SIGKILL) }
    process.waitUntilExit()
  }

  /// The next line of the output. Throws when the program has ended.
  public func next() throws -> String {
    while true {
      if let end = pending.firstIndex(of: UInt8(ascii: "\n")) {
        defer { pending = Data(pending[(end + 1)...]) }
        return String(decoding: pending[..<end], as: UTF8.self)
      }
      let more = output.fileHandleForReading.available()
      if more.isEmpty {
        process.waitUntilExit()
        throw InteropProgram.Failure("it ended with \(process.terminationStatus) without further output")
      }
      pending += more
    }
  }

  /// The rest of the next line that begins with `prefix`.
  public func next(after prefix: String) throws -> String {
    while true {
      let line = try next()
      if line.hasPrefix(prefix) { return String(line.dropFirst(prefix.count)) }
    }
  }

  /// The output until the program ends.
  public func rest() throws -> String {
    while true {
      let more = output.fileHandleForReading.available()
      if more.isEmpty { break }
      pending += more
    }
    process.waitUntilExit()
    guard process.terminationStatus == 0 else {
      throw InteropProgram.Failure("it ended with \(process.terminationStatus)")
    }
    defer { pending = Data() }
    return String(decoding: pending, as: UTF8.self)
  }

  /// Sends a line.
  public func say(_ line: String) throws {
    try input.fileHandleForWriting.write(contentsOf: Data("\(line)\n".utf8))
  }
}

/// The output of one or several processes in sequence, for error messages and to wait for progress.
///
/// `@unchecked Sendable`: `bytes` is behind the condition's lock.
final class ProcessOutput: @unchecked Sendable {
  private let condition = NSCondition()
  private var bytes = Data()

  /// A pipe for the output of a process.
  func newPipe() -> Pipe {
    let pipe = Pipe()
    // A separate thread, because a `readabilityHandler` that removes itself can crash the process.
    Thread.detachNewThread { [weak self] in
      while true {
        let more = pipe.fileHandleForReading.available()
        if more.isEmpty { return }
        self?.append(more)
      }
    }
    return pipe
  }

  private func append(_ more: Data) {
    condition.lock()
    bytes.append(more)
    condition.broadcast()
    condition.unlock()
  }

  /// The output so far.
  var text: String {
    condition.lock()
    defer { condition.unlock() }
    return String(decoding: bytes, as: UTF8.self)
  }

  /// Waits for output, for the end of the process, or for a short time.
  func waitForMore() {
    condition.lock()
    defer { condition.unlock() }
    _ = condition.wait(until: Date(timeIntervalSinceNow: 0.05))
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

  /// Starts a process that waits for the end of this one, which closes its standard input.
  ///
  /// - Parameters:
  /// - script: a bash script that reads its standard input to the end and then cleans up.
  /// - arguments: the script's arguments.
  /// - Returns: the standard input of the script, which must stay open.
  static func start(_ script: String, _ arguments: [String]) throws -> FileHandle {
    let input = Pipe()
    // No other child may inherit this end of the pipe.
    guard fcntl(input.fileHandleForWriting.fileDescriptor, F_SETFD, FD_CLOEXEC) == 0 else {
      throw InteropProgram.Failure("fcntl failed with \(errno)")
    }
    let watchdog = Process()
    watchdog.executableURL = URL(fileURLWithPath: "/usr/bin/env")
    // A separate session, so that an interrupt from the keyboard does not end the watchdog. It is no child of
    // this process, which would have to wait for it.
    watchdog.arguments =
      ["setsid", "--fork", "bash", "-c", lettingGo + script, "watchdog"] + arguments
    watchdog.standardInput = input.fileHandleForReading
    watchdog.standardOutput = FileHandle.nullDevice
    watchdog.standardError = FileHandle.nullDevice
    try InteropProgram.start(watchdog)
    // This is the forking process, which ends at once.
    watchdog.waitUntilExit()
    return input.fileHandleForWriting
  }
}

extension FileHandle {
  /// The bytes that are available, after waiting for the first; empty at the end of the file. Unlike
  /// `availableData` it survives signals.
  public func available() -> Data {
    var bytes = [UInt8](repeating: 0, count: 64 << 10)
    while true {
      let count = Glibc.read(fileDescriptor, &bytes, bytes.count)
      if count >= 0 { return Data(bytes[..<count]) }
      if errno != EINTR { return Data() }
    }
  }
}
