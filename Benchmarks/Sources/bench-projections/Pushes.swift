import CProjectionPeer
import CommandLine
import Core
import Database
import Disk
import EventLog
import Measure
import Observability
import Projections
import Runtime
import Sync
import TestKit

/// Measures durable pushes of one record each through the sync domain, by callers that wait for replies. The baseline
/// is C code that inserts the same rows durably into PostgreSQL through a pipeline of libpq.
struct Pushes {
  let options: Options
  let directory: FilePath

  private static let contentBytes = 1024
  private static let spaces = 64

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() async throws {
    print(
      "\nPushes of one record of \(Self.contentBytes) bytes into \(Self.spaces) spaces; medians of "
        + "\(options.runs) runs of \(options.seconds) s, in turns.")
    let group = try EventLoopGroup(.init(loops: 1))
    let log = try await EventLog.open(
      .init(path: directory / "pushes"), files: LocalFileSystem(), pool: group.pool,
      registry: MetricRegistry())
    let domain = try SyncDomain()
    _ = try await log.createTopic(domain.topic, domain.topicSettings)
    let engine = ProjectionEngine(
      .init(readModels: ReadModelDirectory(directory / "pushes-models", files: LocalFileSystem())), log: log,
      pool: group.pool)
    let sync = try await engine.open(domain)
    for space in 0..<Self.spaces {
      try await sync.submit(.openPersonalSpace(Self.space(space), client: "bench"))
    }
    let server = try PostgresServer()
    var few: [Double] = []
    var many: [Double] = []
    var alone: [Double] = []
    var together: [Double] = []
    for run in 0..<options.runs {
      few.append(try await rate(of: sync, on: group.loops[0], callers: 64, run: run * 2))
      many.append(try await rate(of: sync, on: group.loops[0], callers: 1024, run: run * 2 + 1))
      alone.append(try rowsASecond(server, perTransaction: 1))
      together.append(try rowsASecond(server, perTransaction: 64))
    }
    show(few, many, alone, together)
    withExtendedLifetime(server) {}
    try await engine.close()
    try await log.close()
    await group.shutdown()
    for name in ["pushes", "pushes-models"] { try LocalFileSystem().removeTree(directory / name) }
  }

  private static func space(_ number: Int) -> SpaceID { SpaceID(UUID(high: 1, low: UInt64(number))) }

  private func rate(
    of sync: DomainService<SyncDomain>, on loop: EventLoop, callers: Int, run: Int
  ) async throws -> Double {
    var key = ByteBuffer()
    key.append(bigEndian: Int32(1))
    key.append(repeating: 0, count: SyncLimits.wrappedKeyBytes - 4)
    let wrapped = WrappedKey(key)
    return try await Commands.rate(on: loop, options.seconds, callers: callers) { number in
      // Ids begin with the time, as those of clients do, so they are ascending.
      let id = UUID(
        high: UInt64(run) << 40 | UInt64(number), low: UInt64(number) &* 0x9e37_79b9_7f4a_7c15)
      var content = ByteBuffer(capacity: Self.contentBytes)
      id.append(to: &content)
      content.append(repeating: 7, count: Self.contentBytes - 16)
      let change = RecordChange(id, expecting: 0, content, key: wrapped)
      let caller = SyncCaller(personalClient: "bench")
      _ = try await sync.submit(.change(Self.space(Int(number) % Self.spaces), .push([change]), by: caller))
    }
  }

  private func rowsASecond(_ server: PostgresServer, perTransaction rows: Int) throws -> Double {
    let count = Int64(options.isShort ? 2000 : 10_000) * (rows == 1 ? 1 : 4)
    var load = projection_load()
    let outcome = projection_peer_records(
      server.address(), Int64(Self.contentBytes), count, Int64(rows), &load)
    guard outcome == 0 else { throw BenchmarkFailure(String(cString: projection_peer_error())) }
    return Double(count) / load.seconds
  }

  private func show(_ few: [Double], _ many: [Double], _ alone: [Double], _ together: [Double]) {
    var table = TextTable(.text(""), .number("a second"), .number("ours beside it"))
    table.append("varve: pushes, 64 callers", grouped(median(few)), "")
    table.append("varve: pushes, 1,024 callers", grouped(median(many)), "")
    for (name, rates) in [
      ("C: libpq pipeline, each row durable by itself", alone),
      ("C: libpq pipeline, 64 rows a transaction", together),
    ] {
      let ratio = median(zip(few, rates).map { $0 / $1 })
      table.append(name, grouped(median(rates)), times(ratio))
    }
    print(table.text(), terminator: "")
  }
}
