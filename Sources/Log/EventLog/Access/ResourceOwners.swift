import Core
public import Observability
public import Runtime
import Synchronization

/// The users to which groups, transactional IDs, positions and producer IDs belong.
///
/// Clients choose these names themselves, so the configuration need not list them: a name belongs to its
/// first user for as long as that user keeps using the name. The owners are stored in a compacted topic,
/// whose records have the resource as their key, the user as their value, and the time of the use as their
/// timestamp.
public final class ResourceOwners: Sendable {
  public static let topicName = "varve.owners"
  private static let dayMs: Int64 = 86_400_000
  /// The time after which an unused name is free again. Unused groups and transactional IDs are deleted after
  /// seven days, and a use is stored only once a day.
  private static let leaseMs = 8 * dayMs
  private static let producerPrefix = "producer ID "

  /// The topics that must have been read before the owner of a name can be determined.
  public enum Source: UInt8, CaseIterable, Sendable {
    case owners = 1
    /// The principals that are defined in the log. They matter because a name is free if its owner no longer
    /// exists.
    case principals = 2
    /// The coordinator's transactional IDs, with their producer IDs.
    case transactions = 4
  }

  private struct Lease {
    let user: String
    /// The time of the last renewal, in milliseconds since 1970.
    let renewedAt: Int64
  }

  /// A set of leases that share a memory limit. A user's producer IDs have an account of their own, so many
  /// short-lived producers displace neither that user's groups nor the leases of another user.
  private struct Account: Hashable {
    let user: String
    let isProducer: Bool

    init(_ key: String, _ lease: Lease) {
      user = lease.user
      isProducer = key.hasPrefix(ResourceOwners.producerPrefix)
    }
  }

  private struct State {
    private(set) var leases: [String: Lease] = [:]
    private var bytes: [Account: Int] = [:]
    /// The producer IDs of transactional IDs, which their coordinator stores.
    var transactional: Set<Int64> = []
    /// The time at which the expired leases were last removed.
    var prunedAt: Int64 = 0
    var log: EventLog?

    mutating func remove(_ key: String) {
      guard let lease = leases.removeValue(forKey: key) else { return }
      bytes[Account(key, lease), default: 0] -= Self.bytes(of: key)
    }

    /// Sets a lease. An account that exceeds the limit loses its oldest leases, down to half, which amortizes the sorting.
    mutating func set(_ lease: Lease, of key: String, bytesMaximum: Int) {
      remove(key)
      let account = Account(key, lease)
      if bytes[account, default: 0] + Self.bytes(of: key) > bytesMaximum {
        let own = leases.lazy.filter { Account($0.key, $0.value) == account }
        for (old, _) in own.sorted(by: { $0.value.renewedAt < $1.value.renewedAt })
        where bytes[account, default: 0] > bytesMaximum / 2 {
          remove(old)
        }
      }
      leases[key] = lease
      bytes[account, default: 0] += Self.bytes(of: key)
    }

    private static func bytes(of key: String) -> Int { key.utf8.count + 128 }
  }

  private let state = LockedValue(State())
  /// The bits of the sources that could not be read.
  private let unread = Atomic<UInt8>(0)
  private let time: any TimeSource
  private let logger: Logger
  private let accountBytesMaximum: Int

  /// - Parameter accountBytesMaximum: the memory limit for the producer IDs of one user, and separately for
  ///   the user's other names.
  public init(
    time: any TimeSource = SystemTime(), logger: Logger = .disabled, accountBytesMaximum: Int = 16 << 20
  ) {
    self.accountBytesMaximum = accountBytesMaximum
    self.time = time
    self.logger = logger
  }

  /// True while a source could not be read. Requests that depend on the source are refused, because a name
  /// without a known owner would go to the first user that requests it.
  public func lacks(_ source: Source) -> Bool { unread.load(ordering: .acquiring) & source.rawValue != 0 }

  public func setRead(_ source: Source, _ isRead: Bool) {
    if isRead {
      unread.bitwiseAnd(~source.rawValue, ordering: .releasing)
    } else {
      unread.bitwiseOr(source.rawValue, ordering: .releasing)
    }
  }

  /// False while a name that seems to be free may have an owner.
  var areKnown: Bool { !lacks(.owners) && !lacks(.principals) }

  /// Loads the owners from a log, and stores later owners in the same log. After an error, the owners are
  /// unknown until a further call succeeds.
  public func open(in log: EventLog) async throws(LogError) {
    setRead(.owners, false)
    state.withLock { $0.log = log }
    try await read(log)
    setRead(.owners, true)
  }

  private func read(_ log: EventLog) async throws(LogError) {
    guard let partition = log.topics.first(where: { $0.name.text == Self.topicName })?.partitions.first else {
      return
    }
    if let damage = partition.damage { throw damage }
    var subscription = try await partition.subscribe(from: .beginning)
    while let batch = try await subscription.nextIfAny() {
      do throws(RecordError) {
        for stored in try batch.records() {
          guard let key = stored.record.key.flatMap({ String(validating: $0) }) else { continue }
          guard let user = stored.record.value.flatMap({ String(validating: $0) }) else {
            state.withLock { $0.remove(key) }
            continue
          }
          let lease = Lease(user: user, renewedAt: stored.timestamp)
          state.withLock { $0.set(lease, of: key, bytesMaximum: accountBytesMaximum) }
        }
      } catch {
        throw .record(partition.id, LogOffset(batch.header.baseOffset), error)
      }
    }
  }

  /// The user that first used a resource; the empty string for anonymous clients, and nil if the resource is
  /// free.
  public func owner(of resource: LogResource) -> String? { owner(ofKey: resource.description) }

  func owner(ofKey key: String) -> String? {
    guard let lease = state.withLock({ $0.leases[key] }) else { return nil }
    return lease.renewedAt > time.earliest.milliseconds - Self.leaseMs ? lease.user : nil
  }

  /// Begins or renews a lease.
  func record(_ user: String, asOwnerOfKey key: String) async {
    let now = time.wall.milliseconds
    let log: EventLog? = state.withLock { state in
      if let lease = state.leases[key], lease.user == user, lease.renewedAt > now - Self.dayMs { return nil }
      if state.prunedAt < now - Self.dayMs {
        let expired = time.earliest.milliseconds - Self.leaseMs
        for (key, lease) in state.leases where lease.renewedAt <= expired { state.remove(key) }
        state.prunedAt = now
      }
      // A lease that cannot be stored now is due for renewal, so that its first use after the topic has opened stores it.
      let canStore = !lacks(.owners)
      let lease = Lease(user: user, renewedAt: canStore ? now : now - Self.dayMs)
      state.set(lease, of: key, bytesMaximum: accountBytesMaximum)
      return canStore ? state.log : nil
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

  // MARK: Producer IDs

  /// - Parameter topic: nil for an ID that the node has assigned. Clients that choose their own IDs may
  ///   choose the same ID for different topics.
  static func key(ofProducer id: Int64, in topic: TopicName? = nil) -> String {
    topic.map { "\(producerPrefix)\(id) in \($0.text)" } ?? "\(producerPrefix)\(id)"
  }

  /// Reserves the producer ID of a transactional ID, so that batches outside its transactions cannot use the
  /// producer ID.
  public func addTransactional(_ id: Int64) { state.withLock { _ = $0.transactional.insert(id) } }

  public func removeTransactional(_ id: Int64) { state.withLock { _ = $0.transactional.remove(id) } }

  func isTransactional(_ id: Int64) -> Bool { state.withLock { $0.transactional.contains(id) } }
}
