import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Runtime

/// The tasks that take snapshots, send dead letters and hold back retention.
extension DeclaredProjection {
  /// A hold is one such interval behind the tables, because a power cut may take back SQLite's latest commits.
  private static let holdInterval = Duration.seconds(60)

  func keepSnapshots() async throws {
    guard let snapshots else { return }
    // Each attempt may fill the disk for a moment.
    if state.withLock({ $0.snapshots.failure != nil }) {
      try await context.time.sleep(for: context.settings.snapshotInterval / 10)
    }
    try await snapshots.readNewest()
    var pause = Duration.zero
    while true {
      try await context.time.sleep(until: context.time.tick(in: .seconds(1) + exchange(&pause, with: .zero)))
      guard let live, state.withLock({ $0.lifeCycle.damage == nil }) else { continue }
      let began = context.time.monotonic
      do {
        // Copying takes a tenth of the time at most.
        if try await snapshots.takeIfDue(of: live) { pause = context.time.monotonic.since(began) * 9 }
      } catch {
        guard live === self.live else { continue }
        guard error.showsDamage else { throw error }
        noteDamage(error)
      }
      clearFailure(\.snapshots)
    }
  }

  /// The positions of the snapshot for which retention has to wait. Snapshots that fail must not keep it from freeing the disk.
  private var snapshotHold: Positions? {
    guard let revision = live?.state.revision, context.log.removesEvents(of: revision),
      state.withLock({ $0.snapshots.failure == nil })
    else { return nil }
    return snapshots?.base(of: revision)
  }

  func maintain() async throws {
    var (held, heldAt, movedAt) = (Positions(), context.time.monotonic, context.time.monotonic)
    var seen = Positions()
    while true {
      try await context.time.sleep(until: context.time.tick(in: .seconds(1)))
      await observeBuild()
      if context.engine.observesTables || live?.isObserved == true { continue }
      // The other tasks report a database that cannot be reached.
      if (try? await wasRestored()) == true, state.withLock({ $0.lifeCycle.record(.restoreSuspected) }) {
        supervise()
      }
      let (now, open) = (
        context.time.monotonic, state.withLock { [$0.live.tables, $0.build.tables].compactMap { $0 } }
      )
      let positions = open.reduce(Positions()) { $0.merging($1.state.positions, uniquingKeysWith: min) }
      let hasMoved = exchange(&seen, with: positions) != positions
      if hasMoved || state.withLock({ $0.live.failure == nil && $0.build.failure == nil }) { movedAt = now }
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
        if isDue { (held, heldAt) = (positions, now) }
      } else if isDue {
        var behind = positions
        for (partition, position) in positions { behind[partition] = min(position, held[partition] ?? 0) }
        if !open.isEmpty { try await hold(behind, onlyIfEarlier: false) }
        (held, heldAt) = (positions, now)
      } else {
        try await hold(positions, onlyIfEarlier: true)
      }
      if let live {
        do {
          try await shareError()
          try await sendDeadLetters(of: live, holdsLog: holdsLog, commitsAlways: isDue)
          if hasMoved {
            let size = try await live.store.change { try await $0.reader.size() }
            state.withLock { $0.sizeBytes = size }
          }
        } catch  where live !== self.live {
          // The tables were swapped meanwhile.
          continue
        }
      }
      update { ($0.holdsLog, $0.maintenance.failure) = (holdsLog, nil) }
    }
  }

  func sendDeadLetters(of tables: OpenGeneration, holdsLog: Bool, commitsAlways: Bool) async throws {
    guard context.log.acceptsAppends, state.withLock({ $0.served != nil }) else { return }
    await sending.lock()
    defer { sending.unlock() }
    let (consumer, commit) = (try DeadLetterSender.consumer(of: name), tables.commit)
    let topic = holdsLog ? commit.declaration.errorPolicy.deadLetters : nil
    if let topic {
      // The configuration or the topic may have changed since the declaration was checked.
      try context.requireWritable(topic)
      try await DeadLetterSender(projection: name, topic: topic, log: context.log).sendNew(
        of: tables, commitsAlways: commitsAlways)
    }
    guard commit.state.revision.number == state.withLock({ $0.entry.latest.number }) else { return }
    try await context.log.release(consumer, except: topic.map { commit.state.revision.topics + [$0] } ?? [])
  }

  static func consumer(of projection: ProjectionName) throws -> ConsumerName {
    try ConsumerName(DeclarationHistory.consumerPrefix + projection.text)
  }

  /// Keeps retention from deleting the events from some positions on.
  func hold(_ positions: Positions, onlyIfEarlier: Bool) async throws {
    let (log, consumer) = (context.log, try Self.consumer(of: name))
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
}
