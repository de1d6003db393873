import Core
import Crypto
package import Disk
package import EventLog
package import Features
import LibP2P
import LogReplication
import Observability
package import Projections
import Runtime

/// The transfer of a snapshot of tables to a node of a cluster that cannot compute them, because the log
/// lacks some of their events.
package final class SnapshotTransfer: Sendable {
  private typealias Request = Varve_Snapshot_V1_SnapshotRequest
  private typealias Part = Varve_Snapshot_V1_SnapshotPart

  private static let protocolName = "/varve/snapshot/1"
  private static let partBytes = 512 << 10
  private static let partTimeout = Duration.seconds(30)
  private static let progressInterval = Duration.seconds(5)

  private let directory: ReadModelDirectory
  private let context: NodeContext
  private let logger: Logger
  private let builtIn: [any Projection]
  private let served = LockedValue<(engine: ProjectionEngine, network: PeerNetwork)?>(nil)

  package init(_ path: FilePath, builtIn: [any Projection], _ context: NodeContext) {
    self.builtIn = builtIn
    directory = ReadModelDirectory(path, files: LocalFileSystem())
    self.context = context
    logger = context.logger("projections")
    context.provide(PeerProtocol(name: Self.protocolName) { [weak self] in try await self?.send(to: $0) })
  }

  // MARK: Sending

  /// Offers the snapshots of an engine to the other nodes until the feature stops.
  package func serve(_ engine: ProjectionEngine, over network: PeerNetwork, _ scope: FeatureScope) {
    served.withLock { $0 = (engine, network) }
    scope.onStop { [served] _ in served.withLock { $0 = nil } }
  }

  private func snapshot(for request: Request, in engine: ProjectionEngine) async throws -> Snapshot? {
    guard let name = ProjectionName(request.projection) else { return nil }
    guard let projection = builtIn.first(where: { $0.name == name }) else {
      // The tables of a declared projection may serve a later revision too, which the receiver decides.
      return try directory.snapshotList(of: name).last { $0.version <= Int(request.version) }
    }
    return projection.version == Int(request.version)
      ? try await engine.snapshotBeyondGaps(of: projection) : nil
  }

  private func send(to stream: PeerStream) async throws {
    guard
      let request = try await stream.receive(
        Request.self, bytesMaximum: 1024, until: stream.loop.deadline(in: Self.partTimeout)),
      let engine = served.withLock({ $0?.engine }),
      let snapshot = try await snapshot(for: request, in: engine)
    else { return }
    let path = directory.file(of: snapshot)
    let pool = context.loops.pool
    // The open file stays readable if newer snapshots replace it.
    let file = try await pool.perform { try LocalFileSystem().open(path, .read) }
    let total = try file.status().bytes
    var hash = SHA256()
    for offset in stride(from: 0, to: total, by: Self.partBytes) {
      var part = Part()
      part.totalBytes = Int64(total)
      part.data = try await pool.perform {
        var data = ByteBuffer()
        try file.read(exactly: min(Self.partBytes, total - offset), into: &data, at: offset)
        return data
      }
      hash.update(part.data)
      if offset + part.data.count == total {
        part.sha256 = hash.finalize().withUnsafeBytes { ByteBuffer(Array($0)) }
      }
      try await stream.send(part, until: stream.loop.deadline(in: Self.partTimeout))
    }
  }

  // MARK: Fetching

  /// Fetches a snapshot if the node has no tables of the projection, and cannot compute them from its disk.
  /// The engine then restores it like a local snapshot.
  func fetchIfNeeded(_ projection: some Projection, for engine: ProjectionEngine)
    async throws
  {
    guard try await engine.startsEmpty(projection) else { return }
    let isNeeded = try await engine.needsSnapshot(of: projection)
    guard
      try isNeeded
        || engine.log.topic(projection.topic).partitions.contains(where: { !$0.remoteOffsets.isEmpty })
    else { return }
    try await fetch(
      projection.name, version: projection.version, of: [projection.topic], for: engine, isRequired: isNeeded)
  }

  /// Fetches snapshots from the other nodes in turn, and keeps the first that passes `check`.
  ///
  /// - Parameter isRequired: false if Kafka has the events, so that a missing snapshot only costs time.
  package func fetch(
    _ name: ProjectionName, version: Int, of topics: [TopicName], for engine: ProjectionEngine,
    isRequired: Bool, check: (FilePath) async throws -> Void = { _ in }
  ) async throws {
    guard let network = served.withLock({ $0?.network }) else {
      if isRequired { throw ReplicationError("the node is stopping") }
      return
    }
    let status = network.replicator.status
    let others = status.leadership.roster.dataNodes.filter { $0.id != network.replicator.id }
    var request = Request()
    request.projection = name.text
    request.version = Int32(version)
    var causes: [String] = []
    // The other followers are tried too, because the leader may be a new node itself.
    for node in others.filter({ $0.id == status.activeLeader })
      + others.filter({ $0.id != status.activeLeader })
    {
      let logger = logger.with(["projection": .string(name.text), "node": .string(node.name)])
      do {
        try await directory.addSnapshot(of: name, version: version, at: context.time.wall) {
          path in
          try await network.withStream(to: node.id, protocol: Self.protocolName) { [self, request] stream in
            try await stream.send(request, until: stream.loop.deadline(in: Self.partTimeout))
            try await receive(from: stream, into: path, logger)
          }
          // Tables that are ahead of this node's log would look like a loss of events.
          try await engine.log.passBarrier()
          try await check(path)
        }
        return logger.info("snapshot fetched")
      } catch {
        try Task.checkCancellation()
        causes.append("\(node.name): \(error)")
      }
    }
    guard isRequired else {
      return logger.info(
        "no node has sent a snapshot, replaying from Kafka", ["projection": .string(name.text)])
    }
    let details = causes.isEmpty ? "" : " (\(causes.joined(separator: "; ")))"
    throw ReplicationError(
      "the log lacks events of \(topics.map(\.text).joined(separator: " or ")), and no other node has sent a snapshot that contains them\(details). "
        + "Start a node that has the tables, or give up those events with `varve replay --projection \(name) --accept-loss`"
    )
  }

  /// Receives a snapshot into a file. On return the file is verified and durable.
  private func receive(from stream: PeerStream, into path: FilePath, _ logger: Logger) async throws {
    func next() async throws -> Part? {
      try await stream.receive(Part.self, until: stream.loop.deadline(in: Self.partTimeout))
    }
    guard var part = try await next() else { throw ReplicationError("it has none") }
    let pool = context.loops.pool
    let file = try await pool.perform { try LocalFileSystem().open(path, [.write, .create, .exclusive]) }
    var hash = SHA256()
    var received = 0
    var nextReport = stream.loop.now
    while true {
      try await pool.perform { [data = part.data, received] in try file.write(data, at: received) }
      hash.update(part.data)
      received += part.data.count
      if stream.loop.now >= nextReport {
        logger.info(
          "fetching snapshot", ["bytes": .int(received), "total_bytes": .int(Int(part.totalBytes))])
        nextReport = stream.loop.deadline(in: Self.progressInterval)
      }
      if received >= part.totalBytes { break }
      guard let following = try await next() else { throw ReplicationError("the transfer was cut short") }
      part = following
    }
    guard Digest<SHA256>(part.sha256.readable) == hash.finalize() else {
      throw ReplicationError("the file does not match its SHA-256")
    }
    try await pool.perform {
      try file.sync()
      try file.close()
    }
  }
}
