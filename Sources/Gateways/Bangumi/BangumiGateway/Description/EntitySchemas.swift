import HTTPServer
import JSON

/// The schemas of requests and responses, under the names that generated clients know.
///
/// Members are in the order of the published description, which becomes that of arguments in such clients.
enum EntitySchemas {
  typealias Property = OpenAPISchema.Property

  static let text: OpenAPISchema = .string()
  static let flag: OpenAPISchema = .boolean()
  static let number: OpenAPISchema = .number()
  static let integer: OpenAPISchema = .integer(format: nil)
  static let time: OpenAPISchema = .string(format: "date-time")
  /// An id of an entity.
  static let id: OpenAPISchema = .integer(minimum: 1, format: nil)
  static let subjectID: OpenAPISchema = .named("SubjectID", id)

  /// An object that is a component, from parts that several may share.
  static func record(_ name: String, _ parts: [Property]...) -> OpenAPISchema {
    .named(name, .object(parts.flatMap { $0 }))
  }

  // MARK: Enumerations

  static let subjectType: OpenAPISchema = .named(
    "SubjectType", .oneOf(["Book": 1, "Anime": 2, "Music": 3, "Game": 4, "Real": 6]))
  private static let bookCategory: OpenAPISchema = .named(
    "SubjectBookCategory", .oneOf(["Other": 0, "Comic": 1001, "Novel": 1002, "Illustration": 1003]))
  private static let animeCategory: OpenAPISchema = .named(
    "SubjectAnimeCategory", .oneOf(["Other": 0, "TV": 1, "OVA": 2, "Movie": 3, "WEB": 5]))
  private static let gameCategory: OpenAPISchema = .named(
    "SubjectGameCategory",
    .oneOf(["Other": 0, "Games": 4001, "DLC": 4003, "Software": 4002, "Tabletop": 4005]))
  private static let realCategory: OpenAPISchema = .named(
    "SubjectRealCategory",
    .oneOf([
      "Other": 0, "JP": 1, "EN": 2, "CN": 3, "TV": 6001, "Movie": 6002, "Live": 6003, "Show": 6004,
    ]))
  static let subjectCategory: OpenAPISchema = .named(
    "SubjectCategory", .anyOf([bookCategory, animeCategory, gameCategory, realCategory]))
  static let episodeType: OpenAPISchema = .named(
    "EpType",
    .oneOf(["MainStory": 0, "SP": 1, "OP": 2, "ED": 3, "PV": 4, "MAD": 5, "Other": 6]))
  static let collectionType: OpenAPISchema = .named(
    "SubjectCollectionType", .oneOf(["Wish": 1, "Done": 2, "Doing": 3, "OnHold": 4, "Dropped": 5]))
  static let episodeCollectionType: OpenAPISchema = .named(
    "EpisodeCollectionType", .oneOf(["None": 0, "Wish": 1, "Done": 2, "Dropped": 3]))
  private static let characterType: OpenAPISchema = .named(
    "CharacterType", .oneOf(["Character": 1, "Mechanic": 2, "Ship": 3, "Organization": 4]))
  private static let personType: OpenAPISchema = .named(
    "PersonType", .oneOf(["Individual": 1, "Corporation": 2, "Association": 3]))
  private static let career: OpenAPISchema = .named(
    "PersonCareer",
    .oneOf(["producer", "mangaka", "artist", "seiyu", "writer", "illustrator", "actor"]))
  private static let bloodType: OpenAPISchema = .named(
    "BloodType", .oneOf(["A": 1, "B": 2, "AB": 3, "O": 4]))
  private static let userGroup: OpenAPISchema = .named(
    "UserGroup",
    .oneOf([
      "Admin": 1, "BangumiAdmin": 2, "DoujinAdmin": 3, "MutedUser": 4, "BlockedUser": 5, "PersonAdmin": 8,
      "WikiAdmin": 9, "User": 10, "WikiUser": 11,
    ]))

  /// A type, or 0 for an entry that does not exist.
  private static func orMissing(_ type: OpenAPISchema) -> OpenAPISchema {
    .anyOf([type, .oneOf(["Missing": 0])])
  }

  // MARK: Common parts

  static let error: OpenAPISchema = record(
    "ErrorDetail",
    [
      .required("title", text), .required("description", text),
      .optional("details", errorDetails, "The request that failed."),
      .optional("request_id", text, "The header Cf-Ray of the request."),
    ])
  private static let errorDetails: OpenAPISchema = .object([
    .optional("error", text), .optional("path", text), .optional("method", text),
    .optional("query_string", text),
  ]).titled("Detail")

  private static let count: OpenAPISchema = integer.defaulting(to: 0)

  /// A part of a list.
  static func page(of name: String, _ element: OpenAPISchema) -> OpenAPISchema {
    record(
      "Paged_\(name)",
      [
        .optional("total", count), .optional("limit", count), .optional("offset", count),
        .optional("data", .array(of: element).defaulting(to: [])),
      ])
  }
  private static let page: OpenAPISchema = record(
    "Page", [.required("total", integer), .required("limit", integer), .required("offset", integer)])

  private static let subjectImages: OpenAPISchema = record(
    "Images",
    [
      .required("large", text), .required("common", text), .required("medium", text),
      .required("small", text), .required("grid", text),
    ])
  private static let images: OpenAPISchema = record(
    "PersonImages",
    [
      .required("large", text), .required("medium", text), .required("small", text), .required("grid", text),
    ])
  private static let statistics: OpenAPISchema = record(
    "Stat", [.required("comments", integer), .required("collects", integer)])
  static let creator: OpenAPISchema = record(
    "Creator", [.required("username", text), .required("nickname", text)])

  private static let namedValue: OpenAPISchema = .object([.required("k", text), .required("v", text)])
    .titled("KV")
  private static let plainValue: OpenAPISchema = .object([.required("v", text)]).titled("V")
  private static let wikiValue: OpenAPISchema = .anyOf([
    text, .array(of: .anyOf([namedValue, plainValue])),
  ]).titled("Value")
  private static let wikiItem: OpenAPISchema = .object([
    .required("key", text), .required("value", wikiValue),
  ]).titled("Item")
  private static let infobox: OpenAPISchema = .named("WikiV0", .array(of: wikiItem))

  // MARK: Subjects

  private static let tag: OpenAPISchema = .object([
    .required("name", text), .required("count", integer, "Users with this tag on the subject."),
    .required("total_count", integer, "Uses of the tag on all subjects."),
  ]).titled("Tag")
  private static let tags: OpenAPISchema = .named("SubjectTags", .array(of: tag))

  private static let ratingCounts: OpenAPISchema = .object([
    .optional("1", integer), .optional("2", integer), .optional("3", integer), .optional("4", integer),
    .optional("5", integer), .optional("6", integer), .optional("7", integer), .optional("8", integer),
    .optional("9", integer), .optional("10", integer),
  ]).titled("Count")
  private static let rating: OpenAPISchema = .object([
    .required("rank", integer, "0: none."), .required("total", integer),
    .required("count", ratingCounts, "Users by their rating."), .required("score", number),
  ]).titled("Rating")

  /// The members have the names of columns.
  private static let counterColumns: [String] = [
    "subject_wish", "subject_collect", "subject_doing", "subject_on_hold", "subject_dropped",
  ]
  private static let counters: [Property] = counterColumns.map { column in
    .required(String(column.dropFirst("subject_".count)), integer)
  }

  static let subject: OpenAPISchema = record(
    "Subject",
    [
      .required("id", integer), .required("type", subjectType), .required("name", text),
      .required("name_cn", text), .required("summary", text),
      .required("series", flag, "True for the main entry of a series of books."),
      .required("nsfw", flag), .required("locked", flag), .optional("date", text.nullable, "YYYY-MM-DD."),
      .required("platform", text.nullable, "The category as text."), .required("images", subjectImages),
      .optional("infobox", infobox), .required("volumes", integer, "Volumes of a book."),
      .required("eps", integer, "Episodes, or chapters of a book."),
      .required("total_episodes", integer, "Stored episodes."), .required("rating", rating),
      .required(
        "collection", OpenAPISchema.object(counters).titled("Collection"), "Users by collection type."),
      .required("meta_tags", .array(of: text), "Tags that editors chose."), .required("tags", tags),
      .optional("image", text, "The large image, in search results."),
    ])

  private static let slimSubject: OpenAPISchema = record(
    "SlimSubject",
    [
      .required("id", integer), .required("type", subjectType), .required("name", text),
      .required("name_cn", text), .required("short_summary", text, "The beginning of the summary."),
      .optional("date", text.nullable, "YYYY-MM-DD."), .required("images", subjectImages),
      .required("volumes", integer), .required("eps", integer),
      .required("collection_total", integer, "Users who collected it."), .required("score", number),
      .required("rank", integer, "0: none."), .required("tags", tags, "The first ten."),
    ])

  static let subjectRelation: OpenAPISchema = record(
    "v0_subject_relation",
    [
      .required("id", integer), .required("type", integer), .required("name", text),
      .required("name_cn", text), .optional("images", subjectImages), .required("relation", text),
    ])

  /// A subject of a character or a person.
  static let relatedSubject: OpenAPISchema = record(
    "v0_RelatedSubject",
    [
      .required("id", integer), .required("type", subjectType), .required("staff", text, "The role in it."),
      .required("eps", text, "Episodes or tracks with this role."), .required("name", text),
      .required("name_cn", text), .optional("image", text),
    ])

  // MARK: Episodes

  private static let episodeProperties: [Property] = [
    .required("name", text), .required("name_cn", text),
    .required("sort", number, "The place among episodes of its type."),
    .optional("ep", number, "The number in the subject, from 1; 0 for other types than the main one."),
    .required("airdate", text), .required("comment", integer, "Comments."),
    .required("duration", text, "As editors wrote it."), .required("desc", text),
    .required("disc", integer, "The disc of a track."),
  ]
  private static let episodeSeconds: Property = .optional(
    "duration_seconds", integer, "0 if the duration cannot be read.")
  private static let episodeSubject: Property = .required("subject_id", integer)

  static let episode: OpenAPISchema = record(
    "Episode",
    [.required("id", integer), .required("type", integer, "A value of EpType.")], episodeProperties,
    [episodeSeconds, episodeSubject])
  static let episodeDetail: OpenAPISchema = record(
    "EpisodeDetail",
    [.required("id", integer), .required("type", episodeType)], episodeProperties,
    [episodeSubject, episodeSeconds])

  // MARK: Characters and persons

  /// Facts from the infobox.
  private static let birth: [Property] = [
    .optional("gender", text.nullable), .optional("blood_type", bloodType.nullable),
    .optional("birth_year", integer.nullable), .optional("birth_mon", integer.nullable),
    .optional("birth_day", integer.nullable), .required("stat", statistics),
  ]
  private static let careers: Property = .required("career", .array(of: career))
  private static let characterHead: [Property] = [
    .required("id", integer), .required("name", text), .required("type", characterType),
  ]
  private static let personHead: [Property] = [
    .required("id", integer), .required("name", text), .required("type", personType),
  ]
  /// The same in relations, which may name an entry that was removed.
  private static let relatedPersonHead: [Property] = [
    .required("id", integer), .required("name", text), .required("type", orMissing(personType)),
  ]
  private static let monoImages: Property = .optional("images", images)
  private static let monoInfobox: Property = .optional("infobox", .array(of: .object([])))

  static let character: OpenAPISchema = record(
    "Character",
    characterHead, [monoImages, .required("summary", text), .required("locked", flag), monoInfobox], birth,
    [.required("nsfw", flag)])

  static let personDetail: OpenAPISchema = record(
    "PersonDetail",
    personHead,
    [
      careers, monoImages, .required("summary", text), .required("locked", flag),
      .required("last_modified", time, "Has no meaning yet."), monoInfobox,
    ], birth, [.required("img", text, "The large image.")])

  private static let person: OpenAPISchema = record(
    "Person",
    relatedPersonHead, [careers, monoImages, .required("short_summary", text), .required("locked", flag)])

  /// A role of a character, with the subject.
  private static let cast: [Property] = [
    .required("id", integer), .required("name", text), .required("type", orMissing(characterType)),
    monoImages, .required("subject_id", integer), .required("subject_type", orMissing(subjectType)),
    .required("subject_name", text), .required("subject_name_cn", text),
    .optional("staff", text, "The importance of the character in the subject."),
  ]
  static let characterPerson: OpenAPISchema = record("CharacterPerson", cast)
  static let personCharacter: OpenAPISchema = record("PersonCharacter", cast)

  static let relatedCharacter: OpenAPISchema = record(
    "RelatedCharacter",
    [
      .required("id", integer), .required("name", text), .required("summary", text),
      .required("type", characterType), monoImages, .required("relation", text),
      .optional("actors", .array(of: person).defaulting(to: [])),
    ])
  static let relatedPerson: OpenAPISchema = record(
    "RelatedPerson",
    relatedPersonHead,
    [
      careers, monoImages, .required("relation", text),
      .required("eps", text, "Episodes or tracks with this role."),
    ])

  // MARK: Users and their collections

  private static let avatarSize: OpenAPISchema = .string(format: "url")
  private static let avatar: OpenAPISchema = record(
    "Avatar",
    [
      .required("large", avatarSize), .required("medium", avatarSize), .required("small", avatarSize),
    ])
  static let user: OpenAPISchema = record(
    "User",
    [
      .required("id", integer), .required("username", text, "The id until the user chooses a name."),
      .required("nickname", text), .required("user_group", userGroup), .required("avatar", avatar),
      .required("sign", text, "A motto."),
    ])
  static let me: OpenAPISchema = .allOf([
    user,
    .object([
      .required("email", .string(format: "email")), .required("reg_time", time),
      .optional("time_offset", integer, "Hours from UTC."),
    ]),
  ])

  static let subjectCollection: OpenAPISchema = record(
    "UserSubjectCollection",
    [
      .required("subject_id", integer), .required("subject_type", subjectType),
      .required("rate", integer, "1 to 10; 0: none."), .required("type", collectionType),
      .optional("comment", text.nullable), .required("tags", .array(of: text)),
      .required("ep_status", integer, "Finished episodes or chapters."),
      .required("vol_status", integer, "Finished volumes."), .required("updated_at", time),
      .required("private", flag), .optional("subject", slimSubject),
    ])

  private static let progress: OpenAPISchema = .integer(minimum: 0, format: nil)
  static let subjectCollectionChange: OpenAPISchema = record(
    "UserSubjectCollectionModifyPayload",
    [
      .optional("type", collectionType),
      .optional("rate", .integer(minimum: 0, maximum: 10, format: nil), "0 removes the rating."),
      .optional("ep_status", progress, "For books only."),
      .optional("vol_status", progress, "For books only."),
      .optional("comment", text), .optional("private", flag, "True hides it from others."),
      .optional("tags", OpenAPISchema.array(of: text).nullable, "Without spaces. An empty list removes all."),
    ])

  static let characterCollection: OpenAPISchema = record(
    "UserCharacterCollection", characterHead, [monoImages, .required("created_at", time)])
  static let personCollection: OpenAPISchema = record(
    "UserPersonCollection", personHead, [monoImages, .required("created_at", time)])

  static let episodeCollection: OpenAPISchema = record(
    "UserEpisodeCollection",
    [
      .required("episode", episode), .required("type", episodeCollectionType),
      .required("updated_at", integer, "Seconds since 1970; 0: unknown."),
    ])
  static let episodeCollections: OpenAPISchema = .allOf([
    page, .object([.optional("data", .array(of: episodeCollection))]),
  ])

  // MARK: Indices

  static let index: OpenAPISchema = record(
    "Index",
    [
      .required("id", integer), .required("title", text), .required("desc", text),
      .optional("total", count, "Subjects in it."), .required("stat", statistics),
      .required("created_at", time), .required("updated_at", time), .required("creator", creator),
      .required("ban", flag.deprecated, "Always false."),
      .required("nsfw", flag, "True if one of its subjects is."),
    ])
  static let indexSubject: OpenAPISchema = record(
    "IndexSubject",
    [
      .required("id", integer), .required("type", integer), .required("name", text),
      .optional("images", subjectImages), .optional("infobox", infobox),
      .optional("date", text.nullable, "YYYY-MM-DD."), .required("comment", text),
      .required("added_at", time), .required("name_cn", text),
    ])
  static let indexChange: OpenAPISchema = record(
    "IndexBasicInfo", [.optional("title", text), .optional("description", text)])

  private static let indexSubjectProperties: [Property] = [
    .optional("sort", integer, "Smaller numbers come first."), .optional("comment", text),
  ]
  static let indexSubjectAddition: OpenAPISchema = record(
    "IndexSubjectAddInfo", [.optional("subject_id", integer)], indexSubjectProperties)
  static let indexSubjectChange: OpenAPISchema = record("IndexSubjectEditInfo", indexSubjectProperties)
}
