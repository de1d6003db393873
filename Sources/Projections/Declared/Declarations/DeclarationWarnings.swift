import CommandLine
import Core
public import Database
import EventFields
public import EventLog
import Publishing

/// The warnings that need more than the file: the settings of its topics, their events, or a query planner.
extension Declaration {
  /// Warns of the statements whose result depends on events that compaction removes.
  public func warnings(compactedTopics: Set<TopicName>) -> [Diagnostic] {
    var found: [SourceError] = []
    for handler in handlers {
      guard let topic = topics.first(where: { compactedTopics.contains($0) && handler.selector.reads($0) })
      else { continue }
      for (checked, statement) in zip(handler.statements, handler.source.statements)
      where !survivesCompaction(checked, statement.tokens.map(\.text), of: handler.selector) {
        found.append(
          statement.source.error(
            "\(topic) is compacted, so a rebuild may give other rows than this statement did",
            hint:
              "only an upsert of a whole row by :_key, and a delete by :_key, do not depend on earlier events"
          ))
      }
    }
    return Diagnostic.list(.warning, found, in: text)
  }

  /// False if the rows are a function of the last record of each key of a topic, so that compaction keeps all that a rebuild needs.
  public func needsHistory(of topic: TopicName) -> Bool {
    // The version of a key counts its events.
    if topic == guardedTopic { return true }
    let reading = handlers.filter { $0.selector.reads(topic) }
    if reading.isEmpty || !topics.contains(topic) { return false }
    // A record that leaves a table as it is would replace the record from which that table has its row.
    let written = Dictionary(grouping: reading, by: \.label).values.map { group in
      Set(group.flatMap(\.statements).compactMap { $0.write?.table })
    }
    let takesEveryRecord =
      ignoredTypes.isEmpty && errorPolicy.rejectsMaximum == 0
      && Set(reading.map(\.selector.events)).isSuperset(of: [.others, .tombstones])
    return !takesEveryRecord || Set(written).count > 1 || !warnings(compactedTopics: [topic]).isEmpty
  }

  /// Recognizes the usual ways to make a row a function of the last record of its key.
  private func survivesCompaction(
    _ statement: CheckedStatement, _ words: [String], of selector: EventSelector
  ) -> Bool {
    let keys =
      ["_key"] + selector.signature.fields.filter { $0.path.description.hasPrefix("_key") }.map(\.name)
    guard let write = statement.write, let table = schema.relations.first(where: { $0.name == write.table }),
      statement.parameters.contains(where: { keys.contains($0.name) }), !words.contains("select")
    else { return false }
    guard write.kind == .insert else { return write.kind == .delete }
    let assignments = words.drop { $0 != "set" }
    // Apart from `excluded.column`, each column is named once: as the target of its assignment.
    let mentions = zip(assignments, assignments.dropFirst()).count {
      $0 != "." && ($1 == table.name || table.column($1) != nil)
    }
    return words.contains("conflict") && !assignments.contains("where")
      && mentions == write.updatedColumns.count
      && write.updatedColumns.count + table.key.count == table.columns.count
  }

  /// Warns of the statements of handlers that read a whole table.
  ///
  /// - Parameter tables: a store that has the tables and indexes of this declaration.
  public func warnings(plannedBy tables: TableReader) async throws(DatabaseError) -> [Diagnostic] {
    var found: [SourceError] = []
    for work in dueWork {
      for (statement, column) in [(work.count, "_at"), (work.lookup, "_key")]
      where try await !tables.fullScans(of: statement).isEmpty {
        found.append(
          work.source.source.error(
            "\(work.label) reads a whole table whenever the table changes",
            hint: "create an index on the column that is selected as \(column)"))
        break
      }
    }
    for handler in handlers where handler.isWritten {
      let statements =
        handler.guardSteps.isEmpty
        ? Array(zip(handler.statements, handler.source.statements))
        : handler.guardSteps.map { ($0.statement, $0.source) }
      for (checked, statement) in statements {
        guard let scanned = try await tables.fullScans(of: checked).first else { continue }
        // The plan may name an alias of the table.
        let table =
          checked.reads.contains(scanned) ? scanned : checked.reads.sorted().joined(separator: " or ")
        found.append(
          statement.source.error(
            "the statement reads all rows of \(table) for each event",
            hint: "create an index on the columns by which it selects rows"))
      }
    }
    return Diagnostic.list(.warning, found, in: text)
  }

  /// Finds the types and paths that the sampled events do not have, and that may therefore be misspelled.
  func mismatches(with samples: [TopicName: EventSample]) -> [SourceError] {
    var found: [SourceError] = []
    for handler in handlers where handler.isWritten {
      let selector = handler.selector
      let offset = handler.source.offset
      // The names in protobuf events have been checked against their schemas.
      if inputs.contains(where: { $0.isProtobuf && selector.reads($0.topic) }) { continue }
      let sampled = selector.sampledTypes(in: samples)
      let names = sampled.compactMap(\.name)
      let events = sampled.reduce(0) { $0 + $1.count }
      for type in selector.types where events > 0 && !names.contains(type) {
        found.append(
          SourceError(
            at: offset,
            "the type \(EventSelector.quoted(type)) does not occur in the last \(events.counted("event"))",
            hint: names.isEmpty
              ? "these events have no type: write @on *, or add `typed by field PATH` or `typed by header NAME` to @from"
              : suggestion(for: type, among: names)))
      }
      let paths = sampled.filter(selector.selects).flatMap(\.fields).map(\.field.path.description)
      for path in selector.signature.fields.map(\.path.description) {
        // A sample lists only the leaves of a value, and writes each array as `[*]`.
        let isComparable =
          !path.hasPrefix("_") && !path.contains(".*") && path.count { $0 == "[" } == path.count { $0 == "*" }
        let occurs = paths.contains { $0 == path || $0.hasPrefix(path + ".") || $0.hasPrefix(path + "[") }
        guard isComparable, !paths.isEmpty, !occurs else { continue }
        found.append(
          SourceError(
            at: offset, "no recent event of \(selector.label) has \(path)",
            hint: suggestion(for: path, among: paths)))
      }
    }
    return found
  }
}

extension EventSelector {
  /// Returns the hint for a parameter that is not in the signature.
  func hint(forUnknown name: String, _ samples: [TopicName: EventSample]) -> String {
    func directive(adding field: String) -> String {
      "-- @on \(label)\(topic.map { " from \($0)" } ?? "") \(signature.text(adding: field))"
    }
    if let renamed = signature.fields.first(where: { $0.path.description == name }) {
      return "the signature calls this field :\(renamed.name)"
    }
    for type in sampledTypes(in: samples).filter(selects) {
      guard
        var found = type.fields.first(where: {
          $0.field.name == name || ".\($0.field.path)".hasSuffix("." + name)
        })
      else { continue }
      found.field.name = name
      return """
        \(found.field.path) occurs in \(found.count) of the last \(type.count.counted("event")) of this type
        write: \(directive(adding: found.field.description))
        """
    }
    if let nearest = suggestion(for: ":" + name, among: parameters.map { ":" + $0.name }) { return nearest }
    if name.hasPrefix("_") {
      let builtIn = parameters.filter { $0.name.hasPrefix("_") }.map { ":" + $0.name }
      return "the built-in parameters of this handler are \(builtIn.joined(separator: ", "))"
    }
    return "add it with its type: \(directive(adding: name + " text"))"
  }

  fileprivate func sampledTypes(in samples: [TopicName: EventSample]) -> [EventSample.EventType] {
    samples.filter { reads($0.key) }.sorted { $0.key < $1.key }.flatMap(\.value.types)
  }

  fileprivate func selects(_ type: EventSample.EventType) -> Bool {
    events == .others || types.contains { $0 == type.name }
  }
}

extension Signature {
  func text(adding field: String) -> String {
    "(\((fields.map(\.description) + [field]).joined(separator: ", ")))"
  }
}
