import HTTP
import HTTPServer
import JSON

/// The operations of the API, as generated clients know them from the OpenAPI document.
enum OperationDescriptions {
  /// Groups of operations, from which generators make classes.
  static let tags: KeyValuePairs<String, String> = [
    "条目": "Subjects: books, anime, music, games and others", "章节": "Episodes", "角色": "Characters",
    "人物": "Persons and companies", "用户": "Users", "收藏": "Collections of users",
    "编辑历史": "Revisions of wiki pages", "目录": "Indices: lists of subjects that users make",
  ]

  static let information = """
    Every request needs a header `User-Agent` that names the client; others get 403.

    Any operation can also respond with 401 for an unknown access token, 403 for a missing scope, 415 for a body that is \
    not declared as JSON, and 429 after too many requests. All errors have the schema `ErrorDetail`.
    """

  private static let groups: [@Sendable (String) -> Operation?] = [
    subjects, episodes, characters, persons, users, collections, monoCollections, revisions, indices,
  ]

  /// A missing description is a programming error.
  static func operation(_ id: String) -> Operation {
    for group in groups {
      if let operation = group(id) { return operation }
    }
    preconditionFailure("no description of the operation \(id)")
  }

  // MARK: Wiki

  @Sendable private static func subjects(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["条目"]) }
    switch id {
    case "searchSubjects":
      return operation("Search subjects").searches(subjectSearch, "Subject", EntitySchemas.subject)
        .allowsUser()
    case "getSubjects":
      return operation("Browse subjects")
        .parameter("type", in: .query, EntitySchemas.subjectType, isRequired: true)
        .parameter("cat", in: .query, EntitySchemas.subjectCategory, "Must suit the type.")
        .parameter("series", in: .query, EntitySchemas.flag, "For books only.")
        .parameter("platform", in: .query, EntitySchemas.text, "For games only.")
        .parameter("sort", in: .query, EntitySchemas.text, "date or rank.")
        .parameter("year", in: .query, EntitySchemas.integer)
        .parameter("month", in: .query, EntitySchemas.integer)
        .limit().offset().returnsPage(of: "Subject", EntitySchemas.subject).refuses(400, 404).allowsUser()
    case "getSubjectById":
      return operation("A subject").subjectID().returns(EntitySchemas.subject).redirects("A merged subject.")
        .refuses(400, 404).allowsUser()
    case "getSubjectImageById":
      return operation("The image of a subject").subjectID()
        .parameter(
          "type", in: .query, EntitySchemas.text, isRequired: true, "small, grid, large, medium or common."
        )
        .redirects("The image, or a standard one.").refuses(400, 404).allowsUser()
    case "getRelatedPersonsBySubjectId":
      return operation("Persons who made a subject").subjectID()
        .returns(.array(of: EntitySchemas.relatedPerson)).refuses(400, 404).allowsUser()
    case "getRelatedCharactersBySubjectId":
      return operation("Characters of a subject").subjectID()
        .returns(.array(of: EntitySchemas.relatedCharacter)).refuses(400, 404).allowsUser()
    case "getRelatedSubjectsBySubjectId":
      return operation("Subjects related to a subject").subjectID()
        .returns(.array(of: EntitySchemas.subjectRelation)).refuses(400, 404).allowsUser()
    default: return nil
    }
  }

  @Sendable private static func episodes(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["章节"]) }
    switch id {
    case "getEpisodes":
      return operation("Episodes of a subject")
        .parameter("subject_id", in: .query, EntitySchemas.subjectID, isRequired: true)
        .parameter("type", in: .query, EntitySchemas.episodeType, "All without it; MAD is refused.")
        .limit(100, maximum: 1000).offset().returnsPage(of: "Episode", EntitySchemas.episode).refuses(
          400, 404
        )
        .allowsUser()
    case "getEpisodeById":
      return operation("An episode").id("episode_id").returns(EntitySchemas.episodeDetail).refuses(400, 404)
        .allowsUser()
    default: return nil
    }
  }

  private static let monoImageSizes = "small, grid, large or medium."

  @Sendable private static func characters(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["角色"]) }
    switch id {
    case "searchCharacters":
      return operation("Search characters").searches(characterSearch, "Character", EntitySchemas.character)
        .allowsUser()
    case "getCharacterById":
      return operation("A character").id("character_id").returns(EntitySchemas.character)
        .redirects("A merged character.").refuses(400, 404).allowsUser()
    case "getCharacterImageById":
      return operation("The image of a character").id("character_id")
        .parameter("type", in: .query, EntitySchemas.text, isRequired: true, monoImageSizes)
        .redirects("The image, or a standard one.").refuses(400, 404).allowsUser()
    case "getRelatedSubjectsByCharacterId":
      return operation("Subjects of a character").id("character_id")
        .returns(.array(of: EntitySchemas.relatedSubject)).refuses(400, 404)
    case "getRelatedPersonsByCharacterId":
      return operation("Persons who play a character").id("character_id")
        .returns(.array(of: EntitySchemas.characterPerson)).refuses(400, 404)
    case "collectCharacterByCharacterIdAndUserId":
      return operation("Collect a character").id("character_id").responds(204, "Collected.")
        .refuses(400, 401, 404).needsUser("write:collection")
    case "uncollectCharacterByCharacterIdAndUserId":
      return operation("Remove a character from one's collection").id("character_id").responds(
        204, "Removed."
      )
      .refuses(400, 401, 404).needsUser("write:collection")
    default: return nil
    }
  }

  @Sendable private static func persons(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["人物"]) }
    switch id {
    case "searchPersons":
      return operation("Search persons").searches(personSearch, "Person", EntitySchemas.personDetail)
    case "getPersonById":
      return operation("A person").id("person_id").returns(EntitySchemas.personDetail)
        .redirects("A merged person.").refuses(400, 404)
    case "getPersonImageById":
      return operation("The image of a person").id("person_id")
        .parameter("type", in: .query, EntitySchemas.text, isRequired: true, monoImageSizes)
        .redirects("The image, or a standard one.").refuses(400, 404).allowsUser()
    case "getRelatedSubjectsByPersonId":
      return operation("Subjects that a person made").id("person_id")
        .returns(.array(of: EntitySchemas.relatedSubject)).refuses(400, 404)
    case "getRelatedCharactersByPersonId":
      return operation("Characters that a person plays").id("person_id")
        .returns(.array(of: EntitySchemas.personCharacter)).refuses(400, 404)
    case "collectPersonByPersonIdAndUserId":
      return operation("Collect a person").id("person_id").responds(204, "Collected.")
        .refuses(400, 401, 404).needsUser("write:collection")
    case "uncollectPersonByPersonIdAndUserId":
      return operation("Remove a person from one's collection").id("person_id").responds(204, "Removed.")
        .refuses(400, 401, 404).needsUser("write:collection")
    default: return nil
    }
  }

  @Sendable private static func revisions(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["编辑历史"]) }
    func list(of entity: String) -> Operation {
      operation("Revisions of \(entity == "episode" ? "an" : "a") \(entity)")
        .parameter("\(entity)_id", in: .query, EntitySchemas.id, isRequired: true)
        .limit().offset().returnsPage(of: "Revision", RevisionSchemas.revision).refuses(400)
    }
    func revision(_ schema: OpenAPISchema) -> Operation {
      operation("A revision with its contents").id("revision_id").returns(schema).refuses(400, 404)
    }
    switch id {
    case "getPersonRevisions": return list(of: "person")
    case "getCharacterRevisions": return list(of: "character")
    case "getSubjectRevisions": return list(of: "subject")
    case "getEpisodeRevisions": return list(of: "episode")
    case "getPersonRevisionByRevisionId": return revision(RevisionSchemas.person)
    case "getCharacterRevisionByRevisionId": return revision(RevisionSchemas.character)
    case "getSubjectRevisionByRevisionId": return revision(RevisionSchemas.subject)
    case "getEpisodeRevisionByRevisionId": return revision(RevisionSchemas.detailed)
    default: return nil
    }
  }

  // MARK: Searches

  private static let texts: OpenAPISchema = .array(of: EntitySchemas.text)
  private static let keyword: OpenAPISchema.Property = .required("keyword", EntitySchemas.text)

  private static let subjectFilter: OpenAPISchema = .object([
    .optional("type", .array(of: EntitySchemas.subjectType), "One of them."),
    .optional("meta_tags", texts, "All of them."), .optional("tag", texts, "All of them."),
    .optional("air_date", texts, "Such as >=2020-07-01."), .optional("rating", texts, "Such as >=6.5."),
    .optional("rating_count", texts, "Such as >=200."), .optional("rank", texts, "Such as <=100."),
    .optional("nsfw", EntitySchemas.flag.nullable, "False leaves adult entries out."),
  ])
  private static let sort: OpenAPISchema = .oneOf(["match", "heat", "rank", "score"]).defaulting(to: "match")
  private static let subjectSearch: OpenAPISchema = .object([
    keyword, .optional("sort", sort), .optional("filter", subjectFilter, "All conditions must hold."),
  ])

  private static let characterFilter: OpenAPISchema = .object([
    .optional("nsfw", EntitySchemas.flag.nullable, "True: only adult entries; false: none.")
  ])
  private static let characterSearch: OpenAPISchema = .object([
    keyword, .optional("filter", characterFilter),
  ])

  private static let personFilter: OpenAPISchema = .object([.optional("career", texts, "All of them.")])
  private static let personSearch: OpenAPISchema = .object([keyword, .optional("filter", personFilter)])
}
