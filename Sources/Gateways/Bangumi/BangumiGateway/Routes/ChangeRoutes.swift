import Bangumi
import HTTP
import HTTPServer
import JSON

/// The routes that change something. Each makes a command of its request, and submits it.
extension RouteTable {
  private static let episodesMaximum = 10_000

  mutating func addCollectionChanges() {
    func operation(_ id: String, _ summary: String) -> Operation {
      Group.collections.operation(id, summary).refuses(400, 401, 404)
    }
    change(
      .post, "/users/-/collections/{subject_id}",
      operation("postUserCollection", "Collect a subject, or change the collection").subjectID()
        .accepts(.json(EntitySchemas.subjectCollectionChange)).responds(202, "Stored."),
      scope: .collections, members: CollectionChange.members
    ) { request, body in
      let subject = try request.id("subject_id")
      let change = try CollectionChange(body)
      try await request.submit(.collectSubject(subject: subject, change: change, by: request.requester))
      return HTTPResponse(202)
    }
    change(
      .patch, "/users/-/collections/{subject_id}",
      operation("patchUserCollection", "Change a collected subject").subjectID()
        .accepts(.json(EntitySchemas.subjectCollectionChange)).responds(204, "Stored."),
      scope: .collections, members: CollectionChange.members
    ) { request, body in
      let subject = try request.id("subject_id")
      let change = try CollectionChange(body)
      try await request.submit(.changeCollection(subject: subject, change: change, by: request.requester))
      return HTTPResponse(204)
    }

    let state = OpenAPISchema.Property.required("type", EntitySchemas.episodeCollectionType)
    let episodes = OpenAPISchema.Property.required("episode_id", .array(of: EntitySchemas.integer))
    change(
      .patch, "/users/-/collections/{subject_id}/episodes",
      operation("patchUserSubjectEpisodeCollection", "Change the state of several episodes").subjectID()
        .accepts(.json(.object([episodes, state]))).responds(204, "Stored."),
      scope: .collections, members: ["episode_id", "type"]
    ) { request, body in
      let subject = try request.id("subject_id")
      let episodes = try body.numbers("episode_id", countMaximum: Self.episodesMaximum)
      let state = try body.number("type", in: BangumiCommand.episodeStates) ?? 0
      try await request.submit(
        .markEpisodes(episodes: episodes, subject: subject, state: state, by: request.requester))
      return HTTPResponse(204)
    }
    change(
      .put, "/users/-/collections/-/episodes/{episode_id}",
      operation("putUserEpisodeCollection", "Change the state of an episode").id("episode_id")
        .accepts(.json(.object([state]))).responds(204, "Stored."),
      scope: .collections, members: ["type"]
    ) { request, body in
      let state = try body.number("type", in: BangumiCommand.episodeStates) ?? 0
      try await request.submit(
        .markEpisode(episode: try request.id("episode_id"), state: state, by: request.requester))
      return HTTPResponse(204)
    }

    for kind in MonoKind.allCases {
      for isCollected in [true, false] {
        let id = "\(isCollected ? "" : "un")collect\(kind.title)By\(kind.title)IdAndUserId"
        let summary = isCollected ? "Collect a \(kind)" : "Remove a \(kind) from one's collection"
        on(
          isCollected ? .post : .delete, RoutePattern("/\(kind)s/{\(kind)_id}/collect"),
          kind.group.operation(id, summary).id("\(kind)_id")
            .responds(204, isCollected ? "Collected." : "Removed.").refuses(400, 401, 404)
            .needsUser(Scope.collections.rawValue)
        ) { request in
          // On these routes the original server checks the ID before the token.
          let id = try request.id("\(kind)_id")
          try request.require(.collections)
          try await request.submit(
            .collectMono(kind: kind, id: id, isCollected: isCollected, by: request.requester))
          return HTTPResponse(204)
        }
      }
    }
  }

  mutating func addIndexChanges() {
    func operation(_ id: String, _ summary: String) -> Operation {
      Group.indices.operation(id, summary).id("index_id").refuses(400, 401, 404)
    }
    change(
      .post, "/indices",
      Group.indices.operation("newIndex", "Create an index").accepts(.json(EntitySchemas.indexChange))
        .returns(EntitySchemas.index).refuses(400, 401),
      scope: .indices, members: ["title", "description"]
    ) { request, body in
      let title = try body.indexText("title")
      let description = try body.indexText("description")
      let index = try await request.submit(
        .createIndex(title: title, description: description, by: request.requester)
      ).createdIndex
      return try await request.read { try await $0.getIndex(index) }
    }
    change(
      .put, "/indices/{index_id}",
      operation("editIndexById", "Change the title and description of an index")
        .accepts(.json(EntitySchemas.indexChange)).responds(200, "Stored."),
      scope: .indices, members: ["title", "description"]
    ) { request, body in
      let title = try body.indexText("title")
      let description = try body.indexText("description")
      let index = try request.id("index_id")
      try await request.submit(
        .editIndex(index: index, title: title, description: description, by: request.requester))
      return HTTPResponse()
    }
    change(
      .post, "/indices/{index_id}/subjects",
      operation("addSubjectToIndexByIndexId", "Add a subject to an index")
        .accepts(.json(EntitySchemas.indexSubjectAddition)).returns(EntitySchemas.indexSubject),
      scope: .indices, members: ["subject_id", "sort", "comment"]
    ) { request, body in
      guard let subject = try body.number("subject_id") else { throw HTTPError.malformedJSON("subject_id") }
      return try await request.putIndexSubject(subject, body)
    }
    change(
      .put, "/indices/{index_id}/subjects/{subject_id}",
      operation("editIndexSubjectsByIndexIdAndSubjectID", "Change a subject in an index, or add it")
        .subjectID().accepts(.json(EntitySchemas.indexSubjectChange)).returns(EntitySchemas.indexSubject),
      scope: .indices, members: ["sort", "comment"]
    ) { request, body in
      try await request.putIndexSubject(try request.id("subject_id"), body)
    }
    // Generated clients have this spelling of the operation.
    change(
      .delete, "/indices/{index_id}/subjects/{subject_id}",
      operation("delelteSubjectFromIndexByIndexIdAndSubjectID", "Remove a subject from an index").subjectID()
        .responds(200, "Removed."),
      scope: .indices
    ) { request in
      let subject = try request.id("subject_id")
      let index = try request.id("index_id")
      try await request.submit(.removeIndexSubject(index: index, subject: subject, by: request.requester))
      return HTTPResponse()
    }
    for isCollected in [true, false] {
      let id = "\(isCollected ? "" : "un")collectIndexByIndexIdAndUserId"
      let summary = isCollected ? "Collect an index" : "Remove an index from one's collection"
      change(
        isCollected ? .post : .delete, "/indices/{index_id}/collect",
        operation(id, summary).responds(200, "Done.").refuses(500), scope: .collections
      ) { request in
        let index = try request.id("index_id")
        try await request.submit(.collectIndex(index: index, isCollected: isCollected, by: request.requester))
        return HTTPResponse()
      }
    }
  }
}

extension BangumiRequest {
  fileprivate func putIndexSubject(_ id: Int64, _ body: RequestBody) async throws -> HTTPResponse {
    let comment = try body.indexText("comment")
    let order = try body.number("sort") ?? 0
    try await submit(
      .putIndexSubject(
        index: try self.id("index_id"), subject: id, order: order, comment: comment, by: requester))
    return try await read { call in
      let subject = try await call.subjects([id])[id] ?? Subject(row: .missing)
      return call.json { call.writeIndexSubject(addedAt: call.now, subject, comment: comment, to: &$0) }
    }
  }
}

extension CollectionChange {
  static let members: Set<String> = ["type", "rate", "comment", "tags", "private", "vol_status", "ep_status"]
  /// This only bounds the work of normalization. The column of a tag's name has the real limit.
  private static let tagCharactersMaximum = 255

  init(_ body: RequestBody) throws(HTTPError) {
    self.init(
      type: try body.number("type", in: Self.types), rate: try body.number("rate", in: 0...255),
      isPrivate: try body.flag("private"), volumes: try body.number("vol_status"),
      episodes: try body.number("ep_status"))
    tags = try body.texts(
      "tags", countMaximum: Self.tagsMaximum, charactersMaximum: Self.tagCharactersMaximum,
      normalize: UserText.compatible)
    comment = try body.text("comment", charactersMaximum: Self.commentCharactersMaximum) {
      UserText.trimmed(UserText.canonical($0))
    }
  }
}
