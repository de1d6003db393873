import HTTP
import HTTPServer

/// Users, and what they collect.
extension OperationDescriptions {
  @Sendable static func users(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["用户"]) }
    switch id {
    case "getUserByName":
      return operation("A user").username().returns(EntitySchemas.user).refuses(400, 404)
    case "getUserAvatarByName":
      return operation("The avatar of a user").username()
        .parameter("type", in: .query, EntitySchemas.text, isRequired: true, "small, large or medium.")
        .redirects("The avatar, or a standard one.").refuses(400, 404)
    case "getMyself":
      return operation("The user of the access token").returns(EntitySchemas.me).refuses(401).needsUser()
    default: return nil
    }
  }

  @Sendable static func collections(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["收藏"]) }
    func change(_ summary: String) -> Operation {
      operation(summary).refuses(400, 401, 404).needsUser("write:collection")
    }
    switch id {
    case "getUserCollectionsByUsername":
      return operation("Subjects that a user collects").username()
        .parameter("subject_type", in: .query, EntitySchemas.subjectType, "All without it.")
        .parameter("type", in: .query, EntitySchemas.collectionType, "All without it.")
        .limit().offset().returnsPage(of: "UserCollection", EntitySchemas.subjectCollection).refuses(400, 404)
        .allowsUser()
    case "getUserCollection":
      return operation("A collected subject").username().subjectID().returns(EntitySchemas.subjectCollection)
        .refuses(400, 404).allowsUser()
    case "postUserCollection":
      return change("Collect a subject, or change the collection").subjectID()
        .accepts(.json(EntitySchemas.subjectCollectionChange)).responds(202, "Stored.")
    case "patchUserCollection":
      return change("Change a collected subject").subjectID()
        .accepts(.json(EntitySchemas.subjectCollectionChange)).responds(204, "Stored.")
    case "getUserSubjectEpisodeCollection":
      return operation("One's own state of a subject's episodes").subjectID().offset().limit(
        100, maximum: 1000
      )
      .parameter("episode_type", in: .query, EntitySchemas.episodeType, "All without it; MAD is refused.")
      .returns(EntitySchemas.episodeCollections).refuses(400, 401, 404).needsUser()
    case "patchUserSubjectEpisodeCollection":
      return change("Change the state of several episodes").subjectID()
        .accepts(.json(episodesChange)).responds(204, "Stored.")
    case "getUserEpisodeCollection":
      return operation("One's own state of an episode").id("episode_id")
        .returns(EntitySchemas.episodeCollection).refuses(400, 401, 404).needsUser()
    case "putUserEpisodeCollection":
      return change("Change the state of an episode").id("episode_id")
        .accepts(.json(episodeChange)).responds(204, "Stored.")
    default: return nil
    }
  }

  private static let episodeState: OpenAPISchema.Property = .required(
    "type", EntitySchemas.episodeCollectionType)
  private static let episodeChange: OpenAPISchema = .object([episodeState])
  private static let episodesChange: OpenAPISchema = .object([
    .required("episode_id", .array(of: EntitySchemas.integer)), episodeState,
  ])

  /// Characters and persons.
  @Sendable static func monoCollections(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation {
      Operation(id, summary: summary, tags: ["收藏"]).username().refuses(400, 404)
    }
    switch id {
    case "getUserCharacterCollections":
      return operation("Characters that a user collects").limit().offset()
        .returnsPage(of: "UserCharacterCollection", EntitySchemas.characterCollection)
    case "getUserCharacterCollection":
      return operation("A collected character").id("character_id").returns(EntitySchemas.characterCollection)
    case "getUserPersonCollections":
      return operation("Persons that a user collects").limit().offset()
        .returnsPage(of: "UserPersonCollection", EntitySchemas.personCollection)
    case "getUserPersonCollection":
      return operation("A collected person").id("person_id").returns(EntitySchemas.personCollection)
    default: return nil
    }
  }

  @Sendable static func indices(_ id: String) -> Operation? {
    func operation(_ summary: String) -> Operation { Operation(id, summary: summary, tags: ["目录"]) }
    func change(_ summary: String) -> Operation {
      operation(summary).id("index_id").refuses(400, 401, 404).needsUser("write:indices")
    }
    func collect(_ summary: String) -> Operation {
      operation(summary).id("index_id").responds(200, "Done.").refuses(400, 401, 404, 500)
        .needsUser("write:collection")
    }
    switch id {
    case "newIndex":
      return operation("Create an index").accepts(.json(EntitySchemas.indexChange))
        .returns(EntitySchemas.index).refuses(400, 401).needsUser("write:indices")
    case "getIndexById":
      return operation("An index").id("index_id").returns(EntitySchemas.index).refuses(400, 404).allowsUser()
    case "editIndexById":
      return change("Change the texts of an index").accepts(.json(EntitySchemas.indexChange))
        .responds(200, "Stored.")
    case "getIndexSubjectsByIndexId":
      return operation("Subjects of an index").id("index_id")
        .parameter("type", in: .query, EntitySchemas.subjectType, "All without it.")
        .limit().offset().returnsPage(of: "IndexSubject", EntitySchemas.indexSubject).refuses(400, 404)
        .allowsUser()
    case "addSubjectToIndexByIndexId":
      return change("Add a subject to an index").accepts(.json(EntitySchemas.indexSubjectAddition))
        .returns(EntitySchemas.indexSubject)
    case "editIndexSubjectsByIndexIdAndSubjectID":
      return change("Change a subject in an index, or add it").subjectID()
        .accepts(.json(EntitySchemas.indexSubjectChange)).returns(EntitySchemas.indexSubject)
    case "delelteSubjectFromIndexByIndexIdAndSubjectID":
      return change("Remove a subject from an index").subjectID().responds(200, "Removed.")
    case "collectIndexByIndexIdAndUserId": return collect("Collect an index")
    case "uncollectIndexByIndexIdAndUserId": return collect("Remove an index from one's collection")
    default: return nil
    }
  }
}
