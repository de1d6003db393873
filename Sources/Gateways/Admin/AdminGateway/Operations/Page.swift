import CommandLine
import Core

/// The request for a page of a list.
public protocol PageRequest: Codable, Sendable {
  /// The maximum number of items: 100 unless it is set, and at most 1000.
  var limit: Int? { get set }
  /// The member `next` of the page before.
  var cursor: String? { get set }
}

/// The request for a page of a list that has no filters.
public struct ListRequest: PageRequest {
  public var limit: Int?
  public var cursor: String?

  public init(limit: Int? = nil) { self.limit = limit }
}

extension PageRequest {
  public static var limitMaximum: Int { 1000 }

  /// The number of items that the page may have.
  public func checkedLimit() throws -> Int {
    guard (1...Self.limitMaximum).contains(limit ?? 1) else {
      throw CommandFailure(.usage, "limit must be from 1 to \(Self.limitMaximum)")
    }
    return limit ?? 100
  }

  /// The key of the last item of the page before; nil for the first page.
  public func lastKey() throws -> String? {
    guard let cursor else { return nil }
    guard let key = (try? Base64.url.decode(cursor)).flatMap({ String(validating: $0) }) else {
      throw CommandFailure(.usage, "cursor is not the member next of an earlier page")
    }
    return key
  }
}

/// A part of a list.
public struct Page<Item: Codable & Sendable>: Codable, Sendable {
  public let items: [Item]
  /// The cursor of the next page; nil on the last one.
  public let next: String?
  /// The number of items in the whole list.
  public let total: Int
  public let totalIsExact: Bool

  /// - Parameter lastKey: the key of the last item, if more follow.
  public init(items: [Item], lastKey: String?, total: Int, totalIsExact: Bool = true) {
    self.items = items
    next = lastKey.map { Base64.url.encode(ByteBuffer($0).readable) }
    self.total = total
    self.totalIsExact = totalIsExact
  }

  /// Cuts a page from a whole list, sorted by a unique key. The cursor is a key, so items that come and go between two requests do
  /// not shift the others.
  public init(_ all: [Item], _ request: some PageRequest, sortedBy key: (Item) -> String) throws {
    let (limit, last) = (try request.checkedLimit(), try request.lastKey())
    let keyed = all.map { (key: key($0), item: $0) }
    let rest = keyed.filter { entry in last.map { entry.key > $0 } ?? true }.sorted { $0.key < $1.key }
    self.init(
      items: rest.prefix(limit).map(\.item), lastKey: rest.count > limit ? rest[limit - 1].key : nil,
      total: all.count)
  }
}
