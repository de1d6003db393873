public import Core
import JSON

/// The indexes of the search engine.
public enum SearchIndex: String, CaseIterable, Sendable {
  case subjects, characters, persons

  public var filterableAttributes: [String] {
    switch self {
    case .subjects: ["date", "meta_tag", "rating_count", "score", "rank", "type", "nsfw", "tag"]
    case .characters: ["nsfw"]
    case .persons: ["career"]
    }
  }

  public var sortableAttributes: [String] {
    switch self {
    case .subjects: ["date", "score", "rating_count", "page_rank", "heat", "rank"]
    case .characters, .persons: ["comment", "collect"]
    }
  }

  public var searchableAttributes: [String] { ["name", "aliases"] }

  public var rankingRules: [String] {
    let common = ["exactness", "words", "typo", "proximity", "attribute", "sort", "id:asc"]
    switch self {
    case .subjects: return common + ["rank:asc", "score:desc", "nsfw:asc"]
    case .characters: return common + ["comment:desc", "collect:desc", "nsfw:asc"]
    case .persons: return common + ["comment:desc", "collect:desc"]
    }
  }
}

/// The source of an index in the database.
extension SearchIndex {
  public var key: NumberColumn {
    switch self {
    case .subjects: .subject_id
    case .characters: .crt_id
    case .persons: .prsn_id
    }
  }

  public var keyColumn: String { key.rawValue }

  public var tableNames: [String] {
    self == .subjects ? ["chii_subjects", "chii_subject_fields"] : [tables]
  }

  /// The tables with the rows, for FROM.
  public var tables: String {
    switch self {
    case .subjects: "chii_subjects LEFT JOIN chii_subject_fields ON field_sid = subject_id"
    case .characters: "chii_characters"
    case .persons: "chii_persons"
    }
  }

  /// Nil for a row that is not to be found.
  public func document(_ row: NamedRow) -> ByteBuffer? {
    switch self {
    case .subjects: SearchDocument.subject(row)
    case .characters: SearchDocument.character(row)
    case .persons: SearchDocument.person(row)
    }
  }
}

/// A table from whose rows documents are made.
public struct SearchSource: Sendable {
  public let index: SearchIndex
  /// The column with the id of the document.
  public let keyColumn: String
  /// The columns of a document that editors change. Its other columns count what users do: collections, ratings and tags.
  public let editedColumns: Set<String>

  private static let all: [String: SearchSource] = [
    "chii_subjects": SearchSource(
      index: .subjects, keyColumn: "subject_id",
      editedColumns: [
        "subject_id", "subject_name", "subject_name_cn", "field_infobox", "field_meta_tags",
        "subject_type_id",
        "subject_nsfw", "subject_ban",
      ]),
    "chii_subject_fields": SearchSource(
      index: .subjects, keyColumn: "field_sid", editedColumns: ["field_sid", "field_redirect", "field_date"]),
    "chii_characters": mono(.characters, prefix: "crt", []),
    "chii_persons": mono(.persons, prefix: "prsn", SearchDocument.careers { _ in true }),
  ]

  private static func mono(_ index: SearchIndex, prefix: String, _ careers: [String]) -> SearchSource {
    let names = ["id", "name", "infobox", "redirect", "nsfw"] + careers
    return SearchSource(
      index: index, keyColumn: index.keyColumn, editedColumns: Set(names.map { "\(prefix)_\($0)" }))
  }
}

extension SearchSource {
  /// Nil for a table that no index depends on.
  public init?(table: String) {
    guard let source = Self.all[table] else { return nil }
    self = source
  }
}

/// A row of a table, by the names of its columns.
public typealias NamedRow = [String: String]

/// Documents of the search engine, from rows of Bangumi's database.
public enum SearchDocument {
  /// - Parameter row: of `chii_subjects` with the columns of `chii_subject_fields`, which may be missing.
  /// - Returns: a JSON object; nil for a subject that was merged, removed or locked.
  public static func subject(_ row: NamedRow) -> ByteBuffer? {
    if number(row["field_redirect"]) != 0 || number(row["subject_ban"]) != 0 { return nil }
    let ratings = (1...10).map { count(row["field_rate_\($0)"]) }
    let total = ratings.reduce(0, +)
    let nameCN = HTMLText.unescape(row["subject_name_cn"] ?? "")
    let wiki = WikiText(stored: row["field_infobox"] ?? "")
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("id")
    writer.integer(number(row["subject_id"]))
    write("tag", tags(row["field_tags"] ?? ""), to: &writer)
    writer.key("meta_tag")
    writer.beginArray()
    for tag in (row["field_meta_tags"] ?? "").split(separator: " ", omittingEmptySubsequences: false) {
      writer.string(String(tag))
    }
    writer.endArray()
    writer.key("name")
    writer.string(HTMLText.unescape(row["subject_name"] ?? ""))
    write("aliases", (nameCN.isEmpty ? [] : [nameCN]) + wiki.values(of: "别名"), to: &writer)
    if let date = date(row["field_date"] ?? "") {
      writer.key("date")
      writer.integer(date)
    }
    writer.key("score")
    writer.raw(SubjectScore(ratings).json.readable)
    writer.key("rating_count")
    writer.integer(total)
    writer.key("page_rank")
    writer.integer(total)
    writer.key("heat")
    let counts = ["subject_wish", "subject_collect", "subject_doing", "subject_on_hold", "subject_dropped"]
    writer.integer(counts.reduce(0) { $0 + count(row[$1]) })
    writer.key("rank")
    writer.integer(total == 0 ? 0 : number(row["field_rank"]))
    let platform = number(row["subject_platform"])
    if platform != 0 {
      writer.key("platform")
      writer.integer(platform)
    }
    writer.key("type")
    writer.integer(number(row["subject_type_id"]))
    writer.key("nsfw")
    writer.bool(number(row["subject_nsfw"]) != 0)
    writer.endObject()
    return writer.finish()
  }

  /// - Parameter row: of `chii_characters`.
  public static func character(_ row: NamedRow) -> ByteBuffer? {
    mono(row, prefix: "crt", careers: nil)
  }

  /// - Parameter row: of `chii_persons`.
  public static func person(_ row: NamedRow) -> ByteBuffer? {
    mono(row, prefix: "prsn", careers: careers { number(row[$0]) != 0 })
  }

  /// The professions of a person, in the order of Bangumi's API.
  ///
  /// - Parameter has: the flags in the person's row.
  public static func careers(_ has: (String) -> Bool) -> [String] {
    ["writer", "producer", "mangaka", "artist", "seiyu", "illustrator", "actor"].filter { has("prsn_\($0)") }
  }

  private static func mono(_ row: NamedRow, prefix: String, careers: [String]?) -> ByteBuffer? {
    if number(row["\(prefix)_redirect"]) != 0 { return nil }
    let wiki = WikiText(stored: row["\(prefix)_infobox"] ?? "")
    let names = wiki.fields.filter { ["中文名", "简体中文名"].contains($0.key) }.flatMap { field in
      var single = WikiText()
      single.fields = [field]
      return single.values(of: field.key)
    }
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("id")
    writer.integer(number(row["\(prefix)_id"]))
    writer.key("name")
    writer.string(HTMLText.unescape(row["\(prefix)_name"] ?? ""))
    write("aliases", names + wiki.values(of: "别名"), to: &writer)
    writer.key("comment")
    writer.integer(number(row["\(prefix)_comment"]))
    writer.key("collect")
    writer.integer(number(row["\(prefix)_collects"]))
    if let careers { write("career", careers, to: &writer) }
    writer.key("nsfw")
    writer.bool(number(row["\(prefix)_nsfw"]) != 0)
    writer.endObject()
    return writer.finish()
  }

  // MARK: Values

  /// A list, which is left out if it is empty.
  private static func write(_ name: String, _ texts: [String], to writer: inout JSONWriter) {
    if texts.isEmpty { return }
    writer.key(name)
    writer.beginArray()
    for text in texts { writer.string(text) }
    writer.endArray()
  }

  private static func number(_ text: String?) -> Int64 { text.flatMap { Int64($0) } ?? 0 }

  /// A counter, limited to the range of Bangumi's own columns so that sums cannot overflow.
  private static func count(_ text: String?) -> Int64 { Int64(UInt32(clamping: number(text))) }

  /// The names of the tags that users gave to a subject.
  static func tags(_ stored: String) -> [String] {
    guard case .array(let members)? = try? PHPValue(stored: stored) else { return [] }
    return members.compactMap { $0.value["tag_name"]?.text }
  }

  /// A date as a number, such as 20080120; nil for the zero date and for anything else.
  static func date(_ text: String) -> Int64? {
    guard text.utf8.count >= 10 else { return nil }
    let parts = text.prefix(10).split(separator: "-", omittingEmptySubsequences: false).map { Int64($0) }
    guard parts.count == 3, let year = parts[0], let month = parts[1], let day = parts[2] else { return nil }
    let number = year * 10_000 + month * 100 + day
    return number == 0 ? nil : number
  }
}

/// The average of ratings from 1 to 10, in tenths, rounded half away from zero.
public struct SubjectScore: Hashable, Sendable {
  private let tenths: Int64

  /// - Parameter ratings: how often each rating was given, from 0 to 2^32.
  public init(_ ratings: [Int64]) {
    let total = ratings.reduce(0, +)
    let sum = ratings.enumerated().reduce(0) { $0 + Int64($1.offset + 1) * $1.element }
    tenths = total <= 0 ? 0 : (sum * 20 + total) / (total * 2)
  }

  /// A number without needless digits: 8.2, 9.
  public var json: ByteBuffer {
    ByteBuffer(tenths % 10 == 0 ? "\(tenths / 10)" : "\(tenths / 10).\(tenths % 10)")
  }
}
