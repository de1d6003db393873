import Core
import Sync
import Testing

@testable import SyncGateway

@Suite("Missed changes") struct MissedChangesTests {
  private let key = MissedChanges.Key(mailbox: "anna", space: SpaceID(.zero))
  private let records = (0..<3).map { UUID(high: 1, low: $0) }

  @Test func conflictingRecordsAreRepeatedUntilAPushSucceeds() {
    var changes = MissedChanges()
    changes.conflicted(records, key)
    changes.accepted([records[1]], key)
    let repeated = changes.repetition(for: key, since: 7, appStarts: false)
    let others = changes.repetition(
      for: MissedChanges.Key(mailbox: "ben", space: key.space), since: 7, appStarts: false)
    #expect(repeated.since == 7 && Set(repeated.records) == [records[0], records[2]])
    #expect(others == MissedChanges.Repetition(since: 7))
    changes.accepted(records, key)
    #expect(changes.repetition(for: key, since: 7, appStarts: false).records.isEmpty)
  }

  @Test func startingAppsGetTheRecordsOfInterruptedPulls() {
    var changes = MissedChanges()
    changes.interrupted(since: 9, upTo: 9, key)
    changes.interrupted(since: 5, upTo: 8, key)
    changes.interrupted(since: 3, upTo: 6, key)
    let starts = [2, 3, 4, 8, 9].map { changes.repetition(for: key, since: $0, appStarts: true).since }
    #expect(starts == [2, 3, 3, 3, 9])
    let connectedAgain = changes.repetition(for: key, since: 8, appStarts: false).since
    #expect(connectedAgain == 8)
  }

  @Test func interruptedPullsAreStored() throws {
    var changes = MissedChanges()
    changes.interrupted(since: 3, upTo: 8, key)
    var restored = MissedChanges()
    try restored.restore(changes.document.readable)
    let since = restored.repetition(for: key, since: 8, appStarts: true).since
    #expect(since == 3)
    #expect(restored.document == changes.document)
  }

  @Test(arguments: [
    "", "[]", "{}", #"{"version":2,"pulls":[]}"#, #"{"version":1,"pulls":{}}"#, #"{"version":1,"pulls":[1]}"#,
    #"{"version":1,"pulls":[{"mailbox":"a","space":"b","since":1,"cursor":2}]}"#,
    #"{"version":1,"pulls":[{"mailbox":"a","space":"85141b1d-dc55-55a0-a9d9-fcaa54692f0c","since":"1","cursor":2}]}"#,
  ])
  func malformedFilesAreRefused(text: String) {
    var changes = MissedChanges()
    #expect(throws: (any Error).self) { try changes.restore(ByteBuffer(text).readable) }
    #expect(changes.interruptedPulls.isEmpty)
  }

  @Test func forgetsSomeAtTheLimits() {
    var changes = MissedChanges()
    changes.conflicted((0...UInt64(MissedChanges.recordsMaximum)).map { UUID(high: 2, low: $0) }, key)
    let count = changes.repetition(for: key, since: 1, appStarts: false).records.count
    #expect(count == MissedChanges.recordsMaximum)
    let keys = (0..<MissedChanges.spacesMaximum).map { MissedChanges.Key(mailbox: "\($0)", space: key.space) }
    for key in keys { changes.conflicted(records, key) }
    let known = ([key] + keys).filter {
      !changes.repetition(for: $0, since: 1, appStarts: false).records.isEmpty
    }
    #expect(known.count == MissedChanges.spacesMaximum)
  }
}
