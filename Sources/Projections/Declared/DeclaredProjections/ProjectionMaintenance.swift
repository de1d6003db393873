import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// The recurring work of a declared projection: taking snapshots, sending dead letters and holding back retention.
struct ProjectionMaintenance: Sendable {
  /// A hold is one such interval behind the tables, because a power cut may take back SQLite's latest commits.
  private static let holdInterval = Duration.seconds(60)

  let projection: DeclaredProjection

  private var context: DeclaredContext { projection.context }
  private var name: ProjectionName { projection.name }
  private var live: OpenGeneration? { projection.live }
  private var snapshots: TablesSnapshots? { projection.snapshots }

  func keepSnapshots() async throws {
    guard let snapshots else { return }
    // Each attempt may fill the disk for a moment.
    if projection.state.withLock({ $0.snapshots.failure != nil }) {
      try await context.time.sleep(for: context.settings.snapshotInterval / 10)
    }
    try await snapshots.readNewest()
    var pause = Duration.zero
    while true {
      try await context.time.sleep(until: context.time.tick(in: .seconds(1) + exchange(&pause, with: .zero)))
      guard let live, !live.isDamaged else { continue }
      let began = context.time.monotonic
      do {
        // Copying takes a tenth of the time at most.
        if try await snapshots.takeIfDue(of: live) { pause = context.time.monotonic.since(began) * 9 }
      } catch {
        guard live === projection.live else { continue }
        guard error.showsDamage else { throw error }
        projection.noteDamage(error)
      }
      if projection.state.withLock({ $0.snapshots.failure != nil }) {
        projection.update { $0.snapshots.failure = nil }
      }
    }
  }

  /// The positions of the snapshot for which retention has to wait. Snapshots that fail must not keep it from freeing the disk.
  private var snapshotHold: Positions? {
    guard let revision = live?.state.revision, context.log.removesEvents(of: revision),
      projection.state.withLock({ $0.snapshots.failure == nil })
    else { return nil }
    return snapshots?.base(of: revision)
  }

  func run() async throws {
    var held = Positions()
    var heldAt = context.time.monotonic
    var movedAt = context.time.monotonic
    var seen = Positions()
    while true {
      try await context.time.sleep(until: context.time.tick(in: .seconds(1)))
      await TablesObserver(projection: projection).observeBuild()
      if context.engine.observesTables || live?.isObserved == true { continue }
      // The other tasks report a database that cannot be reached.
      if (try? await projection.wasRestored()) == true {
        projection.reconsider { $0.lifeCycle.suspectRestore() }
      }
      let now = context.time.monotonic
      let open = projection.state.withLock { [$0.live.tables, $0.candidate.tables].compactMap { $0 } }
      let positions = open.reduce(Positions()) { $0.merging($1.state.positions, uniquingKeysWith: min) }
      let hasMoved = exchange(&seen, with: positions) != positions
      if hasMoved || projection.state.withLock({ $0.live.failure == nil && $0.candidate.failure == nil }) {
        movedAt = now
      }
      // Unlike events that retention has deleted, a tombstone that compaction has removed would never be missed.
      let holdsLog =
        now.since(movedAt) < context.settings.heldFor
        || open.contains { context.log.compactsEvents(of: $0.state.revision) }
      let isDue = now.since(heldAt) >= Self.holdInterval
      if !holdsLog {
        try await context.log.release(try Self.consumer(of: name))
      } else if let base = snapshotHold {
        var behind = positions
        for (partition, position) in positions { behind[partition] = min(position, base[partition] ?? 0) }
        try await hold(behind, onlyIfEarlier: false)
        if isDue {
          held = positions
          heldAt = now
        }
      } else if isDue {
        var behind = positions
        for (partition, position) in positions { behind[partition] = min(position, held[partition] ?? 0) }
        if !open.isEmpty { try await hold(behind, onlyIfEarlier: false) }
        held = positions
        heldAt = now
      } else {
        try await hold(positions, onlyIfEarlier: true)
      }
      if let live {
        do {
          try await shareError()
          try await sendDeadLetters(of: live, holdsLog: holdsLog, commitsAlways: isDue)
          if hasMoved {
            let size = try await live.store.inspect { tables throws(DatabaseError) in
              try await tables.size()
            }
            projection.state.withLock { $0.sizeBytes = size }
          }
        } catch  where live !== projection.live {
          // The tables were swapped meanwhile.
          continue
        }
      }
      projection.update {
        $0.holdsLog = holdsLog
        $0.maintenance.failure = nil
      }
    }
  }

  func sendDeadLetters(of tables: OpenGeneration, holdsLog: Bool, commitsAlways: Bool) async throws {
    guard context.log.acceptsAppends, projection.state.withLock({ $0.served != nil }) else { return }
    await projection.sending.lock()
    defer { projection.sending.unlock() }
    let consumer = try DeadLetterSender.consumer(of: name)
    let commit = tables.commit
    let topic = holdsLog ? commit.declaration.errorPolicy.deadLetters : nil
    if let topic {
      // The configuration or the topic may have changed since the declaration was checked.
      try context.requireWritable(topic)
      try await DeadLetterSender(projection: name, topic: topic, log: context.log).sendNew(
        of: tables, commitsAlways: commitsAlways)
    }
    guard commit.state.revision.number == projection.state.withLock({ $0.entry.latest.number }) else {
      return
    }
    try await context.log.release(consumer, except: topic.map { commit.state.revision.topics + [$0] } ?? [])
  }

  static func consumer(of projection: ProjectionName) throws -> ConsumerName {
    try ConsumerName(DeclarationHistory.consumerPrefix + projection.text)
  }

  /// Keeps retention from deleting the events from some positions on.
  func hold(_ positions: Positions, onlyIfEarlier: Bool) async throws {
    let log = context.log
    let consumer = try Self.consumer(of: name)
    // In a cluster, a position of this kind belongs to one node, as tables in SQLite do.
    let kind: ConsumerKind = log.replica != nil && context.models.snapshotStore != nil ? .snapshot : .consumer
    let topics = Set(positions.keys.map(\.topic)).filter(log.hasTopic)
    for partition in try topics.flatMap({ try log.topic($0).partitions }) {
      let position = min(LogOffset(positions[partition.id, default: 0]), partition.extent().end)
      if let stored = log.position(of: consumer, in: partition.id)?.position,
        stored == position || onlyIfEarlier && stored < position
      {
        continue
      }
      try await log.commit(consumer, partition.id, position: position, kind: kind, durability: .written)
    }
    if !onlyIfEarlier { try await log.release(consumer, except: Array(topics)) }
  }

  /// Stores a limit or a loss that has stopped the leader, so that the followers report it too.
  private func shareError() async throws {
    let live = projection.state.withLock { $0.live }
    guard context.log.replica != nil, let tables = live.tables, tables.store.isPostgres else { return }
    let text = (live.failure as? DeclaredProjectionError)?.description ?? ""
    let stored = tables.sharedError.withLock { $0 } ?? tables.state.values[TablesState.Key.error] ?? ""
    if text == stored { return }
    try await tables.store.change { try $0.writer.setState(TablesState.Key.error, ByteBuffer(text)) }
    tables.sharedError.withLock { $0 = text }
  }
}
