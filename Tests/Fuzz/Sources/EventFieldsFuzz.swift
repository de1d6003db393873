import Core
import Database
import EventFields
import EventLog

/// Three lines: the arguments of `@from`, those of `@on`, and the key, value and decided values of an event. The canonical form of a directive must
/// parse to the same directive, and a decoder must not carry anything from one event to the next.
let eventFieldsFuzz = FuzzTarget(name: "event-fields") { bytes in
  let lines = bytes.split(separator: UInt8(ascii: "\n"), maxSplits: 2, omittingEmptySubsequences: false)
  guard lines.count == 3,
    let input = try? EventInput(parsing: String(decoding: lines[0], as: UTF8.self), schemas: .builtIn)
  else { return }
  law(
    (try? EventInput(parsing: input.description, schemas: .builtIn)) == input,
    "\(input) parses to another input")
  func parse(_ text: String) -> EventSelector? {
    try? EventSelector(parsing: text, inputs: [input], schemas: .builtIn)
  }

  let content = ByteBuffer(lines[2])
  let record = Record(
    key: content, value: content, headers: [RecordHeader(key: DecidedField.header, value: content)])
  for sampled in EventSample([record], of: input, schemas: .builtIn).types.flatMap(\.fields) {
    law(
      parse("* (\(sampled.field))")?.signature.fields == [sampled.field],
      "the suggestion \(sampled.field) is invalid")
  }

  guard let selector = parse(String(decoding: lines[1], as: UTF8.self)) else { return }
  law(parse(selector.description)?.signature == selector.signature, "\(selector) parses to another signature")
  let decided =
    ((try? DecidedField.list(parsing: "(a integer optional, b json optional)", in: selector)) ?? [])
    .filter { field in !selector.parameters.contains { $0.name == field.name } }
  for field in decided { _ = try? field.value(ofJSON: content) }
  let handler = (
    selector.replayed(skipping: [], reading: decided), selector.parameters.map(\.name) + decided.map(\.name)
  )
  var decoder = EventDecoder(inputs: [input], handlers: [handler], ignoring: [], schemas: .builtIn)
  var runs = HandlerRuns()
  let stored = StoredRecord(offset: 0, timestamp: 0, record: record)
  let first = try? decoder.decode(stored, input: 0, partition: 0, into: &runs)
  let count = runs.values.count
  let second = try? decoder.decode(stored, input: 0, partition: 0, into: &runs)
  law(first == .handled || count == 0, "an event that was not handled has left values")
  law(first == second && runs.values.count == 2 * count, "the same event has another outcome")
  for index in 0..<count {
    law(runs.values[index] == runs.values[count + index], "the same event has other values")
  }
}
