package import Core
import Database
package import EventLog
import Runtime

/// The topics from which the tables in a schema of PostgreSQL are computed. Unlike a data directory, a schema can outlast its log,
/// and any node can be configured to use the schema.
struct SourceTopics: Equatable, Sendable {
  struct Entry: Equatable {
    let id: String
    let timeline: TopicTimeline.ID?
  }

  var entries: [String: Entry]

  /// The sum of the timelines, by which a node cheaply notices that the stored topics have changed.
  var digest: Int64 { entries.values.reduce(0) { $0 + Int64($1.timeline?.value ?? 0) } }

  /// True if a topic has a new timeline in `present`, which means that it has lost records.
  func isOtherTimeline(than present: SourceTopics) -> Bool {
    entries.contains { name, entry in present.entries[name].map { $0.id == entry.id && $0 != entry } ?? false
    }
  }

  /// True if tables at these positions contain events that a log lacks.
  func hasLostEvents(before positions: Positions, in topics: [TopicName: Topic]) -> Bool {
    positions.contains { partition, next in
      let stored = entries[partition.topic.text]?.timeline
      // Tables outlast the deletion of their topic. A deleted topic has no stored timeline, so it does not
      // count as a loss.
      guard let topic = topics[partition.topic] else { return stored != nil && next > 0 }
      return topic.timeline.resumption(of: next, in: partition.index, from: stored ?? topic.firstTimeline)
        < next
    }
  }
}

extension ReadModelSchemas {
  /// The state of the log, and of the table `topics`, at the last `attach`.
  typealias Attachment = (topicsVersion: Int, digest: Int64)

  private static let processID = Int32.random(in: 1...Int32.max)

  /// Throws if the tables belong to a log that has none of these topics.
  package func requireLog(with topicIDs: [UUID]) async throws(EngineError) {
    let stored = Set(try await sourceTopics().entries.values.map(\.id))
    if stored.isEmpty || topicIDs.contains(where: { stored.contains($0.description) }) { return }
    throw .foreignSchema(location: location, reason: "has the tables of another log")
  }

  /// Throws if another node uses the schema. This keeps a restored copy, as in a drill, from taking over the
  /// tables of its running original.
  package func requireNoOtherWriter() async throws(EngineError) {
    let isInUse = try await withEngineErrors {
      try await writableCatalogue.hasOtherUser(than: Self.processID)
    }
    if isInUse { throw .foreignSchema(location: location, reason: "is in use by a running node") }
  }

  /// Makes the schema follow the timelines of a log. A generation with events that the log has lost is abandoned, so that its
  /// projection builds new tables. The writer of the tables calls this before it opens tables, and about every second.
  ///
  /// - Parameter replacingLostLog: true if the log was rebuilt from other sources, so that its topics may all have other IDs.
  package func attach(to log: EventLog, replacingLostLog: Bool = false) async throws(EngineError) {
    await attaching.lock()
    defer { attaching.unlock() }
    let digest = try await storedDigest()
    let version = log.topicsVersion
    if attachment.withLock({ $0?.topicsVersion == version && $0?.digest == digest }) {
      return try await showWriter()
    }
    let stored = try await sourceTopics()
    let topics = log.unsortedTopics
    var present = SourceTopics(entries: [:])
    for topic in topics {
      present.entries[topic.name.text] = .init(id: topic.id.description, timeline: topic.timeline.id)
    }
    // Tables that this process has kept up to date remain valid, whatever has happened to the topics meanwhile.
    if attachment.withLock({ $0?.digest != digest }) {
      if !replacingLostLog { try await requireLog(with: topics.map(\.id)) }
      if replacingLostLog || stored.isOtherTimeline(than: present) {
        try await requireNoOtherWriter()
        try await abandonGenerations(of: stored, aheadOf: topics)
      }
    }
    if present != stored { try await store(present, replacing: stored) }
    attachment.withLock { $0 = (version, present.digest) }
    try await showWriter()
  }

  private func abandonGenerations(of stored: SourceTopics, aheadOf topics: [Topic]) async throws(EngineError)
  {
    let byName = Dictionary(uniqueKeysWithValues: topics.map { ($0.name, $0) })
    for projection in try await projections() {
      for generation in try await generations(of: projection) where generation.version != 0 {
        let reached = try await positions(in: generation, on: writableCatalogue.loop)
        guard stored.hasLostEvents(before: reached, in: byName) else { continue }
        // No projection has the version 0, so no build resumes these tables. They stay until an operator drops them.
        try await write { tables throws(DatabaseError) in
          try tables.writer.write(
            "UPDATE generations SET is_current = 0, version = 0 WHERE projection = ?1 AND number = ?2",
            projection.text, generation.number)
        }
      }
    }
  }

  private func showWriter() async throws(EngineError) {
    try await withEngineErrors { try await writableCatalogue.showUse(by: Self.processID) }
  }

  /// Returns the digest of the stored topics. Creates the catalogue again if the database has been emptied.
  private func storedDigest() async throws(EngineError) -> Int64 {
    do throws(EngineError) {
      return try await read(orIfNone: Int64(0)) { tables throws(DatabaseError) in
        try await tables.first("SELECT CAST(coalesce(sum(timeline), 0) AS INTEGER) FROM topics") {
          row throws(DatabaseError) in try row.take(Int64.self)
        } ?? 0
      }
    } catch {
      guard case .database(.statement) = error else { throw error }
      try await createCatalogue()
      return 0
    }
  }

  private func sourceTopics() async throws(EngineError) -> SourceTopics {
    let rows = try await read(orIfNone: [(String, String, Int64)]()) { tables throws(DatabaseError) in
      try await tables.rows("SELECT name, topic_id, timeline FROM topics") { row throws(DatabaseError) in
        (try row.take(String.self), try row.take(String.self), try row.take(Int64.self))
      }
    }
    var topics = SourceTopics(entries: [:])
    for (name, id, timeline) in rows {
      topics.entries[name] = .init(id: id, timeline: TopicTimeline.ID(value: timeline))
    }
    return topics
  }

  /// Updates the stored topics. If two unrelated nodes claim an empty schema at once, the second insert of a
  /// name fails.
  private func store(_ present: SourceTopics, replacing stored: SourceTopics) async throws(EngineError) {
    try await write { tables throws(DatabaseError) in
      for (name, entry) in stored.entries where present.entries[name] != entry {
        try tables.writer.write("DELETE FROM topics WHERE name = ?1", name)
      }
      for (name, entry) in present.entries where stored.entries[name] != entry {
        try tables.writer.write(
          "INSERT INTO topics (name, topic_id, timeline) VALUES (?1, ?2, ?3)", name, entry.id,
          Int64(entry.timeline?.value ?? 0))
      }
    }
  }
}
