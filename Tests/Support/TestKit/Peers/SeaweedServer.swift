public import Foundation
import Glibc

// A SeaweedFS server in a process of its own, or another program that takes the same flags: its files in a folder of its
// own, its ports chosen here. It is stopped by its process id, at the latest when this process ends, however that ends.

/// A running master or volume server.
///
/// `@unchecked Sendable`: what changes is behind a lock.
public final class SeaweedServer: @unchecked Sendable {
  public let folder: TemporaryFolder
  /// Its HTTP port on 127.0.0.1.
  public let port: UInt16
  /// Its gRPC port: always ten thousand above, as everybody expects who is told nothing else.
  public var grpcPort: UInt16 { port + Self.grpcDistance }
  public var address: String { "127.0.0.1:\(port)" }

  private static let grpcDistance: UInt16 = 10_000
  private let program: String
  private var arguments: [String] = []
  private let readiness: (SeaweedServer) -> Bool
  private let lock = NSLock()
  /// Apart from `folder`, which holds only what the server puts there.
  private let logFolder: TemporaryFolder
  private var process: Subprocess?
  private var lifeline: Subprocess?

  // MARK: Which

  /// A master that leads alone, with volumes of 32 MB at most.
  public static func master() throws -> SeaweedServer {
    try start(
      WeedProgram.path,
      { server in
        [
          "master", "-ip=127.0.0.1", "-port=\(server.port)", "-mdir=\(server.folder.path)", "-peers=none",
          "-volumeSizeLimitMB=32", "-defaultReplication=000", "-telemetry=false",
        ]
      },
      until: { $0.get("/cluster/status").contains("\"IsLeader\":true") && accepts($0.grpcPort) })
  }

  /// A volume server among a master's.
  ///
  /// - Parameters:
  ///   - master: where it registers; it is there when this returns.
  ///   - directories: where its volumes are; nil for the folder `data` of its own.
  ///   - more: other flags; a flag given twice has its last value.
  public static func volumeServer(
    of master: SeaweedServer, directories: [String]? = nil, _ more: [String] = []
  ) throws -> SeaweedServer {
    try start(
      WeedProgram.path,
      { server in
        let data = server.folder.path("data")
        if directories == nil {
          try FileManager.default.createDirectory(atPath: data, withIntermediateDirectories: true)
        }
        return [
          "volume", "-ip=127.0.0.1", "-port=\(server.port)", "-port.grpc=\(server.grpcPort)",
          "-dir=\((directories ?? [data]).joined(separator: ","))", "-max=16", "-master=\(master.address)",
          "-preStopSeconds=0",
        ] + more
      },
      until: { server in
        // It goes to its master before it answers.
        accepts(server.grpcPort) && master.get("/dir/status").contains("\"\(server.address)\"")
          && server.get("/status").contains("200 OK")
      })
  }

  // MARK: Life

  static func start(
    _ program: String, _ arguments: (SeaweedServer) throws -> [String],
    until readiness: @escaping (SeaweedServer) -> Bool
  ) throws -> SeaweedServer {
    var last: any Error = TestFailure("never tried")
    // A port that was free may be taken a moment later.
    for _ in 0..<3 {
      do {
        let server = try SeaweedServer(program, arguments, readiness)
        try server.start()
        return server
      } catch {
        last = error
      }
    }
    throw last
  }

  private init(
    _ program: String, _ arguments: (SeaweedServer) throws -> [String],
    _ readiness: @escaping (SeaweedServer) -> Bool
  ) throws {
    self.program = program
    self.readiness = readiness
    folder = try TemporaryFolder(onDisk: true)
    logFolder = try TemporaryFolder(onDisk: true)
    port = try freePort()
    self.arguments = try arguments(self)
  }

  deinit { kill() }

  /// Starts it again, after `stop`, on the same ports and files, and returns when it is ready.
  public func start() throws {
    let log = Subprocess.Stream.file(logFolder.path("log"))
    let process = try Subprocess(
      program, arguments, in: folder.path, input: .null, output: log, errors: log)
    // The kernel reuses process ids, so the watchdog is told when the server has ended.
    let lifeline = try Watchdog.start(
      #"[ -n "$(cat)" ] || { kill -9 "$1"; rm -rf "$2" "$3"; }"#,
      ["\(process.pid)", folder.path, logFolder.path])
    lock.withLock {
      self.process = process
      self.lifeline = lifeline
    }
    do {
      try blockUntil {
        if readiness(self) { return true }
        guard process.isRunning else { throw TestFailure("it has ended") }
        return false
      }
    } catch {
      kill()
      throw TestFailure("\(program) \(arguments.joined(separator: " ")) was not ready, \(error): \(logText)")
    }
  }

  /// The output of all its runs.
  public var logText: String {
    String(decoding: FileManager.default.contents(atPath: logFolder.path("log")) ?? Data(), as: UTF8.self)
  }

  /// Sends it a signal.
  public func signal(_ number: Int32) { lock.withLock { process }?.signal(number) }

  /// Sends it a signal, and returns when it has ended.
  ///
  /// - Returns: its exit status, or the signal that ended it; nil when it was not running.
  @discardableResult
  public func stop(_ signal: Int32 = SIGINT) throws -> Int32? {
    let (running, lifeline) = lock.withLock {
      defer {
        process = nil
        self.lifeline = nil
      }
      return (process, self.lifeline)
    }
    guard let running else { return nil }
    running.signal(signal)
    let ending = try running.wait()
    try lifeline?.write("stopped")
    switch ending {
    case .exited(let number), .signalled(let number): return number
    }
  }

  /// Kills it, and returns when it has ended.
  public func kill() {
    do { try stop(SIGKILL) } catch { print("after SIGKILL: \(error)") }
  }

  // MARK: Asking

  /// Everything that it answers to a GET, the head included; empty when nobody answers.
  public func get(_ path: String) -> String {
    guard let socket = Self.connect(port) else { return "" }
    defer { close(socket) }
    let request = Array("GET \(path) HTTP/1.0\r\nHost: \(address)\r\n\r\n".utf8)
    guard Glibc.send(socket, request, request.count, Int32(MSG_NOSIGNAL)) == request.count else {
      return ""
    }
    var answer: [UInt8] = []
    var piece = [UInt8](repeating: 0, count: 65_536)
    while true {
      let count = recv(socket, &piece, piece.count, 0)
      guard count > 0 else { return String(decoding: answer, as: UTF8.self) }
      answer += piece[..<count]
    }
  }

  static func accepts(_ port: UInt16) -> Bool {
    guard let socket = connect(port) else { return false }
    close(socket)
    return true
  }

  private static func connect(_ port: UInt16) -> Int32? {
    let socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    var timeout = timeval(tv_sec: Patience.seconds, tv_usec: 0)
    setsockopt(socket, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
    guard withLoopback(port, { Glibc.connect(socket, $0, $1) }) == 0 else {
      close(socket)
      return nil
    }
    return socket
  }
}

// MARK: Files

extension SeaweedServer {
  /// A filer, which stores files on a master's volume servers.
  public static func filer(of master: SeaweedServer) throws -> SeaweedServer {
    try start(
      WeedProgram.path,
      { server in
        [
          "filer", "-ip=127.0.0.1", "-port=\(server.port)", "-master=\(master.address)",
          "-defaultStoreDir=\(server.folder.path)", "-localSocket=socket",
        ]
      },
      until: { $0.get("/").contains("200 OK") && accepts($0.grpcPort) })
  }

  /// An S3 gateway.
  ///
  /// - Parameter identities: users and their keys as JSON, or nil for anonymous access.
  public static func gateway(
    of filer: SeaweedServer, identities: String? = nil
  ) throws -> SeaweedServer {
    try start(
      WeedProgram.path,
      { server in
        let users = server.folder.url("users.json")
        if let identities { try Data(identities.utf8).write(to: users) }
        return [
          "s3", "-ip.bind=127.0.0.1", "-port=\(server.port)", "-filer=\(filer.address)",
          "-port.iceberg=0", "-port.lance=0", "-localSocket=socket",
        ] + (identities == nil ? [] : ["-config=\(users.path)"])
      },
      until: { $0.get("/status").contains("200 OK") })
  }
}
