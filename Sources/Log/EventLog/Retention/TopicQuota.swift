import Disk
import Observability
import Runtime
import Synchronization

/// The quota of the clients' topics, which keeps them from filling the disk under the node's own topics and tables.
///
/// A topic may take nine tenths of the space that it could reach, which is its size plus the free space. All topics together may take
/// nineteen twentieths. So the topic that fills the disk is refused first, and a disk that has much other content still serves small topics.
public struct TopicQuota: Equatable, Sendable {
  /// The free space above which nothing is refused, so that large disks can be used.
  private static let ampleBytes = 16 << 30
  /// The size up to which a topic is never refused, because such a topic is not the reason for a full disk.
  private static let grantedBytes = 16 << 20
  private static let freeDivisor = (single: 9, total: 19)
  public static let interval = Duration.milliseconds(250)
  /// More space than writers can fill between two common ticks. A disk with this much to spare is measured only on those.
  public static let marginBytes = 8 << 30

  /// The topics that have used up their own quota.
  private(set) var fullTopics: Set<TopicName> = []
  private(set) var areAllFull = false

  /// False if no topic can be refused, even if it had all of the used space.
  static func isInReach(usedBytes: Int, freeBytes: Int) -> Bool {
    freeBytes < min(usedBytes / freeDivisor.single, ampleBytes)
  }

  mutating func update(sizes: [TopicName: Int], freeBytes: Int) {
    func isFull(_ size: Int, needing needed: Int, wasFull: Bool) -> Bool {
      // The margin keeps small changes of other files from turning the refusal on and off.
      size > Self.grantedBytes && freeBytes < needed + (wasFull ? needed / 8 : 0)
    }
    let full = sizes.filter { topic, size in
      isFull(
        size, needing: min(size / Self.freeDivisor.single, Self.ampleBytes),
        wasFull: fullTopics.contains(topic))
    }
    let total = sizes.values.reduce(0, +)
    fullTopics = Set(full.keys)
    areAllFull = isFull(
      total, needing: min(total / Self.freeDivisor.total, Self.ampleBytes / 2), wasFull: areAllFull)
  }

  /// A sentence for the operator; nil if nothing is refused.
  public var refusal: String? {
    let names = fullTopics.sorted().prefix(3).map(\.text).joined(separator: ", ")
    guard areAllFull || !fullTopics.isEmpty else { return nil }
    let subject = areAllFull ? "all topics of clients" : names + (fullTopics.count > 3 ? " and others" : "")
    return "the quota of disk space is used up for \(subject); \(Self.remedy)"
  }

  static let remedy = "delete records or topics, shorten their retention, or enlarge the disk"
}

/// The quota as the partitions of a log see it.
final class EnforcedQuota: Sendable {
  /// True while any topic is refused. Appends check this flag to avoid the lock.
  fileprivate let refusesAny = Atomic(false)
  fileprivate let state = LockedValue((quota: TopicQuota(), exempt: ReservedNames()))

  func refuses(_ topic: TopicName) -> Bool {
    guard refusesAny.load(ordering: .relaxed) else { return false }
    return state.withLock {
      $0.quota.fullTopics.contains(topic) || $0.quota.areAllFull && !$0.exempt.isSystem(topic)
    }
  }
}

extension EventLog {
  public var quota: TopicQuota { shared.quota.state.withLock { $0.quota } }

  /// Measures the topics and their disk, and refuses or admits records accordingly until the next call. It blocks.
  ///
  /// - Returns: true if the disk has `TopicQuota.marginBytes` to spare before any topic could be refused.
  @discardableResult
  public func enforceQuota(exempt: ReservedNames) throws -> Bool {
    let space = try shared.files.space(at: path)
    let old = quota
    let free = Int(clamping: space.availableBytes)
    let used = Int(clamping: space.totalBytes) - free
    guard old.refusal != nil || TopicQuota.isInReach(usedBytes: used, freeBytes: free) else {
      return !TopicQuota.isInReach(usedBytes: used, freeBytes: free - TopicQuota.marginBytes)
    }
    var sizes = [TopicName: Int]()
    var new = old
    for partition in partitions { sizes[partition.id.topic, default: 0] += partition.storedBytes }
    new.update(sizes: sizes.filter { !exempt.isSystem($0.key) }, freeBytes: free)
    if new == old { return false }
    shared.quota.state.withLock { $0 = (new, exempt) }
    shared.quota.refusesAny.store(new.refusal != nil, ordering: .relaxed)
    if let refusal = new.refusal {
      shared.logger.warning("topic quota reached", ["detail": .string(refusal)])
    } else {
      shared.logger.info("topics are within their quota again")
    }
    return false
  }
}
