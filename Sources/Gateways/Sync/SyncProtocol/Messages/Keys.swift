public import Core
public import Sync

/// The wrapped key of a record or of a file. Each kind has methods of its own.
public protocol ListedKey: SyncChunk, Codable {
  static var listMethod: StaticString { get }
  static var rewrapMethod: StaticString { get }
}

public struct RecordKey: ListedKey {
  public static let name: StaticString = "deks.record"
  public static let listMethod: StaticString = "deks.get"
  public static let rewrapMethod: StaticString = "deks.rewrap"

  public var id = ""
  public var dek = ByteBuffer() { didSet { wrappedDEK = dek } }
  private var wrappedDEK = ByteBuffer()
  /// The last change of the record.
  public var cursor: SpaceCursor = 0

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case id, dek, wrappedDEK = "wrapped_dek", cursor = "seq"
  }
}

public struct FileKey: ListedKey {
  public static let name: StaticString = "deks.files.record"
  public static let listMethod: StaticString = "file.deks.get"
  public static let rewrapMethod: StaticString = "file.deks.rewrap"

  public var id = ""
  public var dek = ByteBuffer() { didSet { wrappedDEK = dek } }
  private var wrappedDEK = ByteBuffer()
  /// The last change of the file.
  public var cursor: SpaceCursor = 0

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case id, dek, wrappedDEK = "wrapped_dek", cursor
  }
}

public typealias ListRecordKeysCall = ListKeysCall<RecordKey>
public typealias ListFileKeysCall = ListKeysCall<FileKey>
public typealias RewrapRecordKeysCall = RewrapKeysCall<RecordKey>
public typealias RewrapFileKeysCall = RewrapKeysCall<FileKey>

/// Lists the wrapped keys of a space's records or files.
///
/// The keys come in chunks. A list that fits into a frame is repeated in the result, where current clients expect it.
public struct ListKeysCall<Key: ListedKey>: SyncCall, Codable {
  public typealias Result = ListKeysResult<Key>
  public static var method: StaticString { Key.listMethod }

  public var space = ""
  public var ucan: String?
  /// Limits the list to keys that changed after this cursor.
  public var since: SpaceCursor?

  public init() {}
}

/// The result that follows the chunks of keys.
public struct ListKeysResult<Key: ListedKey>: SyncMessage, Codable {
  /// Number of chunks sent.
  public var chunks: Int32 = 0
  /// The keys again; nil when there are more than `SyncLimits.repeatedKeysMaximum`.
  public var keys: [Key]?

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case chunks = "_chunks", keys = "deks"
  }
}

/// A key that the caller has wrapped for the new epoch.
public struct RewrappedKey: SyncMessage, Codable {
  /// The id of the record or file.
  public var id = ""
  /// The key, by February's name.
  public var dek: ByteBuffer?
  public var wrappedDEK: ByteBuffer?
  /// The wrapped key that the caller has read, and that must still be stored.
  public var observed: ByteBuffer?

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case id, dek, wrappedDEK = "wrapped_dek", observed = "observed_wrapped_dek"
  }
}

/// Replaces wrapped keys of records or files, all or none.
public struct RewrapKeysCall<Key: ListedKey>: SyncCall, Codable {
  public typealias Result = RewrapResult
  public static var method: StaticString { Key.rewrapMethod }

  public var space = ""
  public var ucan: String?
  public var keys: [RewrappedKey] = []

  public init() {}

  /// The version of the client, if the name of the first key shows it.
  public var version: ClientVersion? {
    keys.first.flatMap { ClientVersion(february: $0.dek, current: $0.wrappedDEK) }
  }

  private enum CodingKeys: String, CodingKey {
    case space, ucan, keys = "deks"
  }
}

/// The result of replacing keys.
public struct RewrapResult: SyncMessage, Codable {
  /// Always true.
  public var isOK = true
  /// Number of replaced keys.
  public var count: Int32 = 0

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case isOK = "ok", count
  }
}

/// Stores the random key of the epoch that has begun, encrypted for each member.
public struct PutKeySharesCall: SyncCall, Codable {
  public static let method: StaticString = "epochKeys.put"

  public var space = ""
  public var ucan: String?
  public var epoch: Int32 = 0
  public var keys: [Share] = []

  public init() {}

  public struct Share: SyncMessage, Codable {
    /// The DID of the member.
    public var member = ""
    public var key = ByteBuffer()

    public init() {}

    private enum CodingKeys: String, CodingKey {
      case member = "member_did", key = "wrapped_key"
    }
  }

  public struct Result: SyncMessage, Codable {
    /// Number of stored shares.
    public var count: Int32 = 0

    public init() {}
  }
}

/// Returns the key of an epoch as it was encrypted for the caller. After `not_found`, clients derive the key.
public struct GetKeyShareCall: SyncCall, Codable {
  public static let method: StaticString = "epochKeys.get"

  public var space = ""
  public var ucan: String?
  public var epoch: Int32 = 0

  public init() {}

  public struct Result: SyncMessage, Codable {
    public var key = ByteBuffer()

    public init() {}

    private enum CodingKeys: String, CodingKey {
      case key = "wrapped_key"
    }
  }
}
