import Core
import FileInterface
import Files
import Namespace
import Runtime
import Testing

@testable import FileService

@Suite("Locks of clients that come and go") struct GracePeriodTests {
  private struct Client {
    let files: FileClient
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
    try await fixture.withService { try await $0.addLockHolder(holder) }
    try await fixture.withService { service in
      let (returning, new) = (try await Client(service), try await Client(service))
      async let refusal = new.lock()
      #expect(await returning.lock(reclaimedBy: UUID(high: 2, low: 2)) == .wouldBlock)
      #expect(await returning.lock(reclaimedBy: holder) == nil)
      await service.update(.reclaimed, ofLockHolder: holder)
      #expect(await refusal == .wouldBlock)
    }
  }

  @Test func aClientThatMissedAGracePeriodReclaimsNothingInTheNext() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { try await $0.addLockHolder(holder) }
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
    try await fixture.withService { try await $0.addLockHolder(holder) }
    try await fixture.withService { service in
      if hasReclaimed { await service.update(.reclaimed, ofLockHolder: holder) }
      await service.update(.replaced, ofLockHolder: holder)
    }
    try await fixture.withService { service in
      let returning = try await Client(service)
      #expect(await returning.lock(reclaimedBy: holder) == (hasReclaimed ? .wouldBlock : nil))
    }
  }

  @Test func aWaitThatOutlastsItsFileLeavesNoLock() async throws {
    try await FileServiceFixture().withService { service in
      let (first, expired, last) = (
        try await Client(service), try await Client(service), try await Client(service)
      )
      #expect(await first.lock() == nil)
      async let failure = expired.lock(waits: true)
      // A round trip through the log, in which the wait begins.
      try await service.addLockHolder(holder)
      await expired.files.disconnect()
      await first.files.disconnect()
      #expect(await failure == .stale)
      #expect(await last.lock() == nil)
    }
  }
}
