import Core
public import Runtime
public import S3

/// A blob store in an S3 bucket, which several servers may share.
public struct BucketBlobStore: BlobStore {
  private let bucket: Bucket

  public init(_ bucket: Bucket) { self.bucket = bucket }

  public func begin(_ blob: BlobName, bytes: Int) async throws(BlobError) -> (any BlobWriter)? {
    let isThere = try await Self.wrapErrors { () async throws(ObjectStorageError) in
      try await bucket.summary(of: blob.path) != nil
    }
    return isThere ? nil : Writer(bucket: bucket, key: blob.path, isNew: true)
  }

  public func replace(_ blob: BlobName) -> any BlobWriter {
    Writer(bucket: bucket, key: blob.path, isNew: false)
  }

  public func content(of blob: BlobName) async throws(BlobError) -> BlobContent? {
    let object = try await Self.wrapErrors { () async throws(ObjectStorageError) in
      try await bucket.summary(of: blob.path)
    }
    guard let object else { return nil }
    return .remote(bytes: object.bytes) { [bucket] range async throws(BlobError) in
      try await Self.wrapErrors { () async throws(ObjectStorageError) in
        try await bucket.read(object.key, range, of: object.tag)
      }
    }
  }

  public func remove(_ blob: BlobName) async throws(BlobError) {
    try await Self.wrapErrors { () async throws(ObjectStorageError) in try await bucket.remove(blob.path) }
  }

  /// The age of contents is measured by the service's clock.
  public func list(
    storedBefore moment: Timestamp, from next: String?
  ) async throws(BlobError) -> BlobPage {
    let listing = try await Self.wrapErrors { () async throws(ObjectStorageError) in
      try await bucket.list(prefix: "\(BlobName.spaces)/", from: next)
    }
    var page = BlobPage()
    page.blobs = listing.objects.compactMap { object in
      guard let modified = object.modified, modified < moment else { return nil }
      return BlobName(path: object.key)
    }
    page.next = listing.next
    return page
  }

  fileprivate static func wrapErrors<Output>(
    _ work: () async throws(ObjectStorageError) -> Output
  ) async throws(BlobError) -> Output {
    do { return try await work() } catch { throw .service(error) }
  }
}

extension BucketBlobStore {
  /// An upload. A content that fits into one part takes one request.
  private struct Writer: BlobWriter {
    let bucket: Bucket
    let key: String
    /// False if an existing content is replaced.
    let isNew: Bool
    /// Unsent bytes: less than two parts.
    var buffer = ByteBuffer()
    var upload: ObjectUpload?

    mutating func write(_ piece: ByteBuffer) async throws(BlobError) {
      buffer.append(piece)
      while buffer.count > ObjectUpload.partBytes { try await sendPart(of: ObjectUpload.partBytes) }
    }

    private mutating func sendPart(of count: Int) async throws(BlobError) {
      let part = buffer.split(count)
      if self.upload == nil { self.upload = try await begin() }
      guard var upload = self.upload else { return }
      do {
        try await upload.add(part)
      } catch {
        throw .service(error)
      }
      self.upload = upload
    }

    private func begin() async throws(BlobError) -> ObjectUpload {
      try await BucketBlobStore.wrapErrors { () async throws(ObjectStorageError) in
        try await bucket.beginUpload(of: key)
      }
    }

    mutating func finish() async throws(BlobError) -> Bool {
      if upload != nil, !buffer.isEmpty { try await sendPart(of: buffer.count) }
      do {
        if let upload {
          try await upload.complete(isNew: isNew)
        } else {
          try await bucket.put(buffer, as: key, isNew: isNew)
        }
        return true
      } catch {
        guard error.alreadyExists else { throw .service(error) }
        await abandon()
        return false
      }
    }

    mutating func abandon() async {
      buffer = ByteBuffer()
      await upload?.abort()
      upload = nil
    }
  }
}
