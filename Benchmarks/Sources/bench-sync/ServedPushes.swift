import CProjectionPeer
import Core
import IdleClients
import Measure
import Runtime
import Sync
import SyncProtocol
import TestKit
import WebSocket

/// Measures pushes and pulls through the whole node: WebSocket, tokens, log, and tables. Server and clients share the
/// machine.
struct ServedPushes {
  private static let contentBytes = 1024
  private static let callers = 64
  private static let pulledRecords = 100_000

  let node: ServedNode
  let runs: Int
  let seconds: Double

  func run() async throws {
    try await pushes()
    try await handshakes()
    try await pulls()
  }

  // MARK: Pushing

  private func pushes() async throws {
    print(
      "\n\(Self.callers) connections push records of \(Self.contentBytes) bytes; medians of \(runs) runs, in turns."
    )
    let server = try PostgresServer()
    for batch in [1, 10, 100] {
      var ours: [Double] = []
      var theirs: [Double] = []
      for run in 0..<runs {
        ours.append(try await 1e9 / rate(batch: batch, run))
        var load = projection_load()
        let rows = Int64(batch == 1 ? 5000 : 40_000)
        guard
          projection_peer_records(server.address(), Int64(Self.contentBytes), rows, Int64(batch), &load) == 0
        else { throw BenchmarkFailure(String(cString: projection_peer_error())) }
        theirs.append(load.seconds * 1e9 / Double(rows))
      }
      Comparison("a record, \(batch) in a push", ours: ours, peer: theirs)
        .report(peerName: "libpq pipeline, durable")
    }
    withExtendedLifetime(server) {}
  }

  /// Records per second.
  private func rate(batch: Int, _ run: Int) async throws -> Double {
    let began = ContinuousClock.now
    let end = ContinuousClock.now + .seconds(seconds)
    let pushed = try await withThrowingTaskGroup(of: Int.self) { [endpoint = node.endpoint] tasks in
      for caller in 0..<Self.callers {
        tasks.addTask {
          let count = LockedValue(0)
          let space = endpoint.space(of: "pusher \(caller)").description
          try await endpoint.connect(as: "pusher \(caller)") { connection throws(WebSocketError) in
            while ContinuousClock.now < end {
              let call = PushCall {
                $0.space = space
                $0.changes = (0..<batch).map { _ in Self.change() }
              }
              _ = try await connection.call(call)
              count.withLock { $0 += batch }
            }
          }
          return count.withLock { $0 }
        }
      }
      return try await tasks.reduce(0, +)
    }
    let took = (ContinuousClock.now - began).components
    return Double(pushed) / (Double(took.seconds) + Double(took.attoseconds) / 1e18)
  }

  private static func change() -> PushCall.Change {
    // Ids begin with the time, as those of clients do, so they are ascending.
    let id = UUID(high: UInt64(SystemTime().wall.nanoseconds), low: .random(in: 0 ... .max))
    return PushCall.Change {
      $0.id = id.text()
      var content = ByteBuffer(capacity: contentBytes)
      id.append(to: &content)
      content.append(repeating: 7, count: contentBytes - 16)
      $0.blob = content
    }
  }

  // MARK: Connecting

  private func handshakes() async throws {
    var milliseconds: [Double] = []
    for user in 0..<1000 {
      let began = ContinuousClock.now
      let ready = LockedValue(began)
      try await node.endpoint.connect(as: "comer \(user % 100)") { connection throws(WebSocketError) in
        _ = try await connection.call(SubscribeCall())
        ready.withLock { $0 = ContinuousClock.now }
      }
      milliseconds.append(Double((ready.withLock { $0 } - began).components.attoseconds) / 1e15)
    }
    milliseconds.sort()
    let middle = milliseconds[500]
    let late = milliseconds[990]
    print("from connecting to the first answer: p50 \(rounded(middle)) ms, p99 \(rounded(late)) ms")
  }

  private func rounded(_ value: Double) -> String { "\((value * 100).rounded() / 100)" }

  // MARK: Pulling

  private func pulls() async throws {
    let space = node.endpoint.space(of: "puller")
    try await node.endpoint.connect(as: "puller") { connection throws(WebSocketError) in
      for _ in 0..<(Self.pulledRecords / 1000) {
        let call = PushCall {
          $0.space = space.description
          $0.changes = (0..<1000).map { _ in Self.change() }
        }
        _ = try await connection.call(call)
      }
    }
    print("\nOne connection pulls \(Self.pulledRecords) records of \(Self.contentBytes) bytes.")
    let before = try IdleClientsProcess.residentBytes(of: node.pid)
    var ours: [Double] = []
    var theirs: [Double] = []
    var most: Int = before
    for _ in 0..<max(3, runs) {
      let took = LockedValue(Duration.zero)
      try await node.endpoint.connect(as: "puller") { connection throws(WebSocketError) in
        let began = ContinuousClock.now
        let bytes = try await connection.call(PullCall { $0.spaces = [.init { $0.id = space.description }] })
        precondition(bytes > Self.pulledRecords * Self.contentBytes, "not everything came: \(bytes) bytes")
        took.withLock { $0 = ContinuousClock.now - began }
      }
      most = max(most, try IdleClientsProcess.residentBytes(of: node.pid))
      let parts = took.withLock { $0 }.components
      ours.append(
        (Double(parts.seconds) * 1e9 + Double(parts.attoseconds) / 1e9) / Double(Self.pulledRecords))
      var load = projection_load()
      var id = ByteBuffer()
      var rows = Int64(0)
      space.uuid.append(to: &id)
      let outcome = try id.withReadableBytes { bytes in
        projection_peer_read(try node.tables, bytes.baseAddress, Int32(bytes.count), &rows, &load)
      }
      guard outcome == 0, rows == Self.pulledRecords else {
        throw BenchmarkFailure("\(rows) rows: \(String(cString: projection_peer_error()))")
      }
      theirs.append(load.seconds * 1e9 / Double(rows))
    }
    Comparison("a record pulled", ours: ours, peer: theirs).report(
      peerName: "SQLite alone")
    print("memory of the server: \(before >> 20) MiB before, \(most >> 20) MiB at the most")
  }
}
