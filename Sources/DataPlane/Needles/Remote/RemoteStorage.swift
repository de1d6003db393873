public import Disk
public import Runtime

/// Name of a remote storage, such as `s3.default`.
public struct RemoteStorageName: Hashable, Sendable {
  /// Storage type, such as `s3`.
  public let type: String
  /// Name among the storages of the same type.
  public let id: String

  /// Used when only the type is given.
  public static let defaultID = "default"

  public init(type: String, id: String) {
    self.type = type
    self.id = id.isEmpty ? Self.defaultID : id
  }

  /// Parses `s3.default`, or `s3` for the same; nil for anything else.
  public init?(_ text: String) {
    let parts = text.split(separator: ".", omittingEmptySubsequences: false)
    guard parts.count <= 2, parts.allSatisfy({ !$0.isEmpty }) else { return nil }
    self.init(type: String(parts[0]), id: parts.count == 2 ? String(parts[1]) : "")
  }
}

extension RemoteStorageName: CustomStringConvertible {
  public var description: String { "\(type).\(id)" }
}

/// Receives the number of bytes that were transferred. An error ends the transfer.
public typealias TransferProgressHandler = @Sendable (Int) async throws(NeedleError) -> Void

/// A remote storage for the data of tiered volumes.
public protocol RemoteStorage: Sendable {
  /// Uploads the first `bytes` of a file as a new object, and verifies it.
  ///
  /// - Parameter concurrency: limit of parts that are sent at a time; nil for the default.
  func store(
    _ data: File, bytes: Int, as key: String, concurrency: Int?, onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError)

  /// Downloads an object into an empty file, and verifies it.
  func fetch(
    _ key: String, bytes: Int, into data: File, concurrency: Int?,
    onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError)

  /// Removes an object, and the parts of an incomplete upload. Does nothing when there are none.
  func remove(_ key: String) async throws(NeedleError)

  /// Fills `bytes` with the object's content from `offset` on. Blocks.
  func read(
    _ key: String, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber)
}

/// The remote storages that a server is configured for.
public struct RemoteStorages: Sendable {
  private let storages: [RemoteStorageName: any RemoteStorage]
  /// Threads that wait for remote storages, so that those for disks remain free; nil without storages.
  let readers: BlockingPool?

  public init() {
    storages = [:]
    readers = nil
  }

  /// - Parameter readers: as many threads as needles can be read at a time.
  public init(_ storages: [RemoteStorageName: any RemoteStorage], readers: BlockingPool) {
    self.storages = storages
    self.readers = readers
  }

  public subscript(name: RemoteStorageName) -> (any RemoteStorage)? { storages[name] }

  /// In alphabetical order.
  public var names: [String] { storages.keys.map(\.description).sorted() }
}

/// The data of a tiered volume as a file.
struct RemoteData: RemoteFileProvider {
  let object: VolumeInfo.RemoteFile
  let storage: any RemoteStorage

  /// The path is only used in errors.
  var file: File { File(reading: self, path: FilePath("\(object.storage)") / object.key) }

  var status: FileStatus {
    let modified = Int64(clamping: object.modifiedAt).multipliedReportingOverflow(by: 1_000_000_000)
    return FileStatus(
      kind: .file, bytes: Int(clamping: object.fileBytes), allocatedBytes: 0, links: 1,
      mode: FileMode(rawValue: 0o444), inode: 0, device: 0,
      modified: Timestamp(nanoseconds: modified.overflow ? .max : modified.partialValue))
  }

  func read(into bytes: UnsafeMutableRawBufferPointer, at offset: Int) throws(ErrorNumber) {
    try storage.read(object.key, into: bytes, at: offset)
  }
}

extension VolumeInfo.RemoteFile {
  public var storage: RemoteStorageName { RemoteStorageName(type: backendType, id: backendID) }
}
