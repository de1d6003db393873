public import Foundation
import Glibc
import Runtime

/// A program that a test has started. It is killed with the last reference. Every wait blocks the thread, and has a
/// limit.
///
/// Foundation's `Process` is not used: it reads past the end of a buffer when it lists more than about 1,300 open descriptors,
/// which now and then ends a process full of concurrent tests.
///
/// `@unchecked Sendable`: one thread at a time reads and writes; any thread may signal it and wait for its end.
public final class Subprocess: @unchecked Sendable {
  /// The other end of a standard stream.
  public enum Stream {
    /// The test, through `write` and `read`. Standard output and standard error share one pipe.
    case pipe
    case null
    /// A file that is read from its start, or appended to.
    case file(String)
    /// A descriptor of this process, which stays open.
    case descriptor(Int32)
  }

  public enum Ending: Equatable, Sendable {
    case exited(Int32)
    case signalled(Int32)
  }

  public let pid: Int32
  private let name: String
  /// Nil while the process runs. The process is reaped under this lock, so no signal goes to the next owner of its id.
  private let ending = LockedValue<Ending?>(nil)
  private let ended = DispatchGroup()
  private var input: FileHandle?
  private var output: FileHandle?
  private var pending = Data()

  /// Starts a program with every signal unblocked and at its default action.
  ///
  /// - Parameters:
  ///   - program: a path, or a name to search on PATH.
  ///   - environment: variables that are added to `base`.
  public init(
    _ program: String, _ arguments: [String], environment: [String: String] = [:],
    base: [String: String] = ProcessInfo.processInfo.environment, in folder: String? = nil,
    input: Stream = .pipe, output: Stream = .pipe, errors: Stream = .descriptor(2)
  ) throws {
    name = String(([program] + arguments).joined(separator: " ").prefix(200))
    // The child's descriptors, of which this process must keep no copy.
    var theirs: [Int32] = []
    defer { for descriptor in theirs { close(descriptor) } }
    func connect(_ stream: Stream, _ flags: Int32, ours: inout FileHandle?) throws -> Int32 {
      let descriptor: Int32
      switch stream {
      case .null: descriptor = open("/dev/null", flags | O_CLOEXEC)
      case .file(let path): descriptor = open(path, flags | O_CLOEXEC, 0o600)
      case .descriptor(let original): descriptor = fcntl(original, F_DUPFD_CLOEXEC, 3)
      case .pipe:
        var ends: [Int32] = [-1, -1]
        guard pipe(&ends) == 0 else { throw TestFailure("pipe failed with \(errno)") }
        for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
        if flags != O_RDONLY { ends.reverse() }
        descriptor = ends[0]
        ours = FileHandle(fileDescriptor: ends[1], closeOnDealloc: true)
      }
      guard descriptor >= 0 else { throw TestFailure("opening \(stream) failed with \(errno)") }
      theirs.append(descriptor)
      return descriptor
    }
    let writing = O_WRONLY | O_CREAT | O_APPEND
    var streams = [
      try connect(input, O_RDONLY, ours: &self.input), try connect(output, writing, ours: &self.output),
    ]
    if case (.pipe, .pipe) = (output, errors) {
      streams.append(streams[1])
    } else {
      streams.append(try connect(errors, writing, ours: &self.output))
    }
    // A process inherits ignored and blocked signals: a shell ignores SIGINT in a background job, and the threads of
    // a pool block everything. env resets both, and replaces itself by the program.
    pid = try Self.spawn(
      ["/usr/bin/env", "--default-signal", "--chdir=\(folder ?? ".")", program] + arguments,
      environment: base.merging(environment) { $1 }, streams: streams)
    ended.enter()
    Thread.detachNewThread { [pid, ending, ended] in
      Self.reap(pid, into: ending)
      ended.leave()
    }
  }

  deinit { kill() }

  /// Starts a process in a group of its own, with `streams` as its only descriptors.
  private static func spawn(_ command: [String], environment: [String: String], streams: [Int32]) throws
    -> Int32
  {
    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    for (number, stream) in streams.enumerated() {
      posix_spawn_file_actions_adddup2(&actions, stream, Int32(number))
    }
    _ = addCloseFrom(&actions, Int32(streams.count))
    var attributes = posix_spawnattr_t()
    posix_spawnattr_init(&attributes)
    defer { posix_spawnattr_destroy(&attributes) }
    posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETPGROUP))
    let arguments = command.map { strdup($0) }
    let variables = environment.map { strdup("\($0)=\($1)") }
    defer { for text in arguments + variables { free(text) } }
    var pid: Int32 = 0
    let error = posix_spawn(&pid, command[0], &actions, &attributes, arguments + [nil], variables + [nil])
    guard error == 0 else { throw TestFailure("starting \(command) failed with \(error)") }
    return pid
  }

  /// Blocks until the process has ended.
  private static func reap(_ pid: Int32, into ending: LockedValue<Ending?>) {
    var info = siginfo_t()
    while waitid(P_PID, id_t(pid), &info, WEXITED | WNOWAIT) < 0 {
      precondition(errno == EINTR, "nothing else waits for the process")
    }
    ending.withLock { ending in
      var status: Int32 = 0
      waitpid(pid, &status, 0)
      let signal = status & 0x7F
      ending = signal == 0 ? .exited(status >> 8) : .signalled(signal)
    }
  }

  // MARK: Signals and the end

  public var isRunning: Bool { ending.withLock { $0 == nil } }

  public func signal(_ number: Int32) {
    ending.withLock { if $0 == nil { Glibc.kill(pid, number) } }
  }

  /// Waits for the end of the process.
  @discardableResult
  public func wait(seconds: Int = Patience.seconds) throws -> Ending {
    guard ended.wait(timeout: .now() + .seconds(seconds)) == .success, let ending = ending.withLock({ $0 })
    else {
      throw TestFailure("\(name) did not end within \(seconds) seconds")
    }
    return ending
  }

  /// Ends the process by a signal, and waits for that. For cleaning up, where nothing can be thrown.
  public func kill(_ number: Int32 = SIGKILL) {
    signal(number)
    do { try wait() } catch { print("after signal \(number): \(error)") }
  }

  // MARK: Input

  public func write(_ text: String) throws {
    guard let input else { preconditionFailure("the input of \(name) is not an open pipe") }
    var rest = Data(text.utf8)[...]
    while !rest.isEmpty {
      try poll(input, for: POLLOUT, "read no input")
      // A writable pipe takes this much without blocking.
      try input.write(contentsOf: rest.prefix(Int(PIPE_BUF)))
      rest = rest.dropFirst(Int(PIPE_BUF))
    }
  }

  /// Sends a line.
  public func say(_ line: String) throws { try write(line + "\n") }

  public func closeInput() throws { try input.take()?.close() }

  // MARK: Output

  /// The next bytes of the output; empty at its end.
  public func read() throws -> Data {
    if pending.isEmpty { _ = try receive() }
    defer { pending = Data() }
    return pending
  }

  /// The next line of the output; nil at its end.
  public func nextLine() throws -> String? {
    while true {
      if let end = pending.firstIndex(of: UInt8(ascii: "\n")) {
        defer { pending = Data(pending[(end + 1)...]) }
        return String(decoding: pending[..<end], as: UTF8.self)
      }
      guard try receive() else { return nil }
    }
  }

  /// The next line of the output. Throws at its end.
  public func next() throws -> String { try next(after: "") }

  /// The rest of the next line that begins with `prefix`. Throws at the end of the output.
  public func next(after prefix: String) throws -> String {
    var patience = Patience()
    while let line = try nextLine() {
      if line.hasPrefix(prefix) { return String(line.dropFirst(prefix.count)) }
      try patience.check()
    }
    throw TestFailure("\(name) \(try wait()) before it printed a line that begins with \"\(prefix)\"")
  }

  /// The output until its end.
  public func readToEnd() throws -> String {
    while try receive() {}
    defer { pending = Data() }
    return String(decoding: pending, as: UTF8.self)
  }

  /// The output until the program ends, which it must do with status 0.
  public func rest() throws -> String {
    let text = try readToEnd()
    let ending = try wait()
    guard ending == .exited(0) else { throw TestFailure("\(name) \(ending): \(text.suffix(2000))") }
    return text
  }

  /// Appends output to `pending`, and returns false at its end.
  private func receive() throws -> Bool {
    guard let output else { preconditionFailure("the output of \(name) is not an open pipe") }
    try poll(output, for: POLLIN, "printed nothing")
    var bytes = [UInt8](repeating: 0, count: 64 << 10)
    let count = Glibc.read(output.fileDescriptor, &bytes, bytes.count)
    guard count >= 0 else { throw TestFailure("reading from \(name) failed with \(errno)") }
    pending.append(contentsOf: bytes[..<count])
    return count > 0
  }

  private func poll(_ pipe: FileHandle, for event: Int32, _ complaint: String) throws {
    var request = pollfd(fd: pipe.fileDescriptor, events: Int16(event), revents: 0)
    var count: Int32
    repeat {
      count = Glibc.poll(&request, 1, Int32(Patience.seconds * 1000))
    } while count < 0 && errno == EINTR
    guard count >= 0 else { throw TestFailure("poll failed with \(errno)") }
    guard count > 0 else { throw TestFailure("\(name) \(complaint) for \(Patience.seconds) seconds") }
  }
}

/// A GNU extension, which Swift's Glibc module lacks.
@_silgen_name("posix_spawn_file_actions_addclosefrom_np")
private func addCloseFrom(_ actions: UnsafeMutablePointer<posix_spawn_file_actions_t>, _ first: Int32)
  -> Int32
