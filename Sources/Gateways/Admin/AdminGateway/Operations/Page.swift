import CommandLine
import Core

/// The request for a page of a list.
public protocol PageRequest: Codable, Sendable {
  /// The maximum number of items: 100 unless it is set, and at most 1000.
  var limit: Int? { get set }
  /// The member `next` of the page before.
  var cursor: String? { get set }
  /// Conditions on the members of the items, such as `state=failed,runs>10`.
  var filter: String? { get set }
  /// The member by which the items are sorted, after `-` for the largest first.
  var order: String? { get set }
}

/// The request for a page of a list that takes no other members.
public struct ListRequest: PageRequest {
  public var limit: Int?
  public var cursor, filter, order: String?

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
  /// The number of items in the whole list that pass the filter.
  public let total: Int
  public let totalIsExact: Bool

  /// - Parameter lastKey: the key of the last item, if more follow.
  private init(items: [Item], lastKey: String?, total: Int, totalIsExact: Bool = true) {
    self.items = items
    next = lastKey.map { Base64.url.encode(ByteBuffer($0).readable) }
    self.total = total
    self.totalIsExact = totalIsExact
  }

  /// Cuts a page from a whole list, sorted by the request's order and then by a unique key. The cursor is the place of an item, so
  /// items that come and go between two requests do not shift the others.
  public init(_ all: [Item], _ request: some PageRequest, sortedBy key: (Item) -> String) throws {
    let selection = try ListSelection(request, members: Self.itemMembers)
    let (limit, last) = (try request.checkedLimit(), try request.lastKey().map(selection.place(ofCursor:)))
    let selected = try all.compactMap { item in
      try selection.place(of: item, key: key(item)).map { (place: $0, item: item) }
    }
    let rest = selected.filter { entry in last.map { selection.precedes($0, entry.place) } ?? true }
      .sorted { selection.precedes($0.place, $1.place) }
    self.init(
      items: rest.prefix(limit).map(\.item),
      lastKey: rest.count > limit ? selection.cursor(after: rest[limit - 1].place) : nil,
      total: selected.count)
  }

  /// A page of a list that is too long to be read whole. The filter applies to the items that were read for the page, so that a request
  /// costs the same with it, and the list cannot be sorted.
  ///
  /// - Parameter members: the names of the items' members, if their type does not have them.
  public init(
    part: [Item], _ request: some PageRequest, lastKey: String?, total: Int, members: [String]? = nil
  ) throws {
    let selection = try ListSelection(request) { members ?? Self.itemMembers() }
    if selection.isOrdered {
      throw CommandFailure(.usage, "this list takes no order, because it may be too long to be sorted")
    }
    self.init(
      items: try part.filter { try selection.place(of: $0, key: "") != nil }, lastKey: lastKey, total: total,
      totalIsExact: !selection.isFiltered)
  }

  private static func itemMembers() -> [String] { TypeSchema(of: Item.self).members.map(\.name) }
}
