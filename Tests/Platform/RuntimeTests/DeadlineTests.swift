import Core
import Glibc
import TestKit
import Testing

@testable import Runtime

@Suite("Deadlines and cancellation") struct DeadlineTests {
  @Test func readTimesOut() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let outcome = LockedValue<NetworkError?>(nil)
      let task = loop.spawn {
        do throws(NetworkError) {
          let pair = try await ConnectionPair.connected(on: loop)
          var left = pair.takeLeft()
          _ = try await left.receive(until: loop.deadline(in: .seconds(5)))
        } catch {
          outcome.withLock { $0 = error }
        }
      }
      try await waitUntil { loop.statistics.timers == 1 }
      try await time.advance(by: .seconds(4), settling: [loop])
      #expect(outcome.withLock { $0 } == nil)
      time.advance(by: .seconds(1))
      await task.value
      #expect(outcome.withLock { $0 } == .timedOut)
    }
  }

  @Test func writeTimesOut() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let outcome = LockedValue<NetworkError?>(nil)
      let task = loop.spawn {
        do throws(NetworkError) {
          let pair = try await ConnectionPair.connected(on: loop)
          var left = pair.takeLeft()
          left.write(ByteBuffer(capacity: 0))
          let piece = ByteBuffer(pattern(1 << 20))
          // One deadline for all pieces: the kernel can accept another one after the clock has moved.
          let deadline = loop.deadline(in: .seconds(5))
          while true {
            left.write(piece)
            try await left.flush(until: deadline)
          }
        } catch {
          outcome.withLock { $0 = error }
        }
      }
      try await waitUntil { loop.statistics.timers == 1 }
      time.advance(by: .seconds(5))
      await task.value
      #expect(outcome.withLock { $0 } == .timedOut)
    }
  }

  @Test func acceptTimesOut() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let task = Task {
        try await loop.run { () async throws(NetworkError) in
          let listener = try Listener(ListeningSocket(.ip(.loopbackV4, port: 0)), on: loop)
          _ = try await listener.accept(until: loop.deadline(in: .seconds(1)))
        }
      }
      try await waitUntil { loop.statistics.timers == 1 }
      time.advance(by: .seconds(1))
      await #expect(throws: NetworkError.timedOut) { try await task.value }
    }
  }

  @Test func passedDeadlineDeliversAvailableData() async throws {
    try await withPair { left, right in
      left.output.append("here")
      try await left.flush()
      _ = try await right.receive()
      right.input.clear()
      left.output.append("more")
      try await left.flush()
      let past = MonotonicInstant(nanoseconds: 1)
      // Received data is read, or kept if its event has not arrived yet.
      var count = 0
      while count == 0 {
        do throws(NetworkError) { count = try await right.receive(until: past) } catch {
          #expect(error == .timedOut)
          await right.loop.yield()
        }
      }
      #expect(count == 4)
    }
  }

  /// A connection has one timer, which an earlier deadline moves forward.
  @Test func connectionUsesOneTimer() async throws {
    let time = ManualTime()
    try await withPair(time: time) { left, right in
      let loop = left.loop
      for round in 0..<100 {
        left.output.append("x")
        try await left.flush(until: loop.deadline(in: .seconds(60)))
        _ = try await right.receive(until: loop.deadline(in: .seconds(30 + round)))
        right.input.clear()
        #expect(loop.core.pointee.timers.count <= 1)
      }
      async let advanced: Void = loop.yield()
      let descriptor = right.reader.stream.descriptor
      await #expect(throws: NetworkError.timedOut) {
        let sooner = loop.deadline(in: .seconds(2))
        loop.post { loop in
          #expect(loop.core.pointee.descriptors[descriptor].pointee.armed == sooner.nanoseconds)
          time.advance(by: .seconds(2))
        }
        _ = try await right.receive(until: sooner)
      }
      await advanced
      #expect(loop.core.pointee.timers.count == 0)
    }
  }

  @Test func readAndWriteDeadlinesAreIndependent() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let order = LockedValue<[String]>([])
      let task = loop.spawn {
        do throws(NetworkError) {
          let pair = try await ConnectionPair.connected(on: loop)
          let left = pair.takeLeft()
          _ = await left.split { reader in
            var reader = reader
            do throws(NetworkError) {
              _ = try await reader.receive(until: reader.loop.deadline(in: .seconds(9)))
            } catch {
              order.withLock { $0.append("read \(error)") }
            }
          } writing: { writer in
            var writer = writer
            do throws(NetworkError) {
              let deadline = loop.deadline(in: .seconds(3))
              while true {
                writer.write(ByteBuffer(pattern(1 << 20)))
                try await writer.flush(until: deadline)
              }
            } catch {
              order.withLock { $0.append("write \(error)") }
            }
          }
        } catch {
          order.withLock { $0.append("\(error)") }
        }
      }
      // The reader's timer is set first and has to move forward for the writer.
      try await waitUntil { loop.statistics.timers == 1 }
      try await time.advance(by: .seconds(3), settling: [loop])
      #expect(order.withLock { $0 } == ["write timed out"])
      time.advance(by: .seconds(9))
      await task.value
      #expect(order.withLock { $0 } == ["write timed out", "read timed out"])
    }
  }

  @Test(arguments: [true, false]) func cancellationEndsWait(isTracked: Bool) async throws {
    try await withPair { left, _ in
      let loop = left.loop
      let stream = left.reader.stream
      let outcome = await withTaskGroup(of: NetworkError?.self) { tasks in
        tasks.addTask {
          func read() async -> NetworkError? {
            var reader = ConnectionReader(stream)
            do throws(NetworkError) { _ = try await reader.receive() } catch { return error }
            return nil
          }
          return isTracked ? await loop.withTrackedCancellation(read) : await read()
        }
        do {
          try await waitUntil {
            loop.core.pointee.descriptors[stream.descriptor].pointee.reading.waiter != nil
          }
        } catch { Issue.record(error) }
        tasks.cancelAll()
        return await tasks.next()
      }
      #expect(outcome == .some(.cancelled))
    }
  }

  @Test func cancelledTaskDoesNotWait() async throws {
    try await withLoops { group in
      let loop = group.next()
      let outcome = LockedValue<[NetworkError]>([])
      await loop.spawn {
        do throws(NetworkError) {
          let pair = try await ConnectionPair.connected(on: loop)
          var left = pair.takeLeft()
          withUnsafeCurrentTask { $0?.cancel() }
          _ = try await left.receive()
        } catch {
          outcome.withLock { $0.append(error) }
        }
      }.value
      #expect(outcome.withLock { $0 } == [.cancelled])
    }
  }

  @Test func shutdownEndsEveryWait() async throws {
    let outcomes = LockedValue<[String]>([])
    try await withLoops { group in
      let loop = group.next()
      let waiting = TestCounter()
      @Sendable func record(_ name: String, _ body: @escaping @Sendable () async throws(NetworkError) -> Void)
      {
        loop.spawn {
          do throws(NetworkError) { try await body() } catch {
            outcomes.withLock { $0.append("\(name): \(error)") }
          }
        }
      }
      record("accept") { () throws(NetworkError) in
        let listener = try Listener(ListeningSocket(.ip(.loopbackV4, port: 0)), on: loop)
        waiting.add()
        _ = try await listener.accept()
      }
      record("read") { () throws(NetworkError) in
        let pair = try await ConnectionPair.connected(on: loop)
        var left = pair.takeLeft()
        waiting.add()
        _ = try await left.receive()
      }
      record("write") { () throws(NetworkError) in
        let pair = try await ConnectionPair.connected(on: loop)
        var left = pair.takeLeft()
        waiting.add()
        while true {
          left.write(ByteBuffer(pattern(1 << 20)))
          try await left.flush()
        }
      }
      loop.spawn {
        waiting.add()
        do { try await loop.sleep(for: .seconds(3600)) } catch {
          outcomes.withLock { $0.append("sleep: cancelled") }
        }
      }
      try await waitUntil { waiting.value == 4 }
    }
    #expect(
      outcomes.withLock { $0 }.sorted()
        == ["accept: cancelled", "read: cancelled", "sleep: cancelled", "write: cancelled"])
  }
}
