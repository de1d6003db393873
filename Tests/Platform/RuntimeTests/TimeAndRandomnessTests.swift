import Glibc
import Runtime
import TestKit
import Testing

@Suite("Time, randomness, threads") struct TimeAndRandomnessTests {
  @Test(arguments: [
    (0, 0), (1, 0), (999_999, 0), (1_000_000, 1), (-1, -1), (-1_000_000, -1), (-1_000_001, -2),
  ])
  func millisecondsRoundDown(nanoseconds: Int64, milliseconds: Int64) {
    #expect(Timestamp(nanoseconds: nanoseconds).milliseconds == milliseconds)
  }

  @Test(arguments: [Int64.min, .min + 1, -1_000_000_000, -1, 0, 1_999_999_999, .max])
  func everyTimestampHasSecondsAndNanoseconds(nanoseconds: Int64) {
    let time = Timestamp(nanoseconds: nanoseconds)
    #expect((0..<1_000_000_000).contains(time.nanosecondOfSecond))
    #expect(time.milliseconds == time.seconds * 1000 + time.nanosecondOfSecond / 1_000_000)
    #expect(Timestamp(seconds: time.seconds, nanoseconds: time.nanosecondOfSecond) == time)
    #expect(Timestamp(seconds: time.seconds + 1 << 40, nanoseconds: 0) == nil)
  }

  @Test func durationsAreCappedNotWrapped() {
    #expect(Duration.seconds(-1).wholeNanoseconds == 0)
    #expect(Duration.nanoseconds(1).wholeNanoseconds == 1)
    #expect(Duration.milliseconds(1_500).wholeNanoseconds == 1_500_000_000)
    #expect(Duration.seconds(Int64.max).wholeNanoseconds == .max)
    #expect(MonotonicInstant(nanoseconds: 5).advanced(by: .seconds(Int64.max)).nanoseconds == .max)
    #expect(MonotonicInstant(nanoseconds: 5).since(MonotonicInstant(nanoseconds: 9)) == .zero)
  }

  @Test func systemClocksAdvance() {
    let time = SystemTime()
    let before = (time.monotonic, time.wall)
    var after = time.monotonic
    while after == before.0 { after = time.monotonic }
    #expect(after > before.0)
    // In 2023 or later.
    #expect(before.1.nanoseconds > 1_700_000_000_000_000_000)
    #expect(!time.isManual)
  }

  @Test func manualMonotonicClockNeverGoesBack() {
    let time = ManualTime(wall: Timestamp(nanoseconds: 100))
    let moves = TestCounter()
    time.onMove { moves.add() }
    let before = time.monotonic
    time.advance(by: .nanoseconds(7))
    #expect(time.monotonic.since(before) == .nanoseconds(7))
    #expect(time.wall.nanoseconds == 107)
    time.setWall(Timestamp(nanoseconds: 3))
    #expect(time.wall.nanoseconds == 3)
    #expect(time.monotonic.since(before) == .nanoseconds(7))
    #expect(moves.value == 1)
  }

  @Test func equalSeedsGiveEqualNumbers() {
    let one = SeededRandom(seed: 9)
    let two = SeededRandom(seed: 9)
    let other = SeededRandom(seed: 10)
    let numbers = (0..<100).map { _ in one.next() }
    #expect(numbers == (0..<100).map { _ in two.next() })
    #expect(numbers != (0..<100).map { _ in other.next() })
    #expect(Set(numbers).count == 100)
  }

  /// xoshiro256** seeded by SplitMix64 from 0; the values are from another implementation.
  @Test func matchesXoshiro256() {
    let random = SeededRandom(seed: 0)
    #expect(
      (0..<3).map { _ in random.next() } == [
        0x99ec_5f36_cb75_f2b4, 0xbf6e_1f78_4956_452a, 0x1a5f_849d_4933_e6e0,
      ])
  }

  @Test func fillsEveryByte() {
    for source in [SeededRandom(seed: 1), SystemRandom()] as [any RandomSource] {
      for count in [0, 1, 7, 8, 9, 300] {
        var seen = [Bool](repeating: false, count: count)
        var guarded = [UInt8](repeating: 0, count: count + 1)
        for _ in 0..<40 {
          guarded.withUnsafeMutableBytes {
            source.fill(UnsafeMutableRawBufferPointer(rebasing: $0[..<count]))
          }
          for index in 0..<count where guarded[index] != 0 { seen[index] = true }
        }
        #expect(!seen.contains(false))
        #expect(guarded[count] == 0)
      }
    }
  }

  @Test func boundedNumbersAreUniform() {
    let random = SeededRandom(seed: 3)
    var counts = [Int](repeating: 0, count: 6)
    for _ in 0..<60_000 { counts[Int(random.next(below: 6))] += 1 }
    for count in counts { #expect(abs(count - 10_000) < 500) }
    #expect(random.next(below: 1) == 0)
  }

  @Test func threadsRunAndJoin() throws {
    let counter = TestCounter()
    let name = LockedValue("")
    let threads = try (0..<4).map { index in
      try SystemThread.start(name: "a-rather-long-name-\(index)") {
        for _ in 0..<1_000 { counter.add() }
        var buffer = [UInt8](repeating: 0, count: 32)
        let file = open("/proc/thread-self/comm", O_RDONLY | O_CLOEXEC)
        let count = read(file, &buffer, buffer.count)
        close(file)
        let text = String(decoding: buffer.prefix(max(0, count)).prefix { $0 != 10 }, as: UTF8.self)
        name.withLock { $0 = text }
      }
    }
    for thread in threads { thread.join() }
    #expect(counter.value == 4_000)
    #expect(name.withLock { $0 } == "a-rather-long-n")
  }

  @Test func lockedValueExcludesOtherThreads() throws {
    let value = LockedValue(0)
    let threads = try (0..<4).map { _ in
      try SystemThread.start(name: "count") {
        for _ in 0..<5_000 { value.withLock { $0 = $0 + 1 } }
      }
    }
    for thread in threads { thread.join() }
    #expect(value.withLock { $0 } == 20_000)
  }
}

@Suite("RFC 3339 timestamps") struct TimestampTextTests {
  @Test(
    arguments: [
      ("1970-01-01T00:00:00Z", 0), ("1970-01-01T00:00:00.000000001Z", 1),
      ("2026-03-01T12:34:56Z", 1_772_368_496_000_000_000),
      ("2026-03-01T13:34:56.5+01:00", 1_772_368_496_500_000_000),
      ("2024-02-29T23:59:59.999-00:30", 1_709_252_999_999_000_000),
      ("1969-12-31T23:59:59Z", -1_000_000_000), ("2000-02-29T00:00:00Z", 951_782_400_000_000_000),
    ] as [(String, Int64)])
  func parses(text: String, nanoseconds: Int64) {
    #expect(Timestamp(rfc3339: text)?.nanoseconds == nanoseconds)
  }

  @Test(
    arguments: [
      "", "2026-03-01", "2026-03-01T12:34:56", "2026-03-01 12:34:56Z", "2026-13-01T00:00:00Z",
      "2026-02-29T00:00:00Z", "2026-02-00T00:00:00Z", "1900-02-29T00:00:00Z", "2026-03-01T24:00:00Z",
      "2026-03-01T12:60:00Z", "2026-03-01T12:34:60Z", "2026-03-01T12:34:56.Z",
      "2026-03-01T12:34:56.0000000001Z",
      "2026-03-01T12:34:56+1:00", "2026-03-01T12:34:56+24:00", "2026-03-01T12:34:56Zx",
      "+026-03-01T12:34:56Z",
      "1600-01-01T00:00:00Z", "2300-01-01T00:00:00Z",
    ])
  func refusesInvalidText(text: String) {
    #expect(Timestamp(rfc3339: text) == nil)
  }

  @Test func textRoundTrips() {
    for nanoseconds in stride(
      from: Int64(-4_000_000_000_000_000_000), to: 9_000_000_000_000_000_000, by: 999_999_937_000_001_000)
    {
      let timestamp = Timestamp(nanoseconds: nanoseconds)
      #expect(Timestamp(rfc3339: timestamp.description) == timestamp)
    }
  }
}
