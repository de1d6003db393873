import Chunks
import Core
import Disk
import EventLog
import FileInterface
import Namespace
import Projections
import Runtime
import SimulatedDisk
import TestKit

/// A random run of leaders and three holders. After each step, every chunk that the log names, also for a snapshot, must be intact on its disk,
/// unless the journal has the content of its stripe. When the faults end, a new leader must store that content.
///
/// The code under test has real threads, so a seed can repeat a run only because each step ends before the next begins. Operations
/// still overlap: a write and its commit are separate steps, delayed requests arrive in later ones, and a move can be paused.
actor ChunkSimulation {
  struct Outcome {
    var trace: [String] = []
    var violation: String?

    var report: String { trace.suffix(60).joined(separator: "\n") }
  }

  private enum Step {
    case write, writeSmall, close, checkpoint, removeReplaced, move, repair, collect, collectDuringMove
    case deliverDelayed, cutPower, failOver, failOverDuringMove, resumeDeposed, snapshot, maintainPacks
  }

  /// Moves are frequent, since a late deletion does harm only to a chunk that has moved back.
  private static let weights: KeyValuePairs<Step, Int> = [
    .write: 2, .close: 3, .removeReplaced: 1, .move: 12, .repair: 2, .collect: 3, .collectDuringMove: 1,
    .deliverDelayed: 3, .cutPower: 3, .failOver: 1, .failOverDuringMove: 2, .resumeDeposed: 1, .snapshot: 1,
    .maintainPacks: 2, .writeSmall: 2, .checkpoint: 1,
  ]
  private static let steps = weights.flatMap { repeatElement($0.key, count: $0.value) }
  private static let stepsPerRun = 150

  private let environment: SimulatedLeader.Environment
  private let bug: PlantedChunkBug?
  private var random: SeededGenerator
  private var leader: SimulatedLeader
  /// The last leader that was deposed between two steps.
  private var deposed: SimulatedLeader?
  private var collection: Task<Void, any Error>?
  private var stepsLeft = ChunkSimulation.stepsPerRun
  private var outcome = Outcome()
  /// An error of the simulation during a pause, which the paused leader must not mistake for one of the network.
  private var failure: (any Error)?

  private var holders: [UnreliableHolder] { environment.holders }

  static func run(seed: UInt64, bug: PlantedChunkBug? = nil) async throws -> Outcome {
    let folder = try TemporaryFolder()
    defer { withExtendedLifetime(folder) {} }
    let tables = ReadModelDirectory(FilePath(folder.path("tables")), files: LocalFileSystem())
    return try await withPool { pool in
      var random = SeededGenerator(seed: seed)
      let holders = (1...3).map { UnreliableHolder($0, seed: random.next(), bug: bug, pool: pool) }
      let log = try await EventLog.open(
        EventLog.Configuration(path: "/log"), files: SimulatedFileSystem(), pool: pool)
      return try await withLog(log) { log in
        try await withLoops { loops in
          let environment = SimulatedLeader.Environment(
            log: log, tables: tables, holders: holders, pool: pool, loops: loops)
          return try await ChunkSimulation(environment, seed: random.next(), bug: bug).run()
        }
      }
    }
  }

  private init(_ environment: SimulatedLeader.Environment, seed: UInt64, bug: PlantedChunkBug?) async throws {
    self.environment = environment
    self.bug = bug
    random = SeededGenerator(seed: seed)
    leader = try await SimulatedLeader(epoch: 1, in: environment)
  }

  private func run() async throws -> Outcome {
    do {
      try await takeSteps(stepsLeft)
      if outcome.violation == nil { try await settle() }
    } catch {
      failure = error
    }
    try await leader.depose()
    if let failure { throw failure }
    return outcome
  }

  // MARK: Steps

  private func choose<Element>(_ elements: [Element]) -> Element {
    elements[Int.random(in: elements.indices, using: &random)]
  }

  private func takeSteps(_ count: Int) async throws {
    for _ in 0..<count where stepsLeft > 0 && outcome.violation == nil && failure == nil {
      stepsLeft -= 1
      if Int.random(in: 0..<4, using: &random) > 0 { await leader.sendHeartbeats() }
      let isEmpty = try await leader.committedStripe() == nil
      let step = choose(isEmpty ? [.write, .close] : Self.steps)
      await record("leader \(leader.epoch): \(step)")
      try await take(step)
      try await checkInvariant()
    }
  }

  private func take(_ step: Step) async throws {
    switch step {
    case .write: await attempt { try await leader.write(UInt8(truncatingIfNeeded: stepsLeft)) }
    case .writeSmall: await attempt { try await leader.writeSmall(UInt8(truncatingIfNeeded: stepsLeft)) }
    case .checkpoint:
      if bug == .trimBeforeStoring { try await leader.trimJournal() } else { await leader.checkpoint() }
    case .close: await attempt { try await leader.close() }
    case .snapshot: await attempt { try await leader.takeOrDeleteSnapshot() }
    case .removeReplaced: await leader.removeReplaced()
    case .move, .collectDuringMove, .failOverDuringMove: try await move(step)
    case .repair: await attempt { try await leader.repair() }
    case .collect:
      await attempt {
        let found = try await leader.list(choose(holders).disk.number)
        try await bug == .collectWhileWriting ? leader.collectIgnoringWrites(found) : leader.collect(found)
      }
    case .deliverDelayed: try await choose(holders).deliverDelayed()
    case .maintainPacks: try await choose(holders).maintainPacks()
    case .cutPower:
      let holder = choose(holders)
      try await holder.cutPower()
      // The stored epoch matters only until the leader's next change.
      try await holder.deliverDelayed()
    case .failOver:
      deposed = leader
      try await failOver()
    case .resumeDeposed:
      await deposed?.sendHeartbeats()
      await attempt { try await deposed?.close() }
      await deposed?.removeReplaced()
    }
  }

  /// Runs an operation that faults may cause to fail.
  private func attempt(_ operation: () async throws -> Void) async {
    do { try await operation() } catch { await record("  failed") }
  }

  private func failOver() async throws {
    try await leader.depose()
    leader = try await SimulatedLeader(epoch: leader.epoch + 1, in: environment)
    if bug == .successorIgnoresJournal { try await leader.forgetJournaledContent() }
  }

  private func settle() async throws {
    await record("the faults end")
    for holder in holders { await holder.endFaults() }
    try await failOver()
    await leader.sendHeartbeats()
    await leader.checkpoint()
    for (_, stripe) in try await leader.stripes() { await check(stripe) }
  }

  private func move(_ step: Step) async throws {
    let stripes = try await leader.stripes()
    guard let (listed, stripe) = stripes.count > 1 ? choose(stripes) : stripes.first else { return }
    let chunk = choose([0, 0, 0, 1])
    let target = choose(holders.filter { !stripe.disks.contains($0.disk.number) })
    if await leader.isDeferred(stripe) {
      // This move begins with writes to several holders at once, so a pause would depend on threads.
      await record("  from the journal")
    } else if step == .failOverDuringMove {
      let point = choose(UnreliableHolder.Pause.allCases)
      for holder in holders { await holder.pause(point) { await self.replaceLeader(pausedAt: point) } }
    } else if step == .collectDuringMove {
      await target.pause(.afterWrite) { await self.beginCollection(on: target.disk.number) }
    } else {
      await target.pause(.afterWrite) { await self.checkBeforeCommit(ofMoving: chunk, of: stripe) }
    }
    let hasMoved = (try? await leader.move(chunk: chunk, of: listed, to: target.disk.number)) != nil
    // The collection must have ended before anything is added to the trace.
    await attempt { try await collection.take()?.value }
    await record(hasMoved ? "  moved" : "  not moved")
    for holder in holders { await holder.cancelPauses() }
  }

  private func checkBeforeCommit(ofMoving chunk: Int, of stripe: StoredStripe) async {
    if bug == .deleteBeforeCommit { await leader.remove(chunk: chunk, of: stripe) }
    do { try await checkInvariant() } catch { failure = error }
  }

  private func replaceLeader(pausedAt point: UnreliableHolder.Pause) async {
    let epoch = leader.epoch
    await record("leader \(epoch) pauses \(point)")
    for holder in holders { await holder.cancelPauses() }
    do {
      try await failOver()
      try await takeSteps(Int.random(in: 1...8, using: &random))
    } catch {
      failure = error
    }
    await record("leader \(epoch) continues")
  }

  /// A correct collection waits for the end of the move, so the order of the two does not depend on threads.
  private func beginCollection(on disk: DiskNumber) async {
    await attempt {
      let found = try await leader.list(disk)
      collection = Task { [leader] in try await leader.collect(found) }
    }
  }

  // MARK: The invariant

  private func checkInvariant() async throws {
    for (_, stripe) in try await leader.stripes() where outcome.violation == nil {
      if try await !leader.journalHasContent(of: stripe) { await check(stripe) }
    }
  }

  private func check(_ stripe: StoredStripe) async {
    for (chunk, disk) in stripe.disks.enumerated() {
      for holder in holders where holder.disk.number == disk {
        if await holder.hasIntact(chunk: chunk, of: stripe) { continue }
        let violation = "\(holder.disk.id) lacks chunk \(chunk) of \(String(stripe.version, radix: 16))"
        outcome.violation = violation
        await record(violation)
      }
    }
  }

  private func record(_ line: String) async {
    for holder in holders {
      let lines = await holder.takeTrace()
      outcome.trace += lines
    }
    outcome.trace.append(line)
  }
}
