import Disk
import Glibc
package import Runtime

/// A child process that ends with this process, but can outlive an `execve`.
///
/// Its standard input is one end of a socket pair, from which nothing is ever read. That end has signal-driven I/O, with SIGKILL in
/// place of SIGIO, so the kernel kills the child when the other end is closed. PR_SET_PDEATHSIG would not do: it fires when the
/// spawning thread ends, and `execve` ends all threads but one.
package struct TiedProcess: Sendable {
  package enum Kind: Int32, Sendable {
    case etcd = 1
    case mount
  }

  /// F_SETSIG and F_GETSIG, which Swift's Glibc module lacks.
  private static let setSignal: Int32 = 10
  private static let getSignal: Int32 = 11
  private static let commandBytesMaximum = 64 << 10

  let id: pid_t
  /// This process's end of the socket pair. It becomes readable when the child ends or prints.
  private let socket: Int32

  /// Starts a command. It blocks.
  ///
  /// - Parameter path: the file to which its output is appended. Without one, its errors go to those of this process.
  package static func start(
    _ command: [String], as kind: Kind, environment: [String], output path: String? = nil
  ) throws(SystemError) -> TiedProcess {
    let output = path.map { open($0, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600) }
    if let path, output == -1 { throw SystemError(code: errno, operation: "opening \(path)") }
    defer { if let output { close(output) } }
    let (ours, theirs) = try socketPair()
    defer { close(theirs) }
    let id: pid_t
    do {
      id = try spawn(
        command, environment: environment, streams: [theirs, output ?? theirs, output ?? STDERR_FILENO])
    } catch {
      close(ours)
      throw error
    }
    // Our end gets the same owner, and the kind as its signal but no O_ASYNC, as a label by which `inherited` finds it.
    let isTied =
      [ours, theirs].allSatisfy { fcntl($0, F_SETOWN, id) == 0 } && fcntl(theirs, setSignal, SIGKILL) == 0
      && fcntl(theirs, F_SETFL, O_ASYNC) == 0 && fcntl(ours, setSignal, kind.rawValue) == 0
    guard isTied else {
      let error = SystemError.last("fcntl")
      kill(id, SIGKILL)
      while waitpid(id, nil, 0) < 0 && errno == EINTR {}
      close(ours)
      throw error
    }
    return TiedProcess(id: id, socket: ours)
  }

  static func socketPair() throws(SystemError) -> (Int32, Int32) {
    var ends: [Int32] = [-1, -1]
    guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0 else {
      throw .last("socketpair")
    }
    return (ends[0], ends[1])
  }

  /// Starts a command with its standard input, output and error.
  static func spawn(_ command: [String], environment: [String], streams: [Int32]) throws(SystemError) -> pid_t
  {
    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    for (number, descriptor) in streams.enumerated() {
      posix_spawn_file_actions_adddup2(&actions, descriptor, Int32(number))
    }

    // The node's threads block SIGTERM, which the child must not inherit. In a process group of its own, the child does not get the
    // terminal's Ctrl-C, and stays available while the node shuts down.
    var attributes = posix_spawnattr_t()
    posix_spawnattr_init(&attributes)
    defer { posix_spawnattr_destroy(&attributes) }
    var signals = sigset_t()
    sigemptyset(&signals)
    posix_spawnattr_setsigmask(&attributes, &signals)
    sigfillset(&signals)
    posix_spawnattr_setsigdefault(&attributes, &signals)
    posix_spawnattr_setflags(
      &attributes, Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETPGROUP))

    let arguments = command.map { strdup($0) }
    let variables = environment.map { strdup($0) }
    defer { for text in arguments + variables { free(text) } }
    var process: pid_t = 0
    let error = posix_spawn(&process, command[0], &actions, &attributes, arguments + [nil], variables + [nil])
    guard error == 0 else { throw SystemError(code: error, operation: "posix_spawn") }
    return process
  }

  // MARK: Replacing the process image

  package func keepAcrossExec() { _ = fcntl(socket, F_SETFD, 0) }

  /// Takes over a child that was kept across an `execve`, if there is one. It may have ended meanwhile.
  package static func inherited(_ kind: Kind) throws(SystemError) -> TiedProcess? {
    for socket in try numbers(in: "/proc/self/fd")
    where fcntl(socket, F_GETFD) == 0 && fcntl(socket, getSignal) == kind.rawValue {
      _ = fcntl(socket, F_SETFD, FD_CLOEXEC)
      let id = fcntl(socket, F_GETOWN)
      if id > 0 { return TiedProcess(id: id, socket: socket) }
      close(socket)
    }
    return nil
  }

  /// The child's command line; empty if it has ended.
  package var command: [String] {
    // Files in /proc report a size of 0, so they cannot be read like others.
    let file = open("/proc/\(id)/cmdline", O_RDONLY | O_CLOEXEC)
    guard file >= 0 else { return [] }
    defer { close(file) }
    var bytes = [UInt8](repeating: 0, count: Self.commandBytesMaximum)
    let count = read(file, &bytes, bytes.count)
    return bytes.prefix(max(count, 0)).split(separator: 0).map { String(decoding: $0, as: UTF8.self) }
  }

  /// Kills the processes whose standard output is the file at `path`, and returns their IDs. A child is left over if its
  /// parent was killed in the moment between starting it and setting up its socket.
  static func killOrphans(writingTo path: FilePath) throws(SystemError) -> [pid_t] {
    var file = stat()
    guard stat(path.string, &file) == 0 else { return [] }
    return try numbers(in: "/proc").filter { id in
      // The name is checked first, because stat(2) would block if another process's output is on a mount that hangs.
      let link = "/proc/\(id)/fd/1"
      var target = [CChar](repeating: 0, count: Int(PATH_MAX))
      let count = readlink(link, &target, target.count)
      let name = String(decoding: target.prefix(max(count, 0)).map(UInt8.init(bitPattern:)), as: UTF8.self)
      var output = stat()
      return name.hasSuffix("/\(path.name)") && stat(link, &output) == 0
        && (output.st_dev, output.st_ino) == (file.st_dev, file.st_ino) && kill(id, SIGKILL) == 0
    }
  }

  /// The numeric names in a directory of /proc. `FileSystem.list` can fail there, when an entry disappears while it is listed.
  private static func numbers(in path: String) throws(SystemError) -> [Int32] {
    guard let directory = opendir(path) else {
      throw SystemError(code: errno, operation: "opening \(path)")
    }
    defer { closedir(directory) }
    var numbers: [Int32] = []
    while let entry = readdir(directory), let offset = MemoryLayout<dirent>.offset(of: \.d_name) {
      let name = String(cString: (UnsafeRawPointer(entry) + offset).assumingMemoryBound(to: CChar.self))
      if let number = Int32(name) { numbers.append(number) }
    }
    return numbers
  }

  // MARK: The end

  package var hasEnded: Bool {
    var state = pollfd(fd: socket, events: 0, revents: 0)
    return poll(&state, 1, 0) > 0
  }

  /// True once a child without a file for its output has printed something.
  package var hasPrinted: Bool {
    var byte: UInt8 = 0
    return recv(socket, &byte, 1, Int32(MSG_PEEK | MSG_DONTWAIT)) > 0
  }

  package func signal(_ number: Int32) { kill(id, number) }

  /// Returns true if a child with a file for its output has ended by `deadline`. The caller runs on `loop`.
  func waitForEnd(until deadline: MonotonicInstant, on loop: EventLoop) async throws(NetworkError) -> Bool {
    do throws(NetworkError) {
      try await WatchedDescriptor(socket, on: loop).wait(for: .readable, until: deadline)
      return true
    } catch {
      guard case .timedOut = error else { throw error }
      return false
    }
  }

  /// Kills the child if it still runs, waits for it, and describes how it has ended. The value must not be used afterwards.
  @discardableResult
  package func reap(on loop: EventLoop) async -> String {
    await loop.runUncancelled {
      defer { close(socket) }
      signal(SIGKILL)
      var backoff = Backoff(.milliseconds(1), upTo: .seconds(1))
      var status: Int32 = 0
      while true {
        let result = waitpid(id, &status, WNOHANG)
        if result < 0 { return "unknown: \(SystemError.last("waitpid"))" }
        if result > 0 { return status & 0x7f == 0 ? "status \(status >> 8)" : "signal \(status & 0x7f)" }
        do throws(CancellationError) {
          try await loop.sleep(for: backoff.next())
        } catch {
          return "unknown: the node is stopping"
        }
      }
    }
  }
}
