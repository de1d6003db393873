import Core
import Disk
import FileInterface
import Namespace
import Runtime
import Testing

@testable import FileService

@Suite("The rules of the grace period") struct LockHoldersTests {
  enum Step: Sendable {
    case change(LockHolderChange, removesFromLog: Bool)
    case removed, recorded
  }

  struct Row: Sendable {
    let steps: [Step]
    let new: LockHolders.Admission
    let reclaimed: LockHolders.Admission
  }

  private let holder = UUID(high: 1, low: 1)
  private let other = UUID(high: 2, low: 2)

  @Test(arguments: [
    Row(steps: [], new: .wait, reclaimed: .grant),
    Row(steps: [.change(.reclaimed, removesFromLog: false)], new: .grant, reclaimed: .refuse),
    Row(steps: [.change(.replaced, removesFromLog: false)], new: .wait, reclaimed: .grant),
    // New locks wait until the log says that the holder has gone.
    Row(steps: [.change(.gone, removesFromLog: true)], new: .wait, reclaimed: .refuse),
    Row(steps: [.change(.gone, removesFromLog: true), .removed], new: .grant, reclaimed: .refuse),
    Row(
      steps: [.change(.gone, removesFromLog: true), .removed, .change(.gone, removesFromLog: false)],
      new: .grant, reclaimed: .refuse),
    // A holder that returns late gets new locks, but not its old ones.
    Row(
      steps: [.change(.gone, removesFromLog: true), .removed, .recorded], new: .grant, reclaimed: .refuse),
    Row(
      steps: [.change(.reclaimed, removesFromLog: false), .change(.replaced, removesFromLog: true)],
      new: .grant, reclaimed: .refuse),
  ])
  func locksAfterARestart(row: Row) {
    var holders = LockHolders(recorded: [holder])
    for step in row.steps {
      switch step {
      case .change(let change, let expected):
        let removesFromLog = holders.apply(change, of: holder)
        #expect(removesFromLog == expected)
      case .removed: holders.didRemove(holder)
      case .recorded: holders.didRecord(holder)
      }
    }
    #expect(holders.admission(reclaimer: nil) == row.new)
    #expect(holders.admission(reclaimer: holder) == row.reclaimed)
    #expect(holders.admission(reclaimer: other) == .refuse)
  }

  @Test func newLocksWaitForTheLastHolder() {
    var holders = LockHolders(recorded: [holder, other])
    _ = holders.apply(.reclaimed, of: holder)
    #expect(holders.admission(reclaimer: nil) == .wait)
    _ = holders.apply(.reclaimed, of: other)
    #expect(holders.admission(reclaimer: nil) == .grant)
  }
}

@Suite("Locks of clients that come and go") struct GracePeriodTests {
  private struct Client {
    let files: LocalFileOperations
    let handle: FileInterface.FileHandle

    init(_ service: FileService) async throws {
      var random = SystemRandomNumberGenerator()
      files = service.connect(as: UUID(version4: &random))
      handle = try await files.createAndOpen(
        NewNode(.file, mode: 0o644), as: ByteBuffer("file"), in: .root, [.read, .write], as: .root
      ).handle
    }

    /// Returns the error.
    func lock(reclaimedBy holder: UUID? = nil, waits: Bool = false) async -> ErrorNumber? {
      var lock = RangeLock(
        owner: LockOwner(client: files.id, number: 1, isWholeFile: true), isExclusive: true,
        range: 0..<UInt64.max,
        process: 0)
      lock.reclaimer = holder
      do throws(FileOperationError) { try await files.lock(lock, of: handle, waits: waits) } catch {
        return error.number
      }
      return nil
    }
  }

  private let holder = UUID(high: 1, low: 1)

  @Test func newLocksWaitForReclaims() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { try await $0.gracePeriod.add(holder, in: $0) }
    try await fixture.withService { service in
      let returning = try await Client(service)
      let new = try await Client(service)
      async let refusal = new.lock()
      #expect(await returning.lock(reclaimedBy: UUID(high: 2, low: 2)) == .wouldBlock)
      #expect(await returning.lock(reclaimedBy: holder) == nil)
      await service.gracePeriod.update(.reclaimed, of: holder, in: service)
      #expect(await refusal == .wouldBlock)
    }
  }

  @Test func aClientThatMissedAGracePeriodReclaimsNothingInTheNext() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { try await $0.gracePeriod.add(holder, in: $0) }
    try await fixture.withService({ $0.gracePeriod = .milliseconds(1) }) { service in
      async let _ = service.maintain()
      let new = try await Client(service)
      #expect(await new.lock() == nil)
    }
    try await fixture.withService { service in
      let late = try await Client(service)
      #expect(await late.lock(reclaimedBy: holder) == .wouldBlock)
    }
  }

  @Test(arguments: [true, false])
  func aReplacedSessionLosesItsLocksOnlyAfterItsGracePeriod(hasReclaimed: Bool) async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { try await $0.gracePeriod.add(holder, in: $0) }
    try await fixture.withService { service in
      if hasReclaimed { await service.gracePeriod.update(.reclaimed, of: holder, in: service) }
      await service.gracePeriod.update(.replaced, of: holder, in: service)
    }
    try await fixture.withService { service in
      let returning = try await Client(service)
      #expect(await returning.lock(reclaimedBy: holder) == (hasReclaimed ? .wouldBlock : nil))
    }
  }

  @Test func aWaitThatOutlastsItsFileLeavesNoLock() async throws {
    try await FileServiceFixture().withService { service in
      let first = try await Client(service)
      let expired = try await Client(service)
      let last = try await Client(service)
      #expect(await first.lock() == nil)
      async let failure = expired.lock(waits: true)
      // A round trip through the log, in which the wait begins.
      try await service.gracePeriod.add(holder, in: service)
      await expired.files.disconnect()
      await first.files.disconnect()
      #expect(await failure == .stale)
      #expect(await last.lock() == nil)
    }
  }
}
