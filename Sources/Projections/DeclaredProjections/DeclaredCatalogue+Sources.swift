import Declarations
public import Log
public import Projections
import Publishing

/// Rights on tables and change topics follow from their sources, so rows must never outlive or escape the record of those.
extension DeclaredCatalogue {
  /// The topics from which a projection may have rows: in the tables in use, in a build, or in tables that a drop has kept.
  public func sources(of name: ProjectionName) -> [TopicName] {
    guard let entry = history.entries[name], entry.drop?.deletesTables != true else { return [] }
    guard let inUse = self[name]?.live?.state.revision else { return entry.revisions.flatMap(\.topics) }
    return inUse.topics + entry.latest.topics
  }

  public func changeTopics(of name: ProjectionName) -> [TopicName] {
    context.log.topics.filter {
      $0.settings.changeSources != nil && $0.name.text.hasPrefix("\(TopicName.changesPrefix)\(name).")
    }.map(\.name)
  }

  /// Dead letters go to an ordinary topic, and their declarer was checked only against the sources of that time.
  func requireNoDeadLetters(ofNewSourcesOf declaration: Declaration) throws {
    let sources = Set(declaration.topics.map(\.text))
    let widened = try declaration.schema.changes.keys.map {
      try ChangeTopic.name(of: $0, in: declaration.name).text
    }
    .filter { !sources.isSubset(of: context.log.changeSources(of: $0) ?? []) }
    if widened.isEmpty { return }
    for latest in history.declared where latest.name != declaration.name {
      for reader in [latest, self[latest.name]?.live?.state.revision ?? latest] {
        guard !origins(of: reader.topics).isDisjoint(with: widened),
          let letters = try reader.parse().errorPolicy.deadLetters
        else { continue }
        throw DeclaredProjectionError(
          "\(declaration.name) cannot read a new topic while \(reader.name) may copy its changes to \(letters)",
          hint: "apply \(reader.name) without `@errors topic` first, and restore the line afterwards")
      }
    }
  }

  /// Prepares the deletion of change topics: those that were computed from them inherit their sources.
  func passOnSources(of deleted: [TopicName], in name: ProjectionName) async throws {
    if let reader = history.entries.keys.sorted().first(where: {
      $0 != name && sources(of: $0).contains(where: deleted.contains)
    }) {
      throw DeclaredProjectionError(
        "\(reader) has tables that were computed from the changes of \(name)",
        hint: "drop \(reader) with --tables first")
    }
    let (log, names) = (context.log, Set(deleted.map(\.text)))
    let inherited = Set(names.flatMap { log.changeSources(of: $0) ?? [] })
    for topic in log.topics where !names.isDisjoint(with: topic.settings.changeSources ?? []) {
      _ = try await log.alterTopic(topic.name) {
        $0.changeSources = inherited.union($0.changeSources ?? []).subtracting(names).sorted()
      }
    }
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
