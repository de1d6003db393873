import Core
import Database
import Declarations
import EventFields
import JSON
import Publishing
import SQLSubset

/// Runs handlers as the guard does: with their requirements and decisions, and with an error for every overflow.
final class HandlerDecider {
  private enum Argument {
    /// The place among the values of a run.
    case field(Int)
    case decided(name: String)
    case random(RandomFunction)
  }

  private struct Step {
    let kind: Declaration.GuardStep.Kind
    /// The index in the writer.
    let statement: Int
    let arguments: [Argument]
  }

  /// The values of one field in the current event, one for each run of its handler so far.
  private struct Decided {
    let field: DecidedField
    var values: [SQLValue] = []
    var json = ByteBuffer()
  }

  /// The system's generator, or SplitMix64 if there is a seed.
  private struct Generator: RandomNumberGenerator {
    var seed: UInt64?

    mutating func next() -> UInt64 {
      guard var word = seed else { return .random(in: 0 ... .max) }
      word &+= 0x9e37_79b9_7f4a_7c15
      seed = word
      word = (word ^ word >> 30) &* 0xbf58_476d_1ce4_e5b9
      word = (word ^ word >> 27) &* 0x94d0_49bb_1331_11eb
      return word ^ word >> 31
    }
  }

  /// The bytes that a member of the header takes besides its name and its values.
  private static let memberBytes = #"{"":[]}"#.utf8.count

  /// The headers with decided values since `begin`, by the index of the event.
  private(set) var headers: [Int: ByteBuffer] = [:]
  /// True in tests, whose random values depend only on the offset of the event.
  var isRepeatable = false

  private let writer: EventWriter
  private let constraintNames: [String: [String: String]]
  private var steps: [[Step]] = []
  private var generator = Generator()
  private var decided: [Decided] = []
  private var room = DecisionRoom()
  private var event = (index: 0, bytes: 0)
  /// The handler of the last run, and the number of its earlier runs in this event.
  private var position: (handler: Int, run: Int)?
  /// The reason for the last `Rejection.decision`.
  private var failure = AppendRequest.Refusal(.rejected, "")

  /// - Parameter first: the index in the writer at which the guard's statements of all handlers begin.
  init(_ declaration: Declaration, _ writer: EventWriter, from first: Int) {
    self.writer = writer
    self.constraintNames = declaration.constraintNames
    var next = first
    for handler in declaration.handlers {
      let names = handler.guardParameterNames
      var own: [Step] = []
      for step in handler.guardSteps {
        let arguments = step.statement.parameters.map { parameter -> Argument in
          if let function = RandomFunction(of: parameter) { return .random(function) }
          return names.firstIndex(of: parameter.name).map(Argument.field) ?? .decided(name: parameter.name)
        }
        own.append(Step(kind: step.kind, statement: next, arguments: arguments))
        next += 1
      }
      steps.append(own)
    }
  }

  /// Begins a series of events.
  func begin(within room: DecisionRoom) {
    self.room = room
    headers.removeAll()
  }

  func beginEvent(_ index: Int, at offset: Int64) {
    event = (index, 0)
    position = nil
    decided.removeAll()
    if isRepeatable { generator.seed = UInt64(bitPattern: offset) }
  }

  func run(_ run: HandlerRuns.Run, _ fields: FieldValues, in tables: Tables) async throws(DatabaseError) {
    let ordinal = position.flatMap { $0.handler == run.handler ? $0.run + 1 : nil } ?? 0
    position = (run.handler, ordinal)
    for step in steps[run.handler] {
      func bind(to parameters: inout StatementParameters) {
        for argument in step.arguments {
          switch argument {
          case .field(let place): fields.bind(run.firstValue + place, to: &parameters)
          case .random(let function): parameters.add(function.value(using: &generator))
          case .decided(let name): parameters.add(value(of: name, inRun: ordinal))
          }
        }
      }
      if case .decision(let wanted) = step.kind {
        let row = try await writer.select(step.statement, binding: bind)
        for (index, field) in wanted.enumerated() { try record(row?[index] ?? .null, as: field) }
      } else {
        try writer.run(step.statement, binding: bind)
        if writer.isFull { try await tables.flushIfFull() }
      }
    }
  }

  func endEvent() {
    if decided.isEmpty { return }
    var header = ByteBuffer(capacity: event.bytes)
    for member in decided {
      // The name of a field has no character that JSON escapes.
      header.append(header.isEmpty ? "{\"\(member.field.name)\":" : ",\"\(member.field.name)\":")
      if member.field.isRepeated { header.append(UInt8(ascii: "[")) }
      header.append(member.json)
      if member.field.isRepeated { header.append(UInt8(ascii: "]")) }
    }
    header.append(UInt8(ascii: "}"))
    headers[event.index] = header
  }

  private func value(of name: String, inRun ordinal: Int) -> SQLValue {
    guard let member = decided.first(where: { $0.field.name == name }) else {
      preconditionFailure("a statement uses only values that have been decided before it")
    }
    return member.values[member.field.isRepeated ? ordinal : 0]
  }

  /// The statements get the value that comes back from its JSON, so they see exactly what a replay will see.
  private func record(_ selected: SQLValue, as field: DecidedField) throws(DatabaseError) {
    func json(of value: SQLValue) -> ByteBuffer {
      var output = JSONWriter()
      output.value(sql: value, as: field.column.type)
      return output.finish()
    }
    let value: SQLValue
    do { value = try field.value(ofJSON: json(of: selected)) } catch {
      throw reject(.init(.rejected, error.message))
    }
    let text = json(of: value)
    let known = decided.firstIndex { $0.field.name == field.name }
    let added = text.count + (known == nil ? field.name.utf8.count + Self.memberBytes : 1)
    event.bytes += added
    if let refusal = room.take(added, of: event.bytes, for: event.index) { throw reject(refusal) }
    let index = known ?? decided.count
    if known == nil {
      decided.append(Decided(field: field))
    } else {
      decided[index].json.append(UInt8(ascii: ","))
    }
    decided[index].values.append(value)
    decided[index].json.append(text)
  }

  private func reject(_ refusal: AppendRequest.Refusal) -> DatabaseError {
    failure = refusal
    return writer.rejectSelected()
  }

  /// The reason that a client gets for the error of an event.
  func refusal(after error: DatabaseError) -> AppendRequest.Refusal {
    if error == .rejected(.decision) { return failure }
    if error == .rejected(.constraint), let (table, stored) = writer.failedConstraint {
      let name = constraintNames[table]?[stored] ?? stored
      return .init(.rejected, "the event violates the constraint \(name)", constraint: name)
    }
    let failed = steps.joined().first { $0.statement == writer.failedStatement }
    guard case .requirement(let name)? = failed?.kind else { return .init(.rejected, "\(error)") }
    let cause = error == .rejected(.requirement) ? "" : ": \(error)"
    if name == DueWork.isDoneCheck && cause.isEmpty {
      return .init(.rejected, "the handlers neither delete the due row nor move its time", constraint: name)
    }
    return .init(.rejected, "the event does not meet the requirement \(name)\(cause)", constraint: name)
  }
}

/// The space that the limits of a topic leave for decided values. An event that the log would refuse must not take the other requests of
/// its batch with it.
struct DecisionRoom {
  /// The free bytes in the record of an event, by its index.
  var inRecord: (Int) -> Int = { _ in .max }
  var inBatch = Int.max
  /// True if the batch has other requests, without which a request might fit.
  var isShared = false

  /// Takes more bytes for an event's header, which then has `total` bytes. Returns a refusal if they do not fit.
  mutating func take(_ bytes: Int, of total: Int, for event: Int) -> AppendRequest.Refusal? {
    let limit = max(0, min(DecidedField.headerBytesMaximum, inRecord(event)))
    guard total <= limit else {
      return .init(.tooLarge, "the decided values of this event may have at most \(limit) bytes")
    }
    inBatch -= bytes
    guard inBatch < 0 else { return nil }
    return .init(isShared ? .busy : .tooLarge, "the events with their decided values do not fit in a batch")
  }
}
