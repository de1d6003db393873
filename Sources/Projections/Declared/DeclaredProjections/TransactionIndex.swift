import Core
import EventLog
import Observability
import Projections
import Runtime

/// An index of the Kafka transactions ahead of a reader, which finds the positions at which no transaction is partly applied.
///
/// All markers of a transaction have the same producer and time, and are written after all its records. So the log alone shows which
/// parts belong together, on any node and in any order of events. Transactions whose records are interleaved form a *group*.
final class TransactionIndex {
  private struct TransactionID: Hashable { let producer, time: Int64 }

  /// The records of one transaction in one partition.
  private final class Part {
    let producer, first: Int64
    var end: Int64
    var isOpen = true
    var commit: (id: TransactionID, offset: Int64)?

    init(_ header: RecordBatchHeader) {
      producer = header.producerID
      first = header.baseOffset
      end = header.nextOffset
    }
  }

  /// The parts in one partition. Their records are not kept.
  private final class Scan {
    let partition: Partition
    private(set) var next: Int64
    /// Ordered by their first offsets.
    private(set) var parts: ArraySlice<Part> = []
    private(set) var open: [Int64: Part] = [:]
    private(set) var committed: [TransactionID: Part] = [:]
    private(set) var markerTime = Int64.min
    private var subscription: LogSubscription

    init(_ partition: Partition, from position: Int64) throws {
      var options = BatchReader.Options()
      options.controlBatches = true
      options.blockBytes = 16 << 10
      // The reader of the events reports those that were deleted.
      let start = max(LogOffset(position), partition.extent().first)
      self.partition = partition
      next = start.value
      subscription = try partition.subscription(from: start, options: options)
    }

    /// Returns false if the limit of parts was reached before the condition or the end of the partition.
    func read(partsMaximum: Int, until isEnough: () -> Bool) async throws -> Bool {
      let stable = partition.lastStableOffset.value
      let end = partition.extent().end.value
      while next < end {
        if isEnough() { return true }
        if parts.count >= partsMaximum { return false }
        try Task.checkCancellation()
        guard let batch = try await subscription.nextIfAny() else { break }
        add(batch)
      }
      // A repair has removed the markers of these parts.
      for part in open.values where part.first < stable {
        part.isOpen = false
        open[part.producer] = nil
      }
      return true
    }

    private func add(_ batch: RecordBatch) {
      let header = batch.header
      next = header.nextOffset
      guard header.attributes.isTransactional else { return }
      if header.attributes.isControl {
        markerTime = header.baseTimestamp
        guard let part = open.removeValue(forKey: header.producerID) else { return }
        part.isOpen = false
        if batch.bytes.withReadableBytes({ ControlRecord.isAbort($0) }) { return }
        let id = TransactionID(producer: part.producer, time: markerTime)
        part.commit = (id, header.baseOffset)
        committed[id] = part
      } else if let part = open[header.producerID] {
        part.end = next
      } else {
        let part = Part(header)
        open[part.producer] = part
        parts.append(part)
      }
    }

    func forget(before position: Int64) {
      while let part = parts.first, !part.isOpen, part.end <= position {
        if let id = part.commit?.id, committed[id] === part { committed[id] = nil }
        parts.removeFirst()
      }
    }
  }

  private static let partsMaximum = 1 << 18
  /// The parts that are read ahead in each partition whatever their times are, because the clock may have been set back.
  private static let partsAheadMinimum = 256
  /// A group is divided once further transactions have extended it this often by this time, or the tables would never commit.
  private static let extensionsMaximum = 4
  private static let extensionMilliseconds = Int64(5000)
  /// The work for one call of `reachableEnds`.
  private static let groupsMaximum = 1024

  /// The positions of the reader, before which nothing is needed anymore.
  var start: Positions
  /// Gets one warning if a group is divided.
  var logger: Logger?
  /// A reader with a claim keeps transactions whole only within its own partitions.
  var claim: Claim?
  private let revision: Revision
  private let log: EventLog
  private var scans: [PartitionID: Scan] = [:]
  /// A follower has all records of the transactions whose markers precede these positions.
  private var confirmed: Positions = [:]

  init(_ revision: Revision, in log: EventLog, from positions: Positions) {
    self.revision = revision
    self.log = log
    start = positions
  }

  /// Returns the first positions from `cut` on that include an offset and only whole transactions; nil while one of them is open.
  ///
  /// - Parameter isEstimate: true to ignore the doubts that resolve themselves within a second or two.
  func endOfGroup(at offset: Int64, of first: PartitionID, from cut: Positions, isEstimate: Bool = false)
    async throws -> Positions?
  {
    let scans = try currentScans()
    let limit = max(2 * Self.partsAheadMinimum, Self.partsMaximum / scans.count)
    var goal = cut
    var followed = Set<TransactionID>()
    goal[first] = max(cut[first, default: 0], offset + 1)
    var visited = Positions()
    var latest = Int64(0)
    var extensions = (count: 0, time: Int64(0))
    while visited != goal {
      if extensions.count > Self.extensionsMaximum {
        warn()
        break
      }
      let before = exchange(&visited, with: goal)
      for scan in scans {
        let id = scan.partition.id
        let lower = before[id, default: 0]
        let upper = visited[id, default: 0]
        guard upper > max(lower, cut[id, default: 0]) else { continue }
        let isComplete = try await scan.read(partsMaximum: limit) {
          scan.next >= upper && scan.open.values.allSatisfy { $0.first >= upper }
        }
        if !isComplete { warn() }
        let position = cut[id, default: 0]
        for part in scan.parts.prefix(while: { $0.first < upper }).filter({
          $0.first >= lower && $0.end > position
        }) {
          if part.isOpen && isComplete { return nil }
          guard let (transaction, marker) = part.commit, followed.insert(transaction).inserted else {
            continue
          }
          latest = max(latest, transaction.time)
          if !isEstimate, try await !confirm(marker, of: id, among: scans) { return nil }
          for other in scans {
            // Each record of the transaction precedes the markers of all later decisions.
            let isComplete = try await other.read(partsMaximum: limit) {
              other.committed[transaction] != nil
                || other.markerTime > transaction.time &+ 1000 && other.parts.count >= Self.partsAheadMinimum
                  && other.open[part.producer] == nil
            }
            if let end = other.committed[transaction]?.end {
              goal[other.partition.id] = max(goal[other.partition.id, default: 0], end)
            } else if !isComplete {
              warn()
            } else if !isEstimate, let open = other.open[part.producer],
              try await !wasUndecided(open, of: other.partition.id, after: marker, of: id)
            {
              return nil
            }
          }
        }
      }
      if latest - extensions.time >= Self.extensionMilliseconds {
        extensions = (extensions.count + 1, latest)
      }
    }
    return try revision.ends(in: log).reaches(goal) ? goal : nil
  }

  /// The positions that tables at `start` reach without waiting for an open transaction.
  func reachableEnds() async throws -> Positions {
    let ends = try revision.ends(in: log)
    guard !start.reaches(ends),
      try revision.partitions(in: log).contains(where: { $0.lastStableOffset < $0.extent().end })
    else { return ends }
    var cut = start
    var groups = 0
    for scan in try currentScans() {
      let id = scan.partition.id
      while cut[id, default: 0] < ends[id, default: 0] {
        let position = cut[id, default: 0]
        scan.forget(before: position)
        _ = try await scan.read(partsMaximum: Self.partsMaximum) {
          !scan.parts.isEmpty || scan.next > position + Int64(Self.groupsMaximum)
        }
        let next = min(ends[id, default: 0], max(position, scan.parts.first?.first ?? scan.next))
        groups += 1
        if groups > Self.groupsMaximum { return ends }
        if next > position {
          cut[id] = next
        } else if let goal = try await endOfGroup(at: position, of: id, from: cut, isEstimate: true) {
          cut = goal
        } else {
          break
        }
      }
    }
    return cut.merging(ends.filter { revision.isExternal($0.key.topic) }, uniquingKeysWith: max)
  }

  private func partitions() throws -> [Partition] {
    try revision.localPartitions(in: log).filter { claim?.includes($0.id) ?? true }
  }

  private func currentScans() throws -> [Scan] {
    try partitions().map { partition in
      let position = start[partition.id, default: 0]
      if let scan = scans[partition.id], scan.next >= position {
        scan.forget(before: position)
        return scan
      }
      let scan = try Scan(partition, from: position)
      scans[partition.id] = scan
      return scan
    }
  }

  /// A follower may get a marker before the records in another partition, or even before that partition.
  private func confirm(_ marker: Int64, of id: PartitionID, among scans: [Scan]) async throws -> Bool {
    if !log.acceptsAppends && marker >= confirmed[id, default: 0] {
      let ends = scans.map { ($0.partition.id, $0.partition.extent().end.value) }
      do { try await log.confirmSettings() } catch {
        if error == .notLeader { return false }
        throw error
      }
      confirmed = Positions(ends, uniquingKeysWith: max)
    }
    return try partitions().count == scans.count
  }

  /// An open part either still lacks its copy of a marker, or belongs to the producer's next transaction. A cut of the log tells which.
  private func wasUndecided(
    _ part: Part, of partition: PartitionID, after marker: Int64, of marked: PartitionID
  )
    async throws -> Bool
  {
    guard let cut = try await log.withMoments({ $0.latest }) else { return false }
    func key(_ id: PartitionID) throws -> LogMoment.Key {
      LogMoment.Key(try log.topic(id.topic).id, id.index)
    }
    guard cut.ends[try key(marked), default: 0] > marker else { return false }
    let own = try key(partition)
    return cut.ends[own, default: 0] <= part.first || cut.openTransactions[own]?[part.producer] == part.first
  }

  private func warn() {
    logger.take()?.warning("transactions overlap for too long, so the tables may show a part of one", [:])
  }
}

extension TablesState {
  func reachableEnds(in log: EventLog) async throws -> Positions {
    try await revision.refreshSources(in: log)
    return try await TransactionIndex(revision, in: log, from: positions).reachableEnds()
  }
}
