import Core
import EventLog
import Runtime

/// A point and the increments after it, which add up to one manifest. It is a state machine without I/O.
///
/// The manifest is always that of a whole cut, and has every record up to that cut. An increment that would leave a hole is refused.
package struct BackupChain: Sendable {
  /// Adjacent records of a partition, which become one segment.
  private struct Run {
    let base: Int64
    var entry: BackupEntry
    /// Nil for a segment of the point, which no increment extends.
    var bytes: Int?
  }

  private struct Records {
    var runs: [Run] = []
    var end: Int64 = 0
  }

  private static let segmentBytes = 64 << 20

  /// The last cut, without entries.
  private var cut: Manifest
  private var records: [LogMoment.Key: Records] = [:]
  private var secrets: [BackupEntry]
  /// Tables and content, the oldest first.
  private var others: [BackupEntry]
  /// The increments since the last cut.
  private var pending: [Manifest] = []
  private let omissions: [String]

  package init(_ point: Manifest) {
    cut = point
    cut.entries = []
    omissions = point.omissions
    secrets = point.entries(of: .secret)
    others = point.entries.filter { ![.segment, .secret].contains($0.key.kind) }
    let segments = point.segments
    for extent in point.partitions {
      let runs = (segments[extent.folder] ?? []).map { Run(base: $0.base, entry: $0.entry) }
      records[extent.key] = Records(runs: runs, end: extent.end)
    }
  }

  package var time: Int64 { cut.time }

  /// The state at the last cut, as if it were a point. Its `contentEnds` are those of the last cut whose content had all been shipped.
  package var manifest: Manifest {
    var manifest = cut
    for extent in cut.partitions {
      let runs = (records[extent.key]?.runs ?? []).filter { $0.base < extent.end }
      let start = runs.lastIndex { $0.base <= extent.first } ?? 0
      manifest.entries += runs[start...].map(\.entry)
    }
    manifest.entries += others + secrets
    return manifest
  }

  /// Continues the chain. Returns false, and changes nothing, if records are missing before the increment.
  package mutating func add(_ increment: Manifest) -> Bool {
    guard increment.isCut else {
      pending.append(increment)
      return true
    }
    let increments = (pending + [increment]).map(withoutDeletedTopics)
    guard leavesNoHole(increments) else { return false }
    pending = []
    for increment in increments {
      addRecords(of: increment)
      addContent(of: increment)
    }
    // The increments that were written while the point was being made may have earlier cuts than the point.
    let ends = cut.ends
    if increment.partitions.contains(where: { $0.end < ends[$0.key] ?? 0 }) { return true }
    advance(to: increment)
    return true
  }

  /// Adds only the content of an increment, which may follow its records by several increments.
  package mutating func addContent(of increment: Manifest) {
    others += increment.entries.filter { [.stripe, .blob].contains($0.key.kind) }
  }

  /// True once an increment shows that the content of all records of this chain has been shipped.
  package func hasAllContent(after increment: Manifest) -> Bool {
    cut.partitions.allSatisfy { increment.contentEnds[$0.key] ?? .max >= $0.end }
  }

  /// An increment that was written while the point was being made may have a topic that was deleted before the point's cut.
  private func withoutDeletedTopics(_ increment: Manifest) -> Manifest {
    guard increment.topicListEnd < cut.topicListEnd else { return increment }
    var rest = increment
    rest.partitions.removeAll { records[$0.key] == nil }
    return rest
  }

  private func leavesNoHole(_ increments: [Manifest]) -> Bool {
    var ends: [LogMoment.Key: Int64] = [:]
    for increment in increments {
      let segments = increment.segments
      for extent in increment.partitions {
        var end = ends[extent.key] ?? records[extent.key]?.end ?? 0
        if extent.end <= end { continue }
        for (base, entry) in segments[extent.folder] ?? [] {
          guard base <= max(end, extent.first), let next = Int64(entry.version) else { return false }
          end = max(end, next)
        }
        guard extent.end <= max(end, extent.first) else { return false }
        ends[extent.key] = extent.end
      }
    }
    return true
  }

  private mutating func addRecords(of increment: Manifest) {
    let segments = increment.segments
    for extent in increment.partitions where extent.end > records[extent.key]?.end ?? 0 {
      for (base, entry) in segments[extent.folder] ?? [] {
        Self.add(entry, from: base, of: extent, to: &records[extent.key, default: Records()])
      }
      if extent.first > records[extent.key]?.end ?? 0 { records[extent.key] = Records(end: extent.first) }
    }
  }

  private static func add(
    _ entry: BackupEntry, from base: Int64, of extent: PartitionCut.Extent, to records: inout Records
  ) {
    guard let next = Int64(entry.version), next > records.end else { return }
    defer { records.end = next }
    // The node has deleted the records in between before it could ship them.
    if base > records.end { records.runs = [] }
    if base == records.end, let bytes = records.runs.last?.bytes, bytes < segmentBytes {
      records.runs[records.runs.count - 1].entry.pieces += entry.pieces
      records.runs[records.runs.count - 1].bytes = bytes + entry.bytes
      return
    }
    // A restore skips the batches that the run before has too.
    let start = max(base, records.end)
    let named = BackupEntry(key: extent.segment(at: start), version: "", modified: 0, pieces: entry.pieces)
    records.runs.append(Run(base: start, entry: named, bytes: entry.bytes))
  }

  private mutating func advance(to increment: Manifest) {
    let former = cut
    let formerExtents = Dictionary(former.partitions.map { ($0.key, $0) }) { first, _ in first }
    cut = increment
    cut.entries = []
    cut.point = former.point
    cut.diskOwner = former.diskOwner
    cut.omissions = omissions + increment.omissions
    for (index, extent) in increment.partitions.enumerated() {
      let before = formerExtents[extent.key]
      cut.partitions[index].first = min(extent.end, max(extent.first, before?.first ?? 0))
      // A repair may have accepted a gap in records that had been shipped. Only the next point knows of that gap.
      cut.partitions[index].gaps = extent.gaps.union(before?.gaps.ranges ?? [])
      // The content is known to be whole only at a cut where none was waiting.
      guard increment.contentEnds[extent.key] != nil else { continue }
      cut.contentEnds[extent.key] = former.contentEnds[extent.key] ?? before?.end ?? 0
    }
    if case let changed = increment.entries(of: .secret), !changed.isEmpty { secrets = changed }
  }
}

extension BackupRepository {
  /// The states that a point and its increments reach.
  struct Reach {
    /// The state before `last`, if `last` is the first cut at or after the wanted moment.
    var earlier: Manifest?
    var last: Manifest
    /// The reason why later increments could not be added.
    var obstacle: String?
  }

  /// Adds to a point all its increments, or those up to the first cut at or after a moment.
  func follow(_ point: Manifest, upTo moment: Int64? = nil) async throws -> Reach {
    var chain = BackupChain(point)
    var earlier: Manifest?
    var obstacle: String?
    var expected = point.nextIncrement
    let now = loop.time.wall.milliseconds
    try await readIncrements(from: expected) {
      try await manifest(of: $0)
    } take: { file, outcome in
      if file.number > expected {
        obstacle = obstacle ?? damage(IncrementFile.path(of: expected), "is missing").description
      }
      expected = file.number + 1
      let increment: Manifest
      do { increment = try outcome.get() } catch let damage as BackupDamage {
        // The node ships the same records again if it has noticed the damage.
        obstacle = obstacle ?? damage.description
        return true
      }
      // A node that a restore has replaced may have written a few increments more.
      if increment.lineage < point.lineage { return true }
      guard increment.lineage == point.lineage else {
        obstacle =
          obstacle
          ?? "\(location)/\(file.path) continues the backup \(increment.lineage), which cannot be read"
        return false
      }
      if earlier != nil {
        chain.addContent(of: increment)
        return !chain.hasAllContent(after: increment)
      }
      // A time in the future is that of a wrong clock.
      let isLast = increment.isCut && moment.map { $0 <= increment.time && increment.time <= now } == true
      let before = isLast ? chain.manifest : nil
      guard chain.add(increment) else {
        obstacle = obstacle ?? "records are missing before \(location)/\(file.path)"
        return false
      }
      if increment.isCut { obstacle = nil }
      if chain.time == increment.time { earlier = before }
      return earlier == nil || !chain.hasAllContent(after: increment)
    }
    return Reach(earlier: earlier, last: chain.manifest, obstacle: obstacle)
  }
}
