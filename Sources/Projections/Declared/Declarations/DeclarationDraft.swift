import Database
public import EventFields
public import Projections
import SQLSubset

/// A first declaration for a topic, for its user to edit: a table for each event type, and one for each array in it.
public struct DeclarationDraft {
  private struct Column {
    let name: String
    var field: Signature.Field?
    /// The built-in parameter of a column without a field, and its type.
    var value = ""
    var type = ColumnType.integer

    var definition: String {
      "\(name) \(field?.type.columnType ?? type)\(field?.isOptional == true ? "" : " not null")"
    }
    var parameter: String { ":" + (field?.name ?? value) }
  }

  /// Unique names that are valid in SQL.
  private struct Names {
    var taken: Set<String> = []

    /// - Parameter suffix: is added to a key word.
    mutating func make(from text: String, suffix: String) -> String {
      var spaced = ""
      for (previous, character) in zip(" " + text, text.prefix(50)) {
        spaced += character.isUppercase && !previous.isUppercase ? " \(character)" : "\(character)"
      }
      let words = spaced.lowercased().split { !$0.isASCII || !($0.isLetter || $0.isNumber) }
      var base = words.isEmpty ? suffix : String(words.joined(separator: "_").prefix(50))
      if base.first?.isLetter != true || ["varve", "sqlite", "pg"].contains(words.first) {
        base = "\(suffix)_\(base)"
      }
      if SQLChecker.isReserved(base) { base += "_" + suffix }
      var name = base
      var number = 1
      while !taken.insert(name).inserted {
        number += 1
        name = "\(base)_\(number)"
      }
      return name
    }
  }

  private static let fieldsMaximum = 100
  private static let arraysMaximum = 8
  private static let lineWidth = 100

  private var isKeyed: Bool
  private var paragraphs: [String]
  private var tables = Names()

  /// - Parameter isKeyed: true if a record replaces the earlier ones with its key, as in a compacted topic.
  public init(_ name: ProjectionName, reading input: EventInput, _ sample: EventSample, isKeyed: Bool) {
    self.isKeyed = isKeyed
    paragraphs = ["-- @from \(input)"]
    for (index, type) in sample.types.enumerated() where Self.fitsDirective(type.name ?? "*") {
      var extended = self
      // Of `shop.OrderPlaced.v1`, `OrderPlaced` is the best name. Of `order.placed`, both words are needed.
      let title =
        type.name?.split(separator: ".").last { $0.first?.isUppercase == true }.map(String.init) ?? type.name
      extended.add(type, named: title ?? name.text)
      guard extended.tables.taken.count <= Declaration.handlerStatementsMaximum,
        extended.text.utf8.count < Declaration.bytesMaximum / 2
      else {
        paragraphs.append("-- Only \(index) of \(sample.types.count) event types have a table here.")
        break
      }
      self = extended
    }
    if isKeyed {
      let deletes = tables.taken.sorted().map { "delete from \($0) where record_key = :_key;" }
      paragraphs.append((["-- @on null"] + deletes).joined(separator: "\n"))
    }
  }

  public var text: String { paragraphs.joined(separator: "\n\n") + "\n" }

  private mutating func add(_ type: EventSample.EventType, named title: String) {
    var names = Names(taken: ["record_key", "event_partition", "event_offset", "event_time", "element"])
    var columns = [Column]()
    var arrays = [String: [Column]]()
    var omitted = [String]()
    for (index, var field) in type.fields.map(\.field).enumerated() {
      let parts = field.path.description.split(separator: "[*]", omittingEmptySubsequences: false)
      let array = field.path.isRepeated ? String(parts[0]) : nil
      let fits =
        array.map { parts.count == 2 && (arrays[$0] != nil || arrays.count < Self.arraysMaximum) } ?? true
      guard fits, index < Self.fieldsMaximum else {
        omitted.append(field.name)
        continue
      }
      field.name = names.make(from: field.name, suffix: "value")
      let column = Column(name: field.name, field: field)
      if let array { arrays[array, default: []].append(column) } else { columns.append(column) }
    }
    let (key, comment) = key(among: columns)
    let values =
      columns.filter { $0.name != key[0].name } + [
        Column(name: "event_time", value: "_time", type: .timestamptz)
      ]
    let table = tables.make(from: title, suffix: "events")
    let events = type.name.map(EventSelector.quoted) ?? "*"
    let omission = omitted.isEmpty ? "" : "\n" + Self.list("-- Not included: ", omitted, ".", indent: "-- ")
    paragraphs += [
      "-- \(comment)\(omission)\n" + Self.create(table, key, values),
      Self.handler(events, table, key, values),
    ]
    let handler = paragraphs.count - 1
    for (array, columns) in arrays.sorted(by: { $0.key < $1.key }) {
      let child = tables.make(from: "\(table) \(array)", suffix: "items")
      let childKey = key + [Column(name: "element", value: "_index")]
      // The array of a later event may be shorter.
      if key.count == 1 {
        paragraphs[handler] += "\ndelete from \(child) where \(key[0].name) = \(key[0].parameter);"
      }
      paragraphs += [
        "-- One row for each element of \(array).\n" + Self.create(child, childKey, columns),
        Self.handler(events, child, childKey, columns),
      ]
    }
  }

  /// A field that merely happens to be unique in the sample is not taken as the key, because later events would replace rows.
  private func key(among columns: [Column]) -> ([Column], comment: String) {
    if isKeyed {
      return (
        [Column(name: "record_key", value: "_key", type: .text)], "The latest event of each record key."
      )
    }
    if let id = columns.first(where: { $0.field?.path.description == "id" && $0.field?.isRequired == true }),
      id.field?.type != .json
    {
      return ([id], "The latest event of each id.")
    }
    let position = [
      Column(name: "event_partition", value: "_partition"), Column(name: "event_offset", value: "_offset"),
    ]
    return (position, "One row for each event.")
  }

  private static func fitsDirective(_ text: String) -> Bool {
    !text.isEmpty && text.utf8.allSatisfy { $0 >= 0x20 }
  }

  private static func create(_ table: String, _ key: [Column], _ values: [Column]) -> String {
    let lines = (key + values).map { "  \($0.definition),\n" }
    return
      "create table \(table) (\n\(lines.joined())  primary key (\(key.map(\.name).joined(separator: ", ")))\n);"
  }

  private static func handler(_ events: String, _ table: String, _ key: [Column], _ values: [Column])
    -> String
  {
    let columns = key + values
    return """
      \(list("-- @on \(events) (", columns.compactMap { $0.field?.description }, ")", indent: "--   "))
      \(list("insert into \(table) (", columns.map(\.name), ")"))
      \(list("values (", columns.map(\.parameter), ")"))
      \(list("on conflict (", key.map(\.name), ") do update set"))
      \(list("  ", values.map { "\($0.name) = excluded.\($0.name)" }, ";"))
      """
  }

  /// Joins items with commas, and breaks lines that would be too long.
  private static func list(_ opening: String, _ items: [String], _ closing: String, indent: String = "  ")
    -> String
  {
    var text = ""
    var line = opening + (items.first ?? "")
    for item in items.dropFirst() {
      if line.count + item.count < lineWidth {
        line += ", " + item
      } else {
        text += line + ",\n"
        line = indent + item
      }
    }
    return text + line + closing
  }
}
