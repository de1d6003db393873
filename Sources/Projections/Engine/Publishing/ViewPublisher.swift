import Core
import Database
public import EventLog
public import Observability
public import Projections
public import Runtime

/// The name of a view that can have a change topic, such as `files.files`.
public struct ViewName: Hashable, Sendable, CustomStringConvertible {
  public let projection: ProjectionName
  public let view: String
  public let topic: TopicName

  public init?(_ text: String) {
    let parts = text.split(separator: ".", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
    guard parts.count == 2, !parts[1].isEmpty, let projection = ProjectionName(parts[0]),
      let topic = try? ChangeTopic.name(of: parts[1], in: projection)
    else { return nil }
    self.projection = projection
    view = parts[1]
    self.topic = topic
  }

  public var description: String { "\(projection).\(view)" }
}

/// The writer of the change topic of a compiled projection's view. It runs on the leader, behind the tables,
/// and never delays them.
///
/// Each round takes a snapshot, reads the events since the last round, and compares the rows that they may
/// have changed with the topic. After a start, a swap or an error it compares all rows instead, so it needs
/// no stored position.
public final class ViewPublisher: Sendable {
  /// The longest time until a swap or a new projection is noticed.
  private static let checkInterval = Duration.seconds(1)
  /// The pause between rounds, which limits the syncs that a busy projection causes.
  private static let pause = Duration.milliseconds(10)

  private struct Obstacle: Error, CustomStringConvertible {
    let description: String
  }

  public let name: ViewName
  private let engine: ProjectionEngine
  private let log: EventLog
  private let time: any TimeSource
  private let logger: Logger
  private let lastFailure = LockedValue<String?>(nil)
  /// The last round, and the end of the topic after it. A round without differences leaves no record.
  let lastRound = LockedValue<(positions: [ConsistencyToken], end: LogOffset)?>(nil)

  public init(
    _ name: ViewName, in engine: ProjectionEngine, log: EventLog, time: any TimeSource, logger: Logger
  ) {
    self.name = name
    self.engine = engine
    self.log = log
    self.time = time
    self.logger = logger
  }

  /// The reason why changes are not published at present.
  public var failure: String? { lastFailure.withLock { $0 } }

  var condition: TablesCondition {
    failure != nil ? .stopped : log.acceptsAppends && lastRound.withLock { $0 == nil } ? .behind : .running
  }

  /// Publishes changes until the task is cancelled. It blocks the loop for short times.
  public func run(on loop: EventLoop) async {
    var backoff = Backoff(.milliseconds(100), upTo: .seconds(10))
    while !Task.isCancelled {
      do {
        guard let reader = ViewReader(name.projection, in: engine, on: loop, allowsLongQueries: true),
          let projection = reader.projection as? any PublishedProjection
        else { throw Obstacle(description: "the projection \(name.projection) is not open on this node") }
        let outcome = await Result<Void, any Error> { try await follow(projection, reader) }
        try await reader.close()
        try outcome.get()
      } catch {
        if Task.isCancelled { return }
        let former = lastFailure.withLock { exchange(&$0, with: "\(error)") }
        if former == nil { backoff.reset() }
        if former != failure {
          logger.warning("publishing changes failed", ["view": .describing(name), "cause": .error(error)])
        }
        do { try await time.sleep(for: backoff.next()) } catch { return }
      }
    }
  }

  /// Publishes rounds of changes. Returns when the tables were swapped, or the view's columns have changed.
  private func follow<Followed: PublishedProjection>(_ projection: Followed, _ reader: ViewReader)
    async throws
  {
    // Tables that are still being built would take the topic back into the past.
    let sources = try log.topic(projection.topic).partitions
    for end in sources.map({ ConsistencyToken($0.id, next: $0.extent().end) }) {
      while await !reader.wait(for: end, timeout: Self.checkInterval) {
        try await time.sleep(for: Self.pause)
      }
    }

    let generation = reader.current.generation
    let view = try await view(of: projection, reader)
    let rule = projection.changeRule(of: view)
    let topic = try await ChangeTopic(
      of: view, by: rule.filters, in: name.projection, from: [projection.topic], log: log)
    let diff = try await TableDiff(topic, groupedBy: rule.group)
    var published: [ConsistencyToken]?
    defer { lastRound.withLock { $0 = nil } }
    while reader.current.generation == generation {
      let start = published
      let positions = try await reader.read { tables, snapshot in
        await Result<[ConsistencyToken]?, any Error> {
          guard snapshot.generation == generation, try await projection.views(reading: tables).contains(view),
            zip(start ?? [], snapshot.positions).allSatisfy({ $0.next <= $1.next })
          else { return nil }
          // The `files` domain replies before the sync, and a power failure must not undo a published change.
          for (source, position) in zip(sources, snapshot.positions) where source.extent().end < position.next
          {
            try await source.sync()
          }
          if let start,
            let groups = try await Self.groups(from: start, to: snapshot.positions, rule, reader, tables)
          {
            for group in groups { try await Self.add(group, of: view, rule, tables, to: diff) }
            for group in groups { try diff.removeMissing(of: group) }
          } else {
            try await diff.compare(with: tables)
          }
          return snapshot.positions
        }
      }.get()
      guard let positions else { return }
      let count = try await diff.publish(ChangeOrigin(at: positions, generation: generation.number))
      lastRound.withLock { $0 = (positions, topic.partition.extent().end) }
      if published == nil {
        logger.info(
          "change topic is current", ["topic": .describing(name.topic), "differences": .describing(count)])
        lastFailure.withLock { $0 = nil }
      }
      published = positions
      var earliest = time.monotonic.advanced(by: Self.pause)
      repeat {
        try await time.sleep(until: earliest)
        // This passes during a wait that lasts until its timeout, so an idle view has no second timer.
        earliest = time.monotonic.advanced(by: Self.pause)
      } while await !reader.waitForChange(after: positions, timeout: Self.checkInterval)
        && reader.current.generation == generation
    }
  }

  /// Returns the view. If it is gone, as after `DROP TABLE` in a captured database, this deletes its rows from the topic and throws.
  private func view(of projection: some PublishedProjection, _ reader: ViewReader) async throws -> Relation {
    let (views, snapshot) = try await reader.read { tables, snapshot throws(DatabaseError) in
      let views = try await projection.views(reading: tables)
      return (views, snapshot)
    }
    if let view = views.first(where: { $0.name == name.view }) { return view }
    if let reason = projection.failure(ofView: name.view) { throw Obstacle(description: reason) }
    let nearest =
      NameSuggestions.nearest(to: name.view, among: views.map(\.name)).map { "; did you mean \($0)?" } ?? ""
    let missing = Obstacle(description: "\(name.projection) has no view \(name.view)\(nearest)")
    if log.hasTopic(name.topic) && failure != missing.description {
      let empty = Relation(name.view, columns: [], key: [])
      let diff = try await TableDiff(
        ChangeTopic(of: empty, by: [], in: name.projection, from: [projection.topic], log: log))
      try diff.removeAll()
      try await diff.publish(ChangeOrigin(at: snapshot.positions, generation: snapshot.generation.number))
    }
    throw missing
  }

  /// The groups of rows that some events may have changed, in the order of the events; nil for all rows.
  private static func groups<Event: DomainEvent>(
    from starts: [ConsistencyToken], to ends: [ConsistencyToken], _ rule: ChangeRule<Event>,
    _ reader: ViewReader, _ tables: TableReader
  ) async throws -> [[SQLValue]]? {
    var groups: [[SQLValue]] = []
    var known: Set<[SQLValue]> = []
    for (start, end) in zip(starts, ends) {
      let isComplete = try await reader.readEvents(start.next..<end.next, of: end.partition) {
        (event: Event, position) in
        guard let changed = try await rule.groups(event, position, tables) else { return false }
        groups += changed.filter { known.insert($0).inserted }
        return groups.count <= ChangeRule<Event>.groupsMaximum
      }
      if !isComplete { return nil }
    }
    return groups
  }

  private static func add<Event>(
    _ group: [SQLValue], of view: Relation, _ rule: ChangeRule<Event>, _ tables: TableReader,
    to diff: TableDiff
  ) async throws(DatabaseError) {
    if let query = rule.query {
      return try await tables.stream(query, group.map(rule.parameter), each: diff.add)
    }
    let conditions = rule.group.enumerated().map { "\(DynamicSQL.quoted($1)) = ?\($0 + 1)" }
    try await tables.stream(
      dynamic: "\(view.selectAll) WHERE \(conditions.joined(separator: " AND "))", group, each: diff.add)
  }
}
