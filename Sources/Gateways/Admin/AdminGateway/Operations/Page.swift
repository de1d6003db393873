public import CommandLine
import Core
public import JSON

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
    // Cursors are opaque, so the reason why one cannot be decoded would not help its sender.
    guard let key = (try? Base64.url.decode(cursor)).flatMap({ String(validating: $0) }),
      !CombiningMarks.exceedLimit(in: key)
    else {
      throw CommandFailure.invalidCursor
    }
    return key
  }
}

extension CommandFailure {
  public static var invalidCursor: CommandFailure {
    CommandFailure(.usage, "cursor is not the member next of an earlier page")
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
    try self.init(
      count: all.count, request, sortedBy: { key(all[$0]) }, member: { _, _ in nil }, item: { all[$0] })
  }

  /// The same for a long list, of which only the page's items are made. The functions take an index.
  ///
  /// - Parameter member: returns a member of an item without making it, for the filter and the order; nil if it cannot.
  public init(
    count: Int, _ request: some PageRequest, sortedBy key: (Int) -> String,
    member: (Int, String) -> JSONValue?, item: (Int) throws -> Item
  ) throws {
    let selection = try ListSelection(request, members: Self.itemMembers)
    let limit = try request.checkedLimit()
    let last = try request.lastKey().map(selection.place(ofCursor:))
    var first: [(place: ListSelection.Place, index: Int)] = []
    var bound: ListSelection.Place?
    var total = 0
    func trim() {
      first = Array(first.sorted { selection.precedes($0.place, $1.place) }.prefix(limit + 1))
      if first.count > limit { bound = first[limit].place }
    }
    var index = 0
    var encoded: JSONValue?
    func value(_ name: String) throws -> JSONValue {
      if let value = member(index, name) { return value }
      let members = try encoded ?? JSONValue(encoding: item(index))
      encoded = members
      return ListSelection.member(name, of: members)
    }
    let isFiltered = selection.isFiltered
    let isOrdered = selection.isOrdered
    // Steps of a large prime scatter the items, so that most are dropped after one comparison even if they come in reverse. Short
    // runs stay together for the CPU's caches.
    let runLength = 32
    let runs = (count + 31) / 32
    for step in 0..<runs * runLength {
      index = step / runLength * 2_654_435_761 % runs * runLength + step % runLength
      if index >= count { continue }
      encoded = nil
      if isFiltered, try !selection.admits(value) { continue }
      total += 1
      let place = ListSelection.Place(
        value: isOrdered ? try selection.orderedValue(value) : .null, key: key(index))
      if let bound, selection.precedes(bound, place) { continue }
      if let last, !selection.precedes(last, place) { continue }
      first.append((place, index))
      if first.count > 2 * limit { trim() }
    }
    trim()
    self.init(
      items: try first.prefix(limit).map { try item($0.index) },
      lastKey: first.count > limit ? selection.cursor(after: first[limit - 1].place) : nil, total: total)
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
    let items = try part.filter { item in
      guard selection.isFiltered else { return true }
      let members = try JSONValue(encoding: item)
      return selection.admits { ListSelection.member($0, of: members) }
    }
    self.init(
      items: items, lastKey: lastKey, total: total,
      totalIsExact: !selection.isFiltered)
  }

  private static func itemMembers() -> [String] { TypeSchema(of: Item.self).members.map(\.name) }
}
