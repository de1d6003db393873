public import Core
public import Disk
public import Runtime
public import S3

/// Storage for the encrypted contents of files. A content is written once, and again only if it is damaged or its file was never recorded.
public protocol BlobStore: Sendable {
  /// Begins an upload; nil when the file has a content, which stays.
  ///
  /// - Parameter bytes: the size of the content.
  func begin(_ blob: BlobName, bytes: Int) async throws(BlobError) -> (any BlobWriter)?

  /// Begins an upload that replaces the content when it is finished.
  func replace(_ blob: BlobName) async throws(BlobError) -> any BlobWriter

  /// Opens a content for reading; nil when there is none.
  func content(of blob: BlobName) async throws(BlobError) -> BlobContent?

  /// Removes a content, if there is one.
  func remove(_ blob: BlobName) async throws(BlobError)

  /// Lists the contents that were stored before a moment, in pages.
  ///
  /// - Parameter next: that of the previous page.
  func list(storedBefore moment: Timestamp, from next: String?) async throws(BlobError) -> BlobPage
}

public struct BlobPage: Sendable {
  public var blobs: [BlobName] = []
  /// The position of the next page; nil on the last one.
  public var next: String?

  public init() {}
}

/// An upload. Its content cannot be read before `finish`.
public protocol BlobWriter: Sendable {
  mutating func write(_ piece: ByteBuffer) async throws(BlobError)

  /// Stores the content durably. The last call.
  ///
  /// - Returns: false when another upload of the file has finished first, whose content stays.
  mutating func finish() async throws(BlobError) -> Bool

  /// Discards the upload, also after an error. The last call.
  mutating func abandon() async
}

public struct BlobName: Hashable, Sendable {
  public let space: UUID
  public let file: UUID

  public init(space: UUID, file: UUID) {
    self.space = space
    self.file = file
  }

  /// The path in every store. betterbase-sync uses the same.
  public var path: String { "\(Self.spaces)/\(space.text())/files/\(file.text())" }

  static let spaces = "spaces"

  /// Parses a path; nil for one that is not a content's.
  init?(path: String) {
    let parts = path.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
    guard parts.count == 4, parts[0] == Self.spaces, parts[2] == "files", let space = UUID(parts[1]),
      let file = UUID(parts[3])
    else { return nil }
    self.init(space: space, file: file)
  }
}

public enum BlobContent: Sendable {
  /// A local file, which is open while a reference to it exists.
  case file(File, bytes: Int)
  /// A content in a remote store, which is read in ranges.
  case remote(bytes: Int, read: @Sendable (Range<Int>) async throws(BlobError) -> ByteBuffer)

  public var bytes: Int {
    switch self {
    case .file(_, let bytes), .remote(let bytes, _): bytes
    }
  }
}

public enum BlobError: Error, Sendable {
  case disk(FileError)
  case service(ObjectStorageError)
  case cluster(String)
}

extension BlobError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .disk(let error): "\(error)"
    case .service(let error): "\(error)"
    case .cluster(let reason): reason
    }
  }
}
