import Declarations
public import EventLog
public import Projections

/// Rights on tables and change topics follow from their sources, so rows must never outlive or escape the record of those.
extension DeclarationRegistry {
  /// The topics from which a projection may have rows: in the tables in use, in a build, or in tables that a drop has kept.
  public func sources(of name: ProjectionName) -> [TopicName] {
    history.sources(of: name, inUse: self[name]?.live?.state.revision)
  }

  public func changeTopics(of name: ProjectionName) -> [TopicName] {
    context.log.topics.filter {
      $0.settings.changeSources != nil && $0.name.text.hasPrefix("\(TopicName.changesPrefix)\(name).")
    }.map(\.name)
  }

  /// Grants on a name, and the projections that read its changes, were checked against its sources at that time. So a name never gains
  /// a reserved source, not even after a drop.
  func requireNoNewReservedSource(in declaration: Declaration) throws {
    let (name, log) = (declaration.name, context.log)
    // A real change topic could take the place of such a topic later.
    for topic in declaration.topics where log.hasTopic(topic) && log.changeSources(of: topic.text) == nil {
      guard topic.text.hasPrefix(TopicName.changesPrefix), topic.text.split(separator: ".").count > 2 else {
        continue
      }
      throw DeclaredProjectionError(
        "\(topic) is named like the changes of a table, but is not",
        hint: "copy its events to a topic with another name")
    }
    guard let latest = history.entries[name]?.latest else { return }
    let known = origins(of: latest.topics + (self[name]?.topics ?? []))
    let gained = origins(of: declaration.topics).filter {
      !known.contains($0) || context.isReserved($0, since: latest)
    }
    if let topic = gained.sorted().first(where: context.settings.reserved.contains(topic:)) {
      throw DeclaredProjectionError(
        "\(name) cannot begin to read the reserved topic \(topic), because its readers would get that data too",
        hint: "give the file a new name")
    }
  }

  /// Dead letters go to an ordinary topic, which a right on all topics opens.
  func requireNoReservedSource(ofLettersFrom topics: [TopicName]) throws {
    guard let topic = origins(of: topics).sorted().first(where: context.settings.reserved.contains(topic:))
    else { return }
    throw DeclaredProjectionError(
      "dead letters would copy data of the reserved topic \(topic) to an ordinary one",
      hint: "use `@errors skip`; `varve projections rejects` lists the offsets")
  }

  func passOnSources(of deleted: [TopicName], in name: ProjectionName) async throws {
    try await history.passOnSources(of: deleted, in: context.log) { $0 == name ? [] : sources(of: $0) }
  }

  /// The topics with all from which they were computed.
  private func origins(of topics: [TopicName]) -> Set<String> {
    var (pending, found) = (topics.map(\.text), Set<String>())
    while let topic = pending.popLast() {
      if found.insert(topic).inserted { pending += context.log.changeSources(of: topic) ?? [] }
    }
    return found
  }
}

extension DeclarationHistory {
  /// - Parameter inUse: nil if the tables may be those of any revision.
  public func sources(of name: ProjectionName, inUse: Revision? = nil) -> [TopicName] {
    guard let entry = entries[name], entry.drop?.deletesTables != true else { return [] }
    return inUse.map { $0.topics + entry.latest.topics } ?? entry.revisions.flatMap(\.topics)
  }

  /// Prepares the deletion of change topics: those that were computed from them inherit their sources.
  public func passOnSources(
    of deleted: [TopicName], in log: EventLog, sources: (ProjectionName) -> [TopicName]
  ) async throws {
    for reader in entries.keys.sorted() {
      guard let topic = sources(reader).first(where: deleted.contains) else { continue }
      throw DeclaredProjectionError(
        "\(reader) has tables that were computed from \(topic)", hint: "drop \(reader) with --tables first")
    }
    let names = Set(deleted.map(\.text))
    let inherited = Set(names.flatMap { log.changeSources(of: $0) ?? [] })
    for topic in log.topics where !names.isDisjoint(with: topic.settings.changeSources ?? []) {
      _ = try await log.alterTopic(topic.name) {
        $0.changeSources = inherited.union($0.changeSources ?? []).subtracting(names).sorted()
      }
    }
  }
}
