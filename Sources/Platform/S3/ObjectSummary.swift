import Core
public import Crypto
import HTTP
public import Runtime

/// The metadata of an object.
public struct ObjectSummary: Hashable, Sendable {
  public var key: String
  public var bytes: Int
  public var tag: ObjectETag
  /// Precise to seconds or milliseconds; nil if not reported.
  public var modified: Timestamp?
  /// True if an ETag in the form of a digest is that of the content. It is not for some kinds of server-side
  /// encryption.
  public var hasDigest = true

  public init(key: String, bytes: Int, tag: ObjectETag, modified: Timestamp? = nil) {
    self.key = key
    self.bytes = bytes
    self.tag = tag
    self.modified = modified
  }

  /// Reads response fields; nil without a Content-Length.
  init?(key: String, _ fields: HTTPFields) {
    guard let bytes = fields["content-length"].flatMap({ Int($0) }), bytes >= 0 else { return nil }
    self.init(key: key, bytes: bytes, tag: ObjectETag(fields["etag"] ?? ""))
    hasDigest = Self.hasDigest(fields)
  }

  static func hasDigest(_ fields: HTTPFields) -> Bool {
    !fields.contains("x-amz-server-side-encryption-customer-algorithm")
      && ["", "AES256"].contains(fields["x-amz-server-side-encryption"] ?? "")
  }
}

/// A page of a bucket listing.
public struct ObjectListing: Hashable, Sendable {
  /// Sorted by key.
  public var objects: [ObjectSummary] = []
  /// The keys that a delimiter has cut short, each with the delimiter at its end.
  public var prefixes: [String] = []
  /// The continuation token of the next page.
  public var next: String?

  public init() {}
}

extension ObjectListing {
  /// Parses a ListBucketResult; nil if it is malformed.
  init?(_ document: XMLElement) {
    guard document.name == "ListBucketResult" else { return nil }
    self.init()
    let isEscaped = document["EncodingType"] == "url"
    for entry in document.all("Contents") {
      guard let key = Self.key(entry["Key"], isEscaped), let bytes = Int(entry["Size"]), bytes >= 0 else {
        return nil
      }
      objects.append(
        ObjectSummary(
          key: key, bytes: bytes, tag: ObjectETag(entry["ETag"]),
          modified: Timestamp(rfc3339: entry["LastModified"])))
    }
    for entry in document.all("CommonPrefixes") {
      guard let prefix = Self.key(entry["Prefix"], isEscaped) else { return nil }
      prefixes.append(prefix)
    }
    guard document["IsTruncated"] == "true" else { return }
    next = document["NextContinuationToken"]
    // Without a token the listing would restart endlessly.
    if next?.isEmpty != false { return nil }
  }

  private static func key(_ text: String, _ isEscaped: Bool) -> String? {
    guard isEscaped else { return text }
    var text = text
    // Some services encode a space as a plus sign.
    return text.withUTF8 { PercentEncoding.decode(UnsafeRawBufferPointer($0), plusIsSpace: true) }
  }
}

/// An ETag, which identifies the content of an object. It is usually an MD5 digest, which allows the content
/// to be verified.
public struct ObjectETag: Hashable, Sendable {
  /// Without quotes.
  public let text: String

  public init(_ text: String) { self.text = text.filter { $0 != "\"" } }

  /// The ETag of an object stored in one piece.
  public init(_ digest: Digest<MD5>) { text = digest.description }

  /// The ETag of a multipart upload: the digest of the parts' digests, and their number.
  public init(ofParts digests: [Digest<MD5>]) {
    var digest = MD5()
    for part in digests { part.withUnsafeBytes { digest.update($0) } }
    text = "\(digest.finalize())-\(digests.count)"
  }

  /// True if the ETag has the form of a digest. Others cannot be used to verify the content.
  public var isDigest: Bool {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count <= 2, parts[0].utf8.count == 32,
      parts[0].utf8.allSatisfy({ (0x30...0x39).contains($0) || (0x61...0x66).contains($0) })
    else { return false }
    return parts.count == 1 || partCount != nil
  }

  /// The number of parts of a multipart upload; nil for an object stored in one piece, and if unknown.
  public var partCount: Int? {
    guard let separator = text.lastIndex(of: "-"), let count = Int(text[text.index(after: separator)...])
    else {
      return nil
    }
    return (1...MultipartPlan.partsMaximum).contains(count) ? count : nil
  }
}

extension ObjectETag: CustomStringConvertible {
  /// With quotes, as in header fields.
  public var description: String { "\"\(text)\"" }
}
