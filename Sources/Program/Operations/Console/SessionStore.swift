import AdminGateway
import ClusterCalls
import CommandLine
import Core
import EventLog
import Features
import JSON
import Node
import Observability
import Runtime

/// The sessions that have begun and ended, from a topic of the node's log.
///
/// A cookie is valid by its signature, so that operators can sign in while nothing can be written. The topic adds what a signature
/// cannot say: that a session has ended, and that a link has been used. It is not a domain, because sessions expire, and because the
/// console must work while tables do not.
final class SessionStore: Sendable {
  static let topicText = ConsoleConfiguration.sessionsTopic
  static let outageHint =
    "on the node's machine, `varve status` shows the reason, and `varve console link --owner` signs you in meanwhile"
  /// Longer than any cookie or link is valid.
  private static let retentionSeconds = Session.lifeSeconds + 86_400

  private let features: Features
  private let logger: Logger
  private let forwarding: PeerMethod<Session, Bool>?
  private let sessions = LockedValue<[String: Session]>([:])
  /// The sessions that have ended on this node while the log took no appends.
  private let unrecordedEnds = LockedValue<[String: Session]>([:])
  /// Gets a permit for each of those.
  private let failedEnds = AsyncSemaphore(permits: 0)
  /// The offset of the next record; nil until the console is first used.
  private let position = LockedValue<LogOffset?>(nil)
  /// The IDs of the latest sessions that the owner has begun with this process.
  private let ownerSessions = LockedValue<[String]>([])
  /// Keeps two browsers from using one link at the same time.
  private let writing = AsyncMutex()

  init(_ features: Features, logger: Logger) {
    self.features = features
    self.logger = logger
    forwarding = features.isInCluster ? PeerMethod("sessions", features.context.calls) : nil
  }

  func start(_ scope: FeatureScope) async throws {
    scope.spawn { [self] in await recordEnds(time: scope.time) }
    guard let forwarding else { return }
    try await forwarding.start(scope) { [self] session, _ in try await append(session) }
    // A stream must also end when its user signs out on another node.
    scope.every(.seconds(2), "sessions") { [self] in
      if position.withLock({ $0 }) != nil { try await catchUp() }
    }
  }

  subscript(id: String) -> Session? { sessions.withLock { $0[id] } }

  var all: [Session] { sessions.withLock { Array($0.values) } }

  func noteOwnerSignIn(_ session: Session) {
    ownerSessions.withLock { $0 = Array($0.suffix(OwnerLinks.countMaximum - 1)) + [session.id] }
  }

  /// True if a session counts only while the log can say that the session has not ended. A proxy vouches for each request instead, and
  /// an owner who has signed in to this process needs the console most while the log cannot be read.
  func needsLog(_ session: Session) -> Bool {
    session.grant.method != .proxy && !ownerSessions.withLock { $0.contains(session.id) }
  }

  /// Notes a session in memory. The order of the calls does not matter, and an end is final.
  func remember(_ session: Session) {
    sessions.withLock { sessions in
      let known = sessions[session.id] ?? session
      if session.hasEnded || !known.hasEnded && session.usedAt >= known.usedAt {
        sessions[session.id] = session
      }
    }
  }

  /// Reads the records that this node's log has gained. It costs nothing if there are none.
  func catchUp() async throws {
    let log = try await features.running(LogFeature.self)
    let topic = try TopicName(Self.topicText)
    guard log.hasTopic(topic) else { return position.withLock { $0 = .zero } }
    let partition = try log.partition(PartitionID(topic, 0))
    if let damage = partition.damage ?? partition.openingFailure { throw damage }
    let next = position.withLock { $0 } ?? .zero
    let extent = partition.extent()
    if next == extent.end { return }
    let isKept = extent.first <= next && next < extent.end
    var subscription = try await partition.subscribe(from: isKept ? .offset(next) : .beginning)
    while let batch = try await subscription.nextIfAny() {
      for stored in try batch.records() {
        let value = stored.record.value ?? ByteBuffer()
        remember(try JSONValue(parsing: value.readable).decoded(as: Session.self))
      }
    }
    position.withLock { $0 = extent.end }
    let oldest = features.context.time.earliest.seconds - Self.retentionSeconds
    sessions.withLock { $0 = $0.filter { $0.value.startedAt > oldest } }
  }

  /// Records a session durably for all nodes. Returns false if its link has begun another session.
  @discardableResult func save(_ session: Session) async throws -> Bool {
    let isSaved: Bool
    do {
      if let forwarding {
        isSaved = try await forwarding.callLeader(session, isRepeatable: true).response
      } else {
        isSaved = try await append(session)
      }
    } catch {
      logger.warning("recording session failed", ["session": .string(session.id), "cause": .error(error)])
      throw CommandFailure(
        .temporary, "the session cannot be recorded, because the log takes no appends at present",
        hint: Self.outageHint)
    }
    if isSaved { remember(session) }
    return isSaved
  }

  /// Ends a session on this node at once, and then for good.
  func end(_ session: Session) async throws {
    var ended = session
    ended.hasEnded = true
    remember(ended)
    do { try await save(ended) } catch {
      if unrecordedEnds.withLock({ [ended] in $0.updateValue(ended, forKey: ended.id) }) == nil {
        failedEnds.release()
      }
      throw CommandFailure(
        .temporary, "the session has ended only on this node so far, because the log takes no appends",
        hint:
          "the node keeps trying; if it restarts before it succeeds, run `varve console end \(session.id)`")
    }
  }

  /// Repeats the ends that could not be recorded, until its task is cancelled.
  private func recordEnds(time: any TimeSource) async {
    while true {
      do { try await failedEnds.acquire() } catch { return }
      guard let session = unrecordedEnds.withLock({ $0.values.first }) else { continue }
      // `save` logs its error.
      while (try? await save(session)) == nil {
        do { try await time.sleep(for: .seconds(5)) } catch { return }
      }
      unrecordedEnds.withLock { $0[session.id] = nil }
    }
  }

  private func append(_ session: Session) async throws -> Bool {
    await writing.lock()
    defer { writing.unlock() }
    try await catchUp()
    if session.grant.method == .link, self[session.id] == nil,
      all.contains(where: { $0.grant.actor == session.grant.actor })
    {
      return false
    }
    var settings = TopicSettings()
    settings.retentionAge = .seconds(Self.retentionSeconds)
    let topic = try await features.running(LogFeature.self).topic(
      try TopicName(Self.topicText), creating: settings)
    let value = ByteBuffer(try JSONValue(encoding: session).text())
    try await topic.partitions[0].append(
      Record(key: ByteBuffer(session.id), value: value, timestamp: features.context.time.wall.milliseconds))
    remember(session)
    return true
  }
}
