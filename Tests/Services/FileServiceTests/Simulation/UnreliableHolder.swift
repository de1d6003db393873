import Core
import Disk
import Observability
import Runtime
import SimulatedDisk
import TestKit

@testable import Chunks

/// A broken rule that the simulation must detect. Each is planted around the real code.
enum PlantedChunkBug: CaseIterable {
  case respondBeforeSync, deleteBeforeCommit, holderIgnoresEpoch, holderForgetsEpoch
  case noNewSessionAfterTimeout, collectWhileWriting, trimBeforeStoring, successorIgnoresJournal,
    restartGoesUnnoticed
}

/// A `ChunkHolder` with one simulated disk, behind a network that delays changes and loses their responses.
///
/// A leader sends to several holders at once, in an order that depends on its threads. So each holder has its own random numbers and
/// its own trace.
actor UnreliableHolder: ChunkTransport {
  /// A point at which a leader can be held up while other things happen.
  enum Pause: CaseIterable { case beforeWrite, afterWrite, beforeDeletion }

  private static let epochFile: FilePath = "/epoch"

  let disk: DiskConfiguration
  let marker: DiskMarker
  private let bug: PlantedChunkBug?
  private let pool: BlockingPool
  /// The first holder keeps its chunks in files, and the others in packs.
  private var packsChunks: Bool { disk.number.rawValue > 1 }
  private var random: SeededGenerator
  private var files = SimulatedFileSystem()
  private var running: ChunkHolder?
  private var delayed: [(request: ChunkRequest, content: [ByteBuffer])] = []
  /// The highest token of a change that has succeeded.
  private var accepted = ChunkFence.Token(epoch: 0, session: 0)
  private var pauses: [Pause: @Sendable () async -> Void] = [:]
  /// The incarnation that the leader has named in its last write.
  private var lastIncarnation: UInt64 = 0
  private var trace: [String] = []
  private var hasFaults = true

  init(_ number: UInt32, seed: UInt64, bug: PlantedChunkBug?, pool: BlockingPool) {
    var disk = DiskConfiguration(number: DiskNumber(number), id: "d\(number)", path: "/disk", minFreeBytes: 0)
    disk.site = DiskSite(node: "n\(number)", label: "")
    self.disk = disk
    self.bug = bug
    self.pool = pool
    marker = DiskMarker(diskID: disk.id, nodeID: "n\(number)", clusterID: "cluster")
    random = SeededGenerator(seed: seed)
  }

  func takeTrace() -> [String] { exchange(&trace, with: []).map { "  \(disk.id): \($0)" } }

  /// Looks at the disk itself, so that checking the invariant does not affect the run.
  func hasIntact(chunk: Int, of stripe: StoredStripe) -> Bool {
    let name = stripe.fileName(ofChunk: chunk)
    let packs = ChunkPacks(
      onDisk: disk.path, files: files, unsynced: UnsyncedFiles(), time: ManualTime(), random: SystemRandom(),
      log: .disabled)
    guard
      let file = try? ChunkFile(
        parsing: packs.read(name)?.bytes ?? files.contents(of: disk.path / name.path, bytesMaximum: 1 << 20))
    else { return false }
    return stripe.has(file.header, asChunk: chunk)
  }

  // MARK: Faults

  /// Runs `work` the next time that a request reaches the point.
  func pause(_ point: Pause, for work: @escaping @Sendable () async -> Void) { pauses[point] = work }

  func cancelPauses() { pauses = [:] }

  func endFaults() { hasFaults = false }

  func cutPower() throws {
    let survival: Survival = Bool.random(using: &random) ? .nothing : .everything
    trace.append("power cut, \(survival)")
    files = files.afterCrash(survival)
    running = nil
    // Requests end with their connections, but a deposed leader may connect again.
    delayed.removeAll { $0.request.epoch >= accepted.epoch }
    if bug == .holderForgetsEpoch, try files.exists(Self.epochFile) { try files.remove(Self.epochFile) }
  }

  /// Seals packs and reclaims their space, in half of the cases until the power fails.
  func maintainPacks() async throws {
    let fails = Bool.random(using: &random)
    if fails { files.faults.turnOff(afterChanges: Int.random(in: 0...12, using: &random)) }
    do { try await running?.maintainPacks() } catch {
      if !fails { throw error }
    }
    if fails { try cutPower() }
  }

  func deliverDelayed() async throws {
    for (request, content) in exchange(&delayed, with: []).shuffled(using: &random) {
      _ = try await change(request, content)
    }
  }

  // MARK: Requests

  func send(_ request: ChunkRequest, content: [ByteBuffer], within timeout: Duration) async throws
    -> ChunkReply
  {
    let isWrite = request.operation == .write
    guard hasFaults, [.write, .sync, .delete].contains(request.operation) else {
      return try await holder().respond(to: request, content: content)
    }
    let isDeletion = request.operation == .delete
    if isWrite || isDeletion { await pauses.removeValue(forKey: isWrite ? .beforeWrite : .beforeDeletion)?() }
    switch Int.random(in: 0..<20, using: &random) {
    case 0:
      _ = try await change(request, content)
      trace.append("response lost")
    case 1:
      files.faults.turnOff(afterChanges: Int.random(in: 0...4, using: &random))
      _ = try await change(request, content)
      try cutPower()
    case 2..<(isDeletion ? 8 : 3):
      delayed.append((request, content))
      record(request, "delayed")
    default:
      let reply = try await change(request, content)
      if isWrite { await pauses.removeValue(forKey: .afterWrite)?() }
      return reply
    }
    throw NetworkError.timedOut
  }

  private func holder() throws -> ChunkHolder {
    if let running { return running }
    let holder = try ChunkHolder(
      [disk], epochFile: Self.epochFile, threadsPerDisk: 1, packsChunks: packsChunks, files: files,
      pool: pool,
      time: ManualTime()
    ) { _ in }
    running = holder
    return holder
  }

  private func change(_ sent: ChunkRequest, _ content: [ByteBuffer]) async throws -> ChunkReply {
    var request = sent
    if bug == .noNewSessionAfterTimeout { request.session = 0 }
    if bug == .holderIgnoresEpoch && request.epoch < accepted.epoch {
      request.epoch = accepted.epoch
      request.session = accepted.session
    }
    if bug == .respondBeforeSync && request.operation == .sync { request.operation = .check }
    var reply = try await holder().respond(to: request, content: content)
    if bug == .restartGoesUnnoticed && sent.operation == .sync {
      reply.response.incarnation = lastIncarnation
    }
    if request.incarnation != 0 { lastIncarnation = request.incarnation }
    let failure = reply.response.failure
    record(sent, failure == .none ? "done" : failure == .fenced ? "fenced" : "failed")
    guard failure == .none, !files.faults.isOff else { return reply }
    if request.operation != .sync {
      accepted = max(accepted, ChunkFence.Token(epoch: request.epoch, session: request.session))
    }
    return reply
  }

  private func record(_ request: ChunkRequest, _ outcome: String) {
    let names = request.names.map { "chunk \($0.chunk) of \(String($0.version, radix: 16))" }.sorted()
    trace.append(
      "\(request.operation) \(names), epoch \(request.epoch), session \(request.session): \(outcome)")
  }
}
