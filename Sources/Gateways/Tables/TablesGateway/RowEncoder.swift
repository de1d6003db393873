import Core
import Database
import Disk
import HTTP
import JSON
import Projections
import Publishing
import Runtime

public enum RowFormat: String, CaseIterable, Sendable {
  case json, ndjson, csv

  var mediaType: String {
    switch self {
    case .json: "application/json"
    case .ndjson: "application/x-ndjson"
    case .csv: "text/csv"
    }
  }

  /// Chooses by the field Accept. Clients that name none of the formats get JSON.
  init(accepting field: String?) {
    self = .json
    guard let field, field != "*/*" else { return }
    var best = 0.0
    for type in field.commaSeparated.compactMap({ MediaType($0) }) {
      let quality = type["q"].flatMap { Double($0) } ?? 1
      if quality > best, let format = Self.allCases.first(where: { $0.mediaType == type.essence }) {
        self = format
        best = quality
      }
    }
  }
}

/// Writes the rows of a query as the body of a response, until the page is full.
struct RowEncoder {
  private static let pageBytesMaximum = 16 << 20

  /// The bytes that the caller has not taken yet.
  var output = ByteBuffer(capacity: 512)
  private(set) var count = 0
  private let request: RowsRequest
  private let columns: [Relation.Column]
  private let paging: Paging
  private var skipped = 0
  private var last: [SQLValue] = []
  var next: String?

  init(_ request: RowsRequest, columns: [Relation.Column], paging: Paging) {
    self.request = request
    self.columns = columns
    self.paging = paging
    switch request.format {
    case .json: output.append(request.isLookup ? #"{"row":"# : #"{"rows":["#)
    case .ndjson: break
    case .csv: appendLine(columns.map { .text($0.name) })
    }
  }

  /// Returns false if the page was full before the last of the rows.
  mutating func append(_ rows: [[SQLValue]]) throws(TablesError) -> Bool {
    for row in rows {
      if skipped < paging.skipped {
        skipped += 1
        continue
      }
      if count == (request.isLookup ? 1 : request.rowsMaximum)
        || !request.isExport && output.count >= Self.pageBytesMaximum
      {
        next = paging.cursor(after: last, count: count)
        return false
      }
      // Escaping can make a row six times as long, before the caller can count it.
      guard row.reduce(0, { $0 + $1.contentBytes }) <= Self.pageBytesMaximum else {
        throw TablesError(
          422, "too_large", "a row has more than \(Self.pageBytesMaximum >> 20) MiB",
          hint: "select fewer columns")
      }
      if request.format == .csv { appendLine(row) } else { appendObject(row) }
      last = row
      count = count + 1
    }
    return true
  }

  /// Cursors and positions have no characters that JSON escapes.
  mutating func finish(at positions: [String], _ condition: TablesCondition) {
    guard request.format == .json else { return }
    if !request.isLookup { output.append(#"],"next":"# + (next.map { "\"\($0)\"" } ?? "null")) }
    output.append(#","position":["#)
    for (index, position) in positions.enumerated() {
      output.append(index == 0 ? "\"" : ",\"")
      output.append(position)
      output.append("\"")
    }
    output.append(#"],"state":""#)
    output.append(condition.rawValue)
    output.append("\"}\n")
  }

  private mutating func appendObject(_ row: [SQLValue]) {
    if request.format == .json && count > 0 { output.append(",") }
    var writer = JSONWriter(appendingTo: &output)
    writer.beginObject()
    for index in columns.indices {
      writer.key(columns[index].name)
      let type = columns[index].type
      if request.quotesIntegers, type.isNumber, case .integer(let number) = row[index] {
        writer.string(type.plainText(of: number))
      } else {
        writer.value(sql: row[index], as: type)
      }
    }
    writer.endObject()
    output = writer.finish()
    if request.format == .ndjson { output.append("\n") }
  }

  /// A line of RFC 4180. NULL is an empty field and an empty string is `""`, as in PostgreSQL's COPY.
  private mutating func appendLine(_ row: [SQLValue]) {
    let quote = UInt8(ascii: "\"")
    for index in columns.indices {
      if index > 0 { output.append(",") }
      guard let text = columns[index].type.plainText(of: row[index]) else { continue }
      guard text.isEmpty || text.utf8.contains(where: { $0 == quote || $0 == UInt8(ascii: ",") || $0 < 0x20 })
      else {
        output.append(text)
        continue
      }
      output.append(quote)
      for byte in text.utf8 {
        if byte == quote { output.append(quote) }
        output.append(byte)
      }
      output.append(quote)
    }
    output.append("\r\n")
  }
}

extension SQLValue {
  var contentBytes: Int {
    switch self {
    case .text(let text): text.utf8.count
    case .bytes(let bytes): bytes.count
    case .null, .integer, .real: 0
    }
  }
}

/// A long result in a file without a name.
///
/// A query thus ends at the speed of the disk. If it waited for a slow client instead, it would occupy one of the projection's few
/// connections, and keep SQLite's write-ahead log from being emptied.
struct ExportFile: Sendable {
  static let blockBytes = 256 << 10

  private let file: AsyncFile
  private let space: MemoryBudget.Reservation
  private(set) var byteCount = 0

  init(in directory: FilePath, space: MemoryBudget.Reservation, pool: BlockingPool) async throws {
    let files = AsyncFileSystem(LocalFileSystem(), pool: pool, whenFull: .wait)
    let opened = try await files.perform(.open, directory) { files throws(FileError) in
      try files.createDirectories(directory)
      let (file, path) = try files.createTemporaryFile(in: directory, for: "export")
      try files.remove(path)
      return file
    }
    file = AsyncFile(opened, pool: pool, whenFull: .wait)
    self.space = space
  }

  var range: FileRange {
    guard let descriptor = file.file.kernelDescriptor else {
      preconditionFailure("a local file has a descriptor")
    }
    return FileRange(descriptor: descriptor, offset: 0, count: byteCount)
  }

  func block(at start: Int, bytesMaximum: Int) async throws -> ByteBuffer {
    let count = min(bytesMaximum, byteCount - start)
    return try await file.perform(.read) { file throws(FileError) in
      var block = ByteBuffer(capacity: count)
      try file.read(exactly: count, into: &block, at: start)
      return block
    }
  }

  mutating func append(_ block: ByteBuffer) async throws {
    guard space.tryResize(to: byteCount + block.count) else {
      throw TablesError(
        422, "too_large",
        "the rows exceed the space for exports that is left to this client",
        hint: "read them as pages of JSON, select fewer, or wait for other exports to end")
    }
    try await file.write(block, at: byteCount)
    byteCount += block.count
  }
}
