import CLogPeer
import Disk
import Glibc

/// A server that durable appends are compared with, and its client.
protocol AppendPeer {
  /// The name in the results.
  var name: String { get }

  /// Starts the server without data.
  func start(in directory: FilePath) throws -> PeerServer
  /// Creates the stream or topic; called once after starting.
  func prepare(_ port: UInt16) throws
  /// Keeps one append of every producer outstanding for the given time. Returns 0, or -1 as the C functions do.
  func append(
    _ port: UInt16, producers: Int, recordBytes: Int, seconds: Double, _ load: UnsafeMutablePointer<log_load>
  ) -> Int32
}

extension AppendPeer {
  func prepare(_ port: UInt16) throws {}

  /// Measures one run.
  func measure(
    in directory: FilePath, producers: Int, recordBytes: Int, seconds: Double, samples: Samples
  ) throws -> AppendRun {
    let server = try start(in: directory)
    let run = Result {
      try prepare(server.port)
      let flushes = FlushCount(directory.string)
      let load = try samples.load {
        append(server.port, producers: producers, recordBytes: recordBytes, seconds: seconds, $0)
      }
      return AppendRun(load, latencies: load.operations, samples, flushes, producers)
    }
    try server.stop()
    return try run.get()
  }
}

extension AppendRun {
  /// Converts the results of a C client.
  init(
    _ load: log_load, latencies: UInt64, _ samples: Samples, _ flushes: FlushCount, _ producers: Int
  ) {
    self.init(
      rate: Double(load.operations) * 1e9 / Double(load.nanoseconds),
      latency: samples.percentiles(Int(latencies)),
      perFlush: flushes.appendsPerFlush(load.operations, producers: producers))
  }
}

/// Redis streams with an append-only file that is synced before each response.
struct RedisPeer: AppendPeer {
  let name = "Redis stream, appendfsync always"
  // Debian's redis-tools has the server's executable under this name; argv[0] selects the program.
  private let program = "/usr/bin/redis-check-rdb"

  init?() { if access(program, X_OK) != 0 { return nil } }

  func start(in directory: FilePath) throws -> PeerServer {
    try PeerServer(program, in: directory) { port, directory in
      [
        "redis-server", "--bind", "127.0.0.1", "--port", "\(port)", "--dir", directory.string, "--save", "",
        "--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0",
      ]
    }
  }

  func append(
    _ port: UInt16, producers: Int, recordBytes: Int, seconds: Double, _ load: UnsafeMutablePointer<log_load>
  ) -> Int32 {
    log_peer_redis(port, Int32(producers), recordBytes, seconds, load)
  }
}

/// NATS JetStream with a file store that is synced before each acknowledgement. This needs release 2.10 or later,
/// which Debian 12 does not have, so the program is searched in PATH.
struct NATSPeer: AppendPeer {
  let name = "NATS JetStream, sync_interval always"
  private let program: String

  init?() {
    let folders = getenv("PATH").map { String(cString: $0) } ?? ""
    let candidates = folders.split(separator: ":").map { "\($0)/nats-server" }
    guard let program = candidates.first(where: { access($0, X_OK) == 0 }) else { return nil }
    self.program = program
  }

  func start(in directory: FilePath) throws -> PeerServer {
    try PeerServer(
      program, in: directory,
      configuration: { port, directory in
        """
        listen: "127.0.0.1:\(port)"
        jetstream { store_dir: "\(directory.string)", sync_interval: always }

        """
      },
      arguments: { _, directory in ["nats-server", "-c", (directory / "configuration").string] })
  }

  func prepare(_ port: UInt16) throws {
    let stream = """
      {"name":"BENCH","subjects":["bench"],"storage":"file","retention":"limits","num_replicas":1}
      """
    if log_peer_nats_request(port, "$JS.API.STREAM.CREATE.BENCH", stream) != 0 {
      throw BenchmarkFailure(String(cString: log_peer_error()))
    }
  }

  func append(
    _ port: UInt16, producers: Int, recordBytes: Int, seconds: Double, _ load: UnsafeMutablePointer<log_load>
  ) -> Int32 {
    log_peer_nats(port, Int32(producers), recordBytes, seconds, load)
  }
}

/// A server process with its own temporary directory.
struct PeerServer {
  let port: UInt16
  private let process: pid_t
  private let directory: FilePath
  private let files = LocalFileSystem()

  private static let outputBytesMaximum = 1 << 20
  /// The startup timeout.
  private static let startNanoseconds: UInt64 = 10_000_000_000

  /// Starts `program` and waits until it listens.
  ///
  /// - Parameters:
  ///   - parent: the parent of the temporary directory.
  ///   - configuration: the contents of the file `configuration` in it.
  ///   - arguments: all arguments, including argv[0].
  init(
    _ program: String, in parent: FilePath, configuration: (UInt16, FilePath) -> String? = { _, _ in nil },
    arguments: (UInt16, FilePath) -> [String]
  ) throws {
    directory = try files.createTemporaryDirectory(in: parent, prefix: "peer-")
    port = log_peer_free_port()
    guard port != 0 else { throw BenchmarkFailure(String(cString: log_peer_error())) }
    if let text = configuration(port, directory) {
      let file = try files.open(directory / "configuration", [.write, .create])
      var text = text
      try text.withUTF8 { try file.write(UnsafeRawBufferPointer($0), at: 0) }
      try file.close()
    }
    let output = directory / "output"
    process = try spawn(program, arguments(port, directory), in: directory, output: output)
    let deadline = log_peer_now() + Self.startNanoseconds
    while log_peer_listens(port) == 0 {
      guard log_peer_now() < deadline, log_peer_runs(process) != 0 else {
        log_peer_stop(process)
        let text = try String(validating: files.contents(of: output, bytesMaximum: Self.outputBytesMaximum))
        throw BenchmarkFailure("\(program) does not listen; its output: \(text ?? "not UTF-8")")
      }
      usleep(2000)
    }
  }

  /// Kills the server and deletes its directory.
  func stop() throws {
    log_peer_stop(process)
    try files.removeTree(directory)
  }
}

/// Starts a program that is killed when this one ends. `arguments` includes argv[0].
func spawn(
  _ program: String, _ arguments: [String], in directory: FilePath, output: FilePath
) throws -> pid_t {
  let strings: [UnsafeMutablePointer<CChar>?] = arguments.map { argument in strdup(argument) }
  defer { for string in strings { free(string) } }
  let process = log_peer_spawn(program, strings + [nil], directory.string, output.string)
  guard process > 0 else { throw BenchmarkFailure(String(cString: log_peer_error())) }
  return process
}
