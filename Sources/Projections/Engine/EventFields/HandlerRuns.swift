import Core
public import Database

/// The runs of handlers that a series of events calls for, with their parameters. All values share two allocations, so that decoding
/// allocates nothing for each event.
public struct HandlerRuns: Sendable {
  public struct Run: Sendable {
    public let handler: Int
    /// The index in `values` of the first parameter. The other parameters follow it.
    public let firstValue: Int
  }

  public internal(set) var runs: [Run] = []
  public internal(set) var values = FieldValues()

  public init() {}

  public var byteCount: Int { values.byteCount + runs.count * MemoryLayout<Run>.stride }
}

/// A list of converted values.
public struct FieldValues: Sendable {
  enum Cell {
    case null
    case integer(Int64)
    case real(Double)
    /// A range of `bytes`. The runs for an array's elements share the bytes of the fields outside it.
    case text(Range<Int>), blob(Range<Int>)
  }

  var cells: [Cell] = []
  var bytes = ByteBuffer(capacity: 256)

  public var count: Int { cells.count }
  public var byteCount: Int { bytes.count + cells.count * MemoryLayout<Cell>.stride }

  public subscript(index: Int) -> SQLValue { withExtendedLifetime(bytes) { value(index).owned } }

  /// Binds some values of a run to a statement's parameters.
  ///
  /// - Parameter places: the places of the values among those of the run.
  public func bind(_ places: [Int], of run: HandlerRuns.Run, to parameters: inout StatementParameters) {
    for place in places { bind(run.firstValue + place, to: &parameters) }
  }

  /// Binds a value to a statement's next parameter.
  public func bind(_ index: Int, to parameters: inout StatementParameters) {
    switch value(index) {
    case .null: parameters.addNull()
    case .integer(let number): parameters.add(number)
    case .real(let number): parameters.add(number)
    case .text(let text): parameters.add(text: text)
    case .blob(let blob): parameters.add(blob: blob)
    }
  }

  @inline(__always)
  private func value(_ index: Int) -> FieldValue {
    switch cells[index] {
    case .null: .null
    case .integer(let number): .integer(number)
    case .real(let number): .real(number)
    case .text(let range): .text(UnsafeRawBufferPointer(rebasing: bytes.unsafeBytes[range]))
    case .blob(let range): .blob(UnsafeRawBufferPointer(rebasing: bytes.unsafeBytes[range]))
    }
  }

  /// Copies a value's bytes, and returns a cell that may be appended any number of times.
  mutating func store(_ value: FieldValue) -> Cell {
    switch value {
    case .null: .null
    case .integer(let number): .integer(number)
    case .real(let number): .real(number)
    case .text(let text): .text(copy(text))
    case .blob(let blob): .blob(copy(blob))
    }
  }

  private mutating func copy(_ content: UnsafeRawBufferPointer) -> Range<Int> {
    bytes.append(content)
    return bytes.count - content.count..<bytes.count
  }
}
