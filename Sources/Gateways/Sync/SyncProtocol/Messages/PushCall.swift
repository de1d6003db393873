public import CBOR
public import Core
public import Sync

/// Changes records of a space, all or none.
public struct PushCall: SyncCall, StreamedMessage {
  public typealias Result = PushResult
  public static let method: StaticString = "push"

  public var space = ""
  public var ucan: String?
  /// Each of another record.
  public var changes: [Change] = []
  /// Idempotency key: for a day, a repeated push returns the result of the first one.
  public var operation: UUID?
  /// The epoch that the client has. Only other servers need it, since this one checks the epoch of each key.
  public var epoch: Int32?

  public init() {}

  /// The version of the client, if it has used one name for all keys.
  public var version: ClientVersion? {
    let version = changes.first { $0.dek != nil }?.version
    return changes.allSatisfy { $0.dek == nil || $0.version == version } ? version : nil
  }

  public init(from reader: inout CBORReader) throws(CBORError) {
    var (space, changes): (String?, [Change]?)
    try reader.beginMap()
    while try reader.hasNext() {
      switch try reader.readTextView() {
      case "space": space = try reader.readText()
      case "ucan": if try reader.hasValue() { ucan = try reader.readText() }
      case "changes": changes = try reader.readList()
      case "epoch": if try reader.hasValue() { epoch = try reader.readInteger() }
      case "op_id":
        if try reader.hasValue() {
          let bytes = try reader.readBytes()
          operation = try reader.required(UUID(bytes: bytes.readable))
        }
      default: try reader.skip()
      }
    }
    self.space = try reader.required(space)
    self.changes = try reader.required(changes)
  }

  public func write(to writer: inout CBORWriter) {
    writer.beginMap(2, and: ucan != nil, epoch != nil, operation != nil)
    writer.field("space", space)
    if let ucan { writer.field("ucan", ucan) }
    if let epoch { writer.field("epoch", epoch) }
    writer.field("changes", changes)
    if let operation {
      var id = ByteBuffer(capacity: 16)
      operation.append(to: &id)
      writer.field("op_id", id)
    }
    writer.end()
  }

  public struct Change: StreamedMessage {
    /// A UUID with hyphens.
    public var id = ""
    /// The new encrypted content; nil deletes the record. An empty buffer is valid content.
    public var blob: ByteBuffer?
    /// The last change that the caller knows; 0 for a new record.
    public var expectedCursor: SpaceCursor = 0
    /// The wrapped key of the content.
    public var dek: ByteBuffer?
    /// The version whose name the key has; nil for both names.
    public var version: ClientVersion?
    /// The beginning of the name of a field that has a value, and that this server does not know.
    var unknownField: String?

    public init() {}

    public init(from reader: inout CBORReader) throws(CBORError) {
      var (id, expectedCursor): (String?, Int64?)
      var wrappedDEK: ByteBuffer?
      try reader.beginMap()
      while try reader.hasNext() {
        switch try reader.readText() {
        case "id": id = try reader.readText()
        case "blob": if try reader.hasValue() { blob = try reader.readBytes() }
        case "expected_cursor": expectedCursor = try reader.readInt64()
        case "dek": if try reader.hasValue() { dek = try reader.readBytes() }
        case "wrapped_dek": if try reader.hasValue() { wrappedDEK = try reader.readBytes() }
        case let name:
          guard try reader.hasValue() else { continue }
          unknownField = String(decoding: name.utf8.prefix(64), as: UTF8.self)
          try reader.skip()
        }
      }
      if dek != nil, wrappedDEK != nil, dek != wrappedDEK { throw .outOfRange(at: reader.position) }
      version = ClientVersion(february: dek, current: wrappedDEK)
      dek = dek ?? wrappedDEK
      self.id = try reader.required(id)
      self.expectedCursor = SpaceCursor(try reader.required(expectedCursor))
    }

    public func write(to writer: inout CBORWriter) {
      let february = version == .current ? nil : dek
      let current = version == .february ? nil : dek
      writer.beginMap(2, and: blob != nil, february != nil, current != nil)
      writer.field("id", id)
      if let blob { writer.field("blob", blob) }
      writer.field("expected_cursor", expectedCursor.value)
      if let february { writer.field("dek", february) }
      if let current { writer.field("wrapped_dek", current) }
      writer.end()
    }
  }
}

/// The result of a push. A rejected push has an `error` here, although the call itself succeeds.
public struct PushResult: StreamedMessage {
  public var isOK = false
  /// The cursor of all changes; 0 for a rejected push.
  public var cursor: SpaceCursor = 0
  public var error: ErrorCode?

  public init() {}

  public init(from reader: inout CBORReader) throws(CBORError) {
    var isOK: Bool?
    try reader.beginMap()
    while try reader.hasNext() {
      switch try reader.readTextView() {
      case "ok": isOK = try reader.readBool()
      case "cursor": if try reader.hasValue() { cursor = SpaceCursor(try reader.readInt64()) }
      case "error": if try reader.hasValue() { error = ErrorCode(rawValue: try reader.readText()) }
      default: try reader.skip()
      }
    }
    self.isOK = try reader.required(isOK)
  }

  public func write(to writer: inout CBORWriter) {
    writer.beginMap(1, and: cursor != 0, error != nil)
    writer.field("ok", isOK)
    if cursor != 0 { writer.field("cursor", cursor.value) }
    if let error { writer.field("error", error.rawValue) }
    writer.end()
  }
}
