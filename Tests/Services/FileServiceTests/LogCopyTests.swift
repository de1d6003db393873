import Chunks
import Core
import EventLog
import Testing

@testable import FileService

@Suite("The rules for copies of the log") struct LogCopyTests {
  /// The length of each batch of `log`.
  private static let batchBytes = 69

  /// A log with a batch for each letter.
  private static func log(_ letters: String, from base: Int64 = 0) throws -> [RecordBatch] {
    try zip(base..., letters).map { offset, letter in
      let record = StoredRecord(
        offset: offset, timestamp: 0, record: Record(value: ByteBuffer(String(letter))))
      return try RecordBatch(read: [record], before: offset + 1)
    }
  }

  /// The bytes of a log, with a flipped bit in place of each `_`.
  private static func segment(_ letters: String, from base: Int64 = 0, flipping byte: Int = 67) throws
    -> ByteBuffer
  {
    var bytes = ByteBuffer()
    for (letter, batch) in zip(letters, try log(letters, from: base)) {
      var stored = batch.bytes
      if letter == "_" { stored.withMutableReadableBytes { $0[byte] ^= 1 } }
      bytes.append(stored)
    }
    return bytes
  }

  private static func contained(_ events: Int) -> CopyComparison {
    var end = CopyEnd(segment: 0)
    end.position = events * batchBytes
    end.next = Int64(events)
    return .contained(end)
  }

  @Test("A copy is continued only if it has no event that the log lacks") func comparison() throws {
    let cases: [(copy: String, log: String, expected: CopyComparison)] = [
      ("abc", "abc", Self.contained(3)),
      ("ab", "abcd", Self.contained(2)),
      ("", "ab", Self.contained(0)),
      ("a_c", "abc", Self.contained(1)),
      ("ab_", "ab", Self.contained(2)),
      ("abc", "ab", .ahead),
      ("abc", "", .ahead),
      ("a_c", "ab", .ahead),
      ("abc", "abx", .diverged),
      ("abc", "ax", .diverged),
      ("a_c", "abx", .diverged),
    ]
    for (copy, log, expected) in cases {
      let found = CopyComparison(segment: try Self.segment(copy), base: 0, logged: try Self.log(log))
      #expect(found == expected, "the copy \(copy) of the log \(log)")
    }
  }

  @Test("A disk's record of the log's end contradicts a log that lacks its batch") func ends() throws {
    let end = LogEnd(try Self.log("abc")[2])
    let cases: [(logged: RecordBatch?, isContained: Bool)] = [
      (try Self.log("abcd")[2], true), (nil, false), (try Self.log("abx")[2], false),
      (try TopicReader.fillers(from: 2, before: 5), true),
    ]
    for (logged, expected) in cases { #expect(end.isContained(in: logged) == expected) }
  }

  @Test("A torn copy ends with its last whole batch") func torn() throws {
    let whole = try Self.segment("abc")
    let log = try Self.log("abc")
    for count in 0...whole.count {
      let found = CopyComparison(segment: whole.slice(from: 0, count: count), base: 0, logged: log)
      #expect(found == Self.contained(count / Self.batchBytes))
    }
  }

  @Test("A batch that does not fit begins a segment") func segments() throws {
    var end = CopyEnd(segment: 0)
    func append(_ letters: String, segmentBytes: Int = 2 * Self.batchBytes) throws -> [[Int64?]] {
      end.append(try Self.log(letters, from: end.next), segmentBytes: segmentBytes).map {
        [$0.base, Int64($0.position / Self.batchBytes), Int64($0.bytes.count / Self.batchBytes), $0.previous]
      }
    }
    #expect(try append("") == [])
    #expect(try append("a") == [[0, 0, 1, nil]])
    #expect(try append("bcde") == [[0, 1, 1, nil], [2, 0, 2, 0], [4, 0, 1, 2]])
    #expect(try append("fg", segmentBytes: 1) == [[5, 0, 1, 4], [6, 0, 1, 5]])
  }

  @Test("Copies stay where they are, or go to the largest disks with space") func choice() {
    let candidates = [
      CopyCandidate(disk: DiskNumber(1), isFull: true, totalBytes: 9),
      CopyCandidate(disk: DiskNumber(2), totalBytes: 1),
      CopyCandidate(disk: DiskNumber(3), totalBytes: 1),
      CopyCandidate(disk: DiskNumber(4), totalBytes: 2),
      CopyCandidate(disk: DiskNumber(5), events: 10),
      CopyCandidate(disk: DiskNumber(6), isCurrent: true, events: 9, isFull: true),
    ]
    #expect(CopyCandidate.choose(7, of: candidates).map(\.rawValue) == [6, 5, 4, 2, 3, 1])
    #expect(CopyCandidate.choose(2, of: candidates).map(\.rawValue) == [6, 5])
  }

  /// Returns the letters of the log as the copies continue it. Spaces divide a copy into segments.
  private static func merge(
    _ copies: [String], into letters: String = "", flipping byte: Int = 67
  ) throws -> (letters: String, merger: CopyMerger) {
    let segments = try copies.map { copy in
      var segments = [Int64: ByteBuffer]()
      var base = Int64(0)
      for part in copy.split(separator: " ") {
        segments[base] = try segment(String(part), from: base, flipping: byte)
        base += Int64(part.count)
      }
      return segments
    }
    var batches = try log(letters)
    var merger = CopyMerger(segments: segments.map { $0.keys.sorted() }, logEnd: Int64(batches.count))
    while true {
      for index in merger.due { merger.load(try #require(segments[index][merger.next]), ofCopy: index) }
      let logged = batches.dropFirst(Int(merger.next)).first
      guard let batch = merger.nextBatch(logged: logged) else { break }
      if logged == nil { batches.append(batch) }
    }
    let values = try batches.flatMap { try $0.records() }.compactMap(\.record.value)
    return (values.compactMap { String(validating: $0) }.joined(), merger)
  }

  @Test("Copies are merged with each other and with the log") func merging() throws {
    let cases: [(copies: [String], log: String, expected: String, diverged: [Int], isDamaged: Bool)] = [
      (["ab cd e"], "", "abcde", [], false),
      (["ab", "abc d"], "", "abcd", [], false),
      (["_b _d e", "a_c _e"], "", "abcde", [], false),
      (["ab_ d", "ab_d"], "", "ab", [], true),
      (["a_c d"], "ab", "abcd", [], false),
      (["ab cd ef"], "abcd", "abcdef", [], false),
      (["ab"], "abcd", "abcd", [], false),
      (["abx", "abcd"], "", "abx", [1], false),
      (["ax yz", "abc"], "ab", "abc", [0], false),
      (["xy z"], "ab", "ab", [0], false),
    ]
    for (copies, log, expected, diverged, isDamaged) in cases {
      let (letters, merger) = try Self.merge(copies, into: log)
      #expect(
        letters == expected && merger.diverged == diverged && merger.hasUnreadBytes == isDamaged, "\(copies)")
    }
  }

  @Test("A flipped bit anywhere in a batch is bridged by another copy") func flippedBits() throws {
    // The bytes 12 to 15 are the leader epoch, which is not restored.
    for byte in 0..<Self.batchBytes where !(12..<16).contains(byte) {
      #expect(try Self.merge(["a_c", "ab_"], flipping: byte).letters == "abc", "byte \(byte)")
    }
  }
}
