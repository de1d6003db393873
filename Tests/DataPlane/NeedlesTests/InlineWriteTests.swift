import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Needles

@Suite("Inline writes on event loops") struct InlineWriteTests {
  /// Records for each write to the data file whether an event loop did it.
  private final class Writes: Sendable {
    private let onLoop = LockedValue<[Bool]>([])
    func record() { onLoop.withLock { $0.append(EventLoop.current != nil) } }
    func take() -> [Bool] {
      onLoop.withLock { onLoop in
        defer { onLoop = [] }
        return onLoop
      }
    }
  }

  /// Runs `body` on a loop, with a volume on a disk whose writes take `delay`.
  private func with(
    delay: Duration = .microseconds(1), map: NeedleMapKind = .memory,
    _ body: @escaping @Sendable (NeedleVolume, Writes, ManualTime, FaultyFileSystem) async throws -> Void
  ) async throws {
    let writes = Writes()
    let time = ManualTime()
    let files = FaultyFileSystem(wrapping: SimulatedFileSystem(), random: SeededRandom(seed: 1)) { duration in
      writes.record()
      time.advance(by: duration)
    }
    files.faults.add(FaultRule(.slow(delay), on: [.write], of: .suffix(".dat")))
    let volume = try VolumeFixture(files, map: map, time: time).create()
    _ = writes.take()
    let group = try EventLoopGroup(.init(loops: 1))
    do {
      try await group.next().run { () async throws in try await body(volume, writes, time, files) }
    } catch {
      await group.shutdown()
      throw error
    }
    await group.shutdown()
    try await volume.close()
  }

  @Test func writesInlineUnlessDiskMustBeRead() async throws {
    try await with { volume, writes, _, _ in
      _ = try await volume.write(needle(1, "new"))
      #expect(writes.take() == [true])
      #expect(try await volume.read(1).text == "new")
      _ = try await volume.write(needle(1, "replaced"))
      _ = try await volume.write(needle(2, "durable"), isDurable: true)
      _ = try await volume.write(
        Needle(id: 3, cookie: 1, data: ByteBuffer([UInt8](repeating: 1, count: 300_000))))
      #expect(writes.take() == [false, false, false])
      // The thread that has completed the last write still looks for more.
      try await waitUntil { !volume.changes.isDraining }
      #expect(try await volume.delete(1) > 0)
      _ = try await volume.write(needle(4, "new"))
      #expect(writes.take() == [true, true])
      await #expect(throws: NeedleError.alreadyDeleted(1)) { try await volume.read(1) }
    }
  }

  @Test func servesConcurrentWritersInOrder() async throws {
    try await with { volume, writes, _, _ in
      try await withThrowingTaskGroup(of: Void.self) { group in
        for id in 1...500 {
          group.addTask {
            _ = try await volume.write(
              needle(NeedleID(rawValue: UInt64(id)), "\(id)"), isDurable: id % 50 == 0)
            #expect(try await volume.read(NeedleID(rawValue: UInt64(id))).text == "\(id)")
          }
        }
        try await group.waitForAll()
      }
      #expect(volume.statistics.counts.stored == 500)
    }
  }

  @Test func slowDiskDisablesInlineWritesWithBackoff() async throws {
    try await with(delay: .milliseconds(5)) { volume, writes, time, _ in
      var id: UInt64 = 0
      func write(_ count: Int, are onLoop: [Bool]) async throws {
        for _ in 0..<count {
          id += 1
          // The thread that has completed the last write still looks for more.
          try await waitUntil { !volume.changes.isDraining }
          _ = try await volume.write(needle(NeedleID(rawValue: id), "x"))
        }
        #expect(writes.take() == onLoop)
      }
      try await write(3, are: [true, false, false])
      time.advance(by: .seconds(1))
      try await write(2, are: [true, false])
      time.advance(by: .seconds(1))
      try await write(2, are: [false, false])
      time.advance(by: .seconds(1))
      try await write(1, are: [true])
    }
  }

  @Test func backoffDoublesToMaximumAndResets() {
    let writes = InlineWriteGuard()
    var now = MonotonicInstant(nanoseconds: 5_000_000_000)
    func pause(after wait: Duration) -> Duration {
      now = now.advanced(by: wait)
      #expect(writes.allowsWrite(at: now))
      writes.note(from: now, to: now.advanced(by: .milliseconds(1)))
      #expect(writes.allowsWrite(at: now))
      let end = now.advanced(by: .milliseconds(2))
      writes.note(from: now, to: end)
      now = end
      var seconds = 0
      while !writes.allowsWrite(at: now) {
        now = now.advanced(by: .seconds(1))
        seconds += 1
      }
      return .seconds(seconds)
    }
    #expect(
      (0..<9).map { _ in pause(after: .zero) } == [1, 2, 4, 8, 16, 32, 64, 64, 64].map { .seconds($0) })
    #expect(pause(after: .seconds(65)) == .seconds(1))
  }

  @Test func failedWriteIsRolledBack() async throws {
    try await with { volume, writes, _, files in
      let before = volume.statistics
      files.faults.add(FaultRule(.fail(.noSpace), on: [.write], of: .suffix(".idx"), at: .call(1)))
      await #expect(throws: NeedleError.self) { try await volume.write(needle(1, "lost")) }
      #expect(writes.take() == [true])
      #expect(volume.statistics == before)
      _ = try await volume.write(needle(2, "kept"))
      #expect(try await volume.read(2).text == "kept")
    }
  }
}
