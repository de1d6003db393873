import Bangumi
import BangumiStore
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addEpisodes() {
    get(
      "/episodes",
      Group.episodes.operation("getEpisodes", "Episodes of a subject")
        .parameter("subject_id", in: .query, EntitySchemas.subjectID, isRequired: true)
        .parameter("type", in: .query, EntitySchemas.episodeType, "All without it; MAD is refused.")
        .limit(100, maximum: 1000).offset().returnsPage(of: "Episode", EntitySchemas.episode)
        .refuses(400, 404).allowsUser()
    ) { try await $0.getEpisodes() }
    get(
      "/episodes/{episode_id}",
      Group.episodes.operation("getEpisodeById", "An episode").id("episode_id")
        .returns(EntitySchemas.episodeDetail).refuses(400, 404).allowsUser()
    ) { try await $0.getEpisode() }
  }
}

/// Episodes of subjects.
extension Call {
  /// The number of the first main episode.
  func firstEpisode(of subject: Int64) async throws -> Float {
    let rows = try await tables.rows(
      "SELECT ep_sort FROM chii_episodes WHERE ep_subject_id = \(subject) AND ep_type = 0 AND ep_ban = 0 ORDER BY ep_disc, ep_sort LIMIT 1"
    )
    return rows.first?.float(.ep_sort) ?? 0
  }

  func getEpisodes() async throws -> HTTPResponse {
    let id = try Parameter.id(query["subject_id"] ?? "")
    let type = try Parameter.episodeType(query["type"])
    let page = try Page(query, limit: 100, maximum: 1000)
    guard let subject = try await subject(id) else { throw HTTPError.missing() }
    var condition: TableQuery = "FROM chii_episodes WHERE ep_subject_id = \(subject.id) AND ep_ban = 0"
    if let type { condition = condition + " AND ep_type = \(type)" }
    let total = try await tables.count(condition)
    let first = try await firstEpisode(of: subject.id)
    return try await self.page(page, total: total) {
      try await tables.rows(
        "SELECT \(Episode.columns) \(condition) ORDER BY ep_disc, ep_type, ep_sort\(page.sql)")
    } _: { row, writer in
      Episode(row: row).write(first: first, to: &writer)
    }
  }

  /// An episode that the user may see, and its subject.
  func existingEpisode() async throws -> (Episode, Subject) {
    let rows = try await tables.rows(
      "SELECT \(Episode.columns) FROM chii_episodes WHERE ep_id = \(try id("episode_id")) AND ep_ban = 0")
    guard let episode = rows.first.map({ Episode(row: $0) }),
      let subject = try await subject(episode.subject)
    else { throw HTTPError.missing() }
    return (episode, subject)
  }

  func getEpisode() async throws -> HTTPResponse {
    let (episode, _) = try await existingEpisode()
    let first = try await firstEpisode(of: episode.subject)
    return json { episode.write(first: first, to: &$0) }
  }
}
