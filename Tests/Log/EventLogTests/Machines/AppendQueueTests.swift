import Core
import Runtime
import TestKit
import Testing

@testable import EventLog

@Suite struct AppendQueueTests {
  private static let now = MonotonicInstant(nanoseconds: 1_000_000_000)

  private func queue(_ change: (inout TopicSettings) -> Void = { _ in }) throws -> AppendQueue {
    var settings = smallSegments(64 << 10)
    settings.queueBytesMaximum = 4096
    change(&settings)
    return AppendQueue(
      PartitionID(try TopicName("events"), 0), settings: settings, nextOffset: 100,
      producers: ProducerTable(entriesMaximum: 100), leaderEpoch: 3)
  }

  private func append(
    _ queue: inout AppendQueue, _ records: [Record], _ options: AppendOptions = .written,
    at now: MonotonicInstant = now
  ) -> String {
    let attempt = records.withUnsafeBufferPointer {
      queue.append($0, options, waiter: nil, wall: 1234, now: now)
    }
    return Self.text(attempt)
  }

  private static func text(_ attempt: AppendQueue.AppendResult) -> String {
    switch attempt {
    case .accepted(let receipt, let isPending, let schedule):
      "\(receipt.first)+\(receipt.count)\(receipt.isDuplicate ? " again" : "")"
        + "\(isPending ? " pending" : "")\(schedule ? " tell" : "")"
    case .noCapacity: "full"
    case .refused(let error): "refused: \(error)"
    }
  }

  @Test func assignsOffsetsAndWakesWriterOnce() throws {
    var queue = try queue()
    #expect(append(&queue, [Record("a")]) == "100+1 tell")
    #expect(append(&queue, [Record("b"), Record("c")]) == "101+2")
    #expect(append(&queue, [Record("d")]) == "103+1")
    #expect(queue.nextOffset == 104)
    // Records are buffered for `writeDelay`.
    let due = Self.now.advanced(by: AppendQueue.writeDelay)
    #expect(queue.readiness(now: Self.now) == .at(due))
    #expect(append(&queue, [Record("e")]) == "104+1", "the writer comes by itself")
    #expect(queue.readiness(now: due) == .now)
    var spare = BatchArena(capacity: 1024)
    let load = queue.take(&spare)
    #expect(load.durableWaiters.isEmpty)
    #expect(spare.drafts.map { [$0.header.baseOffset, Int64($0.header.recordCount)] } == [[100, 5]])
    #expect(spare.drafts[0].header.leaderEpoch == 3 && spare.drafts[0].header.baseTimestamp == 1234)
    #expect(queue.readiness(now: due) == .nothing)
    #expect(append(&queue, [Record("f")]) == "105+1 tell")
  }

  @Test func largeBufferIsWrittenAtOnce() throws {
    var queue = try queue { $0.queueBytesMaximum = 1 << 20 }
    let large = Record(String(repeating: "x", count: 1000))
    #expect(append(&queue, [large]) == "100+1 tell")
    _ = queue.readiness(now: Self.now)
    var wokenAt = 0
    while wokenAt == 0 { if append(&queue, [large]).hasSuffix("tell") { wokenAt = queue.arena.usedBytes } }
    #expect((AppendQueue.writeBytes..<AppendQueue.writeBytes + 1100).contains(wokenAt))
    #expect(queue.readiness(now: Self.now) == .now)
  }

  @Test func limitsCapacityUntilWriterTakesBatches() throws {
    var queue = try queue { $0.queueBytesMaximum = 2048 }
    let record = Record(String(repeating: "x", count: 900))
    #expect(append(&queue, [record, record]) == "100+2 tell")
    #expect(append(&queue, [record]) == "full")
    #expect(queue.nextOffset == 102)
    var spare = BatchArena(capacity: 64)
    #expect(queue.readiness(now: Self.now.advanced(by: AppendQueue.writeDelay)) == .now)
    _ = queue.take(&spare)
    #expect(append(&queue, [record]) == "102+1 tell")
  }

  @Test func idempotentAppendsHaveSeparateBatches() throws {
    var queue = try queue()
    func idempotent(_ sequence: Int32) -> AppendOptions {
      AppendOptions(durability: .written, producer: ProducerSequence(id: 9, epoch: 2, sequence: sequence))
    }
    #expect(append(&queue, [Record("a")]) == "100+1 tell")
    #expect(append(&queue, [Record("b"), Record("c")], idempotent(0)) == "101+2")
    #expect(append(&queue, [Record("d")]) == "103+1")
    #expect(append(&queue, [Record("b"), Record("c")], idempotent(0)) == "101+2 again")
    #expect(
      append(&queue, [Record("e")], idempotent(3)).hasPrefix(
        "refused: producer 9 is out of sequence: expected 2"))
    #expect(append(&queue, [Record("e")], idempotent(2)) == "104+1")
    let headers = queue.arena.drafts.map(\.header)
    #expect(headers.map(\.baseOffset) == [100, 101, 103, 104])
    #expect(headers.map(\.producerID) == [-1, 9, -1, 9])
    #expect(headers.map(\.baseSequence) == [-1, 0, -1, 2])
  }

  @Test func refusedAppendsLeaveNoState() throws {
    var queue = try queue()
    let stamp = ProducerSequence(id: 9, sequence: 0)
    #expect(
      append(&queue, [Record("a")], AppendOptions(expectedNext: 99, producer: stamp))
        == "refused: append conflict on events-0: expected offset 99, next is 100")
    #expect(append(&queue, []) == "refused: an append needs at least one record")
    #expect(
      append(&queue, [Record(String(repeating: "x", count: 1500))], AppendOptions(producer: stamp))
        .hasPrefix("refused: a record of 1509 bytes"))
    #expect(queue.arena.isEmpty && queue.nextOffset == 100 && queue.producers.entries.isEmpty)
    queue.beginClosing()
    #expect(append(&queue, [Record("a")]) == "refused: the log is closed")
    queue.reopen(nextOffset: 50, producers: ProducerTable(entriesMaximum: 10))
    #expect(append(&queue, [Record("a")]) == "refused: the log is closed", "closing is for good")
  }

  @Test func returnsWaitersWithBatchesOrOnClose() async throws {
    let queue = LockedValue(try queue())
    func outcome(_ text: String) -> Task<AppendOutcome, Never> {
      Task {
        await suspend { (waiter: Waiter<AppendOutcome>) in
          let attempt = [Record(text)].withUnsafeBufferPointer { records in
            queue.withLock { $0.append(records, .durable, waiter: .task(waiter), wall: 0, now: Self.now) }
          }
          if !Self.text(attempt).contains("pending") { waiter.resume(returning: .failed(.cancelled)) }
        }
      }
    }
    let first = outcome("a")
    try await waitUntil { queue.withLock { $0.readiness(now: Self.now) } == .now }
    let waiters = queue.withLock { queue in
      var spare = BatchArena(capacity: 64)
      return queue.take(&spare).durableWaiters
    }
    #expect(waiters.map(\.receipt) == [AppendReceipt(first: 100, count: 1)])
    for waiter in waiters { waiter.completion.resume(returning: .appended(waiter.receipt)) }
    guard case .appended(AppendReceipt(first: 100, count: 1)) = await first.value else {
      Issue.record("not answered")
      return
    }
    let second = outcome("b")
    try await waitUntil { queue.withLock { $0.readiness(now: Self.now) } == .now }
    let left = queue.withLock { $0.refuse(with: .closed).durableWaiters }
    for waiter in left { waiter.completion.resume(returning: .failed(.closed)) }
    guard case .failed(.closed) = await second.value else {
      Issue.record("not refused")
      return
    }
  }

  @Test func capacityWaitersCanAbandonAndAreRefusedAfterClose() async throws {
    let queue = LockedValue(try queue())
    let tickets = LockedValue<[UInt64]>([])
    let tasks = (0..<2).map { _ in
      Task {
        await suspend { (waiter: Waiter<AppendOutcome>) in
          queue.withLock { queue in
            if case .waiting(let ticket) = queue.awaitCapacity(waiter) {
              tickets.withLock { $0.append(ticket) }
            }
          }
        }
      }
    }
    try await waitUntil { tickets.withLock { $0.count } == 2 }
    #expect(queue.withLock { $0.readiness(now: Self.now) } == .now)
    let line = tickets.withLock { $0 }
    #expect(Set(line).count == 2)
    let first = queue.withLock { $0.abandonCapacityWait(line[0]) }
    #expect(first != nil)
    #expect(queue.withLock { $0.abandonCapacityWait(line[0]) == nil })
    first?.resume(returning: .capacityAvailable)
    let rest = queue.withLock { $0.refuse(with: .closed).capacityWaiters }
    #expect(rest.map(\.ticket) == [line[1]])
    for waiter in rest { waiter.waiter.resume(returning: .capacityAvailable) }
    for task in tasks { _ = await task.value }
    let late: AppendOutcome = await suspend { (waiter: Waiter<AppendOutcome>) in
      if case .refused(let error) = queue.withLock({ $0.awaitCapacity(waiter) }) {
        waiter.resume(returning: .failed(error))
      }
    }
    guard case .failed(.closed) = late else {
      Issue.record("\(late)")
      return
    }
  }
}
