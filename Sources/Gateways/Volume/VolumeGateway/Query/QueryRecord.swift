import Core
import JSON

/// A field that a query selects or compares.
struct QueryField: Sendable {
  let name: String
  let path: JSONPath

  init(_ name: String) {
    self.name = name
    path = JSONPath(name)
  }
}

/// The columns of a CSV file: `_1`, `_2` and so on, or the names in its header.
struct CSVColumns: Sendable {
  /// Empty without a header.
  private(set) var names: [String] = []
  private var indices: [String: Int] = [:]

  init(_ header: [ByteBuffer] = []) {
    names = header.map { $0.withReadableBytes { String(decoding: $0, as: UTF8.self) } }
    // No query can name a column that has too many marks.
    for (index, name) in names.enumerated()
    where !CombiningMarks.exceedLimit(in: name) && indices[name] == nil { indices[name] = index }
  }

  func name(at index: Int) -> String { names.indices.contains(index) ? names[index] : "_\(index + 1)" }

  /// The index of a column; nil for an unknown name.
  func index(of name: String) -> Int? {
    if let index = indices[name] { return index }
    guard name.first == "_", let number = Int(name.dropFirst()), number > 0 else { return nil }
    return number - 1
  }
}

/// A record of a needle.
enum QueryRecord: Sendable {
  case json(ByteBuffer)
  case csv([ByteBuffer], CSVColumns)

  /// The value of a field; nil when there is none.
  func value(of field: QueryField) -> QueryValue? {
    switch self {
    case .json(let document): field.path.find(in: document).map { .json($0) }
    case .csv(let fields, let columns):
      columns.index(of: field.name).flatMap { fields.indices.contains($0) ? .field(fields[$0]) : nil }
    }
  }

  /// All values with their names. A JSON value that is not an object has the name `_1`.
  var values: [(name: String, value: QueryValue?)] {
    switch self {
    case .json(let document): Self.members(of: document) ?? [("_1", .json(document))]
    case .csv(let fields, let columns):
      fields.enumerated().map { (columns.name(at: $0.offset), .field($0.element)) }
    }
  }

  private static func members(of document: ByteBuffer) -> [(name: String, value: QueryValue?)]? {
    guard document[0] == UInt8(ascii: "{") else { return nil }
    do {
      var reader = try JSONReader(document.readable, limits: .ofNeedles)
      var members: [(name: String, value: QueryValue?)] = []
      try reader.beginObject()
      while try reader.nextKey() {
        let name = reader.text
        _ = try reader.peek()
        let start = reader.offset
        try reader.skipValue()
        members.append((name, .json(document.slice(from: start, count: reader.offset - start))))
      }
      return members
    } catch {
      preconditionFailure("a document that was read before: \(error)")
    }
  }
}

/// A value of a record: JSON text, or a field of CSV, which is always a string.
enum QueryValue: Sendable {
  case json(ByteBuffer)
  case field(ByteBuffer)

  var count: Int {
    switch self {
    case .json(let text), .field(let text): text.count
    }
  }

  private var isNull: Bool {
    guard case .json(let json) = self else { return false }
    return json[0] == UInt8(ascii: "n")
  }

  /// The value in SeaweedFS's output format, where null is empty.
  var plainText: ByteBuffer {
    switch self {
    case .json(let json): isNull ? ByteBuffer() : json
    case .field(let text): text
    }
  }

  /// The value as a field of CSV: strings without quotes and escapes, nothing for null, and any other JSON
  /// text as it is.
  var csvText: ByteBuffer { isNull ? ByteBuffer() : string ?? plainText }

  /// The unescaped characters of a string; nil for other types.
  var string: ByteBuffer? {
    switch self {
    case .field(let text): text
    case .json(let json): json[0] == UInt8(ascii: "\"") ? Self.characters(of: json) : nil
    }
  }

  private static func characters(of json: ByteBuffer) -> ByteBuffer {
    var text = ByteBuffer(capacity: json.count)
    do {
      var reader = try JSONReader(json.readable, limits: .ofNeedles)
      try reader.readString(into: &text)
    } catch {
      preconditionFailure("a value that was read before: \(error)")
    }
    return text
  }

  func write(to writer: inout JSONWriter) {
    switch self {
    case .json(let json): writer.raw(json.readable)
    // A CSV file may have any encoding.
    case .field(let text): writer.string(text.withReadableBytes { String(decoding: $0, as: UTF8.self) })
    }
  }
}
