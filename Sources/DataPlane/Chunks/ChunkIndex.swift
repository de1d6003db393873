public import Core
import JSON
public import Runtime

/// The index of a chunk folder, `chunk_index.json`: the chunks of one file on one disk.
public struct ChunkIndex: Hashable, Sendable {
  /// The position of a chunk in its file.
  public struct ChunkID: Hashable, Comparable, Sendable {
    public var stripe: UInt64
    public var chunk: Int

    public init(stripe: UInt64, chunk: Int) {
      self.stripe = stripe
      self.chunk = chunk
    }

    public static func < (left: Self, right: Self) -> Bool {
      (left.stripe, left.chunk) < (right.stripe, right.chunk)
    }
  }

  public struct Entry: Hashable, Sendable {
    /// The length of the chunk's file, with its header.
    public var fileBytes: UInt64
    /// The CRC-32 of the chunk's data.
    public var checksum: UInt32
    public var fileName: String
    public var created: Timestamp
    public var lastVerified: Timestamp?

    public init(
      fileBytes: UInt64, checksum: UInt32, fileName: String, created: Timestamp,
      lastVerified: Timestamp? = nil
    ) {
      self.fileBytes = fileBytes
      self.checksum = checksum
      self.fileName = fileName
      self.created = created
      self.lastVerified = lastVerified
    }
  }

  /// The totals of a folder. They are a separate value because WormFS stores them beside the entries.
  public struct Statistics: Hashable, Sendable {
    public private(set) var chunks: UInt64 = 0
    public private(set) var bytes: UInt64 = 0
    public fileprivate(set) var updated: Timestamp

    public init(updated: Timestamp) { self.updated = updated }

    public mutating func add(_ fileBytes: UInt64) {
      chunks += 1
      let (sum, overflows) = bytes.addingReportingOverflow(fileBytes)
      bytes = overflows ? .max : sum
    }

    /// Subtracts a chunk; neither total falls below zero.
    public mutating func remove(_ fileBytes: UInt64) {
      chunks -= min(chunks, 1)
      bytes -= min(bytes, fileBytes)
    }
  }

  public let fileID: UUID
  public var path: String
  public var fileBytes: UInt64
  public private(set) var entries: [ChunkID: Entry] = [:]
  public private(set) var statistics: Statistics
  public let created: Timestamp
  public private(set) var modified: Timestamp

  public static let fileName = "chunk_index.json"
  /// The limit on the size of an index, which is enough for about 200,000 chunks.
  public static let fileBytesMaximum = 64 << 20

  public init(fileID: UUID, path: String, fileBytes: UInt64, now: Timestamp) {
    self.fileID = fileID
    self.path = path
    self.fileBytes = fileBytes
    statistics = Statistics(updated: now)
    created = now
    modified = now
  }

  /// Creates an index with the given entries, and computes their totals.
  init(
    fileID: UUID, path: String, fileBytes: UInt64, entries: [ChunkID: Entry], created: Timestamp,
    modified: Timestamp, updated: Timestamp
  ) {
    self.fileID = fileID
    self.path = path
    self.fileBytes = fileBytes
    self.entries = entries
    self.created = created
    self.modified = modified
    statistics = Statistics(updated: updated)
    for entry in entries.values { statistics.add(entry.fileBytes) }
  }

  /// Adds a chunk, or replaces its entry.
  public mutating func add(_ entry: Entry, as id: ChunkID, now: Timestamp) {
    if let previous = entries.updateValue(entry, forKey: id) { statistics.remove(previous.fileBytes) }
    statistics.add(entry.fileBytes)
    touch(now)
  }

  /// Removes and returns a chunk's entry, or returns nil if the chunk is not in the index.
  @discardableResult
  public mutating func remove(_ id: ChunkID, now: Timestamp) -> Entry? {
    guard let entry = entries.removeValue(forKey: id) else { return nil }
    statistics.remove(entry.fileBytes)
    touch(now)
    return entry
  }

  private mutating func touch(_ now: Timestamp) {
    statistics.updated = now
    modified = now
  }
}

extension ChunkIndex {
  // MARK: Writing

  /// The bytes of the file: indented JSON, with the chunks in order.
  public func encoded() -> ByteBuffer {
    var writer = JSONWriter(style: .pretty(indent: 2))
    writer.beginObject()
    writer.key("file_id")
    writer.string(fileID.text())
    writer.key("file_path")
    writer.string(path)
    writer.key("file_size")
    writer.integer(fileBytes)
    writer.key("folder_stats")
    writer.beginObject()
    writer.key("chunk_count")
    writer.integer(statistics.chunks)
    writer.key("total_size")
    writer.integer(statistics.bytes)
    writer.key("last_updated")
    Self.write(statistics.updated, to: &writer)
    writer.endObject()
    writer.key("chunks")
    writer.beginObject()
    for (id, entry) in entries.sorted(by: { $0.key < $1.key }) { write(id, entry, to: &writer) }
    writer.endObject()
    writer.key("created_at")
    Self.write(created, to: &writer)
    writer.key("modified_at")
    Self.write(modified, to: &writer)
    writer.endObject()
    return writer.finish()
  }

  private func write(_ id: ChunkID, _ entry: Entry, to writer: inout JSONWriter) {
    writer.key("\(fileID.text()):\(id.stripe):\(id.chunk)")
    writer.beginObject()
    writer.key("chunk_id")
    writer.beginObject()
    writer.key("file_id")
    writer.string(fileID.text())
    writer.key("stripe_index")
    writer.integer(id.stripe)
    writer.key("chunk_index")
    writer.integer(id.chunk)
    writer.endObject()
    writer.key("stripe_id")
    writer.beginObject()
    writer.key("file_id")
    writer.string(fileID.text())
    writer.key("stripe_index")
    writer.integer(id.stripe)
    writer.endObject()
    writer.key("size")
    writer.integer(entry.fileBytes)
    writer.key("checksum")
    writer.integer(entry.checksum)
    writer.key("chunk_filename")
    writer.string(entry.fileName)
    writer.key("created_at")
    Self.write(entry.created, to: &writer)
    writer.key("last_verified")
    if let verified = entry.lastVerified { Self.write(verified, to: &writer) } else { writer.null() }
    writer.endObject()
  }

  private static func write(_ time: Timestamp, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.key("secs_since_epoch")
    writer.integer(time.seconds)
    writer.key("nanos_since_epoch")
    writer.integer(time.nanosecondOfSecond)
    writer.endObject()
  }
}

// MARK: Parsing

extension ChunkIndex {
  /// Parses the file. Unknown members are skipped, and the totals are computed from the chunks.
  public init(parsing bytes: ByteBuffer) throws(ChunkIndexError) {
    var parser = ChunkIndexParser()
    do {
      var reader = try JSONReader(bytes.readable)
      try parser.readIndex(&reader)
      try reader.finish()
    } catch {
      throw .malformed("\(error)")
    }
    guard parser.invalidMember == nil, let fileID = parser.fileID, let path = parser.path,
      let fileBytes = parser.fileBytes
    else { throw .malformed("no valid '\(parser.invalidMember ?? "file_id, file_path and file_size")'") }
    let created = parser.created ?? Timestamp(nanoseconds: 0)
    let modified = parser.modified ?? created
    self.init(
      fileID: fileID, path: path, fileBytes: fileBytes, entries: parser.entries, created: created,
      modified: modified, updated: parser.updated ?? modified)
  }
}

/// The members of an index that were read so far.
private struct ChunkIndexParser {
  var fileID: UUID?
  var path: String?
  var fileBytes: UInt64?
  var created: Timestamp?
  var modified: Timestamp?
  var updated: Timestamp?
  var entries: [ChunkIndex.ChunkID: ChunkIndex.Entry] = [:]
  /// The name of an invalid JSON member, if any was found.
  var invalidMember: String?

  mutating func readIndex(_ reader: inout JSONReader) throws(JSONError) {
    try reader.beginObject()
    while try reader.nextKey() {
      switch reader.text {
      case "file_id": fileID = UUID(try reader.readString())
      case "file_path": path = try reader.readString()
      case "file_size": fileBytes = try reader.readInteger()
      case "folder_stats": try readStatistics(&reader)
      case "chunks":
        try reader.beginObject()
        while try reader.nextKey() { try readChunk(&reader) }
      case "created_at": created = try readTime(&reader)
      case "modified_at": modified = try readTime(&reader)
      default: try reader.skipValue()
      }
    }
  }

  private mutating func readStatistics(_ reader: inout JSONReader) throws(JSONError) {
    try reader.beginObject()
    while try reader.nextKey() {
      if reader.textEquals("last_updated") { updated = try readTime(&reader) } else { try reader.skipValue() }
    }
  }

  private mutating func readChunk(_ reader: inout JSONReader) throws(JSONError) {
    var id: ChunkIndex.ChunkID?
    var (fileBytes, checksum, fileName): (UInt64?, UInt32?, String?)
    var (created, verified): (Timestamp?, Timestamp?)
    try reader.beginObject()
    while try reader.nextKey() {
      switch reader.text {
      case "chunk_id": id = try readChunkID(&reader)
      case "size": fileBytes = try reader.readInteger()
      case "checksum": checksum = try reader.readInteger()
      case "chunk_filename": fileName = try reader.readString()
      case "created_at": created = try readTime(&reader)
      case "last_verified": if try !reader.readNullIfPresent() { verified = try readTime(&reader) }
      default: try reader.skipValue()
      }
    }
    // A name with a slash could lead out of the folder.
    guard let id, let fileBytes, let checksum, let fileName, !fileName.utf8.contains(UInt8(ascii: "/")) else {
      invalidMember = "chunks"
      return
    }
    entries[id] = ChunkIndex.Entry(
      fileBytes: fileBytes, checksum: checksum, fileName: fileName,
      created: created ?? Timestamp(nanoseconds: 0), lastVerified: verified)
  }

  private func readChunkID(_ reader: inout JSONReader) throws(JSONError) -> ChunkIndex.ChunkID? {
    var (stripe, chunk): (UInt64?, UInt8?)
    try reader.beginObject()
    while try reader.nextKey() {
      switch reader.text {
      case "stripe_index": stripe = try reader.readInteger()
      case "chunk_index": chunk = try reader.readInteger()
      default: try reader.skipValue()
      }
    }
    guard let stripe, let chunk else { return nil }
    return ChunkIndex.ChunkID(stripe: stripe, chunk: Int(chunk))
  }

  /// Reads a time; nil if it is incomplete or out of range.
  private func readTime(_ reader: inout JSONReader) throws(JSONError) -> Timestamp? {
    var (seconds, nanoseconds): (Int64?, Int64?)
    try reader.beginObject()
    while try reader.nextKey() {
      switch reader.text {
      case "secs_since_epoch": seconds = try reader.readInteger()
      case "nanos_since_epoch": nanoseconds = try reader.readInteger()
      default: try reader.skipValue()
      }
    }
    guard let seconds, let nanoseconds, 0..<1_000_000_000 ~= nanoseconds else { return nil }
    return Timestamp(seconds: seconds, nanoseconds: nanoseconds)
  }
}

/// The reason why a file is not a valid chunk index.
public enum ChunkIndexError: Error, Hashable, Sendable {
  case malformed(String)
}

extension ChunkIndexError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .malformed(let reason): "invalid \(ChunkIndex.fileName): \(reason)"
    }
  }
}
