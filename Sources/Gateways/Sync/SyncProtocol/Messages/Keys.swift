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
  public var dek = ByteBuffer()
  /// The last change of the record.
  public var cursor: SpaceCursor = 0

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case id, dek, cursor = "seq"
  }
}

public struct FileKey: ListedKey {
  public static let name: StaticString = "deks.files.record"
  public static let listMethod: StaticString = "file.deks.get"
  public static let rewrapMethod: StaticString = "file.deks.rewrap"

  public var id = ""
  public var dek = ByteBuffer()
  /// The last change of the file.
  public var cursor: SpaceCursor = 0

  public init() {}
}

public typealias ListRecordKeysCall = ListKeysCall<RecordKey>
public typealias ListFileKeysCall = ListKeysCall<FileKey>
public typealias RewrapRecordKeysCall = RewrapKeysCall<RecordKey>
public typealias RewrapFileKeysCall = RewrapKeysCall<FileKey>

/// Lists the wrapped keys of a space's records or files.
///
/// The keys come in chunks. A short list is repeated in the result, where some clients expect it.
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
  /// The keys again; nil when they take more than `SyncLimits.repeatedKeysBytesMaximum`.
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
  public var dek = ByteBuffer()

  public init() {}
}

/// Replaces wrapped keys of records or files, all or none.
public struct RewrapKeysCall<Key: ListedKey>: SyncCall, Codable {
  public typealias Result = RewrapResult
  public static var method: StaticString { Key.rewrapMethod }

  public var space = ""
  public var ucan: String?
  public var keys: [RewrappedKey] = []

  public init() {}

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
