public import Core
import Glibc

public enum MultipartEvent: Sendable {
  case part(MultipartPart)
  /// Bytes of the current part. They share memory with the input: copy them to keep them for long.
  case data(ByteBuffer)
  case partEnd
  /// The closing boundary. The epilogue after it is skipped.
  case end
}

/// An incremental parser for multipart/form-data (RFC 7578, RFC 2046 section 5.1).
public struct MultipartParser: Sendable {
  /// RFC 2046 section 5.1.1.
  public static let boundaryBytesMaximum = 70

  private enum State {
    case preamble, boundary, head, body, epilogue
  }

  private let limits: MultipartLimits
  /// The line break before a boundary belongs to the delimiter.
  private let delimiter: [UInt8]
  private var state = State.preamble
  private var isFirstLine = true
  private var parts = 0
  private var skippedBytes = 0
  private var partBytes = 0
  /// Bytes of a head already searched for its end.
  private var searched = 0

  /// Takes the boundary from `contentType`.
  ///
  /// - Throws: 415 for another media type, 400 without a boundary.
  public init(contentType: String, limits: MultipartLimits = MultipartLimits()) throws(HTTPError) {
    guard let type = MediaType(contentType), type.essence == "multipart/form-data" else {
      throw HTTPError(415, code: "unsupported_media_type", "the body must be multipart/form-data")
    }
    try self.init(boundary: type["boundary"], limits: limits)
  }

  /// - Throws: 400 when `boundary` is nil or invalid.
  package init(boundary: String?, limits: MultipartLimits) throws(HTTPError) {
    guard let boundary, !boundary.isEmpty, boundary.utf8.count <= Self.boundaryBytesMaximum,
      boundary.utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7f }), !boundary.hasSuffix(" ")
    else { throw Self.malformed("the Content-Type names no boundary") }
    self.limits = limits
    delimiter = Array("\r\n--\(boundary)".utf8)
  }

  /// Consumes input up to the next event; nil when more bytes are needed.
  ///
  /// - Throws: 400 for a malformed body, 413 and 431 over a limit.
  public mutating func next(from input: inout ByteBuffer) throws(HTTPError) -> MultipartEvent? {
    while true {
      switch state {
      case .preamble:
        guard try skipPreamble(&input) else { return nil }
      case .boundary:
        guard let isLast = try skipBoundary(&input) else { return nil }
        if isLast { return .end }
      case .head:
        guard let part = try head(&input) else { return nil }
        return .part(part)
      case .body:
        return try body(&input)
      case .epilogue:
        input.consume(input.count)
        return nil
      }
    }
  }

  /// Checks that the input ended after the closing boundary.
  ///
  /// - Throws: 400 for a truncated body.
  public func finish() throws(HTTPError) {
    guard case .epilogue = state else { throw Self.malformed("the body ends before the closing boundary") }
  }

  // MARK: Before a part

  /// Skips the preamble; false when the first boundary has not arrived.
  private mutating func skipPreamble(_ input: inout ByteBuffer) throws(HTTPError) -> Bool {
    if isFirstLine {
      // The first boundary needs no line break before it.
      let boundary = delimiter.dropFirst(2)
      let isBoundary = input.withReadableBytes { bytes in
        bytes.elementsEqual(boundary.prefix(bytes.count)) || bytes.starts(with: boundary)
      }
      if isBoundary {
        if input.count < boundary.count { return false }
        input.consume(boundary.count)
        state = .boundary
        return true
      }
      isFirstLine = false
    }
    let (length, isComplete) = beforeDelimiter(input)
    skippedBytes += length
    guard skippedBytes <= limits.preambleBytesMaximum else {
      throw Self.malformed("the preamble is too long")
    }
    input.consume(isComplete ? length + delimiter.count : length)
    if isComplete { startBoundary() }
    return isComplete
  }

  private mutating func startBoundary() {
    skippedBytes = 0
    state = .boundary
  }

  /// Skips the rest of a boundary line; nil when it has not arrived, true after the closing boundary.
  private mutating func skipBoundary(_ input: inout ByteBuffer) throws(HTTPError) -> Bool? {
    if skippedBytes == 0 {
      guard input.count >= 2 else { return nil }
      if input[0] == UInt8(ascii: "-") && input[1] == UInt8(ascii: "-") {
        input.consume(2)
        state = .epilogue
        return true
      }
    }
    while let byte = input.isEmpty ? nil : input[0], HTTPByte.isBlank(byte) {
      input.consume(1)
      skippedBytes += 1
      guard skippedBytes <= limits.preambleBytesMaximum else {
        throw Self.malformed("a boundary line is too long")
      }
    }
    guard input.count >= 2 else {
      if input.count == 1 && input[0] != HTTPByte.carriageReturn { throw Self.malformedBoundary }
      return nil
    }
    guard input[0] == HTTPByte.carriageReturn, input[1] == HTTPByte.lineFeed else {
      throw Self.malformedBoundary
    }
    input.consume(2)
    parts += 1
    guard parts <= limits.partsMaximum else {
      throw HTTPError(
        413, code: "too_many_parts", "the form has more than \(limits.partsMaximum) parts",
        connection: .close)
    }
    state = .head
    searched = 0
    partBytes = 0
    return false
  }

  // MARK: A part

  private mutating func head(_ input: inout ByteBuffer) throws(HTTPError) -> MultipartPart? {
    let end = input.withReadableBytes { bytes -> Int? in
      // A head without fields is just an empty line.
      if bytes.starts(with: [13, 10]) { return 2 }
      let start = max(0, searched - 3)
      return find([13, 10, 13, 10], in: UnsafeRawBufferPointer(rebasing: bytes[start...])).map {
        start + $0 + 4
      }
    }
    guard (end ?? input.count) <= limits.headBytesMaximum else {
      throw HTTPError(
        431, code: "part_fields_too_large",
        "the fields of a part are longer than \(limits.headBytesMaximum) bytes", connection: .close)
    }
    guard let end else {
      searched = input.count
      return nil
    }
    let fields = try fields(input.split(end))
    let part = limits.acceptsUnnamedParts ? MultipartPart(lenient: fields) : try MultipartPart(fields)
    state = .body
    return part
  }

  private func fields(_ head: ByteBuffer) throws(HTTPError) -> HTTPFields {
    try head.withReadableBytes { bytes throws(HTTPError) in
      var fields = HTTPFields()
      var remaining = bytes[..<max(0, bytes.count - 2)]
      while !remaining.isEmpty {
        guard let end = remaining.firstIndex(of: HTTPByte.lineFeed), end > remaining.startIndex,
          remaining[end - 1] == HTTPByte.carriageReturn
        else { throw Self.malformed("a field line of a part is not terminated") }
        let line = remaining[..<(end - 1)]
        remaining = remaining[(end + 1)...]
        guard let colon = line.firstIndex(of: UInt8(ascii: ":")) else {
          throw Self.malformed("a field line of a part is malformed")
        }
        let name = UnsafeRawBufferPointer(rebasing: line[..<colon])
        let value = UnsafeRawBufferPointer(rebasing: line[(colon + 1)...])
        guard !name.isEmpty, name.allSatisfy(HTTPByte.isToken), HTTPByte.firstNotFieldValue(in: value) == nil
        else { throw Self.malformed("a field line of a part is malformed") }
        guard fields.count < limits.fieldsMaximum else {
          throw HTTPError(
            431, code: "part_fields_too_large", "a part has more than \(limits.fieldsMaximum) fields",
            connection: .close)
        }
        fields.append(name: name, value: value)
      }
      return fields
    }
  }

  private mutating func body(_ input: inout ByteBuffer) throws(HTTPError) -> MultipartEvent? {
    let (length, isComplete) = beforeDelimiter(input)
    partBytes += length
    guard partBytes <= limits.partBytesMaximum else {
      throw HTTPError(
        413, code: "part_too_large", "a part is longer than \(limits.partBytesMaximum) bytes",
        connection: .close)
    }
    if length > 0 { return .data(input.split(length)) }
    guard isComplete else { return nil }
    input.consume(delimiter.count)
    startBoundary()
    return .partEnd
  }

  // MARK: Searching

  /// The number of bytes that certainly precede the next delimiter, and true when the whole delimiter follows
  /// them.
  private func beforeDelimiter(_ input: ByteBuffer) -> (length: Int, isComplete: Bool) {
    input.withReadableBytes { bytes in
      if let found = find(delimiter, in: bytes) { return (found, true) }
      // The input may end with the beginning of a delimiter.
      var start = max(0, bytes.count - delimiter.count + 1)
      while start < bytes.count {
        if delimiter.starts(with: bytes[start...]) { return (start, false) }
        start += 1
      }
      return (bytes.count, false)
    }
  }

  private func find(_ pattern: [UInt8], in bytes: UnsafeRawBufferPointer) -> Int? {
    guard let base = bytes.baseAddress else { return nil }
    return pattern.withUnsafeBytes { pattern in
      var offset = 0
      while bytes.count - offset >= pattern.count {
        // Every pattern begins with a carriage return, which is rare in most bodies.
        guard let found = memchr(base + offset, Int32(pattern[0]), bytes.count - offset - pattern.count + 1),
          let target = pattern.baseAddress
        else { return nil }
        if memcmp(found, target, pattern.count) == 0 { return UnsafeRawPointer(found) - base }
        offset = UnsafeRawPointer(found) - base + 1
      }
      return nil
    }
  }

  static func malformed(_ explanation: String) -> HTTPError {
    .badRequest(code: "malformed_multipart", explanation)
  }

  private static var malformedBoundary: HTTPError { malformed("a boundary line is malformed") }
}

/// The head of one part of a form (RFC 7578 section 4).
public struct MultipartPart: Sendable {
  public let fields: HTTPFields
  /// The name of the form field.
  public let name: String
  /// The client's file name; nil when the part is not a file. Never use it as a path: the client chooses it.
  public let fileName: String?

  /// nil means plain text.
  public var contentType: String? { fields["content-type"] }

  init(_ fields: HTTPFields) throws(HTTPError) {
    let values = fields.values(of: "content-disposition")
    guard values.count == 1 else {
      throw MultipartParser.malformed("a part must have exactly one Content-Disposition")
    }
    var scanner = FieldScanner(values[0])
    guard scanner.token()?.lowercasedASCII == "form-data",
      // Browsers escape a quote as %22 and send backslashes of a path unescaped.
      let parameters = scanner.parameters(escapesAnything: false), scanner.isAtEnd
    else { throw MultipartParser.malformed("a part's Content-Disposition is not form-data") }
    func single(_ name: String) throws(HTTPError) -> String? {
      let values = parameters.filter { $0.name == name }
      guard values.count <= 1 else { throw MultipartParser.malformed("a part has a repeated name") }
      return values.first?.value
    }
    guard let name = try single("name") else { throw MultipartParser.malformed("a part has no name") }
    self.fields = fields
    self.name = name
    fileName = try single("filename")
  }

  /// Accepts missing parameters. A malformed Content-Disposition is ignored.
  init(lenient fields: HTTPFields) {
    var scanner = FieldScanner(fields["content-disposition"] ?? "")
    var parameters: [(name: String, value: String)] = []
    if scanner.token() != nil, let parsed = scanner.parameters(escapesAnything: false), scanner.isAtEnd,
      Set(parsed.map(\.name)).count == parsed.count
    {
      parameters = parsed
    }
    self.fields = fields
    name = parameters.first { $0.name == "name" }?.value ?? ""
    fileName = parameters.first { $0.name == "filename" }?.value
  }
}

/// Limits on a multipart body, in addition to the limit on the whole body.
public struct MultipartLimits: Sendable {
  public var partsMaximum = 128
  /// Size of all fields of one part, with line ends.
  public var headBytesMaximum = 8 << 10
  /// Fields per part.
  public var fieldsMaximum = 16
  public var partBytesMaximum = 16 << 20
  /// Size of the preamble, and of the padding after a boundary.
  public var preambleBytesMaximum = 1 << 10
  /// Accepts parts without a form field name, as some programs send files. Their name is empty.
  public var acceptsUnnamedParts = false

  public init() {}
}
