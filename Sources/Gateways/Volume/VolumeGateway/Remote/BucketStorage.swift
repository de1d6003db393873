import Core
import Disk
import HTTPClient
public import Needles
public import Observability
import Runtime
import S3
import TLS
public import VolumeProtocol

/// A bucket as remote storage for the data of volumes.
///
/// Readers block a thread of their own while an event loop sends the request.
struct BucketStorage: RemoteStorage {
  let bucket: Bucket
  let group: EventLoopGroup
  let logger: Logger
  private let failures = LogThrottle(every: .seconds(5))
  private let failureCache = FailureCache()

  /// The maximum length of a read request.
  private static let readBytesMaximum = 16 << 20
  /// The maximum number of parts that are transferred in parallel.
  private static let concurrencyMaximum = 64

  init(_ bucket: Bucket, on group: EventLoopGroup, logger: Logger) {
    self.bucket = bucket
    self.group = group
    self.logger = logger
  }

  // MARK: Transfers

  func store(
    _ data: File, bytes: Int, as key: String, concurrency: Int?, onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError) {
    let pool = group.pool
    _ = try await wrapStorageErrors { () async throws(ObjectStorageError) in
      try await bucket.upload(
        key, bytes: bytes, concurrency: Self.allowed(concurrency),
        reading: { range in
          try await pool.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }) {
            () throws(NeedleError) in
            var part = ByteBuffer(capacity: range.count)
            try NeedleError.wrapFileErrors { () throws(FileError) in
              try data.read(exactly: range.count, into: &part, at: range.lowerBound)
            }
            return part
          }
        }, onProgress: { bytes in try await onProgress(bytes) })
    }
  }

  func fetch(
    _ key: String, bytes: Int, into data: File, concurrency: Int?,
    onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError) {
    let pool = group.pool
    try await wrapStorageErrors { () async throws(ObjectStorageError) in
      guard let object = try await bucket.summary(of: key) else {
        throw .corrupted(key: key, reason: "it is not there")
      }
      guard object.bytes == bytes else {
        throw .corrupted(key: key, reason: "it has \(object.bytes) bytes, and the volume had \(bytes)")
      }
      try await bucket.download(
        object, concurrency: Self.allowed(concurrency),
        writing: { piece, offset in
          try await pool.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }) {
            () throws(NeedleError) in
            try NeedleError.wrapFileErrors { () throws(FileError) in try data.write(piece, at: offset) }
          }
        }, onProgress: { bytes in try await onProgress(bytes) })
    }
  }

  func remove(_ key: String) async throws(NeedleError) {
    try await wrapStorageErrors { () async throws(ObjectStorageError) in
      try await bucket.removeUploads(of: key)
      try await bucket.remove(key)
    }
  }

  private static func allowed(_ concurrency: Int?) -> Int {
    min(concurrency ?? Bucket.concurrencyDefault, concurrencyMaximum)
  }

  /// Runs an operation on the bucket. Its error becomes a `NeedleError`.
  private func wrapStorageErrors<Output>(
    _ work: () async throws(ObjectStorageError) -> Output
  ) async throws(NeedleError) -> Output {
    do {
      return try await work()
    } catch .cancelled {
      throw .notRun(.cancelled)
    } catch .sourceFailed(let cause as NeedleError) {
      throw cause
    } catch {
      throw .remoteStorage("\(error)")
    }
  }

  // MARK: Reading

  func read(
    _ key: String, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) {
    precondition(EventLoop.current == nil, "a loop cannot wait for a remote storage")
    var done = 0
    while done < bytes.count {
      let start = offset + done
      let piece = try readPiece(key, start..<start + min(Self.readBytesMaximum, bytes.count - done))
      piece.withReadableBytes {
        UnsafeMutableRawBufferPointer(rebasing: bytes[done...]).copyMemory(from: $0)
      }
      done += piece.count
    }
  }

  private func readPiece(_ key: String, _ range: Range<Int>) throws(ErrorNumber) -> ByteBuffer {
    if failureCache.isActive { throw .remoteFailure }
    let completed = ThreadSemaphore()
    let outcome = LockedValue<Result<ByteBuffer, ObjectStorageError>?>(nil)
    group.next().spawn { [bucket] in
      let result: Result<ByteBuffer, ObjectStorageError>
      do throws(ObjectStorageError) {
        result = .success(try await bucket.read(key, range))
      } catch {
        result = .failure(error)
      }
      outcome.withLock { $0 = result }
      completed.signal()
    }
    completed.wait()
    do {
      guard let result = outcome.withLock({ $0 }) else { preconditionFailure("the request has completed") }
      return try result.get()
    } catch {
      if case .requestFailed = error { failureCache.start() }
      logger.limited(by: failures)?.error(
        "reading volume data from remote storage failed", ["cause": .error(error)])
      throw error.isNotFound ? .notFound : .remoteFailure
    }
  }
}

/// A flag that is set for a few seconds after a request got no response. Waiting readers then fail at once,
/// instead of one timeout after the other.
private final class FailureCache: Sendable {
  private static let length = Duration.seconds(3)
  private let end = LockedValue(MonotonicInstant(nanoseconds: 0))
  private let time = SystemTime()

  var isActive: Bool { time.monotonic < end.withLock { $0 } }

  func start() {
    let end = time.monotonic.advanced(by: Self.length)
    self.end.withLock { $0 = end }
  }
}

/// An error in a section of `master.toml` about a remote storage.
public struct StorageConfigurationError: Error, CustomStringConvertible, Sendable {
  let backend: MasterPb_StorageBackend
  let reason: String

  init(_ backend: MasterPb_StorageBackend, _ reason: String) {
    self.backend = backend
    self.reason = reason
  }

  public var description: String {
    "[storage.backend.\(backend.type).\(backend.id)] in master.toml: \(reason)"
  }
}

/// The remote storages that the master has configured. They live until the process ends.
///
/// They have event loops and threads of their own, so that an unresponsive service delays neither reads from
/// disks nor DNS lookups.
public final class BucketStorages: Sendable {
  /// The maximum number of needles that are read in parallel.
  private static let readersMaximum = 64

  public let storages: RemoteStorages
  private let group: EventLoopGroup
  private let readers: BlockingPool
  private let client: HTTPClient

  /// Creates the configured storages, which blocks for a moment.
  ///
  /// - Throws: `StorageConfigurationError` when one cannot be used, because its volumes would be unavailable.
  public init(
    _ backends: [MasterPb_StorageBackend], metrics: MetricRegistry, logger: Logger
  ) async throws {
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.name = "remote"
    group = try EventLoopGroup(loops)
    readers = try BlockingPool(name: "remote-read", threads: Self.readersMaximum, queueLimit: 4096)
    client = try .forObjects(name: "volume-tiers", on: group, metrics: metrics)
    var storages: [RemoteStorageName: any RemoteStorage] = [:]
    for backend in backends {
      let name = RemoteStorageName(type: backend.type, id: backend.id)
      let bucket = Bucket(try Self.configuration(backend), client: client, on: group)
      guard try await bucket.currentKey() != nil else {
        throw StorageConfigurationError(
          backend,
          "there is no access key: set aws_access_key_id and aws_secret_access_key, or give the volume server a role, the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the file ~/.aws/credentials"
        )
      }
      storages[name] = BucketStorage(bucket, on: group, logger: logger.with(["storage": .describing(name)]))
    }
    self.storages = RemoteStorages(storages, readers: readers)
  }

  /// Parses a section `[storage.backend.s3.…]` of `master.toml`.
  static func configuration(
    _ backend: MasterPb_StorageBackend
  ) throws(StorageConfigurationError) -> Bucket.Configuration {
    guard backend.type == "s3" else {
      throw StorageConfigurationError(
        backend,
        "type \(backend.type) is not supported: move its volumes back with volume.tier.download, and remove the section"
      )
    }
    func text(_ name: String) -> String? {
      let text = backend.properties[name] ?? ""
      return text.isEmpty ? nil : text
    }
    guard let bucket = text("bucket") else { throw StorageConfigurationError(backend, "bucket is not set") }
    let region = text("region") ?? "us-east-1"
    let address: BucketAddress
    do {
      address = try BucketAddress(
        bucket, endpoint: text("endpoint") ?? "", region: region,
        isInPath: text("force_path_style") != "false")
    } catch {
      throw StorageConfigurationError(backend, "\(error)")
    }
    var configuration = Bucket.Configuration(
      address, region: region, key: AccessKey(settings: backend.properties), chain: .process)
    configuration.storageClass = text("storage_class") ?? "STANDARD_IA"
    return configuration
  }
}
