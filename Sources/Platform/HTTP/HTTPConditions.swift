/// The validators of a representation (RFC 9110 section 8.8).
public struct HTTPValidators: Hashable, Sendable {
  public var entityTag: EntityTag?
  /// In seconds since 1970.
  public var lastModified: Int64?
  /// True when the representation cannot have changed twice within the second of `lastModified` (section
  /// 8.8.2.2), so that the date alone allows range requests to be combined.
  public var isLastModifiedStrong: Bool

  public init(entityTag: EntityTag? = nil, lastModified: Int64? = nil, isLastModifiedStrong: Bool = false) {
    self.entityTag = entityTag
    self.lastModified = lastModified
    self.isLastModifiedStrong = isLastModifiedStrong
  }
}

/// The result of evaluating the conditional fields of a request (RFC 9110 section 13).
public enum HTTPConditions: Hashable, Sendable {
  /// The request is to be processed.
  case hold
  /// 304.
  case notModified
  /// 412.
  case failed

  /// Evaluates the conditions of `request` in the order of section 13.2.2.
  ///
  /// Only for requests that would succeed without conditions; otherwise conditions are ignored.
  ///
  /// - Parameters:
  ///   - validators: those of the current representation; nil when there is none.
  ///   - now: seconds since 1970, to resolve two-digit years.
  public init(_ request: HTTPRequestHead, _ validators: HTTPValidators?, now: Int64) {
    self = .hold
    switch request.method {
    case .connect, .options, .trace: return
    default: break
    }
    let isRead = request.method == .get || request.method == .head
    let fields = request.fields
    if let list = fields.list(of: "if-match") {
      if !Self.matches(list, validators) {
        self = .failed
        return
      }
    } else if let date = Self.date(fields, "if-unmodified-since", now),
      let modified = validators?.lastModified,
      modified > date
    {
      self = .failed
      return
    }
    if let list = fields.list(of: "if-none-match") {
      if Self.matchesWeakly(list, validators, unknown: !isRead) { self = isRead ? .notModified : .failed }
    } else if isRead, let date = Self.date(fields, "if-modified-since", now),
      let modified = validators?.lastModified, modified <= date
    {
      self = .notModified
    }
  }

  /// Evaluates If-Range (section 13.1.5): false when the Range field is to be ignored.
  public static func honorsRange(_ request: HTTPRequestHead, _ validators: HTTPValidators, now: Int64) -> Bool
  {
    let values = request.fields.values(of: "if-range")
    guard let value = values.first else { return true }
    guard values.count == 1 else { return false }
    if let tag = EntityTag(parsing: value) {
      return validators.entityTag.map(tag.matchesStrongly) ?? false
    }
    guard let date = HTTPDate.parse(value, now: now) else { return false }
    return validators.isLastModifiedStrong && validators.lastModified == date
  }

  private static func matches(_ list: String, _ validators: HTTPValidators?) -> Bool {
    guard let validators else { return false }
    let list = EntityTagList(list)
    if list.isAny { return true }
    guard let tag = validators.entityTag else { return false }
    return list.tags.contains { $0.matchesStrongly(tag) }
  }

  /// A malformed list counts as `unknown`: as no match for reads, which costs only bandwidth, and as a match
  /// for writes, which must not overwrite anything.
  private static func matchesWeakly(_ list: String, _ validators: HTTPValidators?, unknown: Bool) -> Bool {
    let list = EntityTagList(list)
    guard let validators else { return false }
    if list.isAny { return true }
    if let tag = validators.entityTag, list.tags.contains(where: { $0.matchesWeakly(tag) }) { return true }
    return !list.isWellFormed && unknown
  }

  /// The date of a field; nil when it is missing, malformed or repeated, because such conditions are ignored.
  private static func date(_ fields: HTTPFields, _ name: StaticString, _ now: Int64) -> Int64? {
    let values = fields.values(of: name)
    guard values.count == 1 else { return nil }
    return HTTPDate.parse(values[0], now: now)
  }
}

/// An entity tag (RFC 9110 section 8.8.3): `"abc"`, or weak, `W/"abc"`.
public struct EntityTag: Hashable, Sendable {
  /// The text between the quotes.
  public let opaque: String
  /// Weak tags identify equivalent representations, which may differ in their bytes.
  public let isWeak: Bool

  /// - Parameter opaque: visible characters but `"`.
  public init(_ opaque: String, isWeak: Bool = false) {
    precondition(opaque.utf8.allSatisfy(Self.isOpaque), "an entity tag has visible characters and no quotes")
    self.opaque = opaque
    self.isWeak = isWeak
  }

  /// Derives a tag from the size and modification time of a file.
  public init(fileSize size: Int64, modifiedNanoseconds: Int64) {
    self.init(String(modifiedNanoseconds, radix: 16) + "-" + String(size, radix: 16))
  }

  public init?(parsing text: String) {
    var scanner = FieldScanner(text)
    guard let tag = Self.tag(&scanner), scanner.isAtEnd else { return nil }
    self = tag
  }

  static func tag(_ scanner: inout FieldScanner) -> EntityTag? {
    // The prefix is case-sensitive (RFC 9110 section 8.8.3).
    let isWeak = scanner.take("W")
    if isWeak && !scanner.take("/") { return nil }
    guard scanner.take("\"") else { return nil }
    let opaque = scanner.take(while: isOpaque) ?? ""
    return scanner.take("\"") ? EntityTag(opaque, isWeak: isWeak) : nil
  }

  private static func isOpaque(_ byte: UInt8) -> Bool {
    byte == 0x21 || (byte >= 0x23 && byte != 0x7f)
  }

  /// Strong comparison (RFC 9110 section 8.8.3.2).
  public func matchesStrongly(_ other: EntityTag) -> Bool {
    !isWeak && !other.isWeak && opaque == other.opaque
  }

  /// Weak comparison.
  public func matchesWeakly(_ other: EntityTag) -> Bool { opaque == other.opaque }

}

extension EntityTag: CustomStringConvertible {
  public var description: String { isWeak ? "W/\"\(opaque)\"" : "\"\(opaque)\"" }
}

/// The value of If-Match or If-None-Match.
struct EntityTagList {
  /// True for `*`.
  let isAny: Bool
  /// The tags before the first malformed one.
  let tags: [EntityTag]
  let isWellFormed: Bool

  init(_ text: String) {
    var scanner = FieldScanner(text)
    scanner.skipBlanks()
    if scanner.take("*") {
      scanner.skipBlanks()
      isAny = scanner.isAtEnd
      tags = []
      isWellFormed = scanner.isAtEnd
      return
    }
    var tags = [EntityTag]()
    var isWellFormed = true
    repeat {
      scanner.skipBlanks()
      if scanner.isAtEnd || scanner.next == UInt8(ascii: ",") { continue }
      guard let tag = EntityTag.tag(&scanner) else {
        isWellFormed = false
        break
      }
      tags.append(tag)
      scanner.skipBlanks()
    } while scanner.take(",")
    self.tags = tags
    self.isWellFormed = isWellFormed && scanner.isAtEnd && !tags.isEmpty
    isAny = false
  }
}
