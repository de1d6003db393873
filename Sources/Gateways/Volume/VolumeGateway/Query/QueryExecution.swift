public import Core
import JSON

/// The execution of a query over one needle. It reads the data in slices, so that it does not occupy a thread
/// for long.
public struct QueryExecution: Sendable {
  private enum Records: Sendable {
    case json(JSONSequence)
    case csv(CSVReader, CSVColumns)
  }

  private let query: NeedleQuery
  private var records: Records?
  /// The results that were not taken yet.
  public private(set) var output = ByteBuffer()

  /// The maximum length of the input of a slice, and of the output before it is sent.
  private static let sliceBytes = 16 << 20
  static let outputBytes = 1 << 20
  /// The work after which a slice ends, so that a cancelled query stops soon.
  private static let sliceSteps = 64 << 20

  public init(_ query: NeedleQuery, over data: ByteBuffer) throws(RequestError) {
    self.query = query
    switch query.input {
    case .json: records = .json(JSONSequence(data))
    case .csv(let dialect, let header):
      var reader = CSVReader(data, dialect)
      let first = header == .none ? nil : try reader.next()
      records = .csv(reader, CSVColumns(header == .use ? first ?? [] : []))
    case nil: records = nil
    }
  }

  private var offset: Int {
    switch records {
    case .json(let values): values.offset
    case .csv(let reader, _): reader.offset
    case nil: 0
    }
  }

  /// Reads the next slice of records.
  ///
  /// - Returns: false at the end of the data.
  public mutating func proceed() throws(RequestError) -> Bool {
    let end = offset + Self.sliceBytes
    var steps = 0
    while offset < end, steps < Self.sliceSteps, output.count < Self.outputBytes {
      let start = offset
      guard let record = try next() else { return false }
      steps += try query.cost.steps(forRecordOf: offset - start)
      if query.filter?.matches(record) ?? true { try query.output.append(record, query.fields, to: &output) }
    }
    return true
  }

  private mutating func next() throws(RequestError) -> QueryRecord? {
    switch records {
    case .json(var values):
      defer { records = .json(values) }
      return values.next().map { .json($0) }
    case .csv(var reader, let columns):
      defer { records = .csv(reader, columns) }
      return try reader.next().map { .csv($0, columns) }
    case nil: return nil
    }
  }

  /// Returns and clears the results.
  public mutating func takeOutput() -> ByteBuffer {
    defer { output = ByteBuffer() }
    return output
  }
}

/// The output format of a query.
enum QueryOutput: Sendable {
  /// The format of SeaweedFS, which is neither JSON nor CSV: `{name:"a",score:5}`, without separators between
  /// records.
  case plain
  /// JSON objects, each followed by a delimiter.
  case json(delimiter: ByteBuffer)
  case csv(CSVDialect, quotesAll: Bool)

  /// The maximum length of a record's selected values.
  static let recordBytesMaximum = 256 << 20

  /// Appends a record.
  ///
  /// - Parameter fields: the selection. When it is empty, all values are written, except in the `plain`
  ///   format, which then has none.
  func append(_ record: QueryRecord, _ fields: [QueryField], to output: inout ByteBuffer) throws(RequestError)
  {
    var values = fields.map { (name: $0.name, value: record.value(of: $0)) }
    if fields.isEmpty, case .plain = self {} else if fields.isEmpty { values = record.values }
    guard values.reduce(0, { $0 + ($1.value?.count ?? 0) }) <= Self.recordBytesMaximum else {
      throw RequestError("the values of a record exceed \(Self.recordBytesMaximum) bytes")
    }
    switch self {
    case .plain:
      output.append("{")
      for (index, (name, value)) in values.enumerated() {
        if index > 0 { output.append(",") }
        output.append(name)
        output.append(":")
        if let value { output.append(value.plainText) }
      }
      output.append("}")
    case .json(let delimiter):
      output.appendJSON { writer in
        writer.beginObject()
        for (name, value) in values {
          guard let value else { continue }
          writer.key(name)
          value.write(to: &writer)
        }
        writer.endObject()
      }
      output.append(delimiter)
    case .csv(let dialect, let quotesAll):
      dialect.append(values.map { $0.value?.csvText ?? ByteBuffer() }, quotesAll: quotesAll, to: &output)
    }
  }
}
