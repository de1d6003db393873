import Bangumi
import JSON

/// The two kinds of entities with the same tables and routes.
enum MonoKind: String, CaseIterable {
  case character, person

  /// The kind in tables that have both.
  var category: String { self == .character ? "crt" : "prsn" }
  /// The beginning of column names.
  var prefix: String { category }
  var table: TableQuery { self == .character ? "chii_characters" : "chii_persons" }
  var idColumn: TableQuery { self == .character ? "crt_id" : "prsn_id" }
}

/// A character or a person, from a row of its table and, if there is one, of `chii_person_fields`.
struct Mono {
  let kind: MonoKind
  let row: Row

  private func column(_ name: String) -> String { "\(kind.prefix)_\(name)" }

  var id: Int64 { row.number(column("id")) }
  var name: String { HTMLText.unescape(row.text(column("name"))) }
  var images: ImageURLs { ImageURLs(.mono, row.text(column("img"))) }
  var redirect: Int64 { row.number(column("redirect")) }
  var isNSFW: Bool { row.flag(column("nsfw")) }
  var isLocked: Bool { row.flag(column("ban")) }
  var summary: String { row.text(column("summary")) }
  /// The role of a character, or the type of a person.
  var type: Int64 { row.number(column(kind == .character ? "role" : "type")) }
  var careers: [String] { SearchDocument.careers { row.flag($0) } }

  private func writeStat(to writer: inout JSONWriter) {
    writer.key("stat")
    writer.beginObject()
    writer.member("comments", row.number(column("comment")))
    writer.member("collects", row.number(column("collects")))
    writer.endObject()
  }

  private var gender: String { [1: "male", 2: "female"][row.number("gender")] ?? "" }

  func write(to writer: inout JSONWriter) {
    writer.beginObject()
    switch kind {
    case .character:
      writer.member("birth_mon", orNull: row.number("birth_mon"))
      writer.member("gender", orNull: gender)
      writer.member("birth_day", orNull: row.number("birth_day"))
      writer.member("birth_year", orNull: row.number("birth_year"))
      writer.member("blood_type", orNull: row.number("bloodtype"))
      writer.member("images", images)
      writer.member("summary", summary)
      writer.member("name", name)
      writer.member("infobox", wiki: row.text(column("infobox")))
      writeStat(to: &writer)
      writer.member("id", id)
      writer.member("locked", isLocked)
      writer.member("type", type)
      writer.member("nsfw", isNSFW)
    case .person:
      // The original has no other value here.
      writer.member("last_modified", "0001-01-01T00:00:00Z")
      writer.member("blood_type", orNull: row.number("bloodtype"))
      writer.member("birth_year", orNull: row.number("birth_year"))
      writer.member("birth_day", orNull: row.number("birth_day"))
      writer.member("birth_mon", orNull: row.number("birth_mon"))
      writer.member("gender", orNull: gender)
      writer.member("images", images)
      writer.member("summary", summary)
      writer.member("name", name)
      writer.member("img", images.large)
      writer.member("infobox", wiki: row.text(column("infobox")))
      writer.member("career", careers)
      writeStat(to: &writer)
      writer.member("id", id)
      writer.member("locked", isLocked)
      writer.member("type", type)
    }
    writer.endObject()
  }
}
