public import EventLog
public import LibP2P
public import Runtime

/// A state machine that decides what the winner of an election has to fetch before it leads. It does no I/O.
///
/// A member of the in-sync set has synced every committed record, but its disk may have lost some records
/// since. So a winner whose log is not confirmed first collects the states of the other nodes, and takes
/// every tail that may have been committed: all records of a member, and the committed records of any other
/// node. Until then it changes neither the set nor the log of a follower.
///
/// One other member with the same records confirms the winner's log. A member that has lost write-ahead
/// entries does not, so the winner then waits for the remaining members.
public struct LogComparison: Sendable {
  /// A part of another node's partition that the winner lacks.
  public struct Tail: Hashable, Sendable {
    public let partition: PartitionKey
    /// The winner keeps its records before this offset.
    public let shared: Int64
    /// The end of the tail; equal to `shared` if only the high watermark or `deletedBefore` has to rise.
    public let end: Int64
    public let highWatermark: Int64
    public let deletedBefore: Int64
  }

  public enum Step: Hashable, Sendable {
    /// Fetch the tails. Call `exhausted` for each tail that the node cannot supply completely, and `forget`
    /// if the node fails.
    case take([Tail], from: PeerID)
    /// No node can give the committed records before this offset. Stop the partition, so that the offsets are not used again.
    case stop(PartitionKey, committed: Int64)
    case wait(reason: String)
    case stepDown(reason: String)
    case lead
  }

  private struct Report {
    let member: Leadership.Member
    let partitions: [PartitionKey: FollowerPartition]
    let mayLackRecords: Bool
    /// The winner's ends from which the node could not continue.
    var exhausted: [PartitionKey: Int64] = [:]
  }

  private let leadership: Leadership
  private let standing: LogStanding
  private let members: [Leadership.Member]
  /// The times until which the winner waits for the nodes that have responded to its probe.
  private var deadlines: [PeerID: MonotonicInstant] = [:]
  private var reports: [Report] = []

  public init(
    _ leadership: Leadership, standing: LogStanding, absent: Set<PeerID>, timing: ReplicationTiming,
    now: MonotonicInstant
  ) {
    self.leadership = leadership
    // The election itself has raised the version by one.
    self.standing =
      [.confirmed, .remembered(version: leadership.version - 1)].contains(standing) ? standing : .claim
    members = leadership.inSync.filter {
      $0.node != leadership.leader.node && leadership.roster[$0.node] != nil
    }
    // A sole member campaigns before the other nodes can connect, so they must not count as absent.
    let absent = members.isEmpty && self.standing == .claim ? [] : absent
    for node in leadership.roster.dataNodes.map(\.id)
    where node != leadership.leader.node && !absent.contains(node) {
      deadlines[node] = now.advanced(by: isMember(node) ? timing.blockage : timing.acknowledgement)
    }
  }

  private func isMember(_ node: PeerID) -> Bool { members.contains { $0.node == node } }

  public func hasHeard(_ node: PeerID) -> Bool { reports.contains { $0.member.node == node } }

  /// True if another member has reported a log that has lost no write-ahead entries.
  public var hasHeardUndamagedMember: Bool { reports.contains(where: canConfirm) }

  private func canConfirm(_ report: Report) -> Bool {
    members.contains(report.member) && !report.mayLackRecords
  }

  /// Records the state of a node that wants to follow. Such a node takes no more records from an earlier
  /// leader.
  public mutating func heard(
    _ member: Leadership.Member, _ partitions: [PartitionKey: FollowerPartition], mayLackRecords: Bool = false
  ) {
    forget(member.node)
    reports.append(Report(member: member, partitions: partitions, mayLackRecords: mayLackRecords))
  }

  public mutating func forget(_ node: PeerID) { reports.removeAll { $0.member.node == node } }

  public mutating func exhausted(_ node: PeerID, _ partition: PartitionKey, at end: Int64) {
    if let index = reports.firstIndex(where: { $0.member.node == node }) {
      reports[index].exhausted[partition] = end
    }
  }

  /// - Parameter own: the winner's partitions, except for stopped partitions.
  public func next(_ own: [PartitionKey: ReplicaProgress], now: MonotonicInstant) -> Step {
    if standing == .confirmed { return .lead }
    var isConfirmed = false
    var opponent = PeerID?.none
    for report in reports {
      let node = report.member.node
      let pairs = report.partitions.compactMap { key, other in
        own[key].map { (key: key, own: $0, other: other) }
      }
      if pairs.contains(where: { $0.other.relation(to: $0.own) == .contradicts }) {
        if isMember(node) { opponent = node }
        continue
      }
      let tails = pairs.compactMap { tail(of: $0.key, $0.other, beyond: $0.own, isMember: isMember(node)) }
      let open = tails.filter { report.exhausted[$0.partition] != own[$0.partition]?.end }
      if !open.isEmpty { return .take(open.sorted { $0.partition < $1.partition }, from: node) }
      if tails.isEmpty && canConfirm(report) { isConfirmed = true }
    }
    var awaited = deadlines.filter { now < $1 && !hasHeard($0) }.map(\.key)
    if awaited.isEmpty, !isConfirmed, let opponent {
      return .stepDown(
        reason: "its log contradicts committed records of \(leadership.roster.name(of: opponent))")
    }
    if awaited.isEmpty && !isConfirmed && standing == .claim {
      awaited = members.map(\.node).filter { !hasHeard($0) }
    }
    guard awaited.isEmpty else {
      let names = awaited.map(leadership.roster.name).sorted().joined(separator: " or ")
      return .wait(
        reason: "elected, and waiting for \(names), which may have records that this node has lost; "
          + "if no such node can return, see \"The majority is lost\" in docs/operating/recovery.md")
    }
    // One member's report does not stop a partition if another member has confirmed the winner's log.
    for (key, progress) in own.sorted(by: { $0.key < $1.key }) where !isConfirmed {
      let committed = reports.filter { isMember($0.member.node) }.compactMap {
        $0.partitions[key]?.highWatermark
      }.max()
      if let committed, committed > progress.end { return .stop(key, committed: committed) }
    }
    return .lead
  }

  private func tail(
    of key: PartitionKey, _ other: FollowerPartition, beyond own: ReplicaProgress, isMember: Bool
  ) -> Tail? {
    var shared = own.end
    var end = own.end
    if case .ahead(let from) = other.relation(to: own), isMember || other.highWatermark > from {
      shared = from
      end = isMember ? other.end : other.highWatermark
    }
    // The committed part of the topic list may create partitions, which have to be compared too.
    let hasTopics = key == .topicList && other.highWatermark > own.highWatermark
    guard end > shared || hasTopics || other.deletedBefore > own.deletedBefore else { return nil }
    return Tail(
      partition: key, shared: shared, end: end, highWatermark: other.highWatermark,
      deletedBefore: other.deletedBefore)
  }
}
