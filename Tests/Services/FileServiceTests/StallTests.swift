import Core
import Disk
import FileInterface
import FilesTestKit
import Foundation
import Namespace
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Chunks
@testable import FileService

struct StallTests {
  @Test(
    "Chunks that a stalled disk has not synced are left out of the event, and rebuilt on another disk",
    .enabled(if: SmallDisk.isPossible, "needs root and the right to mount"))
  func unsyncedChunks() async throws {
    try await SmallDisk.withMounted(bytes: 8 << 20) { path in
      let gate = DispatchGroup()
      let blocked = LockedValue(0)
      let time = ManualTime()
      let stalled = DiskNumber(1)
      let fixture = try FileServiceFixture(delay: { _ in
        blocked.withLock { $0 += 1 }
        gate.wait()
      })
      fixture.diskTime = time
      fixture.configureStore = {
        // A file system of its own needs a sync of its own.
        $0.disks[0].path = FilePath(path)
        $0.placement.prefersMoreSpace = false
      }
      let content = ByteBuffer([UInt8](repeating: 7, count: 4000))
      try await fixture.withService { service in
        let chunks = service.chunks
        func usesStalledDisk() async throws -> Bool {
          try await service.batch(after: .start).contains { $0.stripe.disks.contains(stalled.rawValue) }
        }
        let client = service.connect(as: UUID(high: 0, low: 1))
        let handle = try await client.createAndOpen(
          NewNode(.file, mode: 0o600), as: ByteBuffer("file"), in: .root, .write, as: .root
        ).handle
        try await client.write(content, to: handle, at: 0)
        try await client.file(of: handle).awaitStoring()
        gate.enter()
        defer { gate.leave() }
        for pattern in [PathPattern.path(FilePath(path)), .inside(FilePath(path))] {
          fixture.files.faults.add(FaultRule(.slow(.seconds(1)), of: pattern))
        }
        async let closed: Void = client.close(handle)
        let others = chunks.state.withLock { $0.disks }.filter { $0.key != stalled }.values
        try await waitUntil {
          // Time stands still while another disk works, so that it is never late.
          let areIdle = others.allSatisfy { ($0 as? LocalChunkDisk)?.queue.isIdle == true }
          if areIdle && blocked.withLock({ $0 > 0 }) { time.advance(by: .milliseconds(200)) }
          return chunks.disks[0].isStalled
        }
        try await closed
        #expect(try await !usesStalledDisk())
        #expect(try await service.batch(after: .start).contains { $0.stripe.disks.contains(0) })
        try await Rebuilder(service).improve(balances: false)
        for listed in try await service.batch(after: .start) {
          #expect(try await chunks.check(service.location(of: listed.stripe, in: listed.file), .deep).isEmpty)
        }
        fixture.files.faults.removeAll()
      }
    }
  }
}
