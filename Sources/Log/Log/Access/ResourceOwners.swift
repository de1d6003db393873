import Core
public import Observability
public import Runtime

/// The users to which groups, transactional IDs and positions belong.
///
/// Clients choose these names themselves, so the configuration need not list them: a name belongs to its first user for as long as that
/// user keeps using it. The owners are stored in a compacted topic, whose records have the resource as their key, the user as their
/// value, and the time of the use as their timestamp.
public final class ResourceOwners: Sendable {
  public static let topicName = "varve.owners"
  private static let dayMs: Int64 = 86_400_000
  /// An unused name is free after this time. Unused groups and transactional IDs are deleted after seven days, and a use is stored
  /// only once a day.
  private static let leaseMs = 8 * dayMs

  private struct Lease {
    let user: String
    /// In milliseconds since 1970.
    let renewedAt: Int64
  }

  private struct State {
    var leases: [String: Lease] = [:]
    /// The time at which the expired leases were last removed.
    var prunedAt: Int64 = 0
    var log: EventLog?
  }

  private let state = LockedValue(State())
  private let time: any TimeSource
  private let logger: Logger

  public init(time: any TimeSource = SystemTime(), logger: Logger = .disabled) {
    self.time = time
    self.logger = logger
  }

  /// Reads the owners that a log has, and stores later ones in it.
  public func open(in log: EventLog) async throws(LogError) {
    state.withLock { $0.log = log }
    guard let partition = log.topics.first(where: { $0.name.text == Self.topicName })?.partitions.first else {
      return
    }
    var subscription = try await partition.subscribe(from: .beginning)
    while let batch = try await subscription.nextIfAny() {
      do throws(RecordError) {
        for stored in try batch.records() {
          guard let key = stored.record.key.flatMap({ String(validating: $0) }) else { continue }
          let user = stored.record.value.flatMap { String(validating: $0) }
          state.withLock { $0.leases[key] = user.map { Lease(user: $0, renewedAt: stored.timestamp) } }
        }
      } catch {
        throw .record(partition.id, LogOffset(batch.header.baseOffset), error)
      }
    }
  }

  /// The user that has used a resource first; the empty string for anonymous clients, and nil if it is free.
  func owner(of resource: LogResource) -> String? {
    let key = resource.description
    guard let lease = state.withLock({ $0.leases[key] }) else { return nil }
    return lease.renewedAt > time.wall.milliseconds - Self.leaseMs ? lease.user : nil
  }

  /// Begins or renews a lease.
  func record(_ user: String, asOwnerOf resource: LogResource) async {
    let (key, now) = (resource.description, time.wall.milliseconds)
    let log: EventLog? = state.withLock { state in
      if let lease = state.leases[key], lease.user == user, lease.renewedAt > now - Self.dayMs { return nil }
      if state.prunedAt < now - Self.dayMs {
        state.leases = state.leases.filter { $0.value.renewedAt > now - Self.leaseMs }
        state.prunedAt = now
      }
      state.leases[key] = Lease(user: user, renewedAt: now)
      return state.log
    }
    guard let log else { return }
    var settings = TopicSettings()
    settings.cleanup = .compactDelete
    settings.retentionAge = .milliseconds(Self.leaseMs)
    do throws(LogError) {
      let topic = try await log.topic(TopicName(Self.topicName), creating: settings)
      try await topic.partitions[0].append(
        Record(key: ByteBuffer(key), value: ByteBuffer(user), timestamp: now))
    } catch {
      // The lease holds until the node stops, and the client's next use after that stores it again.
      logger.error("storing owner failed", ["resource": .string(key), "cause": .error(error)])
    }
  }
}
