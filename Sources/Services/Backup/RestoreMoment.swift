import CommandLine
import Core
package import EventLog

/// The cut at which a restore to a moment ends all partitions.
package struct RestoreMoment: Sendable {
  /// The topics that the summary names.
  private static let topicsMaximum = 50

  package let cut: LogMoment
  /// The cuts that the restored log keeps.
  package let table: MomentTable
  /// The cut has all records that were written before this time, in milliseconds since 1970.
  package let completeUntil: Int64
  private let last: Manifest
  /// A line for each partition with records before the cut that no backup has, because its topic was deleted.
  private var gaps: [String] = []

  /// - Parameter time: in milliseconds since 1970.
  init(at time: Int64, in source: RestoreSource) async throws {
    let last = source.last
    guard time <= last.time else {
      throw CommandFailure(
        .data,
        "that moment is after the backup, whose last change is from \(BackupID(milliseconds: last.time).time)",
        hint: "leave out --as-of to restore all that the backup has, or make a newer backup")
    }
    let (recorded, damage) = try await source.recordedCuts()
    if let damage { try source.lose("the latest moments that the node has recorded: \(damage)") }
    var found = recorded.moment(at: time, now: last.time)
    // Without thinning, a change is in a cut after at most one interval and one sync.
    let recordedUntil = found?.isCoarse == false ? time - 2000 : 0
    // A backup is a cut too, and is never thinned out.
    for manifest in source.manifests where manifest.time <= time {
      // After a repair, a topic may be shorter than in the earlier backup.
      let repaired = last.timelines.filter {
        manifest.timelines[$0.key] != $0.value && manifest.time < found?.time ?? 0
      }
      let ends = manifest.partitions.filter { repaired[$0.topicID] == nil }.map {
        (LogMoment.Key($0.topicID, $0.index), $0.end)
      }
      found = LogMoment(
        time: max(manifest.time, found?.time ?? 0), ends: (found?.ends ?? [:]).merging(ends) { max($0, $1) })
    }
    guard let found else {
      throw CommandFailure(
        .data, "\(BackupID(milliseconds: time).time) is before the first moment that the backups have",
        hint: "check the date; `varve backup list` shows the times of the backups")
    }
    cut = found
    table = recorded.ending(at: time, now: last.time)
    self.last = last
    completeUntil = max(recordedUntil, found.time - 1000)
    for extent in source.manifests[0].partitions where last.topicNames[extent.topicID] == nil {
      let count = Int(end(of: extent.index, in: extent.topicID) - extent.end)
      guard count > 0, let name = source.manifests[0].topicNames[extent.topicID] else { continue }
      gaps.append(
        "\(count.counted("earlier record")) of the deleted \(name)-\(extent.index), which no backup has")
    }
  }

  func end(of index: Int, in topicID: UUID) -> Int64 { cut.ends[LogMoment.Key(topicID, index)] ?? 0 }

  /// A line for each topic with records that the backup has and the restore leaves out, the largest number first.
  package var omissions: [String] {
    var counts: [TopicName: Int] = [:]
    for extent in last.partitions {
      let count = extent.end - max(extent.first, end(of: extent.index, in: extent.topicID))
      counts[last.topicNames[extent.topicID] ?? .metadata, default: 0] &+= Int(max(0, count))
    }
    let sorted = counts.filter { $0.value > 0 && $0.key != .moments }
      .sorted { ($1.value, $0.key) < ($0.value, $1.key) }
    let rest = sorted.count - Self.topicsMaximum
    let named = sorted.prefix(Self.topicsMaximum).map { "\($0.value.counted("later record")) of \($0.key)" }

    return Array(gaps.prefix(Self.topicsMaximum)) + named
      + (rest > 0 ? ["the later records of \(rest.counted("other topic"))"] : [])
  }
}

extension RestoreSource {
  /// Returns the cuts that the node has recorded, as far as they are intact, and the damage that ends them.
  package func recordedCuts() async throws -> (table: MomentTable, damage: String?) {
    var table = MomentTable()
    guard let id = last.topicNames.first(where: { $0.value == .moments })?.key else { return (table, nil) }
    do {
      for entry in last.entries(of: .segment) where entry.key.name.hasPrefix("\(id)/0/") {
        var splitter = BatchSplitter()
        try await repository.read(entry) { piece in
          var (bytes, headers) = try splitter.add(piece)
          for header in headers { try table.apply(RecordBatch(validating: bytes.split(header.totalBytes))) }
          return true
        }
      }
    } catch let error where error is BackupDamage || error is RecordError {
      return (table, "\(error)")
    }
    return (table, nil)
  }
}
