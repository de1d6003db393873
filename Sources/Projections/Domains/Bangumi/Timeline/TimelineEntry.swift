import Core
import JSON

/// A row of the table `chii_timeline`.
public struct TimelineEntry: Hashable, Sendable {
  public var user: Int64
  public var category: Int64
  public var type: Int64
  public var related: String
  /// JSON or plain text. Older rows have PHP's serialization.
  public var memo: String
  /// True if the memo has several items, by their ids.
  public var isBatch = false
  public var source: Int64
  /// Seconds since 1970.
  public var createdAt: Int64

  public init(
    user: Int64, category: Int64, type: Int64, related: String, memo: String, isBatch: Bool = false,
    source: Int64,
    createdAt: Int64
  ) {
    self.user = user
    self.category = category
    self.type = type
    self.related = related
    self.memo = memo
    self.isBatch = isBatch
    self.source = source
    self.createdAt = createdAt
  }

  /// True if the entry takes no more items. Each item rewrites the whole memo, so its size must be bounded.
  var isFull: Bool { memo.utf8.count >= 256 << 10 }

  /// Returns the memo of an entry about collected subjects without the comment on one subject; nil if it has no such comment.
  func memo(withoutCommentOn subject: Int64) -> String? {
    func cleared(_ value: PHPValue) -> PHPValue {
      guard case .array(let members) = value else { return value }
      let isItem = value["subject_id"] == .integer(subject)
      return .array(
        members.map {
          PHPValue.Member(
            $0.key, isItem && $0.key == .text("collect_comment") ? .text("") : cleared($0.value))
        })
    }
    guard let old = try? PHPValue(stored: memo), case let new = cleared(old), new != old else { return nil }
    return new.json
  }
}

/// The rules by which actions become entries of the timeline: several actions within ten minutes share an entry.
public struct TimelineRules: Sendable {
  /// The change of the timeline that an action makes.
  public enum Change: Hashable, Sendable {
    case none
    case insert(TimelineEntry)
    /// Changes the memo and the source of the previous entry, and whether it has several items.
    case update(memo: String, source: Int64, isBatch: Bool)
  }

  public enum Failure: Error, Equatable, Sendable, CustomStringConvertible {
    case invalid(String)

    public var description: String {
      if case .invalid(let what) = self { "invalid message: \(what)" } else { "" }
    }
  }

  /// The entry with which an action may be merged: the user's latest of a category and, unless it is nil, of a type.
  public struct Candidate: Hashable, Sendable {
    public let category: Int64
    public let type: Int64?
  }

  private static let windowSeconds: Int64 = 600

  private let action: TimelineAction
  private let category: Int64
  private let type: Int64
  private let related: String
  private let memo: Memo

  private enum Memo {
    case text(String)
    case item(id: Int64, json: String)
    /// Replaces the memo of an entry about the same subject.
    case progress(json: String)
    case clearedComment(subject: Int64)
  }

  public init(_ action: TimelineAction) throws(Failure) {
    self.action = action
    switch action.kind {
    case .subject(let id, let type, let collection, let collectionID, let rate, let comment):
      category = 3
      self.type = try Self.collectionType(collection, subjectType: type)
      related = "\(id)"
      memo = .item(
        id: id,
        json: Self.json([
          ("subject_id", .integer(id)), ("collect_id", .integer(collectionID)),
          ("collect_comment", .string(HTMLText.escape(comment))), ("collect_rate", .integer(rate)),
        ]))
    case .clearedComment(let subject):
      category = 3
      type = 0
      related = ""
      memo = .clearedComment(subject: subject)
    case .episode(let subject, let subjectType, let id, let status):
      guard (1...3).contains(status) else { throw .invalid("episode status \(status)") }
      category = 4
      type = status
      related = "\(subject)"
      memo = .progress(
        json: Self.json([
          ("subject_id", .integer(subject)), ("subject_type_id", .integer(subjectType)),
          ("ep_id", .integer(id)),
        ]))
    case .progress(
      let subject, let subjectType, let episodes, let volumes, let episodesUpdate, let volumesUpdate):
      category = 4
      type = 0
      related = "\(subject)"
      func total(_ number: Int64) -> JSONValue { .string(number == 0 ? "??" : "\(number)") }
      var members: [(String, JSONValue)] = [
        ("subject_id", .integer(subject)), ("subject_type_id", .integer(subjectType)),
        ("eps_total", total(episodes)),
      ]
      if let episodesUpdate { members.append(("eps_update", .integer(episodesUpdate))) }
      members.append(("vols_total", total(volumes)))
      if let volumesUpdate { members.append(("vols_update", .integer(volumesUpdate))) }
      memo = .progress(json: Self.json(members))
    case .daily(let type, let id):
      category = 1
      self.type = type
      switch type {
      case 0, 1:
        related = "\(id)"
        memo = .text("")
      case 2:
        related = "\(id)"
        memo = .item(id: id, json: Self.json([("uid", .integer(id))]))
      case 3, 4:
        related = "\(id)"
        memo = .item(id: id, json: Self.json([("grp_id", .integer(id))]))
      case 5:
        related = "\(id)"
        memo = .item(id: id, json: Self.json([("eden_id", .integer(id))]))
      default: throw .invalid("daily type \(type)")
      }
    case .wiki(let subject, let subjectType):
      category = 2
      type = subjectType
      related = "\(subject)"
      memo = .text(Self.json([("subject_id", .integer(subject))]))
    case .signature(let text):
      category = 5
      type = 0
      related = ""
      memo = .text(text)
    case .post(let text):
      category = 5
      type = 1
      related = ""
      memo = .text(text)
    case .nickname(let before, let after):
      category = 5
      type = 2
      related = ""
      memo = .text(
        Self.json([("before", .string(HTMLText.escape(before))), ("after", .string(HTMLText.escape(after)))]))
    case .mono(let category, let type, let id, let name):
      self.category = 8
      self.type = type
      related = "\(id)"
      memo = .item(
        id: id, json: Self.json([("cat", .integer(category)), ("id", .integer(id)), ("name", .string(name))]))
    }
  }

  /// The type of an entry about a collected subject.
  public static func collectionType(_ collection: Int64, subjectType: Int64) throws(Failure) -> Int64 {
    let columns: [Int64: Int64] = [1: 1, 2: 2, 6: 2, 3: 3, 4: 4]
    guard let column = columns[subjectType] else { throw .invalid("subject type \(subjectType)") }
    switch collection {
    case 1, 2, 3: return (collection - 1) * 4 + column
    case 4: return 13
    case 5: return 14
    default: throw .invalid("collection type \(collection)")
    }
  }

  public var user: Int64 { action.user }

  /// The subject whose comment the action removes from all entries of the user.
  var clearedSubject: Int64? { if case .clearedComment(let subject) = memo { subject } else { nil } }

  // MARK: Merging

  /// Nil if the action always has an entry of its own.
  public var candidate: Candidate? {
    switch memo {
    case .text, .clearedComment: nil
    case .item: Candidate(category: category, type: type)
    // An episode may follow progress of another kind, which then is the latest.
    case .progress: Candidate(category: category, type: type == 0 ? 0 : nil)
    }
  }

  /// - Parameter previous: the entry that `candidate` selects.
  public func change(after previous: TimelineEntry?) -> Change {
    let isWiki = category == 2
    let source = isWiki ? 0 : action.source
    func insert(_ memo: String) -> Change {
      .insert(
        TimelineEntry(
          user: action.user, category: category, type: type, related: related, memo: memo, source: source,
          createdAt: action.createdAt))
    }
    let recent = previous.flatMap { $0.createdAt > action.createdAt - Self.windowSeconds ? $0 : nil }
    switch memo {
    case .clearedComment: return .none
    case .text(let text): return insert(text)
    case .progress(let json):
      guard let recent, recent.related == related, recent.type == type else { return insert(json) }
      return .update(memo: json, source: source, isBatch: recent.isBatch)
    case .item(let id, let json):
      // An entry that cannot be read is left as it is.
      guard let recent, !recent.isFull, let items = Self.merged(recent, id, json) else { return insert(json) }
      return .update(memo: items, source: source, isBatch: true)
    }
  }

  /// The items of an entry with another one, as a JSON object by their ids; nil if the entry's memo is malformed.
  private static func merged(_ entry: TimelineEntry, _ id: Int64, _ json: String) -> String? {
    guard let old = try? PHPValue(stored: entry.memo) else { return nil }
    var items: [Int64: String] = [:]
    if entry.isBatch, case .array(let members) = old {
      for member in members {
        if case .integer(let key) = member.key { items[key] = member.value.json }
      }
    } else if let key = Int64(entry.related) {
      items[key] = old.json
    }
    items[id] = json
    return "{" + items.sorted { $0.key < $1.key }.map { "\"\($0.key)\":\($0.value)" }.joined(separator: ",")
      + "}"
  }

  private static func json(_ members: [(String, JSONValue)]) -> String {
    JSONValue.object(JSONObject(members.map { JSONObject.Member(key: $0, value: $1) })).text()
  }
}

extension PHPValue {
  /// The value in JSON. An array is an object, as the items of the timeline are.
  var json: String {
    var writer = JSONWriter()
    write(to: &writer)
    return writer.finish().withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }

  private func write(to writer: inout JSONWriter) {
    switch self {
    case .null: writer.null()
    case .bool(let value): writer.bool(value)
    case .integer(let value): writer.integer(value)
    case .double(let value):
      // PHP has no other numbers than finite ones in these columns.
      do { try writer.double(value) } catch { writer.null() }
    case .text(let text): writer.string(text)
    case .array(let members):
      writer.beginObject()
      for member in members {
        switch member.key {
        case .integer(let key): writer.key("\(key)")
        case .text(let key): writer.key(key)
        }
        member.value.write(to: &writer)
      }
      writer.endObject()
    }
  }
}
