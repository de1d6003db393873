public import CBOR
public import Core
public import Sync

/// Notifies subscribers of changed records.
public struct RecordsNotification: SyncNotification, StreamedMessage {
  public static let method: StaticString = "sync"

  public var space = ""
  /// The cursor before this change. A client that is behind it has missed changes and pulls.
  public var previous: SpaceCursor = 0
  public var cursor: SpaceCursor = 0
  /// The epoch of the space's key.
  public var epoch: Int32 = 0
  /// The epoch that keys are being rewrapped for; nil when no rewrap is in progress.
  public var rewrapEpoch: Int32?
  public var records: [SyncRecord] = []

  public init() {}

  /// A notification without records, which makes clients pull.
  public init(missedIn space: SpaceID, upTo cursor: SpaceCursor) {
    self.space = "\(space)"
    previous = cursor
    self.cursor = cursor
  }

  public init(from reader: inout CBORReader) throws(CBORError) {
    var (space, previous, cursor): (String?, Int64?, Int64?)
    var (epoch, records): (Int32?, [SyncRecord]?)
    try reader.beginMap()
    while try reader.hasNext() {
      switch try reader.readTextView() {
      case "space": space = try reader.readText()
      case "prev": previous = try reader.readInt64()
      case "cursor": cursor = try reader.readInt64()
      case "epoch", "key_generation": epoch = try reader.readInteger()
      case "rewrap_epoch": if try reader.hasValue() { rewrapEpoch = try reader.readInteger() }
      case "records": records = try reader.readList()
      default: try reader.skip()
      }
    }
    self.space = try reader.required(space)
    self.previous = SpaceCursor(try reader.required(previous))
    self.cursor = SpaceCursor(try reader.required(cursor))
    self.epoch = try reader.required(epoch)
    self.records = try reader.required(records)
  }

  public func write(to writer: inout CBORWriter) {
    writer.beginMap(6, and: rewrapEpoch != nil)
    writer.field("space", space)
    writer.field("prev", previous.value)
    writer.field("cursor", cursor.value)
    writer.field("epoch", epoch)
    writer.field("key_generation", epoch)
    if let rewrapEpoch { writer.field("rewrap_epoch", rewrapEpoch) }
    writer.field("records", records)
    writer.end()
  }
}

/// Notifies subscribers of new entries in the membership log.
public struct MembershipNotification: SyncNotification, Codable {
  public static let method: StaticString = "membership"

  public var space = ""
  public var cursor: SpaceCursor = 0
  public var entries: [MembershipEntry] = []

  public init() {}
}

/// Notifies subscribers of added and deleted files.
public struct FilesNotification: SyncNotification, Codable {
  public static let method: StaticString = "file"

  public var space = ""
  public var cursor: SpaceCursor = 0
  public var files: [File] = []

  public init() {}

  public struct File: SyncMessage, Codable {
    public var id = ""
    public var recordID = ""
    /// Size in bytes; nil for an empty file.
    public var size: Int64?
    /// The wrapped key of the content.
    public var dek: ByteBuffer? { didSet { wrappedDEK = dek } }
    private var wrappedDEK: ByteBuffer?
    /// True for a deleted file; otherwise nil.
    public var isDeleted: Bool?

    public init() {}

    public init(from decoder: any Decoder) throws {
      let fields = try decoder.container(keyedBy: CodingKeys.self)
      id = try fields.decode(String.self, forKey: .id)
      recordID = try fields.decode(String.self, forKey: .recordID)
      size = try fields.decodeIfPresent(Int64.self, forKey: .size)
      wrappedDEK =
        try fields.decodeIfPresent(ByteBuffer.self, forKey: .wrappedDEK)
        ?? fields.decodeIfPresent(ByteBuffer.self, forKey: .dek)
      dek = wrappedDEK
      isDeleted = try fields.decodeIfPresent(Bool.self, forKey: .isDeleted)
    }

    private enum CodingKeys: String, CodingKey {
      case id, recordID = "record_id", size, dek, wrappedDEK = "wrapped_dek", isDeleted = "deleted"
    }
  }
}

/// Notifies subscribers of a revoked UCAN: the receiver may have lost access to the space.
public struct RevocationNotification: SyncNotification, Codable {
  public static let method: StaticString = "revoked"

  public var space = ""
  /// The only reason in use.
  public var reason = "ucan_revoked"

  public init() {}
}
