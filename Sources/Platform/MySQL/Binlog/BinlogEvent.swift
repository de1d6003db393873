public import Core

/// The types of binlog events that this client reads. Others carry no changes.
public enum BinlogEventType: UInt8, Sendable {
  case query = 2
  case rotate = 4
  case formatDescription = 15
  case xid = 16
  case executeLoadQuery = 18
  case tableMap = 19
  case writeRowsV1 = 23
  case updateRowsV1 = 24
  case deleteRowsV1 = 25
  case incident = 26
  case heartbeat = 27
  case writeRows = 30
  case updateRows = 31
  case deleteRows = 32
  case gtid = 33
  case anonymousGTID = 34
  case previousGTIDs = 35
  case xaPrepare = 38
  case partialUpdateRows = 39
  case transactionPayload = 40
  case heartbeatV2 = 41
  case taggedGTID = 42
  // MariaDB
  case mariaDBGTID = 162
  case mariaDBGTIDList = 163
  case startEncryption = 164
  case queryCompressed = 165
  case writeRowsCompressedV1 = 166
  case updateRowsCompressedV1 = 167
  case deleteRowsCompressedV1 = 168
  case writeRowsCompressed = 169
  case updateRowsCompressed = 170
  case deleteRowsCompressed = 171

  /// True for the events with changed rows.
  var hasRows: Bool {
    switch self {
    case .writeRows, .writeRowsV1, .updateRows, .updateRowsV1, .deleteRows, .deleteRowsV1, .partialUpdateRows,
      .writeRowsCompressed, .writeRowsCompressedV1, .updateRowsCompressed, .updateRowsCompressedV1,
      .deleteRowsCompressed, .deleteRowsCompressedV1:
      true
    default: false
    }
  }
}

/// The header of a binlog event.
public struct BinlogEventHeader: Sendable {
  public static let byteCount = 19

  /// Seconds since 1970 at which the statement began.
  public let timestamp: UInt32
  /// Nil for types that carry no changes.
  public let type: BinlogEventType?
  public let serverID: UInt32
  /// The size of the event, header and checksum included.
  public let size: Int
  /// The position after the event, modulo 2^32; 0 for events that are not in the file.
  public let nextPosition: UInt32
  public let flags: UInt16

  init(_ reader: inout WireReader) throws(MySQLError) {
    timestamp = try reader.read()
    type = BinlogEventType(rawValue: try reader.read())
    serverID = try reader.read()
    size = Int(try reader.read(UInt32.self))
    nextPosition = try reader.read()
    flags = try reader.read()
  }

  public init(of event: ByteBuffer) throws(MySQLError) {
    self = try event.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      return try BinlogEventHeader(&reader)
    }
  }

  /// True for events that the server made up for this connection.
  public var isArtificial: Bool { flags & 0x20 != 0 || nextPosition == 0 }
}

/// A statement in the binlog.
public struct QueryEvent: Sendable {
  public let threadID: UInt32
  /// The database that was selected.
  public let database: String
  public let sql: String
  /// False if the client used another character set. Characters beyond ASCII may then differ from those that the server has read.
  public let isUTF8: Bool
  /// False with the SQL mode `NO_BACKSLASH_ESCAPES`.
  public let hasBackslashEscapes: Bool
  /// False with MariaDB's SQL mode `EMPTY_STRING_IS_NULL`.
  public let hasEmptyStrings: Bool
  /// True if the statement depends on its session, as one does that uses a temporary table.
  public let isSessionSpecific: Bool

  /// - Parameter characterSets: those of the collations, by number.
  init(_ body: UnsafeRawBufferPointer, _ type: BinlogEventType, flags: UInt16, characterSets: [Int: String])
    throws(MySQLError)
  {
    isSessionSpecific = flags & 0x4 != 0
    var reader = WireReader(body)
    threadID = try reader.read()
    try reader.skip(4)  // duration
    let database = Int(try reader.read(UInt8.self))
    try reader.skip(2)  // error code
    let variableBytes = Int(try reader.read(UInt16.self))
    if type == .executeLoadQuery { try reader.skip(13) }  // the file, and the place of its name
    let session = try Self.session(try reader.readBytes(variableBytes))
    self.database = String(mysql: try reader.readBytes(database))
    try reader.skip(1)
    let name = session.collation.map { characterSets[$0] ?? "" } ?? "utf8"
    isUTF8 = name.hasPrefix("utf8")
    hasBackslashEscapes = session.mode & 1 << 20 == 0
    hasEmptyStrings = session.mode & 1 << 32 == 0
    // The second byte of a character may look like a quote. That cannot happen in the sets without a converter, which have single bytes.
    let characterSet = if let known = try? CharacterSet(name) { known } else { try CharacterSet("latin1") }
    if type == .queryCompressed {
      sql = try MariaDBCompression.event(&reader).withReadableBytes { bytes throws(MySQLError) in
        try characterSet.text(bytes)
      }
    } else {
      sql = try characterSet.text(reader.readRemaining())
    }
  }

  /// The SQL mode and the client's collation. Servers write them before all variables that are not named here.
  private static func session(
    _ variables: UnsafeRawBufferPointer
  ) throws(MySQLError) -> (mode: UInt64, collation: Int?) {
    var reader = WireReader(variables)
    var mode: UInt64 = 0
    while !reader.isAtEnd {
      switch try reader.read(UInt8.self) {
      case 0, 3: try reader.skip(4)  // flags, or the steps of AUTO_INCREMENT
      case 1: mode = try reader.read()
      case 4: return (mode, Int(try reader.read(UInt16.self)))
      case 6: try reader.skip(Int(try reader.read(UInt8.self)))  // catalogue
      default: return (mode, nil)
      }
    }
    return (mode, nil)
  }
}

/// The begin of a transaction, with its global id.
public struct GTIDEvent: Sendable {
  /// As the server writes it; nil if the server has no global ids.
  public let gtid: GTID?
  /// The time of the commit, in microseconds since 1970; nil if the server does not report it.
  public let commitTime: Int64?
  /// MariaDB only: true if a single statement follows, without an end. MySQL's transactions always begin with a statement.
  public let isStandalone: Bool
  /// True if the event itself begins the transaction: MariaDB writes no BEGIN.
  public let beginsTransaction: Bool
  /// MariaDB only: true for the start and the rollback of an ALTER in two phases, whose statement must not be applied.
  public private(set) var isUncommittedAlter = false

  init(mysql body: UnsafeRawBufferPointer, isAnonymous: Bool) throws(MySQLError) {
    var reader = WireReader(body)
    try reader.skip(1)
    let source = UUID(high: try reader.readBigEndian(bytes: 8), low: try reader.readBigEndian(bytes: 8))
    let number: Int64 = try reader.read()
    guard isAnonymous || (1..<Int64.max).contains(number) else {
      throw .malformed("a transaction with the number \(number)")
    }
    gtid = isAnonymous ? nil : .mysql(source, number)
    // Since MySQL 8.0.1: timestamps of the logical clock (type 2), then the time of the commit.
    var commitTime: Int64?
    if reader.remaining >= 24, try reader.read(UInt8.self) == 2 {
      try reader.skip(16)
      commitTime = Int64(try reader.readInteger(bytes: 7) & ~(1 << 55))
    }
    // The header of an event could not have a later time either.
    self.commitTime = commitTime.flatMap { $0 / 1_000_000 <= Int64(UInt32.max) ? $0 : nil }
    isStandalone = false
    beginsTransaction = false
  }

  /// Reads MySQL's serialization format, in which each field follows its number.
  init(tagged body: UnsafeRawBufferPointer) throws(MySQLError) {
    var reader = WireReader(body)
    // The lowest bits of the first byte have a one for each further byte.
    func integer() throws(MySQLError) -> UInt64 {
      let first: UInt8 = try reader.read()
      let count = (~first).trailingZeroBitCount
      let rest = try reader.readInteger(bytes: count)
      return count == 8 ? rest : (rest << 8 | UInt64(first)) >> UInt64(count + 1)
    }
    func field(_ number: UInt64) throws(MySQLError) -> UInt64 {
      guard try integer() == number else { throw .malformed("a tagged global id without field \(number)") }
      return try integer()
    }
    for _ in 0..<3 { _ = try integer() }  // version, size, and the last required field
    _ = try field(0)  // flags
    var server = UInt128(try field(1))
    for _ in 1..<16 { server = try server << 8 | UInt128(integer()) }
    // The lowest bit is the sign.
    let signed = try field(2)
    let length = try field(3)
    let tag = String(mysql: try reader.readBytes(Int(clamping: length)))
    let number = Int64(signed >> 1)
    guard signed & 1 == 0, (1..<Int64.max).contains(number), tag.isEmpty || GTID.isTag(tag) else {
      throw .malformed("a global id with an invalid tag or number")
    }
    _ = try (field(4), field(5))  // the logical clock
    let time = try field(6)
    gtid = .mysql(UUID(high: UInt64(server >> 64), low: UInt64(truncatingIfNeeded: server)), tag: tag, number)
    commitTime = time / 1_000_000 <= UInt64(UInt32.max) ? Int64(time) : nil
    isStandalone = false
    beginsTransaction = false
  }

  init(mariaDB body: UnsafeRawBufferPointer, serverID: UInt32) throws(MySQLError) {
    var reader = WireReader(body)
    let number: UInt64 = try reader.read()
    let domain: UInt32 = try reader.read()
    let flags: UInt8 = try reader.read()
    gtid = .mariaDB(domain: domain, server: serverID, number: number)
    commitTime = nil
    isStandalone = flags & 1 != 0
    beginsTransaction = flags & 1 == 0
    // Further flags follow the ID of a group commit, and that of an XA transaction, which is never an ALTER.
    if flags & 2 != 0 { try reader.skip(8) }
    guard flags & 0xc0 == 0, !reader.isAtEnd else { return }
    let extraFlags: UInt8 = try reader.read()
    isUncommittedAlter = extraFlags & 0b1010 != 0
  }
}

/// The file that follows in the binlog.
public struct RotateEvent: Sendable {
  public let position: UInt64
  public let file: String

  init(_ body: UnsafeRawBufferPointer) throws(MySQLError) {
    var reader = WireReader(body)
    position = try reader.read()
    file = try String(mysqlName: reader.readRemaining())
  }
}

/// A position in a server's binlog.
public struct BinlogPosition: Hashable, Sendable, Comparable, CustomStringConvertible {
  public var file: String
  public var offset: UInt64

  public init(file: String, offset: UInt64) {
    self.file = file
    self.offset = offset
  }

  /// Files are numbered: binlog.000009 comes before binlog.000010, and binlog.999999 before binlog.1000000.
  public static func < (left: Self, right: Self) -> Bool {
    if left.file == right.file { return left.offset < right.offset }
    return (left.file.utf8.count, left.file) < (right.file.utf8.count, right.file)
  }

  public var description: String { "\(file):\(offset)" }
}
