import Core
import EventLog
import TestKit
import Testing

@Suite struct BatchScannerTests {
  /// Scans a segment of which `visible` bytes at a time are read.
  static func scan(
    _ segment: ByteBuffer, expectedOffset: Int64? = 0, bytesMaximum: Int = 1 << 20, checksums: Bool = true,
    visible: Int = .max
  ) -> (batches: [RecordBatchHeader], position: Int, end: BatchScanner.ScanResult?) {
    var scanner = BatchScanner(
      expectedOffset: expectedOffset, batchBytesMaximum: bytesMaximum, checksums: checksums)
    var batches: [RecordBatchHeader] = []
    var position = 0
    var wanted = visible
    while position < segment.count {
      let count = min(wanted, segment.count - position)
      let finding = segment.slice(from: position, count: count).withReadableBytes {
        scanner.next($0, atEnd: position + count == segment.count)
      }
      switch finding {
      case .batch(let header, let byteCount):
        batches.append(header)
        position += byteCount
        wanted = visible
      case .needBytes(let more):
        #expect(more > count, "it requested bytes that it had")
        wanted = more
      case .zeros, .invalid: return (batches, position, finding)
      }
    }
    return (batches, position, nil)
  }

  static func segment(_ count: Int, compression: Compression = .none) throws -> (
    ByteBuffer, [RecordBatchHeader]
  ) {
    var bytes = ByteBuffer()
    var headers: [RecordBatchHeader] = []
    for index in 0..<count {
      let records = (0...index).map { Record("key \($0)", String(repeating: "v", count: 40 * index + 40)) }
      let batch = try makeBatch(records, baseOffset: headers.last?.nextOffset ?? 0, compression: compression)
      bytes.append(batch.bytes)
      headers.append(batch.header)
    }
    return (bytes, headers)
  }

  @Test(
    arguments: [1, 12, 61, 62, 100, 1_000, .max])
  func findsAllBatchesWithReadsOfAnySize(visible: Int) throws {
    let (segment, headers) = try Self.segment(8)
    let scan = Self.scan(segment, visible: visible)
    #expect(scan.batches == headers)
    #expect(scan.position == segment.count)
    #expect(scan.end == nil)
  }

  @Test func tornTailEndsAtLastCompleteBatch() throws {
    let (segment, headers) = try Self.segment(3)
    let last = segment.count - headers[2].totalBytes
    for count in (last + 1)..<segment.count {
      let scan = Self.scan(segment.slice(from: 0, count: count))
      #expect(scan.batches == Array(headers[..<2]))
      #expect(scan.position == last)
      // The high bytes of an offset are zeros, like preallocated space.
      let torn = count - last
      let needed = torn < 61 ? 61 : headers[2].totalBytes
      #expect(scan.end == (torn <= 7 ? .zeros : .invalid(.truncated(needed: needed, got: torn))))
    }
  }

  @Test(arguments: [1, 60, 61, 62, 5_000])
  func preallocatedSpaceIsNoCorruption(count: Int) throws {
    let (batches, headers) = try Self.segment(2)
    var segment = batches
    let end = segment.count
    segment.append(repeating: 0, count: count)
    let scan = Self.scan(segment)
    #expect(scan.batches == headers)
    #expect(scan.position == end)
    #expect(scan.end == .zeros)
    #expect(
      segment.slice(from: end, count: count).withReadableBytes { BatchScanner.leadingZeros($0) } == count)
  }

  @Test func fewZerosNeedMoreBytes() {
    var scanner = BatchScanner(expectedOffset: 0, batchBytesMaximum: 1_000)
    let zeros = ByteBuffer(Array(repeating: 0, count: 60))
    #expect(zeros.withReadableBytes { scanner.next($0, atEnd: false) } == .needBytes(61))
  }

  @Test func emptyInputIsIncompleteBatch() {
    var scanner = BatchScanner(expectedOffset: 0, batchBytesMaximum: 1_000)
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    #expect(scanner.next(nothing, atEnd: true) == .invalid(.truncated(needed: 61, got: 0)))
    #expect(scanner.next(nothing, atEnd: false) == .needBytes(61))
  }

  @Test(arguments: [0, 1, 7, 8, 9, 63, 64, 100])
  func countsLeadingZeros(count: Int) {
    var bytes = ByteBuffer(Array(repeating: 0, count: count))
    #expect(bytes.withReadableBytes { BatchScanner.leadingZeros($0) } == count)
    bytes.append(1)
    bytes.append(repeating: 0, count: 20)
    #expect(bytes.withReadableBytes { BatchScanner.leadingZeros($0) } == count)
  }

  @Test func offsetsMayHaveGapsButMustIncrease() throws {
    let first = try makeBatch([Record("a", "1"), Record("b", "2")], baseOffset: 10)
    for (next, isGood) in [(12, true), (900, true), (11, false), (10, false), (0, false)] as [(Int64, Bool)] {
      var segment = first.bytes
      segment.append(try makeBatch([Record("c", "3")], baseOffset: next).bytes)
      let scan = Self.scan(segment, expectedOffset: 10)
      #expect(scan.batches.count == (isGood ? 2 : 1))
      #expect(scan.end == (isGood ? nil : .invalid(.offsetOutOfOrder(expected: 12, found: next))))
    }
    #expect(Self.scan(first.bytes, expectedOffset: nil).end == nil)
    #expect(
      Self.scan(first.bytes, expectedOffset: 11).end == .invalid(.offsetOutOfOrder(expected: 11, found: 10)))
  }

  @Test func rejectsExcessiveLengthFromHeader() throws {
    let batch = try makeBatch([Record(nil, String(repeating: "x", count: 500))])
    var scanner = BatchScanner(expectedOffset: nil, batchBytesMaximum: batch.bytes.count - 1)
    let header = batch.bytes.slice(from: 0, count: 61)
    #expect(
      header.withReadableBytes { scanner.next($0, atEnd: false) }
        == .invalid(.lengthOutOfRange(batch.header.batchLength)))
  }

  @Test func stopsAtChecksumMismatchUnlessDisabled() throws {
    let (batches, headers) = try Self.segment(3)
    var segment = batches
    let second = headers[0].totalBytes
    segment.withMutableReadableBytes { $0[second + 80] ^= 4 }
    let scan = Self.scan(segment)
    #expect(scan.position == second)
    guard case .invalid(.checksumMismatch(let expected, _))? = scan.end else {
      Issue.record("found \(String(describing: scan.end))")
      return
    }
    #expect(expected == headers[1].crc)
    #expect(Self.scan(segment, checksums: false).batches == headers)
  }

  @Test(
    arguments: 0..<6 as Range<UInt64>)
  func detectsRandomCorruption(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    let (segment, headers) = try Self.segment(5, compression: .lz4)
    let starts = headers.reduce(into: [0]) { $0.append($0[$0.count - 1] + $1.totalBytes) }
    for _ in 0..<200 {
      var damaged = segment
      let position = Int.random(in: 0..<segment.count, using: &random)
      damaged.withMutableReadableBytes { $0[position] ^= UInt8.random(in: 1...255, using: &random) }
      let scan = Self.scan(damaged)
      let index = try #require(starts.lastIndex { $0 <= position })
      #expect(scan.batches.count >= index)
      #expect(Array(scan.batches.prefix(index)) == Array(headers.prefix(index)))
      let field = position - starts[index]
      if !(field < 8 || (12..<16).contains(field)) {
        #expect(scan.batches.count == index && scan.end != nil)
      }
    }
  }
}
