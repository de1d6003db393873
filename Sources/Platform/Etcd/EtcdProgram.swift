import Glibc
import Runtime

/// A release of etcd.
public struct EtcdVersion: Hashable, Comparable, Sendable, CustomStringConvertible {
  static let supported = "3.4.23 or a later 3.4, or 3.5.6 or later"

  private let numbers: [Int]

  public init(_ major: Int, _ minor: Int, _ patch: Int) { numbers = [major, minor, patch] }

  /// Parses "3.5.16", or "3.6.0-rc.1" as 3.6.0.
  public init?(_ text: some StringProtocol) {
    let parts = text.prefix { $0 != "-" && $0 != "+" }.split(separator: ".")
    numbers = parts.compactMap { Int($0) }
    guard parts.count == 3, numbers.count == 3 else { return nil }
  }

  /// Earlier releases of both series can lose acknowledged writes in a crash.
  public var isSupported: Bool {
    self >= EtcdVersion(3, 5, 6) || (EtcdVersion(3, 4, 23)..<EtcdVersion(3, 5, 0)).contains(self)
  }

  public static func < (left: Self, right: Self) -> Bool {
    left.numbers.lexicographicallyPrecedes(right.numbers)
  }

  public var description: String { numbers.map(String.init).joined(separator: ".") }
}

/// An installed etcd of a supported version.
public struct EtcdProgram: Hashable, Sendable {
  private static let versionPrefix = "etcd Version: "
  private static let versionSecondsMaximum = 60

  #if arch(arm64)
    /// etcd 3.4 refuses to start on this architecture unless it is named.
    private static let architectureVariables = ["ETCD_UNSUPPORTED_ARCH=arm64"]
  #else
    private static let architectureVariables: [String] = []
  #endif

  public let path: String
  public let version: EtcdVersion

  /// Finds the program and runs it to check its version. It blocks.
  ///
  /// - Parameter configured: the path of the program; nil to search for `etcd` on PATH.
  public init(at configured: String?) throws(EtcdServerError) {
    let candidates = configured.map { [$0] } ?? Self.searchPath.split(separator: ":").map { "\($0)/etcd" }
    guard let path = candidates.first(where: Self.isExecutable) else { throw .notInstalled(path: configured) }
    let line = try Self.firstLine(of: path, "--version")
    guard line.hasPrefix(Self.versionPrefix),
      let version = EtcdVersion(line.dropFirst(Self.versionPrefix.count)),
      version.isSupported
    else { throw .unsupportedVersion(path: path, found: line) }
    self.path = path
    self.version = version
  }

  private static var searchPath: String {
    getenv("PATH").map { String(cString: $0) } ?? "/usr/local/bin:/usr/bin"
  }

  private static func isExecutable(_ path: String) -> Bool {
    var status = stat()
    return stat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFREG && access(path, X_OK) == 0
  }

  private static func firstLine(of path: String, _ argument: String) throws(EtcdServerError) -> String {
    let (ours, theirs) = try socketPair()
    defer { close(ours) }
    let process: pid_t
    do {
      defer { close(theirs) }
      process = try spawn([path, argument], input: theirs, output: theirs)
    }
    defer {
      kill(process, SIGKILL)
      while waitpid(process, nil, 0) < 0 && errno == EINTR {}
    }
    var limit = timeval(tv_sec: versionSecondsMaximum, tv_usec: 0)
    setsockopt(ours, SOL_SOCKET, SO_RCVTIMEO, &limit, socklen_t(MemoryLayout<timeval>.size))
    var bytes = [UInt8](repeating: 0, count: 200)
    var count: Int
    repeat { count = recv(ours, &bytes, bytes.count, Int32(MSG_WAITALL)) } while count < 0 && errno == EINTR
    guard count >= 0 else { throw .system(.last("recv")) }
    return String(decoding: bytes[..<count].prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
  }

  static func socketPair() throws(EtcdServerError) -> (Int32, Int32) {
    var ends: [Int32] = [-1, -1]
    guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0 else {
      throw .system(.last("socketpair"))
    }
    return (ends[0], ends[1])
  }

  /// Starts a command with `output` as its standard output and standard error.
  static func spawn(_ command: [String], input: Int32, output: Int32) throws(EtcdServerError) -> pid_t {
    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    for (number, descriptor) in [input, output, output].enumerated() {
      posix_spawn_file_actions_adddup2(&actions, descriptor, Int32(number))
    }

    // The node's threads block SIGTERM, which etcd must not inherit. In a process group of its own, etcd does not get the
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

    // etcd takes settings from ETCD_* and sends its peers' traffic to HTTPS_PROXY, so it does not get the node's environment.
    // Without a traceback, the reason for a panic is the last line of its output.
    // One core is plenty for our few keys, and with more, Go wakes a second thread for each heartbeat.
    let environment = ["PATH=\(searchPath)", "GOTRACEBACK=none", "GOMAXPROCS=1"] + architectureVariables
    let arguments = command.map { strdup($0) }
    let variables = environment.map { strdup($0) }
    defer { for text in arguments + variables { free(text) } }
    var process: pid_t = 0
    let error = posix_spawn(&process, command[0], &actions, &attributes, arguments + [nil], variables + [nil])
    guard error == 0 else { throw .system(SystemError(code: error, operation: "posix_spawn")) }
    return process
  }
}
