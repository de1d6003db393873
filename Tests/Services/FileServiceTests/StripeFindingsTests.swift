import FileInterface
import Namespace
import Runtime
import Testing

@testable import FileService

@Suite("The findings of checks") struct StripeFindingsTests {
  private var findings = StripeFindings()

  private mutating func record(_ kinds: [FileIssue.Kind], _ depth: FileCheckOptions.Depth, index: Int = 0) {
    let stripe = FileStripe(
      index: UInt64(index), version: 1, contentBytes: 2, chunkBytes: 1, dataChunks: 2, parityChunks: 1,
      checksum: 0, disks: [1, 2, 3])
    findings.record(
      kinds.map { FileIssue(kind: $0, severity: .major, description: "") },
      of: StripeID(inode: .root, index: stripe.index), stripe,
      depth, at: Timestamp(nanoseconds: Int64(index)))
  }

  @Test(arguments: [
    (FileIssue.Kind.missingChunk, FileCheckOptions.Depth.quick, true), (.corruptedChunk, .quick, false),
    (.corruptedChunk, .shallow, true), (.unrecoverableStripe, .shallow, false),
    (.unrecoverableStripe, .deep, true),
  ])
  mutating func onlyACheckThatCouldSeeTheDamageDismissesIt(
    kind: FileIssue.Kind, depth: FileCheckOptions.Depth, dismisses: Bool
  ) {
    record([kind], .deep)
    record([], depth)
    #expect(findings.entries.isEmpty == dismisses)
  }

  @Test mutating func aLostStripeOutlastsManyLesserFindings() {
    record([.unrecoverableStripe], .deep)
    for index in 1...StripeFindings.stripesMaximum { record([.missingChunk], .quick, index: index) }
    let kept = findings.entries.keys.map { Int($0.index) }.sorted()
    #expect(kept == [0] + Array(2...StripeFindings.stripesMaximum))
  }
}
