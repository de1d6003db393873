import Testing

@testable import Chunks

/// The order and the deadlines of a disk's calls. The work of a call is its number.
struct DiskScheduleTests {
  private typealias Schedule = DiskSchedule<UInt64>

  private struct Disk {
    var schedule: Schedule

    init(deferredCallsMaximum: Int = 10) {
      var policy = DiskMonitoringPolicy()
      policy.deferredCallsMaximum = deferredCallsMaximum
      schedule = Schedule(policy)
    }

    @discardableResult
    mutating func submit(
      _ id: UInt64, _ lane: Schedule.Lane, _ patience: Patience = .untilStalled, allowance: Int = 0,
      mustRun: Bool = false
    ) -> Schedule.Admission {
      var call = Schedule.Call(id: id, lane: lane, work: id, patience: patience)
      call.allowance = .seconds(allowance)
      call.mustRun = mustRun
      return schedule.submit(call)
    }

    @discardableResult
    mutating func start(_ lane: Schedule.Lane) -> UInt64? { schedule.start(lane)?.id }

    @discardableResult
    mutating func finish(_ id: UInt64) -> Bool { schedule.finish(id) }

    /// Returns the calls whose callers have given up.
    @discardableResult
    mutating func wait(_ seconds: Int) -> [UInt64] {
      (0..<seconds).flatMap { _ in schedule.advance(by: .seconds(1)) }
    }
  }

  @Test func `a caller gives up at the deadline of its call`() {
    let table: [(Schedule.Lane, Patience, allowance: Int, seconds: Int, stalls: Bool)] = [
      (.read, .untilLate, 0, 1, false), (.read, .untilLate, 2, 3, false), (.read, .untilStalled, 0, 6, true),
      (.change, .untilStalled, 0, 6, true), (.change, .untilStalled, 4, 10, true),
      (.change, .beyondStall(.seconds(4)), 0, 9, true), (.sync, .untilStalled, 0, 120, true),
    ]
    for row in table {
      var disk = Disk()
      disk.submit(1, row.0, row.1, allowance: row.allowance)
      disk.start(row.0)
      #expect(disk.wait(row.seconds - 1) == [], "\(row)")
      #expect(disk.wait(1) == [1], "\(row)")
      #expect(disk.schedule.isStalled == row.stalls, "\(row)")
      #expect(disk.finish(1) == false, "\(row)")
      disk.wait(1)
      #expect(disk.schedule.isIdle, "\(row)")
    }
  }

  @Test func `a slow disk that makes progress does not stall, however long its queue is`() {
    var disk = Disk()
    for id in 1...20 as ClosedRange<UInt64> { disk.submit(id, .change) }
    for id in 1...20 as ClosedRange<UInt64> {
      #expect(disk.start(.change) == id)
      #expect(disk.wait(5) == [])
      disk.schedule.recordProgress(of: id)
      #expect(disk.wait(5) == [])
      #expect(disk.finish(id) == true)
    }
  }

  @Test func `while a read is late, only reads that have parity are refused`() {
    var disk = Disk()
    disk.submit(1, .read)
    disk.start(.read)
    disk.wait(1)
    #expect(disk.submit(2, .read, .untilLate) == .refused)
    #expect(disk.submit(3, .read) == .queued)
    #expect(disk.submit(4, .change) == .queued)
    disk.finish(1)
    #expect(disk.submit(5, .read, .untilLate) == .queued)
  }

  @Test func `a stall releases the queue, and the disk still serves reads that have no alternative`() {
    var disk = Disk()
    for id in 1...3 as ClosedRange<UInt64> { disk.submit(id, .change) }
    disk.start(.change)
    #expect(disk.wait(6) == [1, 2, 3])
    #expect(!disk.schedule.isBusy)
    #expect(disk.submit(4, .read) == .refused)
    #expect(disk.submit(5, .read, .beyondStall(.seconds(1))) == .queued)
    #expect(disk.start(.read) == 5)
    #expect(disk.finish(5) == true)
    disk.finish(1)
    #expect(disk.start(.change) == nil)
  }

  @Test func `late changes end before later ones begin, and before the disk returns`() {
    var disk = Disk()
    disk.submit(1, .change)
    disk.start(.change)
    disk.submit(2, .change, mustRun: true)
    #expect(disk.wait(6) == [1, 2])
    #expect(disk.submit(3, .change, .beyondStall(.seconds(16))) == .queued)
    #expect(disk.submit(4, .change, mustRun: true) == .deferred)
    disk.finish(1)
    #expect([disk.start(.change), disk.start(.change), disk.start(.change)] == [2, 4, nil])
    disk.finish(2)
    disk.wait(1)
    #expect(disk.schedule.isStalled)
    #expect(disk.start(.change) == nil)
    disk.finish(4)
    #expect(disk.start(.change) == 3)
    disk.wait(1)
    #expect(!disk.schedule.isStalled)
  }

  @Test func `a disk does not return before a sync that was given up has ended`() {
    var disk = Disk()
    disk.submit(1, .sync)
    disk.submit(2, .change)
    #expect([disk.start(.sync), disk.start(.change)] == [1, 2])
    #expect(disk.wait(6) == [1, 2])
    disk.finish(2)
    disk.wait(1)
    #expect(disk.schedule.isStalled)
    disk.finish(1)
    disk.wait(1)
    #expect(disk.schedule.isIdle)
  }

  @Test func `a stalled disk keeps a limited number of removals`() {
    var disk = Disk(deferredCallsMaximum: 3)
    disk.submit(1, .read)
    disk.start(.read)
    disk.wait(6)
    let admissions = (2...5).map { disk.submit($0, .change, mustRun: true) }
    #expect(admissions == [.deferred, .deferred, .deferred, .refused])
  }

  @Test(arguments: [true, false])
  func `a long sync is probed if its caller could go around the disk`(canGoAround: Bool) {
    var disk = Disk()
    disk.submit(1, .sync, canGoAround ? .untilStalled : .beyondStall(.seconds(1)))
    disk.start(.sync)
    disk.wait(1)
    #expect(!disk.schedule.needsProbe)
    #expect(disk.wait(100) == [])
    #expect(disk.schedule.needsProbe == canGoAround)
  }
}
