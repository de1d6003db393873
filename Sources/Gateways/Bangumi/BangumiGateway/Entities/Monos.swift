import Bangumi
import JSON

extension MonoKind {
  /// The name of the kind in the names of operations.
  var title: String { self == .character ? "Character" : "Person" }
  var group: RouteTable.Group { self == .character ? .characters : .persons }
}

/// A character or a person, from a row of its table and, if there is one, of `chii_person_fields`.
struct Mono {
  private static let careers: KeyValuePairs<String, NumberColumn> = [
    "writer": .prsn_writer, "producer": .prsn_producer, "mangaka": .prsn_mangaka, "artist": .prsn_artist,
    "seiyu": .prsn_seiyu, "illustrator": .prsn_illustrator, "actor": .prsn_actor,
  ]

  let kind: MonoKind
  let row: Row

  var id: Int64 { row.number(kind.columns.id) }
  var name: String { HTMLText.unescape(row.text(kind.columns.name)) }
  var images: ImageURLs { ImageURLs(.mono, row.text(kind.columns.image)) }
  var redirect: Int64 { row.number(kind.columns.redirect) }
  var isNSFW: Bool { row.flag(kind.columns.nsfw) }
  var isLocked: Bool { row.flag(kind.columns.ban) }
  var summary: String { row.text(kind.columns.summary) }
  /// The role of a character, or the type of a person.
  var type: Int64 { row.number(kind.columns.type) }
  var careers: [String] { Self.careers.filter { row.flag($0.value) }.map(\.key) }

  private func writeStat(to writer: inout JSONWriter) {
    writer.key("stat")
    writer.beginObject()
    writer.member("comments", row.number(kind.columns.comments))
    writer.member("collects", row.number(kind.columns.collects))
    writer.endObject()
  }

  private var gender: String { [1: "male", 2: "female"][row.number(.gender)] ?? "" }

  func write(to writer: inout JSONWriter) {
    writer.beginObject()
    switch kind {
    case .character:
      writer.member("birth_mon", orNull: row.number(.birth_mon))
      writer.member("gender", orNull: gender)
      writer.member("birth_day", orNull: row.number(.birth_day))
      writer.member("birth_year", orNull: row.number(.birth_year))
      writer.member("blood_type", orNull: row.number(.bloodtype))
      writer.member("images", images)
      writer.member("summary", summary)
      writer.member("name", name)
      writer.member("infobox", wiki: row.text(kind.columns.infobox))
      writeStat(to: &writer)
      writer.member("id", id)
      writer.member("locked", isLocked)
      writer.member("type", type)
      writer.member("nsfw", isNSFW)
    case .person:
      // The original has no other value here.
      writer.member("last_modified", "0001-01-01T00:00:00Z")
      writer.member("blood_type", orNull: row.number(.bloodtype))
      writer.member("birth_year", orNull: row.number(.birth_year))
      writer.member("birth_day", orNull: row.number(.birth_day))
      writer.member("birth_mon", orNull: row.number(.birth_mon))
      writer.member("gender", orNull: gender)
      writer.member("images", images)
      writer.member("summary", summary)
      writer.member("name", name)
      writer.member("img", images.large)
      writer.member("infobox", wiki: row.text(kind.columns.infobox))
      writer.member("career", careers)
      writeStat(to: &writer)
      writer.member("id", id)
      writer.member("locked", isLocked)
      writer.member("type", type)
    }
    writer.endObject()
  }
}
