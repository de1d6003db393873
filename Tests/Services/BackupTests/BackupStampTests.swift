import Backup
import CommandLine
import Testing

/// The backups are named 0, 1, 2 and so on.
private func stamps(times: [Int64], timelines: [Int32]? = nil) -> [BackupStamp] {
  times.indices.map { index in
    var manifest = Manifest(id: BackupID(milliseconds: Int64(index)), source: .node)
    manifest.time = times[index]
    manifest.timeline = timelines?[index] ?? 0
    manifest.epoch = manifest.timeline
    return BackupStamp(manifest)
  }
}

@Suite struct BackupStampTests {
  @Test("A backup from a clock that was ahead is not taken for one after the moment") func clockAhead() throws
  {
    var warnings = 0
    let chosen = try BackupStamp.around(25, in: stamps(times: [900, 20, 30, 40])) { _ in warnings += 1 }
    #expect(chosen.earlier == BackupID(milliseconds: 1))
    #expect(chosen.later == BackupID(milliseconds: 2))
    #expect(warnings == 1)
  }

  @Test(
    "A moment that two timelines may have is refused",
    arguments: [[0, 0, 1000, 1000], [0, 1000, 1007, 1007], [0, 1000, 1000, 0]] as [[Int32]])
  func ambiguity(timelines: [Int32]) {
    let all = stamps(times: [10, 20, 30, 40], timelines: timelines)
    #expect(throws: CommandFailure.self) { _ = try BackupStamp.around(25, in: all) { _ in } }
  }

  @Test("A later restore of the same backup gets a higher epoch") func epochs() {
    let stamp = stamps(times: [5000])[0]
    #expect(stamp.epoch(restoredAt: 5000) == 1000)
    #expect(stamp.epoch(restoredAt: 6000) == 1001)
  }
}
