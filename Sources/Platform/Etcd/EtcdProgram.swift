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
    let line: String
    do { line = try Self.firstLine(of: path, "--version") } catch { throw .system(error) }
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

  private static func firstLine(of path: String, _ argument: String) throws(SystemError) -> String {
    let (ours, theirs) = try TiedProcess.socketPair()
    defer { close(ours) }
    let process: pid_t
    do {
      defer { close(theirs) }
      process = try TiedProcess.spawn(
        [path, argument], environment: environment, streams: [theirs, theirs, theirs])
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
    guard count >= 0 else { throw .last("recv") }
    return String(decoding: bytes[..<count].prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
  }

  /// etcd takes settings from ETCD_* and sends its peers' traffic to HTTPS_PROXY, so it does not get the node's environment.
  /// Without a traceback, the reason for a panic is the last line of its output.
  /// One core is plenty for our few keys, and with more, Go wakes a second thread for each heartbeat.
  static var environment: [String] {
    ["PATH=\(searchPath)", "GOTRACEBACK=none", "GOMAXPROCS=1"] + architectureVariables
  }
}
