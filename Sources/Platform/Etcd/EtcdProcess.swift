import Disk
import Glibc
import Runtime

/// A child process that ends with this process, but can outlive an `execve`.
///
/// Its standard input is one end of a socket pair, on which nothing is ever sent. That end has signal-driven I/O, with SIGKILL in
/// place of SIGIO, so the kernel kills the child when the other end is closed. PR_SET_PDEATHSIG would not do: it fires when the
/// spawning thread ends, and `execve` ends all threads but one.
struct EtcdProcess: Sendable {
  /// F_SETSIG and F_GETSIG, which Swift's Glibc module lacks.
  private static let setSignal: Int32 = 10
  private static let getSignal: Int32 = 11
  private static let commandBytesMaximum = 64 << 10

  let id: pid_t
  /// This process's end of the socket pair. It becomes readable when the child ends.
  private let socket: Int32

  /// Starts a command that appends its output to a file. It blocks.
  static func start(_ command: [String], output path: FilePath) throws(EtcdServerError) -> EtcdProcess {
    let output = open(path.string, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
    guard output >= 0 else { throw .system(SystemError(code: errno, operation: "opening \(path)")) }
    defer { close(output) }
    let (ours, theirs) = try EtcdProgram.socketPair()
    defer { close(theirs) }
    let id: pid_t
    do {
      id = try EtcdProgram.spawn(command, input: theirs, output: output)
    } catch {
      close(ours)
      throw error
    }
    // Our end gets the same owner and signal without O_ASYNC, as a label by which `inherited` finds it.
    let isTied =
      [ours, theirs].allSatisfy { fcntl($0, F_SETOWN, id) == 0 && fcntl($0, setSignal, SIGKILL) == 0 }
      && fcntl(theirs, F_SETFL, O_ASYNC) == 0
    guard isTied else {
      let error = SystemError.last("fcntl")
      kill(id, SIGKILL)
      while waitpid(id, nil, 0) < 0 && errno == EINTR {}
      close(ours)
      throw .system(error)
    }
    return EtcdProcess(id: id, socket: ours)
  }

  // MARK: Replacing the process image

  func keepAcrossExec() { _ = fcntl(socket, F_SETFD, 0) }

  /// Takes over the child that was kept across an `execve`, if there is one. It may have ended meanwhile.
  static func inherited() throws(EtcdServerError) -> EtcdProcess? {
    for socket in try numbers(in: "/proc/self/fd")
    where fcntl(socket, F_GETFD) == 0 && fcntl(socket, getSignal) == SIGKILL {
      _ = fcntl(socket, F_SETFD, FD_CLOEXEC)
      let id = fcntl(socket, F_GETOWN)
      if id > 0 { return EtcdProcess(id: id, socket: socket) }
      close(socket)
    }
    return nil
  }

  /// The child's command line; empty if it has ended.
  var command: [String] {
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
  static func killOrphans(writingTo path: FilePath) throws(EtcdServerError) -> [pid_t] {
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
  private static func numbers(in path: String) throws(EtcdServerError) -> [Int32] {
    guard let directory = opendir(path) else {
      throw .system(SystemError(code: errno, operation: "opening \(path)"))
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

  func signal(_ number: Int32) { kill(id, number) }

  /// Returns true if the child has ended within `timeout`. The caller runs on `loop`.
  func waitForEnd(within timeout: Duration, on loop: EventLoop) async throws(NetworkError) -> Bool {
    do throws(NetworkError) {
      try await WatchedDescriptor(socket, on: loop).wait(for: .readable, until: loop.deadline(in: timeout))
      return true
    } catch {
      guard case .timedOut = error else { throw error }
      return false
    }
  }

  /// Kills the child if it still runs, waits for it, and describes how it has ended. The value must not be used afterwards.
  @discardableResult
  func reap(on loop: EventLoop) async -> String {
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
