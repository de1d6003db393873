public import Core

/// A lenient reader of CSV. An unclosed quote ends with its record, or with the data when fields may span
/// records.
public struct CSVReader: Sendable {
  /// The maximum number of fields in a record: each takes memory, however short it is.
  public static let fieldsMaximum = 16_384

  private let data: ByteBuffer
  private let dialect: CSVDialect
  /// The number of bytes read.
  public private(set) var offset = 0

  public init(_ data: ByteBuffer, _ dialect: CSVDialect) {
    self.data = data
    self.dialect = dialect
  }

  /// The fields of the next record; nil at the end. Empty lines and comments are skipped.
  public mutating func next() throws(RequestError) -> [ByteBuffer]? {
    while offset < data.count {
      let isComment = data[offset] == dialect.comment
      if !isComment, endBytes(at: offset) == 0 { return try record() }
      offset = endOfLine
      offset += endBytes(at: offset)
    }
    return nil
  }

  private mutating func record() throws(RequestError) -> [ByteBuffer] {
    let limit = dialect.spansRecords ? data.count : endOfLine
    var fields: [ByteBuffer] = []
    while true {
      guard fields.count < Self.fieldsMaximum else {
        throw RequestError("a record of CSV has more than \(Self.fieldsMaximum) fields")
      }
      fields.append(field(upTo: limit))
      guard offset < limit, data[offset] == dialect.field else { break }
      offset += 1
    }
    offset += endBytes(at: offset)
    return fields
  }

  private mutating func field(upTo limit: Int) -> ByteBuffer {
    var text = ByteBuffer()
    var isQuoted = offset < limit && data[offset] == dialect.quote
    if isQuoted { offset += 1 }
    var start = offset
    while offset < limit {
      let byte = data[offset]
      if !isQuoted {
        if byte == dialect.field || endBytes(at: offset) > 0 { break }
      } else if byte == dialect.escape, offset + 1 < limit, isEscapable(data[offset + 1]) {
        appendBytes(start, into: &text)
        offset += 1
        start = offset
      } else if byte == dialect.quote {
        appendBytes(start, into: &text)
        // Text after the closing quote belongs to the field as well.
        isQuoted = false
        start = offset + 1
      }
      offset += 1
    }
    appendBytes(start, into: &text)
    return text
  }

  /// Appends the bytes since `start`. The first piece of a field is not copied.
  private func appendBytes(_ start: Int, into text: inout ByteBuffer) {
    let piece = data.slice(from: start, count: offset - start)
    if text.isEmpty { text = piece } else { text.append(piece) }
  }

  private func isEscapable(_ byte: UInt8) -> Bool { byte == dialect.quote || byte == dialect.escape }

  /// The end of the current line, without regard to quotes.
  private var endOfLine: Int {
    var end = offset
    while end < data.count, endBytes(at: end) == 0 { end += 1 }
    return end
  }

  /// The length of the record delimiter at `index`; 0 when there is none.
  private func endBytes(at index: Int) -> Int {
    guard index < data.count else { return 0 }
    let byte = data[index]
    let end = dialect.record
    let next = index + 1 < data.count ? data[index + 1] : nil
    if byte == end[0] { return end.count == 1 ? 1 : next == end[1] ? 2 : 0 }
    return byte == UInt8(ascii: "\r") && end == [UInt8(ascii: "\n")] && next == end[0] ? 2 : 0
  }
}

/// The delimiters of a CSV file.
public struct CSVDialect: Hashable, Sendable {
  /// The end of a record. A line feed may follow a carriage return.
  public private(set) var record = [UInt8(ascii: "\n")]
  /// The character between fields.
  public private(set) var field = UInt8(ascii: ",")
  /// The character around fields that contain delimiters.
  public private(set) var quote = UInt8(ascii: "\"")
  /// The character before a quote inside a quoted field.
  public private(set) var escape = UInt8(ascii: "\"")
  /// The character at the start of comments; nil for a file without comments.
  public private(set) var comment: UInt8?
  /// True when quoted fields may contain the end of a record.
  public var spansRecords = false

  /// The dialect of RFC 4180.
  public init() {}

  /// The delimiters of a request. Empty ones have their defaults.
  public init(
    record: String, field: String, quote: String, escape: String, comment: String = "",
    spansRecords: Bool = false
  ) throws(RequestError) {
    if !record.isEmpty { self.record = Array(record.utf8) }
    self.field = try Self.singleByte(field, "field_delimiter") ?? self.field
    self.quote = try Self.singleByte(quote, "quote_character") ?? self.quote
    self.escape = try Self.singleByte(escape, "quote_escape_character") ?? self.escape
    self.comment = try Self.singleByte(comment, "comments")
    self.spansRecords = spansRecords
    guard self.record.count <= 2 else { throw RequestError("record_delimiter has more than two bytes") }
    let others = self.record + [UInt8(ascii: "\r"), UInt8(ascii: "\n")]
    // The quote may also be the escape character. All others must differ.
    let single =
      [self.field, self.quote] + (self.escape == self.quote ? [] : [self.escape])
      + (self.comment.map { [$0] } ?? [])
    guard Set(single).count == single.count, Set(single).isDisjoint(with: others) else {
      throw RequestError("the delimiters of CSV must differ from each other")
    }
  }

  private static func singleByte(_ text: String, _ name: String) throws(RequestError) -> UInt8? {
    let bytes = Array(text.utf8)
    guard bytes.count <= 1 else { throw RequestError("\(name) has more than one byte") }
    return bytes.first
  }

  /// Appends a record.
  ///
  /// - Parameter quotesAll: true to quote also fields that do not need it.
  public func append(_ fields: [ByteBuffer], quotesAll: Bool = false, to output: inout ByteBuffer) {
    for (index, text) in fields.enumerated() {
      if index > 0 { output.append(field) }
      text.withReadableBytes { text in
        // An empty line is not a record.
        let needsQuotes =
          quotesAll || text.contains(where: isDelimiter) || (fields.count == 1 && text.isEmpty)
        if needsQuotes { appendQuoted(text, to: &output) } else { output.append(text) }
      }
    }
    output.append(contentsOf: record)
  }

  private func appendQuoted(_ text: UnsafeRawBufferPointer, to output: inout ByteBuffer) {
    output.append(quote)
    for byte in text {
      if byte == quote || byte == escape { output.append(escape) }
      output.append(byte)
    }
    output.append(quote)
  }

  private func isDelimiter(_ byte: UInt8) -> Bool {
    byte == field || byte == quote || byte == comment || byte == UInt8(ascii: "\r") || record.contains(byte)
  }
}
