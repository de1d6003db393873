import ClusterCalls
import Core
package import EventLog
package import Features
import LibP2P
import LogReplication
import Observability
import Runtime

/// A group of settings of the whole cluster. Each node reports its own values, and the leader keeps the `SettingsState` in the log.
///
/// It is not a domain, because topics get their settings before any tables open. docs/reference/formats/settings.md has the format.
package final class SharedSettings: Sendable {
  package static let topicText = "varve.settings"
  private static let recordBytesMaximum = 16 << 20
  /// A gateway leaves the roster a moment before its replacement enters, and the others must not agree on a value meanwhile.
  private static let replacementTime = Duration.seconds(15)

  package struct Change: Sendable {
    /// The settings that get a new value, and all settings after the change.
    package let changed, all: [String: String]
    let contents: [String: String]
  }

  package struct Refusal: Codable, Sendable {
    let reason: String
    /// True if trying again is of no use.
    let isFinal: Bool

    package init(_ reason: String, isFinal: Bool) {
      self.reason = reason
      self.isFinal = isFinal
    }
  }

  /// Carries out a change on the leader before the change is stored, and so perhaps twice. Returns the keys that it refuses.
  package typealias Applier = @Sendable (Change) async throws -> [String: Refusal]

  package struct Response: Codable, Sendable {
    var refusals: [String: Refusal] = [:]
    var differences: [String] = []
  }

  /// A report is repeated when one of these has changed.
  private struct Occasion: Equatable {
    let values: [String: String]
    let members: Set<String>
    let end: LogOffset?
  }

  private struct State {
    var log: EventLog?
    var features: Features?
    var node = ""
    var isJoining: Bool
    var applier: Applier?
    var stored = SettingsState()
    var storedEnd: LogOffset?
    var answered: Occasion?
    var lastListed: [String: MonotonicInstant] = [:]
    var response = Response()
    var failure: String?
    var isReportDue = true
  }

  private let group: String
  private let hasCredentials, isReplaceable: Bool
  private let method: PeerMethod<SettingsReport, Response>
  private let logger: Logger
  private let time: any TimeSource
  private let state: LockedValue<State>
  private let reporting = AsyncMutex()
  private let deciding = AsyncMutex()

  /// - Parameter isJoining: true if the node starts without a copy of the log.
  package init(
    _ group: String, isJoining: Bool = false, isReplaceable: Bool = false, hasCredentials: Bool = false,
    _ context: NodeContext
  ) {
    self.group = group
    self.hasCredentials = hasCredentials
    self.isReplaceable = isReplaceable
    method = PeerMethod("settings/\(group)", context.calls)
    logger = context.logger("node")
    time = context.time
    state = LockedValue(State(isJoining: isJoining))
  }

  /// - Parameter node: the peer ID of this node; empty for a single node.
  package func open(in log: EventLog, as node: String, _ scope: FeatureScope) {
    state.withLock {
      $0.log = log
      $0.features = scope.features
      $0.node = node
    }
  }

  /// Lets this node decide on reports from its own next report on, until the scope stops.
  package func lead(_ scope: FeatureScope, applying applier: @escaping Applier) {
    state.withLock {
      $0.applier = applier
      $0.isJoining = false
      $0.answered = nil
    }
    scope.onStop { [method] in await method.close(by: $0) }
  }

  // MARK: Reading

  /// The settings in force. They are unknown, and nil, while the node's own report has no response, since the report may change them.
  package func inForce() async throws -> [String: String]? {
    state.withLock { $0.answered == nil } ? nil : try await read().state.inForce
  }

  /// The state in this node's copy of the log.
  package func stored() async throws -> SettingsState { try await read().state }

  /// The keys for which this node has other values than those in force, apart from the refused keys.
  package var differences: [String] { state.withLock { $0.response.differences } }
  /// The reasons why changes of this node were refused, by their keys.
  package var refusals: [String: String] { state.withLock { $0.response.refusals.mapValues(\.reason) } }
  /// The reason why the last report has failed.
  package var failure: String? { state.withLock { $0.failure } }

  /// True while the last report has no final response, so that `report` should be called again soon.
  package var isReportDue: Bool { state.withLock { $0.isReportDue } }

  /// Calls `body` after each change of the stored settings of any group, until the task is cancelled. A change may be missed while the
  /// topic cannot be read.
  package func watch(_ body: () -> Void) async {
    while !Task.isCancelled {
      do {
        let topic = try TopicName(Self.topicText)
        if !log.hasTopic(topic) {
          for await _ in log.topicChanges() where log.hasTopic(topic) { break }
        }
        try await follow(PartitionID(topic, 0), body)
      } catch {
        if Task.isCancelled { return }
        // The next report has the same error, and makes it the `failure`.
        logger.debug("watching settings failed", ["cause": .error(error)])
      }
      do { try await time.sleep(until: time.nextCommonTick) } catch { return }
    }
  }

  private func follow(_ partition: PartitionID, _ body: () -> Void) async throws {
    var subscription = try await log.partition(partition).subscribe(from: .end)
    while true {
      body()
      _ = try await subscription.next()
    }
  }

  private var log: EventLog {
    guard let log = state.withLock({ $0.log }) else { preconditionFailure("the settings are open") }
    return log
  }

  /// Nil on a single node.
  private var nodes: [Roster.Node]? {
    state.withLock { $0.features }?.clusterStatus?.leadership.roster.dataNodes
  }

  private var members: Set<String> {
    let listed = nodes?.map(\.id.description) ?? [state.withLock { $0.node }]
    let now = time.monotonic
    guard isReplaceable else { return Set(listed) }
    return state.withLock { state in
      for node in listed { state.lastListed[node] = now }
      state.lastListed = state.lastListed.filter { now.since($0.value) < Self.replacementTime }
      return Set(state.lastListed.keys)
    }
  }

  private func read() async throws -> (state: SettingsState, end: LogOffset?) {
    let topic = try TopicName(Self.topicText)
    guard log.hasTopic(topic) else {
      state.withLock { $0.storedEnd = nil }
      return (SettingsState(), nil)
    }
    let partition = try log.partition(PartitionID(topic, 0))
    if let damage = partition.damage { throw damage }
    let end = partition.extent().end
    if let known = state.withLock({ $0.storedEnd == end ? $0.stored : nil }) { return (known, end) }
    let lostEnd = try KnownGaps.load(partition.directory).gaps.ranges.last?.upperBound.value
    var latest: ByteBuffer?
    var subscription = try await partition.subscribe(from: .beginning)
    while let batch = try await subscription.nextIfAny() {
      for stored in try batch.records() where stored.record.key == ByteBuffer(group) {
        if stored.offset >= lostEnd ?? 0 { latest = stored.record.value }
      }
    }
    let found =
      try latest.map { try CallBody.decode(SettingsState.self, from: $0) }
      ?? (lostEnd == nil ? SettingsState() : .lost)
    state.withLock {
      $0.stored = found
      $0.storedEnd = end
    }
    return (found, end)
  }

  // MARK: Reporting

  /// Sends the values of this node to the leader, unless nothing has changed since the last response. Call it regularly.
  package func report(_ values: [String: String], isPartial: Bool = false, contents: [String: String] = [:])
    async throws
  {
    await reporting.lock()
    defer { reporting.unlock() }
    let known = state.withLock { $0 }
    // The leader's own report comes first, because the first values of a cluster are those of its founder.
    defer {
      if let applier = known.applier, !method.isLeading {
        method.serve(asLeader: true) { [self] report, _ in try await decide(on: report, applier) }
      }
    }
    var report = SettingsReport(node: known.node, values: values)
    report.isJoining = known.isJoining
    report.isPartial = isPartial
    report.contents = contents
    do {
      let occasion = Occasion(values: values, members: members, end: try await read().end)
      let isDue = occasion != known.answered || !known.response.refusals.values.allSatisfy(\.isFinal)
      state.withLock { $0.isReportDue = isDue }
      guard isDue else { return }
      var response = Response()
      if let applier = known.applier {
        response = try await decide(on: report, applier)
      } else if occasion.end != nil || !values.isEmpty {
        response = try await method.callLeader(report, isRepeatable: true, waits: false).response
        if known.answered?.values != values { logger.info("settings reported", ["group": .string(group)]) }
      }
      state.withLock { [response] in
        $0.answered = occasion
        $0.response = response
        $0.failure = nil
        $0.isJoining = false
      }
    } catch let error as CallError where error.kind == .declined {
      // The health of the replication says that there is no leader.
      state.withLock { $0.failure = nil }
    } catch {
      state.withLock {
        $0.answered = nil
        $0.failure = "\(error)"
      }
      throw error
    }
  }

  // MARK: Deciding

  private func decide(on report: SettingsReport, _ apply: Applier) async throws -> Response {
    await deciding.lock()
    defer { deciding.unlock() }
    let before = try await read().state
    let members = members
    func outcome(refused: Set<String>) -> SettingsState {
      if hasCredentials { return before.after(credentials: report, members: members) }
      let edited = before.after(report, members: members, refused: refused)
      return isReplaceable
        ? edited.adoptingAgreement(with: report, members: members, refused: refused) : edited
    }
    let proposed = outcome(refused: []).inForce
    let changed = proposed.filter { before.inForce[$0.key] != $0.value }
    let refusals = try await apply(Change(changed: changed, all: proposed, contents: report.contents))
    let after = outcome(refused: Set(refusals.keys))
    if after != before { try await store(after) }
    let keys = before.differences(of: SettingsReport(node: report.node, values: after.inForce))
    // The keys of credentials have digests of secrets.
    if !keys.isEmpty && !hasCredentials {
      let name = nodes?.first { $0.id.description == report.node }?.name ?? ""
      logger.info(
        "settings changed",
        ["group": .string(group), "node": .string(name), "keys": .string(Self.list(keys))])
    }
    return Response(
      refusals: refusals, differences: after.differences(of: report).filter { refusals[$0] == nil })
  }

  private func store(_ new: SettingsState) async throws {
    let value = try CallBody.encode(new)
    // A state beyond the limits of the decoder could never be replaced.
    _ = try CallBody.decode(SettingsState.self, from: value)
    var settings = TopicSettings()
    settings.cleanup = .compact
    settings.preallocation = .none
    settings.recordBytesMaximum = Self.recordBytesMaximum
    settings.batchBytesMaximum = Self.recordBytesMaximum
    settings.queueBytesMaximum = 2 * Self.recordBytesMaximum
    let topic = try await log.topic(try TopicName(Self.topicText), creating: settings)
    try await topic.partitions[0].append([Record(key: ByteBuffer(group), value: value)])
  }

  /// Joins the first few items for a message.
  package static func list(_ items: [String]) -> String {
    let shown = items.prefix(10)
    return shown.joined(separator: ", ")
      + (items.count > shown.count ? " and \(items.count - shown.count) more" : "")
  }
}
