import Core
public import VolumeProtocol

/// A query over the records of needles: JSON values or CSV lines.
///
/// SeaweedFS responds to queries of JSON in a format of its own, and to queries of CSV with nothing. Clients
/// may rely on that, so only requests with an output format get JSON or CSV.
public struct NeedleQuery: Sendable {
  enum Input: Sendable {
    case json
    /// The header says whether the first line is data, column names, or ignored.
    case csv(CSVDialect, header: Header)
  }

  enum Header: String {
    case none = "NONE"
    case use = "USE"
    case ignore = "IGNORE"
  }

  let fields: [QueryField]
  let filter: QueryFilter?
  /// Nil for a query without a response.
  let input: Input?
  let output: QueryOutput
  /// True when the stored data is compressed.
  let isCompressed: Bool
  let cost: QueryCost

  var isJSON: Bool {
    if case .json = input { return true }
    return false
  }

  static let fieldsMaximum = 1024

  public init(_ request: VolumeServerPb_QueryRequest) throws(RequestError) {
    guard request.selections.count <= Self.fieldsMaximum else {
      throw RequestError("more than \(Self.fieldsMaximum) selections")
    }
    cost = QueryCost(request)
    fields = request.selections.map { QueryField($0) }
    filter =
      request.hasFilter
      ? try QueryFilter(request.filter.field, request.filter.operand, request.filter.value) : nil
    output = try Self.output(request.outputSerialization)
    input = try Self.input(request.inputSerialization, output)
    switch request.inputSerialization.compressionType.uppercased() {
    case "", "NONE": isCompressed = false
    case "GZIP": isCompressed = true
    case let type: throw RequestError("compression_type \(type) is neither NONE nor GZIP")
    }
  }

  private static func output(
    _ request: VolumeServerPb_QueryRequest.OutputSerialization
  ) throws(RequestError) -> QueryOutput {
    if request.hasCsvOutput {
      let csv = request.csvOutput
      let dialect = try CSVDialect(
        record: csv.recordDelimiter, field: csv.fieldDelimiter, quote: csv.quoteCharacter,
        escape: csv.quoteEscapeCharacter)
      switch csv.quoteFields.uppercased() {
      case "", "ASNEEDED": return .csv(dialect, quotesAll: false)
      case "ALWAYS": return .csv(dialect, quotesAll: true)
      default: throw RequestError("quote_fields \(csv.quoteFields) is neither ASNEEDED nor ALWAYS")
      }
    }
    let delimiter = request.jsonOutput.recordDelimiter
    return delimiter.isEmpty ? .plain : .json(delimiter: ByteBuffer(delimiter))
  }

  private static func input(
    _ request: VolumeServerPb_QueryRequest.InputSerialization, _ output: QueryOutput
  ) throws(RequestError) -> Input? {
    if request.hasJsonInput { return .json }
    if request.hasParquetInput { throw RequestError("queries of Parquet are not supported") }
    guard request.hasCsvInput else { return nil }
    if case .plain = output { return nil }
    let csv = request.csvInput
    let dialect = try CSVDialect(
      record: csv.recordDelimiter, field: csv.fieldDelimiter, quote: csv.quoteCharacter,
      escape: csv.quoteEscapeCharacter, comment: csv.comments, spansRecords: csv.allowQuotedRecordDelimiter)
    let header = csv.fileHeaderInfo.isEmpty ? Header.none : Header(rawValue: csv.fileHeaderInfo.uppercased())
    guard let header else {
      throw RequestError("file_header_info \(csv.fileHeaderInfo) is neither NONE, USE nor IGNORE")
    }
    return .csv(dialect, header: header)
  }
}

/// An upper bound of the work that a query does for a record, in steps of about one byte comparison.
struct QueryCost: Sendable {
  private var stepsPerByte = 1
  private var stepsPerRecord = 0

  /// The work on one record cannot be interrupted. This many steps take some seconds.
  static let recordStepsMaximum = 1 << 31

  init(_ request: VolumeServerPb_QueryRequest) {
    var patterns = request.selections
    if request.hasFilter { patterns.append(request.filter.field) }
    if request.filter.operand.hasSuffix("%") { patterns.append(request.filter.value) }
    for pattern in patterns {
      // Each path reads the record once, and the text that follows a `*` is tried at every position.
      let retried = pattern.utf8.drop { $0 != UInt8(ascii: "*") }
      stepsPerByte += max(1, retried.count)
      stepsPerRecord += pattern.utf8.count
    }
  }

  func steps(forRecordOf bytes: Int) throws(RequestError) -> Int {
    guard bytes <= Self.recordStepsMaximum / stepsPerByte else {
      throw RequestError(
        "the query is too complex for a record of \(bytes) bytes: use shorter patterns or fewer selections")
    }
    return bytes * stepsPerByte + stepsPerRecord
  }
}
