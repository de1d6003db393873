import Core
import Crypto
import Database
import EventFields
import EventLog

/// The work that it takes to move a projection's tables from one declaration to another.
public enum DeclarationChange: Hashable, Sendable {
  /// Only white space or comments differ.
  case none
  /// A replay of the new declaration would give the rows that are there. Views, queries, handlers and policies are replaced.
  case inPlace(droppedIndexes: [String], createdIndexes: [Declaration.Definition])
  case rebuild(reason: String)
}

extension Declaration {
  /// - Parameters:
  ///   - old: the declaration of the tables in use.
  ///   - seenTypes: the types of all events that they have passed, handled or not; nil if those are not known.
  ///   - rejected: the number of events that they have rejected.
  public func change(from old: Declaration, seenTypes: Set<String>?, rejected: Int64) -> DeclarationChange {
    if fingerprint == old.fingerprint { return .none }
    if let reason = structuralDifference(from: old) ?? handlerDifference(from: old, seenTypes: seenTypes) {
      return .rebuild(reason: reason)
    }
    if let limit = errorPolicy.rejectsMaximum, rejected > limit,
      limit < old.errorPolicy.rejectsMaximum ?? .max
    {
      return .rebuild(reason: "more events have been rejected than @errors now allows")
    }
    // Writers would have to wait while the tables in use get an index.
    if guardedTopic != nil, let index = indexes.first(where: { !old.indexes.contains($0) }) {
      return .rebuild(reason: "the index \(index.name) is new")
    }
    return .inPlace(
      droppedIndexes: old.indexes.filter { !indexes.contains($0) }.map(\.name),
      createdIndexes: indexes.filter { !old.indexes.contains($0) })
  }

  private func structuralDifference(from old: Declaration) -> String? {
    if inputsFingerprint != old.inputsFingerprint { return "@from has changed" }
    if partitioning != old.partitioning { return "@partitions has changed" }
    if isOrderFree != old.isOrderFree { return "@order has changed" }
    for (kind, before, after) in [("table", old.tables, tables), ("index", old.indexes, indexes)] {
      let changed = Set(before.map(\.fingerprint)).symmetricDifference(after.map(\.fingerprint))
      let names = (before + after).filter { $0.affectsRows && changed.contains($0.fingerprint) }.map(\.name)
      guard let name = names.min() else { continue }
      if !before.contains(where: { $0.name == name }) { return "the \(kind) \(name) is new" }
      return "the \(kind) \(name) has \(after.contains { $0.name == name } ? "changed" : "been removed")"
    }
    return nil
  }

  private func handlerDifference(from old: Declaration, seenTypes: Set<String>?) -> String? {
    let before = old.treatments
    let after = treatments
    let changed = Set(before.keys).union(after.keys).filter { before[$0] != after[$0] }
    let labels = changed.compactMap { events -> String? in
      switch events {
      case .others: "@on *"
      case .tombstones: "@on null"
      case .types(let types):
        types.first { seenTypes?.contains($0) ?? true }.map { "the handling of \(EventSelector.quoted($0))" }
      }
    }
    return labels.min().map { "\($0) has changed" }
  }

  /// A digest of the handlers of each single type, of tombstones, and of all other events.
  private var treatments: [EventSelector.Events: String] {
    var steps: [EventSelector.Events: [String]] = [:]
    for type in passedTypes { steps[.types([type])] = ["ignore", type] }
    for handler in replayedHandlers {
      let selector = handler.selector
      let step = [handler.selector.topic?.text ?? "", handler.fingerprint]
      if selector.types.isEmpty { steps[selector.events, default: []] += step }
      for type in selector.types { steps[.types([type]), default: []] += step + [type] }
    }
    return steps.mapValues(digest)
  }

  /// A handler that only requires and decides means nothing to a replay, except that its events are known.
  private var replayedHandlers: [Handler] {
    let written = Set(handlers.filter { !$0.statements.isEmpty }.map(\.selector.events))
    return handlers.filter {
      !$0.statements.isEmpty || $0.selector.types.isEmpty && !written.contains($0.selector.events)
    }
  }

  /// The types that a replay knows, and for which it runs no statement.
  private var passedTypes: Set<String> {
    Set(handlers.flatMap(\.selector.types)).subtracting(replayedHandlers.flatMap(\.selector.types))
      .union(ignoredTypes)
  }

  // MARK: Fingerprints

  /// A digest of the parts that decide which rows a log gives.
  public var rowsFingerprint: String {
    digest(of: [
      inputsFingerprint, partitioning.map { "\($0.count) by \($0.column)" } ?? "\(isOrderFree)",
      digest(of: (tables + indexes).filter(\.affectsRows).map(\.fingerprint).sorted()),
      digest(of: replayedHandlers.flatMap { [$0.replaySelector.description, $0.fingerprint] }),
      digest(of: passedTypes.sorted()),
    ])
  }

  private var inputsFingerprint: String { digest(of: inputs.map(\.description)) }

  func wholeFingerprint(partsWithoutRows: [String]) -> String {
    let policy = ["\(errorPolicy.rejectsMaximum ?? -1)", errorPolicy.deadLetters?.text ?? ""]
    return digest(of: [rowsFingerprint] + policy + (indexes.map(\.fingerprint) + partsWithoutRows).sorted())
  }
}

extension SourceFile.Statement {
  var fingerprint: String { digest(of: tokens.map(\.text)) }
}

/// Returns the SHA-256 of a list in hexadecimal. Each part is preceded by its length, so that different lists have different bytes.
func digest(of parts: [String]) -> String {
  SHA256.hash(ByteBuffer(parts.map { "\($0.utf8.count):\($0)" }.joined())).description
}
