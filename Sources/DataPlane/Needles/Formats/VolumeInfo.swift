public import Core
public import Disk
import JSON

/// The description of a volume (`.vif`), a protobuf message in JSON. Numbers may be strings, since several
/// generations of servers wrote it.
public struct VolumeInfo: Hashable, Sendable {
  /// A remote copy of a volume file.
  public struct RemoteFile: Hashable, Sendable {
    /// Storage type, such as `s3`.
    public var backendType = ""
    /// Name of the configured storage.
    public var backendID = ""
    /// Object key.
    public var key = ""
    /// Offset of the copy's first byte within the file.
    public var offset: UInt64 = 0
    public var fileBytes: UInt64 = 0
    /// Last modification in seconds since 1970.
    public var modifiedAt: UInt64 = 0
    /// The copied file, such as `.dat`.
    public var fileExtension = ""

    public init() {}
  }

  /// Erasure coding parameters of a volume.
  public struct ShardConfiguration: Hashable, Sendable {
    public var dataShards: UInt32 = 0
    public var parityShards: UInt32 = 0
    /// Encoding time in nanoseconds since 1970.
    public var encodedAt: Int64 = 0
    /// Block length; 0 for the older layout with two lengths.
    public var blockBytes: Int64 = 0

    public init() {}
  }

  /// Remote copies. A volume that has any is tiered.
  public var files: [RemoteFile] = []
  /// Record layout.
  public var version: UInt32 = 0
  /// Replica placement, which overrides the superblock's unless it is empty.
  public var replication = ""
  /// Offset width of the index; 0 if unknown.
  public var offsetBytes: UInt32 = 0
  /// Length of the data file when it was erasure coded.
  public var dataFileBytes: Int64 = 0
  /// Expiry of a volume with a TTL, in seconds since 1970.
  public var expiresAt: UInt64 = 0
  /// The volume rejects writes.
  public var isReadOnly = false
  /// Nil for a volume that was never erasure coded.
  public var shards: ShardConfiguration?
  /// Deletions are allowed despite `isReadOnly`.
  public var canDelete = false

  /// Limit of the file's length. Thousands of remote copies fit.
  public static let bytesMaximum = 4 << 20

  public init() {}

  /// The encoded file.
  public var json: ByteBuffer {
    var writer = JSONWriter(style: .pretty(indent: 2))
    writer.beginObject()
    writer.key("files")
    writer.beginArray()
    for file in files { file.write(to: &writer) }
    writer.endArray()
    writer.key("version")
    writer.integer(version)
    writer.key("replication")
    writer.string(replication)
    writer.key("bytesOffset")
    writer.integer(offsetBytes)
    writer.key("datFileSize")
    writer.quotedInteger(dataFileBytes)
    writer.key("expireAtSec")
    writer.quotedInteger(expiresAt)
    writer.key("readOnly")
    writer.bool(isReadOnly)
    writer.key("ecShardConfig")
    if let shards { shards.write(to: &writer) } else { writer.null() }
    writer.key("readOnlyCanDelete")
    writer.bool(canDelete)
    writer.endObject()
    return writer.finish()
  }
}

extension VolumeInfo.RemoteFile {
  fileprivate func write(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.key("backendType")
    writer.string(backendType)
    writer.key("backendId")
    writer.string(backendID)
    writer.key("key")
    writer.string(key)
    writer.key("offset")
    writer.quotedInteger(offset)
    writer.key("fileSize")
    writer.quotedInteger(fileBytes)
    writer.key("modifiedTime")
    writer.quotedInteger(modifiedAt)
    writer.key("extension")
    writer.string(fileExtension)
    writer.endObject()
  }
}

extension VolumeInfo.ShardConfiguration {
  fileprivate func write(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.key("dataShards")
    writer.integer(dataShards)
    writer.key("parityShards")
    writer.integer(parityShards)
    writer.key("encodeTsNs")
    writer.quotedInteger(encodedAt)
    // Older servers reject files with unknown keys, so this one is written only when needed.
    if blockBytes != 0 {
      writer.key("blockSize")
      writer.quotedInteger(blockBytes)
    }
    writer.endObject()
  }
}

extension VolumeInfo {
  /// Loads the file at `path`; nil when it is missing or empty.
  public static func load(
    _ files: any FileSystem, from path: FilePath
  ) throws(NeedleError) -> VolumeInfo? {
    let content: ByteBuffer
    do {
      content = try files.contents(of: path, bytesMaximum: bytesMaximum)
    } catch {
      if error.isNotFound { return nil }
      throw .file(error)
    }
    return content.isEmpty ? nil : try VolumeInfo(json: content.readable)
  }

  /// Replaces the file at `path` atomically.
  public func store(_ files: any FileSystem, at path: FilePath) throws(NeedleError) {
    try NeedleError.wrapFileErrors { () throws(FileError) in try files.replace(atomically: path, with: json) }
  }

  /// Decodes a `.vif` file. Servers wrote keys in camel case and in snake case, and two keys have older
  /// names. Unknown keys are ignored.
  public init(json: RawSpan) throws(NeedleError) {
    self.init()
    do {
      var reader = try JSONReader(json)
      try reader.beginObject()
      while try reader.nextKey() {
        switch normalized(reader.text) {
        case "files": try Self.readFiles(&reader, into: &files)
        case "version": version = try readNumber(&reader)
        case "replication": replication = try readText(&reader)
        case "bytesoffset": offsetBytes = try readNumber(&reader)
        case "datfilesize": dataFileBytes = try readNumber(&reader)
        case "expireatsec", "destroytime": expiresAt = try readNumber(&reader)
        case "readonly": isReadOnly = try readFlag(&reader)
        case "ecshardconfig": shards = try ShardConfiguration(&reader)
        case "readonlycandelete": canDelete = try readFlag(&reader)
        default: try reader.skipValue()
        }
      }
      try reader.finish()
    } catch {
      throw .malformed("volume description: \(error)")
    }
  }

  @_lifetime(reader: copy reader)
  private static func readFiles(
    _ reader: inout JSONReader, into files: inout [RemoteFile]
  ) throws(JSONError) {
    if try reader.readNullIfPresent() { return }
    try reader.beginArray()
    while try reader.nextElement() { files.append(try RemoteFile(&reader)) }
  }
}

extension VolumeInfo.RemoteFile {
  @_lifetime(reader: copy reader)
  fileprivate init(_ reader: inout JSONReader) throws(JSONError) {
    self.init()
    try reader.beginObject()
    while try reader.nextKey() {
      switch normalized(reader.text) {
      case "backendtype": backendType = try readText(&reader)
      case "backendid": backendID = try readText(&reader)
      case "key": key = try readText(&reader)
      case "offset": offset = try readNumber(&reader)
      case "filesize": fileBytes = try readNumber(&reader)
      case "modifiedtime": modifiedAt = try readNumber(&reader)
      case "extension": fileExtension = try readText(&reader)
      default: try reader.skipValue()
      }
    }
  }
}

extension VolumeInfo.ShardConfiguration {
  @_lifetime(reader: copy reader)
  fileprivate init?(_ reader: inout JSONReader) throws(JSONError) {
    if try reader.readNullIfPresent() { return nil }
    self.init()
    try reader.beginObject()
    while try reader.nextKey() {
      switch normalized(reader.text) {
      case "datashards": dataShards = try readNumber(&reader)
      case "parityshards": parityShards = try readNumber(&reader)
      case "encodetsns": encodedAt = try readNumber(&reader)
      case "blocksize": blockBytes = try readNumber(&reader)
      default: try reader.skipValue()
      }
    }
  }
}

/// Removes the differences between the spellings of a key.
private func normalized(_ key: String) -> String {
  String(decoding: key.utf8.lazy.filter { $0 != UInt8(ascii: "_") }, as: UTF8.self).lowercased()
}

@_lifetime(reader: copy reader)
private func readText(_ reader: inout JSONReader) throws(JSONError) -> String {
  try reader.readNullIfPresent() ? "" : try reader.readString()
}

@_lifetime(reader: copy reader)
private func readFlag(_ reader: inout JSONReader) throws(JSONError) -> Bool {
  try reader.readNullIfPresent() ? false : try reader.readBool()
}

/// Reads an integer, which may be a string.
@_lifetime(reader: copy reader)
private func readNumber<Number: FixedWidthInteger>(_ reader: inout JSONReader) throws(JSONError) -> Number {
  switch try reader.peek() {
  case .null:
    try reader.readNull()
    return 0
  case .string:
    guard let number = Number(try reader.readString()) else { throw reader.failure(.notAnInteger) }
    return number
  default: return try reader.readInteger()
  }
}
