import CommandLine
import Core
import Disk
import EventLog
import RecordStreams

/// Parses the lines of an export.
struct ExportLines {
  /// The lines that have been read, but not parsed.
  private(set) var pending = ByteBuffer()
  private(set) var number = 0
  /// Returns whole lines; nil at the end.
  fileprivate var read: () async throws -> ByteBuffer?

  init(from read: @escaping () async throws -> ByteBuffer?) { self.read = read }

  mutating func next() async throws -> ExportLine? {
    if pending.isEmpty { pending = try await read() ?? ByteBuffer() }
    guard let line = pending.takeLine() else { return nil }
    number += 1
    return try ExportLine(parsing: line, line: number)
  }
}

/// The records of an export in a file without a name. All are checked before the first is imported: a repeated import skips records by
/// their number, so after a faulty copy of the export it would skip the wrong ones.
final class SpooledExport {
  private var spool: Spool
  private let node: OperatedNode
  /// The places of the blocks of whole lines in the file.
  private var blocks: [Range<Int>] = []

  init(in directory: FilePath, _ node: OperatedNode) async throws {
    self.node = node
    spool = try await Spool(in: directory, node)
  }

  func close() async throws { try await spool.close() }

  /// Stores and checks the lines after the header.
  ///
  /// - Parameter withoutGaps: requires the offsets of each partition to count up from zero.
  func receive(_ source: ExportLines, withoutGaps: Bool) async throws {
    var lines = source
    var count = 0
    var nextOffsets = [Int: Int64]()
    try await store(lines.pending)
    lines.read = {
      let block = try await source.read()
      if let block { try await self.store(block) }
      return block
    }
    while let line = try await lines.next() {
      switch line {
      case .record(let record):
        count += 1
        guard withoutGaps else { continue }
        let expected = nextOffsets[record.partition, default: 0]
        guard record.stored.offset == expected else {
          throw CommandFailure(
            .data,
            "the export lacks the event at offset \(expected), and the node's tables depend on all events",
            hint:
              "import a complete export; --accept-loss gives up the effects of the missing events, revocations included"
          )
        }
        nextOffsets[record.partition] = expected + 1
      case .end(let expected, _):
        guard expected == count else { throw ExportError.wrongCount(expected: expected, got: count) }
        if try await lines.next() == nil { return }
        throw ExportError.malformed(line: lines.number, reason: "follows the last line of the export")
      case .header: throw ExportError.malformed(line: lines.number, reason: "is a second header")
      }
    }
    throw ExportError.endsEarly(records: count)
  }

  private func store(_ block: ByteBuffer) async throws {
    if block.isEmpty { return }
    let start = spool.byteCount
    try await spool.append(block)
    blocks.append(start..<spool.byteCount)
  }

  func add(to records: inout LogImport) async throws {
    var unread = blocks[...]
    var lines = ExportLines { [spool, node] in
      guard let place = unread.popFirst() else { return nil }
      try Task.checkCancellation()
      return try await node.blocking { try spool.read(place) }
    }
    while case .record(let record) = try await lines.next() { try await records.add(record) }
    try await records.finish()
  }
}
