import Bangumi
import Core
import JSON

/// Subjects as responses have them, from rows of `chii_subjects` with the columns of `chii_subject_fields`.
struct Subject {
  static let columns: TableQuery = """
    subject_id, subject_type_id, subject_name, subject_name_cn, subject_image, subject_platform, field_infobox, field_meta_tags, \
    field_summary, field_volumes, field_eps, subject_wish, subject_collect, subject_doing, subject_on_hold, subject_dropped, \
    subject_series, subject_nsfw, subject_ban, field_tags, field_rate_1, field_rate_2, field_rate_3, field_rate_4, field_rate_5, \
    field_rate_6, field_rate_7, field_rate_8, field_rate_9, field_rate_10, field_rank, field_date, field_redirect
    """
  static let tables: TableQuery = "chii_subjects LEFT JOIN chii_subject_fields ON field_sid = subject_id"

  struct Tag {
    let name: String
    let count: Int64
    let totalCount: Int64
  }

  let row: Row

  var id: Int64 { row.number(.subject_id) }
  var type: Int64 { row.number(.subject_type_id) }
  var name: String { HTMLText.unescape(row.text(.subject_name)) }
  var nameCN: String { HTMLText.unescape(row.text(.subject_name_cn)) }
  var images: ImageURLs { ImageURLs(.subject, row.text(.subject_image)) }
  var isNSFW: Bool { row.flag(.subject_nsfw) }
  /// The subject that this one was merged into; 0: none.
  var redirect: Int64 { row.number(.field_redirect) }
  var infobox: String { row.text(.field_infobox) }

  /// Empty for the zero date.
  var date: String {
    let date = row.text(.field_date)
    return date.hasPrefix("0000") ? "" : date
  }

  /// The numbers of users with each kind of collection, in the order of responses.
  private static let counters: [NumberColumn] = [
    .subject_on_hold, .subject_dropped, .subject_wish, .subject_collect, .subject_doing,
  ]

  var collectionTotal: Int64 { Self.counters.reduce(0) { $0 + row.count($1) } }

  var tags: [Tag] {
    guard case .array(let members)? = try? PHPValue(stored: row.text(.field_tags)) else { return [] }
    return members.compactMap { member in
      member.value["tag_name"]?.text.map { name in
        Tag(
          name: name, count: member.value["result"]?.number ?? 0,
          totalCount: member.value["tag_results"]?.number ?? 0)
      }
    }
  }

  var ratings: [Int64] { NumberColumn.ratings.map(row.count) }

  func writeTags(_ tags: some Collection<Tag>, to writer: inout JSONWriter) {
    writer.key("tags")
    writer.beginArray()
    for tag in tags {
      writer.beginObject()
      writer.member("name", tag.name)
      writer.member("count", tag.count)
      writer.member("total_count", tag.totalCount)
      writer.endObject()
    }
    writer.endArray()
  }

  private func writeRating(to writer: inout JSONWriter) {
    let ratings = ratings
    let total = ratings.reduce(0, +)
    writer.key("rating")
    writer.beginObject()
    writer.member("rank", total == 0 ? 0 : row.number(.field_rank))
    writer.member("total", total)
    writer.key("count")
    writer.beginObject()
    for (index, count) in ratings.enumerated() {
      writer.key("\(index + 1)")
      writer.integer(count)
    }
    writer.endObject()
    writer.member("score", SubjectScore(ratings))
    writer.endObject()
  }

  /// - Parameters:
  ///   - episodes: nil for search results, which have those of the subject's own column.
  ///   - metaTags: nil for search results, which have those of the subject's own column.
  func write(episodes: Int64?, metaTags: [String]?, _ codes: CodeTables, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("date", orNull: date)
    writer.key("platform")
    if let platform = codes.platform(row.number(.subject_platform), of: type) {
      writer.string(platform)
    } else {
      writer.null()
    }
    writer.member("images", images)
    if episodes == nil { writer.member("image", images.large) }
    writer.member("summary", row.text(.field_summary))
    writer.member("name", name)
    writer.member("name_cn", nameCN)
    writeTags(tags, to: &writer)
    writer.member("infobox", wiki: infobox)
    writeRating(to: &writer)
    writer.member("total_episodes", episodes ?? row.number(.field_eps))
    writer.key("collection")
    writer.beginObject()
    for column in Self.counters {
      writer.key(String(column.rawValue.dropFirst("subject_".count)))
      writer.integer(row.number(column))
    }
    writer.endObject()
    writer.member("id", id)
    writer.member("eps", row.number(.field_eps))
    writer.member(
      "meta_tags", metaTags ?? row.text(.field_meta_tags).split(separator: " ").map(String.init))
    writer.member("volumes", row.number(.field_volumes))
    writer.member("series", row.flag(.subject_series))
    writer.member("locked", row.number(.subject_ban) == 2)
    writer.member("nsfw", isNSFW)
    writer.member("type", type)
    writer.endObject()
  }

  /// The short form in collections.
  func writeSlim(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("date", orNull: date)
    writer.member("images", images)
    writer.member("name", name)
    writer.member("name_cn", nameCN)
    writer.member("short_summary", String(row.text(.field_summary).unicodeScalars.prefix(120)))
    writeTags(tags.prefix(10), to: &writer)
    writer.member("score", SubjectScore(ratings))
    writer.member("type", type)
    writer.member("id", id)
    writer.member("eps", row.number(.field_eps))
    writer.member("volumes", row.number(.field_volumes))
    writer.member("collection_total", collectionTotal)
    writer.member("rank", ratings.allSatisfy { $0 == 0 } ? 0 : row.number(.field_rank))
    writer.endObject()
  }
}

extension JSONWriter {
  mutating func member(_ name: StaticString, _ score: SubjectScore) {
    key(name)
    raw(score.json.readable)
  }

  /// The fields of an infobox that have values; none if the text is malformed.
  mutating func member(_ name: StaticString, wiki text: String) {
    key(name)
    beginArray()
    for field in WikiText(stored: text).fields {
      switch field.value {
      case .none: continue
      case .list(let items) where items.isEmpty: continue
      case .text(let text):
        beginObject()
        member("key", field.key)
        member("value", text)
      case .list(let items):
        beginObject()
        member("key", field.key)
        key("value")
        beginArray()
        for item in items where !item.value.isEmpty {
          beginObject()
          if !item.key.isEmpty { member("k", item.key) }
          member("v", item.value)
          endObject()
        }
        endArray()
      }
      endObject()
    }
    endArray()
  }
}
