public import Core
import Crypto
import HTTP
public import HTTPClient
public import Observability
public import Runtime
public import TLS
import XML

/// A client for one bucket of an S3-compatible service. It signs requests and retries transient errors.
public struct Bucket: Sendable {
  public struct Configuration: Sendable {
    public var address: BucketAddress
    public var region: String
    public var key: AccessKey?
    /// Gives the key if `key` is nil. Without any key the access is anonymous. A bucket that a client has named must not have a chain.
    public var chain: CredentialChain?
    /// The storage class of new objects; nil for the service's default.
    public var storageClass: String?
    /// The maximum number of attempts per request.
    public var attemptsMaximum = 5
    /// The delay before the second attempt, doubled for each further one. Half of it is random.
    public var backoff = Duration.milliseconds(100)
    public var backoffMaximum = Duration.seconds(5)

    public init(_ address: BucketAddress, region: String, key: AccessKey?, chain: CredentialChain? = nil) {
      self.address = address
      self.region = region
      self.key = key
      self.chain = chain
    }
  }

  public let configuration: Configuration
  let client: HTTPClient
  let group: EventLoopGroup
  private let time: any TimeSource
  private let random: any RandomSource

  /// - Parameters:
  ///   - group: its pool computes digests, and its loops run cleanup after cancelled operations.
  ///   - time: the clock for signatures and delays.
  public init(
    _ configuration: Configuration, client: HTTPClient, on group: EventLoopGroup,
    time: any TimeSource = SystemTime(), random: any RandomSource = SystemRandom()
  ) {
    self.configuration = configuration
    self.client = client
    self.group = group
    self.time = time
    self.random = random
  }

  // MARK: Requests

  /// Sends a request, with retries.
  ///
  /// - Throws: `.refused` for an error response.
  private func sendRequest(_ request: BucketRequest) async throws(ObjectStorageError) -> HTTPClientResponse {
    if let key = request.key, !BucketAddress.isKey(key) { throw .malformedKey(key) }
    var attempt = 1
    while true {
      do throws(ObjectStorageError) {
        return try await sendOnce(request)
      } catch {
        guard error.isTransient, attempt < configuration.attemptsMaximum else { throw error }
      }
      try await pause(after: attempt)
      attempt += 1
    }
  }

  /// The key that signs the next request.
  public func currentKey() async throws(ObjectStorageError) -> AccessKey? {
    if let key = configuration.key { return key }
    do { return try await configuration.chain?.key(for: self, at: time.wall) } catch {
      throw Task.isCancelled ? .cancelled : .keyUnavailable(error)
    }
  }

  private func sendOnce(_ request: BucketRequest) async throws(ObjectStorageError) -> HTTPClientResponse {
    let key = try await currentKey()
    let response = try await mappingErrors(request) { () async throws(HTTPClientError) in
      try await client.execute(try request.signed(for: configuration, with: key, at: SigningTime(time.wall)))
    }
    if response.status.category == 2 { return response }
    let document = try await mappingErrors(request) { () async throws(HTTPClientError) in
      try await response.collect(limit: Self.errorBytesMaximum)
    }
    throw .refused(request.explanation(configuration), ServiceErrorResponse(response.head, document))
  }

  /// The limit on the size of error responses.
  private static let errorBytesMaximum = 256 << 10

  /// Adds a description of the request to HTTP client errors.
  private func mappingErrors<Output>(
    _ request: BucketRequest, _ work: () async throws(HTTPClientError) -> Output
  ) async throws(ObjectStorageError) -> Output {
    do throws(HTTPClientError) {
      return try await work()
    } catch {
      if case .cancelled = error { throw .cancelled }
      throw .requestFailed(request.explanation(configuration), error)
    }
  }

  /// Waits before a retry, with exponential backoff and jitter.
  func pause(after attempt: Int) async throws(ObjectStorageError) {
    let backoff = Backoff(configuration.backoff, upTo: configuration.backoffMaximum)
    do throws(CancellationError) {
      try await time.sleep(for: backoff.delay(after: attempt, random))
    } catch {
      throw .cancelled
    }
  }
}

extension Bucket {
  /// The limit on the size of XML documents.
  private static let documentBytesMaximum = 16 << 20
  /// Larger bodies are hashed on the thread pool.
  private static let inlineHashBytesMaximum = 64 << 10

  // MARK: Metadata

  /// The metadata of an object; nil if it does not exist.
  public func summary(of key: String) async throws(ObjectStorageError) -> ObjectSummary? {
    let request = BucketRequest(.head, key)
    do throws(ObjectStorageError) {
      let response = try await sendRequest(request)
      guard let summary = ObjectSummary(key: key, response.fields) else {
        throw malformed(request, "missing Content-Length")
      }
      return summary
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  /// Lists up to `maximum` objects whose keys begin with `prefix`.
  ///
  /// - Parameter next: the continuation token of the previous page.
  public func list(
    prefix: String = "", delimiter: String? = nil, from next: String? = nil, maximum: Int = 1000
  ) async throws(ObjectStorageError) -> ObjectListing {
    var request = BucketRequest(
      .get,
      query: [("list-type", "2"), ("encoding-type", "url"), ("max-keys", "\(maximum)"), ("prefix", prefix)])
    if let delimiter { request.query.append(("delimiter", delimiter)) }
    if let next { request.query.append(("continuation-token", next)) }
    guard let listing = ObjectListing(try await document(request)) else {
      throw malformed(request, "not a bucket listing")
    }
    return listing
  }

  // MARK: Reading

  /// Reads a range of an object. After a lost connection only the rest is requested.
  ///
  /// - Parameters:
  ///   - range: must not be empty or exceed the object.
  ///   - tag: the expected ETag; nil for any.
  public func read(
    _ key: String, _ range: Range<Int>, of tag: ObjectETag? = nil
  ) async throws(ObjectStorageError) -> ByteBuffer {
    precondition(!range.isEmpty && range.lowerBound >= 0, "the range must not be empty")
    var bytes = ByteBuffer()
    var tag = tag
    var attempt = 1
    while true {
      let response = try await sendRequest(rangeRequest(key, range.dropFirst(bytes.count), of: tag))
      tag = tag ?? response.fields["etag"].map { ObjectETag($0) }
      do throws(ObjectStorageError) {
        try await receive(response, key, range.count, into: &bytes)
        return bytes
      } catch {
        guard error.isTransient, attempt < configuration.attemptsMaximum else { throw error }
      }
      try await pause(after: attempt)
      attempt += 1
    }
  }

  /// Reads a range of an object in several concurrent pieces.
  public func read(
    _ key: String, _ range: Range<Int>, pieceBytes: Int, concurrency: Int
  ) async throws(ObjectStorageError) -> ByteBuffer {
    let plan = MultipartPlan(bytes: range.count, partBytes: pieceBytes)
    if plan.count == 1 { return try await read(key, range) }
    // All pieces must come from the same version of the object.
    guard let object = try await summary(of: key) else {
      throw .corrupted(key: key, reason: "it does not exist")
    }
    let pieces = try await Self.forEachPart(of: plan, concurrency: concurrency) {
      (index) async throws(ObjectStorageError) in
      let part = plan[index]
      return try await read(
        key, range.lowerBound + part.lowerBound..<range.lowerBound + part.upperBound, of: object.tag)
    }
    var result = ByteBuffer(capacity: range.count)
    for piece in pieces { result.append(piece) }
    return result
  }

  private func rangeRequest(_ key: String, _ range: Range<Int>, of tag: ObjectETag?) -> BucketRequest {
    var request = BucketRequest(.get, key)
    request.fields.append("Range", "bytes=\(range.lowerBound)-\(range.upperBound - 1)")
    // The rest of another version would not match.
    if let tag, !tag.text.isEmpty { request.fields.append("If-Match", "\(tag)") }
    return request
  }

  private func receive(
    _ response: HTTPClientResponse, _ key: String, _ count: Int, into bytes: inout ByteBuffer
  ) async throws(ObjectStorageError) {
    let request = BucketRequest(.get, key)
    guard response.status == 206 else { throw malformed(request, "the service does not support ranges") }
    bytes.reserve(count - bytes.count)
    while true {
      let piece = try await mappingErrors(request) { () async throws(HTTPClientError) in
        try await response.nextChunk()
      }
      guard let piece else { break }
      guard piece.count <= count - bytes.count else { throw malformed(request, "more data than requested") }
      bytes.append(piece)
    }
    guard bytes.count == count else {
      throw .corrupted(key: key, reason: "it ends \(count - bytes.count) bytes before the end of the range")
    }
  }

  // MARK: Writing

  /// Stores an object in one piece. The service verifies the digests.
  ///
  /// - Parameter isNew: fails if the object exists (`ObjectStorageError.alreadyExists`). Services without
  ///   conditional writes overwrite it nevertheless.
  @discardableResult
  public func put(
    _ data: ByteBuffer, as key: String, isNew: Bool = false
  ) async throws(ObjectStorageError) -> ObjectETag {
    var request = BucketRequest(.put, key)
    if isNew { request.fields.append("If-None-Match", "*") }
    if let storageClass = configuration.storageClass {
      request.fields.append("x-amz-storage-class", storageClass)
    }
    let digests = try await digests(of: data)
    request.setBody(data, digests)
    let fields = try await finish(request)
    return ObjectETag(fields["etag"] ?? "\(digests.md5)")
  }

  /// Deletes an object, if it exists.
  public func remove(_ key: String) async throws(ObjectStorageError) {
    do throws(ObjectStorageError) {
      _ = try await finish(BucketRequest(.delete, key))
    } catch {
      guard case .refused(_, let response) = error, response.status == 404, response.code != "NoSuchBucket"
      else {
        throw error
      }
    }
  }

  // MARK: Requests

  /// Sends a request whose result is in the response fields. The body is read to reuse the connection.
  func finish(_ request: BucketRequest) async throws(ObjectStorageError) -> HTTPFields {
    let response = try await sendRequest(request)
    _ = try await mappingErrors(request) { () async throws(HTTPClientError) in
      try await response.collect(limit: Self.documentBytesMaximum)
    }
    return response.fields
  }

  /// Sends a request whose result is an XML document.
  func document(_ request: BucketRequest) async throws(ObjectStorageError) -> XMLElement {
    let response = try await sendRequest(request)
    let body = try await mappingErrors(request) { () async throws(HTTPClientError) in
      try await response.collect(limit: Self.documentBytesMaximum)
    }
    do throws(XMLError) {
      return try XMLElement(parsing: body)
    } catch {
      throw malformed(request, "\(error)")
    }
  }

  func malformed(_ request: BucketRequest, _ reason: String) -> ObjectStorageError {
    .malformedResponse(request.explanation(configuration), reason: reason)
  }

  /// Computes the digests of a body, on the thread pool if it is large.
  func digests(of body: ByteBuffer) async throws(ObjectStorageError) -> BodyDigests {
    if body.count <= Self.inlineHashBytesMaximum { return BodyDigests(body) }
    return try await onPool { BodyDigests(body) }
  }

  func onPool<Output: Sendable>(
    _ work: @escaping @Sendable () -> Output
  ) async throws(ObjectStorageError) -> Output {
    do throws(PoolError) {
      return try await group.pool.run(whenFull: .wait, work)
    } catch {
      throw error == .cancelled ? .cancelled : .sourceFailed(error)
    }
  }
}

extension HTTPClient {
  /// An HTTP client configured for object storage. Blocks, because it reads certificate files.
  ///
  /// - Parameters:
  ///   - trust: the trusted certificates; by default those of the system.
  ///   - admits: filters the addresses to connect to; nil for all.
  public static func forObjects(
    name: String, on group: EventLoopGroup, trust: TLSClientConfiguration = TLSClientConfiguration(),
    admits: (@Sendable (IPAddress) -> Bool)? = nil,
    metrics: MetricRegistry? = nil
  ) throws(TLSError) -> HTTPClient {
    var configuration = HTTPClient.Configuration(name: name)
    configuration.tls = try TLSClientContext(trust)
    // One connection per part: on a shared HTTP/2 connection they would slow each other down.
    configuration.version = .http11
    configuration.admits = admits
    configuration.timeouts.connect = .seconds(5)
    configuration.timeouts.handshake = .seconds(5)
    // Completing a large multipart upload takes a while.
    configuration.timeouts.head = .seconds(120)
    // `Bucket` has its own retries. This replaces only connections that the service has closed.
    configuration.retries.attemptsMaximum = 2
    return HTTPClient(configuration, on: group, metrics: metrics)
  }
}

// MARK: Transfers

extension Bucket {
  /// The default number of concurrent part transfers.
  public static let concurrencyDefault = 4

  /// Stores an object, as a multipart upload if it is large, and verifies the stored size and ETag.
  ///
  /// - Parameters:
  ///   - bytes: the size of the object.
  ///   - concurrency: the number of concurrent part uploads, each of which takes 8 MiB of memory or more.
  ///   - read: returns a range of the object. It is called concurrently, once for each range.
  ///   - onProgress: called with the number of stored bytes. An error ends the upload.
  @discardableResult
  public func upload(
    _ key: String, bytes: Int, concurrency: Int = concurrencyDefault,
    reading read: @escaping @Sendable (Range<Int>) async throws -> ByteBuffer,
    onProgress: (Int) async throws -> Void = { _ in }
  ) async throws(ObjectStorageError) -> ObjectSummary {
    guard bytes <= MultipartPlan.bytesMaximum else {
      throw .tooLarge(bytes: bytes, bytesMaximum: MultipartPlan.bytesMaximum)
    }
    let plan = MultipartPlan(bytes: bytes)
    let expected: ObjectETag
    if plan.count == 1 {
      let data = try await Self.part(0..<bytes, read)
      try await put(data, as: key)
      expected = ObjectETag(try await digests(of: data).md5)
      try await report(bytes, onProgress)
    } else {
      expected = try await uploadParts(key, plan, concurrency, read, onProgress)
    }
    guard let stored = try await summary(of: key) else {
      throw .corrupted(key: key, reason: "it does not exist")
    }
    try stored.check(bytes: bytes, expected)
    return stored
  }

  private func report(
    _ bytes: Int, _ onProgress: (Int) async throws -> Void
  ) async throws(ObjectStorageError) {
    do { try await onProgress(bytes) } catch { throw .sourceFailed(error) }
  }

  private static func part(
    _ range: Range<Int>, _ read: @Sendable (Range<Int>) async throws -> ByteBuffer
  ) async throws(ObjectStorageError) -> ByteBuffer {
    let data: ByteBuffer
    do { data = try await read(range) } catch { throw .sourceFailed(error) }
    precondition(data.count == range.count, "the data must have the requested length")
    return data
  }

  private func uploadParts(
    _ key: String, _ plan: MultipartPlan, _ concurrency: Int,
    _ read: @escaping @Sendable (Range<Int>) async throws -> ByteBuffer,
    _ onProgress: (Int) async throws -> Void
  ) async throws(ObjectStorageError) -> ObjectETag {
    let upload = try await beginUpload(of: key)
    do throws(ObjectStorageError) {
      var stored = 0
      let parts = try await Self.forEachPart(
        of: plan, concurrency: concurrency,
        { (index) async throws(ObjectStorageError) in
          try await upload.store(try await Self.part(plan[index], read), at: index)
        },
        onEnd: { index in
          stored += plan[index].count
          try await onProgress(stored)
        })
      try await upload.complete(parts)
      return ObjectETag(ofParts: parts.map(\.digest))
    } catch {
      await upload.abort()
      throw error
    }
  }

  /// Aborts incomplete multipart uploads of an object, which remain after a crash.
  public func removeUploads(of key: String) async throws(ObjectStorageError) {
    let uploads = try await document(BucketRequest(.get, query: [("uploads", ""), ("prefix", key)]))
    for upload in uploads.all("Upload") where upload["Key"] == key {
      do throws(ObjectStorageError) {
        _ = try await finish(BucketRequest(.delete, key, query: [("uploadId", upload["UploadId"])]))
      } catch {
        guard error.isNotFound else { throw error }
      }
    }
  }
}

extension ObjectSummary {
  /// Compares size and ETag, as far as the service reports a digest.
  func check(bytes expected: Int, _ expectedTag: ObjectETag) throws(ObjectStorageError) {
    guard bytes == expected else {
      throw .corrupted(key: key, reason: "it has \(bytes) bytes instead of \(expected)")
    }
    guard hasDigest, tag.isDigest else { return }
    guard tag == expectedTag else {
      throw .corrupted(key: key, reason: "its ETag is \(tag) instead of \(expectedTag)")
    }
  }
}

extension Bucket {
  /// The size of the pieces in which parts are read.
  private static let pieceBytes = 8 << 20

  /// Reads an object in pieces. It must not change meanwhile.
  ///
  /// - Parameters:
  ///   - object: the result of `summary`.
  ///   - concurrency: the number of concurrent reads, each of up to 8 MiB.
  ///   - write: stores a piece at an offset. Pieces arrive in any order.
  ///   - onProgress: called with the number of received bytes. An error ends the download.
  /// - Throws: `.corrupted` when the content does not match the ETag.
  public func download(
    _ object: ObjectSummary, concurrency: Int = concurrencyDefault,
    writing write: @escaping @Sendable (ByteBuffer, Int) async throws -> Void,
    onProgress: (Int) async throws -> Void = { _ in }
  ) async throws(ObjectStorageError) {
    if object.bytes == 0 { return }
    let storedPlan =
      object.hasDigest && object.tag.isDigest
      ? MultipartPlan(bytes: object.bytes, partCount: object.tag.partCount) : nil
    let plan = storedPlan ?? MultipartPlan(bytes: object.bytes)
    var received = 0
    let digests = try await Self.forEachPart(
      of: plan, concurrency: concurrency,
      { (index) async throws(ObjectStorageError) in try await fetch(plan[index], of: object, write) },
      onEnd: { index in
        received += plan[index].count
        try await onProgress(received)
      })
    guard storedPlan != nil else { return }
    try object.check(
      bytes: object.bytes, object.tag.partCount == nil ? ObjectETag(digests[0]) : ObjectETag(ofParts: digests)
    )
  }

  /// Reads one part and returns its digest.
  private func fetch(
    _ part: Range<Int>, of object: ObjectSummary,
    _ write: @Sendable (ByteBuffer, Int) async throws -> Void
  ) async throws(ObjectStorageError) -> Digest<MD5> {
    var digest = MD5()
    for start in stride(from: part.lowerBound, to: part.upperBound, by: Self.pieceBytes) {
      let piece = try await read(
        object.key, start..<min(start + Self.pieceBytes, part.upperBound), of: object.tag)
      let before = digest
      digest = try await onPool {
        var digest = before
        digest.update(piece)
        return digest
      }
      do { try await write(piece, start) } catch { throw .sourceFailed(error) }
    }
    return digest.finalize()
  }
}

extension Bucket {
  /// Processes the parts of an object, at most `concurrency` at a time. The first error cancels the others.
  ///
  /// - Parameter onEnd: called after each part, never concurrently.
  /// - Returns: the results in the order of the parts.
  private static func forEachPart<Output: Sendable>(
    of plan: MultipartPlan, concurrency: Int,
    _ work: @escaping @Sendable (Int) async throws(ObjectStorageError) -> Output,
    onEnd: (Int) async throws -> Void = { _ in }
  ) async throws(ObjectStorageError) -> [Output] {
    let outcome: Result<[Output], ObjectStorageError> = await withTaskGroup(
      of: (Int, Result<Output, ObjectStorageError>).self
    ) { group in
      var outputs: [Int: Output] = [:]
      var next = 0
      func begin() {
        guard next < plan.count else { return }
        let index = next
        next += 1
        group.addTask {
          let result = await Result { () async throws(ObjectStorageError) in try await work(index) }
          return (index, result)
        }
      }
      for _ in 0..<max(1, concurrency) { begin() }
      for await (index, result) in group {
        do {
          outputs[index] = try result.get()
          try await onEnd(index)
          begin()
        } catch {
          // Results of running tasks are not needed, but the group waits for them.
          group.cancelAll()
          return .failure(error as? ObjectStorageError ?? .sourceFailed(error))
        }
      }
      return .success((0..<plan.count).compactMap { outputs[$0] })
    }
    return try outcome.get()
  }
}

/// The division of an object into the parts of a multipart upload. All parts but the last have the same size.
struct MultipartPlan: Hashable, Sendable {
  static let partsMaximum = 10_000
  /// The maximum size of an object.
  static let bytesMaximum = 5 << 40
  /// The default part size: large enough for efficient requests, small enough for memory.
  static let partBytesDefault = 8 << 20

  let bytes: Int
  let partBytes: Int

  init(bytes: Int, partBytes: Int) {
    precondition(partBytes > 0, "the part size must be positive")
    self.bytes = bytes
    self.partBytes = partBytes
  }

  /// The plan for a new object.
  init(bytes: Int) {
    var length = Self.partBytesDefault
    while bytes > length * Self.partsMaximum { length *= 2 }
    self.bytes = bytes
    partBytes = length
  }

  /// The plan with which an existing object was stored, assuming that the part size is 8 MiB times a power of
  /// two, as with all known clients.
  ///
  /// - Parameter partCount: the number of parts; nil for an object stored in one piece.
  /// - Returns: nil when no such plan has this number of parts.
  init?(bytes: Int, partCount: Int?) {
    self.bytes = bytes
    guard let partCount else {
      partBytes = max(bytes, 1)
      return
    }
    var length = Self.partBytesDefault
    while length < bytes, (bytes - 1) / length + 1 > partCount { length *= 2 }
    guard (max(bytes, 1) - 1) / length + 1 == partCount else { return nil }
    partBytes = length
  }

  /// An empty object has one part.
  var count: Int { (max(bytes, 1) - 1) / partBytes + 1 }

  /// The byte range of a part.
  subscript(index: Int) -> Range<Int> {
    index * partBytes..<min((index + 1) * partBytes, bytes)
  }
}
