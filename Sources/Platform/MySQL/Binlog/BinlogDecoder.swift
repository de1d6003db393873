public import Core

/// An event of the binlog that matters for changes of tables.
public enum BinlogEvent: Sendable {
  /// The next transaction, or the next single statement.
  case transaction(GTIDEvent)
  case statement(QueryEvent)
  case rows(BinlogRows)
  /// Changes of a table that cannot be decoded. Later events can.
  case unreadableRows(BinlogTable, MySQLError)
  /// The end of a transaction.
  case committed
  /// The end of an XA transaction, whose outcome a later statement decides.
  case prepared
  /// The server may have written changes that are not in the binlog.
  case incident(String)
}

/// A decoder of the binlog as a server sends it: packets in, events out. It neither reads nor waits.
public final class BinlogDecoder {
  /// Descriptions of tables are forgotten between transactions when they take this much. One transaction may add as much again.
  private static let describedBytesMaximum = 8 << 20

  /// Selects tables by database and name. Changes of others are not decoded.
  private let selects: (String, String) -> Bool
  private let characterSets: [Int: String]

  /// The position after the last event, from which the server can continue.
  public private(set) var position: BinlogPosition
  /// The time at which the current file was created, and the server's id. After a reset, files have the same names but other ids.
  public private(set) var fileID: UInt64?
  /// The position of the current event.
  public private(set) var eventPosition: BinlogPosition
  /// Seconds since 1970 at which the current event's statement began.
  public private(set) var timestamp: UInt32 = 0
  /// The server that has made the current change.
  public private(set) var serverID: UInt32 = 0

  /// The events of the packet that is being decoded.
  private var pending: (any EventSequence)?
  private var hasChecksums = false
  private var isMariaDB = false
  /// Tables by the ids that the events with rows use.
  private var tables: [UInt64: BinlogTable] = [:]
  /// The last description of each table: servers repeat them with each statement.
  private var descriptions: [String: BinlogTable] = [:]
  private var describedBytes = 0

  /// - Parameters:
  ///   - position: from which the server sends.
  ///   - characterSets: those of the collations, by number.
  public init(
    from position: BinlogPosition, characterSets: [Int: String],
    selects: @escaping (String, String) -> Bool
  ) {
    self.position = position
    eventPosition = position
    self.characterSets = characterSets
    self.selects = selects
  }

  /// Accepts the next event of the server. Take all events with `next` before the next call.
  public func add(_ event: ByteBuffer) throws(MySQLError) {
    precondition(pending == nil, "the previous packet was not decoded to its end")
    pending = SingleEvent(event)
  }

  /// The next event; nil if the server has to send more.
  public func next() throws(MySQLError) -> BinlogEvent? {
    while true {
      guard let sequence = pending else { return nil }
      guard let event = try sequence.next() else {
        pending = nil
        continue
      }
      if let decoded = try decode(event, isNested: sequence is CompressedTransaction) { return decoded }
    }
  }

  // MARK: Events

  private func decode(_ event: ByteBuffer, isNested: Bool) throws(MySQLError) -> BinlogEvent? {
    let header = try BinlogEventHeader(of: event)
    let isTruncated = header.size > event.count && header.size > MySQLLimits.packetBytesMaximum - 4
    guard header.size == event.count || isTruncated else {
      throw .malformed("an event of \(event.count) bytes whose header says \(header.size)")
    }
    if isTruncated {
      if !isNested { try advance(header) }
      return try skip(event, header)
    }
    if isNested && header.type == .transactionPayload {
      throw .malformed("a compressed transaction within another one")
    }
    if header.type == .formatDescription {
      fileID = UInt64(header.timestamp) << 32 | UInt64(header.serverID)
      hasChecksums = try Self.checksums(in: event)
      isMariaDB = event.slice(from: BinlogEventHeader.byteCount + 2, count: 50).withReadableBytes {
        String(mysql: $0).contains("MariaDB")
      }
    }
    // The first event names the file, before the server has said whether events have checksums.
    let isChecked = !isNested && (header.type == .rotate ? Self.isChecksumValid(event) : hasChecksums)
    if isChecked && !Self.isChecksumValid(event) {
      throw .malformed("an event with a wrong checksum at \(position)")
    }
    if !isNested { try advance(header) }
    timestamp = header.timestamp
    serverID = header.serverID
    let body = event.slice(
      from: BinlogEventHeader.byteCount,
      count: event.count - BinlogEventHeader.byteCount - (isChecked ? 4 : 0))
    let decoded = try decode(body, header)
    if case .transaction? = decoded, describedBytes > Self.describedBytesMaximum {
      tables = [:]
      descriptions = [:]
      describedBytes = 0
    }
    return decoded
  }

  /// Skips an event of which only the beginning was kept. That is possible for rows, and for events without changes.
  private func skip(_ event: ByteBuffer, _ header: BinlogEventHeader) throws(MySQLError) -> BinlogEvent? {
    guard let type = header.type else { return nil }
    let error = MySQLError.packetTooLarge(bytesMaximum: MySQLLimits.packetBytesMaximum)
    guard type.hasRows else { throw error }
    var body = event
    body.consume(BinlogEventHeader.byteCount)
    return try table(ofRows: body).map { .unreadableRows($0, error) }
  }

  private func advance(_ header: BinlogEventHeader) throws(MySQLError) {
    if header.isArtificial { return }
    guard position.offset < 1 << 62 else { throw .malformed("a position that no file has: \(position)") }
    eventPosition = position
    // The header has only the lower half of a position beyond 4 GiB.
    var next = position.offset & ~0xffff_ffff | UInt64(header.nextPosition)
    if next < position.offset { next += 1 << 32 }
    position.offset = next
    eventPosition.offset = next - min(next, UInt64(header.size))
  }

  private static func checksums(in event: ByteBuffer) throws(MySQLError) -> Bool {
    // The algorithm stands before the event's own checksum.
    guard event.count >= BinlogEventHeader.byteCount + 57 + 5 else {
      throw .malformed("a short format description")
    }
    switch event[event.count - 5] {
    case 0: return false
    case 1: return true
    case let other: throw .unsupported("checksum algorithm \(other) of the binlog")
    }
  }

  private static func isChecksumValid(_ event: ByteBuffer) -> Bool {
    guard event.count >= BinlogEventHeader.byteCount + 4 else { return false }
    return event.withReadableBytes { bytes in
      let end = bytes.count - 4
      let stored = UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: end, as: UInt32.self))
      return CRC32.checksum(of: UnsafeRawBufferPointer(rebasing: bytes[..<end])) == stored
    }
  }

  private func decode(_ body: ByteBuffer, _ header: BinlogEventHeader) throws(MySQLError) -> BinlogEvent? {
    switch header.type {
    case .rotate:
      let rotation = try body.withReadableBytes { bytes throws(MySQLError) in try RotateEvent(bytes) }
      position = BinlogPosition(file: rotation.file, offset: rotation.position)
      eventPosition = position
      tables = [:]
      return nil
    case .gtid, .anonymousGTID:
      return .transaction(
        try body.withReadableBytes { bytes throws(MySQLError) in
          try GTIDEvent(mysql: bytes, isAnonymous: header.type == .anonymousGTID)
        })
    case .mariaDBGTID:
      return .transaction(
        try body.withReadableBytes { bytes throws(MySQLError) in
          try GTIDEvent(mariaDB: bytes, serverID: header.serverID)
        })
    case .taggedGTID:
      return .transaction(
        try body.withReadableBytes { bytes throws(MySQLError) in try GTIDEvent(tagged: bytes) })
    case let type? where [.query, .queryCompressed, .executeLoadQuery].contains(type):
      return .statement(
        try body.withReadableBytes { bytes throws(MySQLError) in
          try QueryEvent(bytes, type, flags: header.flags, characterSets: characterSets)
        })
    case .xid: return .committed
    // MySQL also ends a transaction with it that is committed in one phase.
    case .xaPrepare: return body.withReadableBytes { $0.first == 1 } ? .committed : .prepared
    case .tableMap:
      try describeTable(body)
      return nil
    case .transactionPayload:
      pending = try CompressedTransaction(body)
      return nil
    case .incident:
      return .incident(
        body.withReadableBytes { String(mysql: UnsafeRawBufferPointer(rebasing: $0.dropFirst(3))) })
    case .startEncryption, .formatDescription, .previousGTIDs, .mariaDBGTIDList, .heartbeat, .heartbeatV2,
      nil:
      return nil
    case let type?:
      precondition(type.hasRows, "all other types are handled above")
      guard let table = try table(ofRows: body) else { return nil }
      do throws(MySQLError) { return .rows(try BinlogRows(body, type, of: table)) } catch {
        return .unreadableRows(table, error)
      }
    }
  }

  // MARK: Tables and rows

  private func describeTable(_ body: ByteBuffer) throws(MySQLError) {
    let id = try body.withReadableBytes { bytes throws(MySQLError) in try TableMap.id(of: bytes) }
    guard body.count > 8 else { throw .malformed("a short table map") }
    let description = body.slice(from: 8, count: body.count - 8)
    // Servers repeat the description with each statement.
    if tables[id]?.description == description { return }
    describedBytes += description.count + 64
    guard describedBytes <= 2 * Self.describedBytesMaximum else {
      throw .unsupported("a transaction with \(describedBytes) bytes of table definitions")
    }
    let names = try body.withReadableBytes { bytes throws(MySQLError) in try TableMap.names(in: bytes) }
    let key = "\(names.database).\(names.table)"
    if let known = descriptions[key], known.description == description {
      tables[id] = known
      return
    }
    var map: Result<TableMap, MySQLError>?
    if selects(names.database, names.table) {
      map = body.withReadableBytes { bytes in
        Result { () throws(MySQLError) in
          try TableMap(parsing: bytes, characterSets: characterSets, isMariaDB: isMariaDB)
        }
      }
    }
    let table = BinlogTable(names, map, ByteBuffer(copying: description.readable))
    tables[id] = table
    descriptions[key] = table
  }

  /// The table of an event with rows; nil if it is not selected.
  private func table(ofRows body: ByteBuffer) throws(MySQLError) -> BinlogTable? {
    let id = try body.withReadableBytes { bytes throws(MySQLError) in try TableMap.id(of: bytes) }
    guard let table = tables[id] else { throw .malformed("rows of an unknown table at \(eventPosition)") }
    return table.isSelected ? table : nil
  }
}

/// A table as the binlog describes it.
///
/// `@unchecked Sendable`: the task that decodes the binlog is the only one that changes it.
public final class BinlogTable: @unchecked Sendable {
  public let database: String
  public let name: String
  /// The types in the binlog; empty if the table is not selected.
  private let types: [ColumnType]
  /// May be made more precise before the first row is read: MariaDB's binlog has UUIDs and addresses as binary strings.
  public var columns: [MySQLColumn] { didSet { reader = nil } }
  /// The bytes from which this was read.
  fileprivate let description: ByteBuffer
  fileprivate let isSelected: Bool
  /// The error with which the description was refused.
  fileprivate private(set) var failure: MySQLError?
  private var reader: RowImageReader?

  fileprivate init(
    _ names: (database: String, table: String), _ map: Result<TableMap, MySQLError>?,
    _ description: ByteBuffer
  ) {
    (database, name) = names
    if case .success(let map)? = map {
      types = map.types
      columns = map.columns
    } else {
      types = []
      columns = []
    }
    if case .failure(let error)? = map { failure = error }
    isSelected = map != nil
    self.description = description
  }

  fileprivate func rowReader() throws(MySQLError) -> RowImageReader {
    if let reader { return reader }
    let created = try RowImageReader(columns, types)
    reader = created
    return created
  }

  fileprivate var columnCount: Int { types.count }
}

extension TableMap {
  static func names(in body: UnsafeRawBufferPointer) throws(MySQLError) -> (database: String, table: String) {
    var reader = WireReader(body)
    try reader.skip(8)
    let database = String(mysql: try reader.readBytes(Int(try reader.read(UInt8.self))))
    try reader.skip(1)
    return (database, String(mysql: try reader.readBytes(Int(try reader.read(UInt8.self)))))
  }
}

/// Changed rows of one table, by one statement.
public struct BinlogRows: Sendable {
  public enum Change: Sendable { case insert, update, delete }

  /// The row images that were appended to the caller's memory: first that before the change, then that after it.
  public struct Images {
    /// Zero for inserted rows.
    public let beforeBytes: Int
    /// Zero for deleted rows.
    public let afterBytes: Int
  }

  public let table: BinlogTable
  public let change: Change
  private let isPartial: Bool
  /// The images that were not consumed yet.
  private var content: ByteBuffer

  public var isEmpty: Bool { content.isEmpty }

  init(_ body: ByteBuffer, _ type: BinlogEventType, of table: BinlogTable) throws(MySQLError) {
    if let failure = table.failure { throw failure }
    self.table = table
    isPartial = type == .partialUpdateRows
    var hasExtraData = true
    var isCompressed = false
    switch type {
    case .writeRowsV1, .updateRowsV1, .deleteRowsV1: hasExtraData = false
    case .writeRowsCompressedV1, .updateRowsCompressedV1, .deleteRowsCompressedV1:
      hasExtraData = false
      isCompressed = true
    case .writeRowsCompressed, .updateRowsCompressed, .deleteRowsCompressed: isCompressed = true
    default: break
    }
    change =
      switch type {
      case .writeRows, .writeRowsV1, .writeRowsCompressed, .writeRowsCompressedV1: .insert
      case .deleteRows, .deleteRowsV1, .deleteRowsCompressed, .deleteRowsCompressedV1: .delete
      default: .update
      }
    let change = change
    let columns = table.columnCount
    content = try body.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      try reader.skip(8)  // id and flags
      if hasExtraData { try reader.skip(Int(try reader.read(UInt16.self)) - 2) }
      guard try reader.readLength() == columns else {
        throw .malformed("rows with another number of columns")
      }
      for _ in 0..<(change == .update ? 2 : 1) {
        let present = try reader.readBytes((columns + 7) / 8)
        guard (0..<columns).allSatisfy({ present[$0 / 8] & 1 << ($0 % 8) != 0 }) else {
          throw .incompleteRows(setting: "binlog_row_image")
        }
      }
      if isCompressed { return try MariaDBCompression.event(&reader) }
      return body.slice(from: bytes.count - reader.remaining, count: reader.remaining)
    }
  }

  /// Converts the rows one after the other to CBOR arrays in `images`, which is emptied before each, until `body` returns false. The
  /// next call continues there: a small event may have more rows than memory can hold in another form.
  public mutating func consume<Failure: Error>(
    into images: inout ByteSink, orThrow wrap: (MySQLError) -> Failure,
    while body: (Images, borrowing ByteSink) throws(Failure) -> Bool
  ) throws(Failure) {
    let consumed = try content.withReadableBytes { bytes throws(Failure) in
      var reader = WireReader(bytes)
      while !reader.isAtEnd {
        let row: Images
        do throws(MySQLError) { row = try next(&reader, &images) } catch { throw wrap(error) }
        if try !body(row, images) { break }
      }
      return bytes.count - reader.remaining
    }
    content.consume(consumed)
  }

  private func next(_ reader: inout WireReader, _ images: inout ByteSink) throws(MySQLError) -> Images {
    let converter = try table.rowReader()
    images.truncate(to: 0)
    let start = reader
    try converter.convert(&reader, to: &images)
    let first = images.count
    switch change {
    case .insert: return Images(beforeBytes: 0, afterBytes: first)
    case .delete: return Images(beforeBytes: first, afterBytes: 0)
    case .update:
      if isPartial {
        let before = UnsafeRawBufferPointer(start: start.base, count: reader.base - start.base)
        try converter.convertPartial(&reader, before: before, to: &images)
      } else {
        try converter.convert(&reader, to: &images)
      }
      return Images(beforeBytes: first, afterBytes: images.count - first)
    }
  }
}

extension BinlogTable {
  /// The types that MariaDB's binlog describes as binary strings.
  private static let disguisedTypes: Set<String> = ["uuid", "inet4", "inet6"]

  /// Takes over the types that only the server's catalogue knows, if its columns are the same. Call it before the first row is
  /// read.
  public func refine(_ catalogue: [MySQLColumn]) {
    guard catalogue.map(\.name) == columns.map(\.name) else { return }
    for (index, column) in catalogue.enumerated()
    where Self.disguisedTypes.contains(column.type) && columns[index].type == "binary" {
      columns[index].type = column.type
      columns[index].size = column.size
    }
  }
}
