public import CBOR
public import Core
public import Sync

/// Reads the changes of spaces.
///
/// For each space the response has a `PullBegin`, a chunk for each change in the order of cursors, and a
/// `PullCommit`.
public struct PullCall: SyncCall, Codable {
  public typealias Result = PullResult
  public static let method: StaticString = "pull"

  /// Returned in this order.
  public var spaces: [Space] = []

  public init() {}

  public struct Space: SyncMessage, Codable {
    public var id = ""
    /// The last change that the caller has.
    public var since: SpaceCursor = 0
    public var ucan: String?

    public init() {}
  }
}

/// The result that follows the chunks.
public struct PullResult: SyncMessage, Codable {
  /// Number of chunks sent.
  public var chunks: Int32 = 0

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case chunks = "_chunks"
  }
}

/// Begins the changes of a space.
public struct PullBegin: SyncChunk, Codable {
  public static let name: StaticString = "pull.begin"

  public var space = ""
  /// The cursor in the request.
  public var previous: SpaceCursor = 0
  /// The last change in the response.
  public var cursor: SpaceCursor = 0
  /// The epoch of the space's key.
  public var epoch: Int32 = 0
  /// The epoch for clients of February: the last one whose key they can derive.
  public var keyGeneration: Int32 = 0
  /// The epoch that keys are being rewrapped for; nil when no rewrap is in progress.
  public var rewrapEpoch: Int32?

  public init() {}

  public init(from decoder: any Decoder) throws {
    let fields = try decoder.container(keyedBy: CodingKeys.self)
    space = try fields.decode(String.self, forKey: .space)
    previous = try fields.decode(SpaceCursor.self, forKey: .previous)
    cursor = try fields.decode(SpaceCursor.self, forKey: .cursor)
    epoch =
      try fields.decodeIfPresent(Int32.self, forKey: .epoch)
      ?? fields.decode(Int32.self, forKey: .keyGeneration)
    keyGeneration = try fields.decodeIfPresent(Int32.self, forKey: .keyGeneration) ?? epoch
    rewrapEpoch = try fields.decodeIfPresent(Int32.self, forKey: .rewrapEpoch)
  }

  private enum CodingKeys: String, CodingKey {
    case space, previous = "prev", cursor, epoch, keyGeneration = "key_generation", rewrapEpoch =
      "rewrap_epoch"
  }
}

/// Ends the changes of a space, which are incomplete without it.
public struct PullCommit: SyncChunk, Codable {
  public static let name: StaticString = "pull.commit"

  public var space = ""
  /// As in `PullBegin`.
  public var previous: SpaceCursor = 0
  /// As in `PullBegin`.
  public var cursor: SpaceCursor = 0
  /// Number of chunks between the two.
  public var count: Int32 = 0

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case space, previous = "prev", cursor, count
  }
}

/// A changed record.
public struct PulledRecord: SyncChunk, StreamedMessage {
  public static let name: StaticString = "pull.record"

  public var space = ""
  public var record = SyncRecord()

  public init() {}

  public init(from reader: inout CBORReader) throws(CBORError) {
    var space: String?
    var fields = SyncRecord.Fields()
    try reader.beginMap()
    while try reader.hasNext() {
      let key = try reader.readTextView()
      if key.equals("space") {
        space = try reader.readText()
      } else {
        try fields.read(key, &reader)
      }
    }
    self.space = try reader.required(space)
    record = try fields.record(reader)
  }

  public func write(to writer: inout CBORWriter) {
    writer.beginMap(3, and: record.blob != nil, record.dek != nil, record.dek != nil, record.isDeleted)
    writer.field("space", space)
    record.writeFields(to: &writer)
    writer.end()
  }
}

/// A new entry in the membership log.
public struct PulledMembership: SyncChunk, Codable {
  public static let name: StaticString = "pull.membership"

  public var space = ""
  public var cursor: SpaceCursor = 0
  /// Always one entry.
  public var entries: [MembershipEntry] = []

  public init() {}
}

/// An added or deleted file.
public struct PulledFile: SyncChunk, Codable {
  public static let name: StaticString = "pull.file"

  public var space = ""
  public var id = ""
  public var recordID = ""
  /// Size in bytes; nil for an empty file.
  public var size: Int64?
  /// The wrapped key of the content.
  public var dek = ByteBuffer() { didSet { wrappedDEK = dek } }
  private var wrappedDEK = ByteBuffer()
  public var cursor: SpaceCursor = 0
  /// True for a deleted file; otherwise nil.
  public var isDeleted: Bool?

  public init() {}

  public init(from decoder: any Decoder) throws {
    let fields = try decoder.container(keyedBy: CodingKeys.self)
    space = try fields.decode(String.self, forKey: .space)
    id = try fields.decode(String.self, forKey: .id)
    recordID = try fields.decode(String.self, forKey: .recordID)
    size = try fields.decodeIfPresent(Int64.self, forKey: .size)
    // betterbase-sync sends no key of a deleted file.
    wrappedDEK =
      try fields.decodeIfPresent(ByteBuffer.self, forKey: .wrappedDEK)
      ?? fields.decodeIfPresent(ByteBuffer.self, forKey: .dek) ?? ByteBuffer()
    dek = wrappedDEK
    cursor = try fields.decode(SpaceCursor.self, forKey: .cursor)
    isDeleted = try fields.decodeIfPresent(Bool.self, forKey: .isDeleted)
  }

  private enum CodingKeys: String, CodingKey {
    case space, id, recordID = "record_id", size, dek, wrappedDEK = "wrapped_dek", cursor, isDeleted =
      "deleted"
  }
}
