import Core
import JSON

/// A value before its conversion. Its bytes are borrowed.
struct RawValue {
  enum Kind: UInt8 {
    case missing, null, boolean, number, string, array, object
    /// Bytes from outside a JSON document, such as a header. They have not been validated.
    case bytes
  }

  var kind: Kind
  var written: UnsafeRawBufferPointer
  /// The content of a string, with its escapes decoded; otherwise the same as `written`.
  var text: UnsafeRawBufferPointer

  static var missing: RawValue { RawValue(.missing, .empty) }

  init(_ kind: Kind, _ bytes: UnsafeRawBufferPointer) {
    self.kind = kind
    written = bytes
    text = bytes
  }

  var isAbsent: Bool { kind == .missing || kind == .null }
  var isContainer: Bool { kind == .array || kind == .object }
}

/// The locations of the values in a JSON document.
///
/// One pass validates the document and lists its top-level members. The members of a nested container are listed when a path first
/// enters it, so the parts that no signature names take no memory. The index is reused for each event, and points into the
/// document, which must stay alive until the next `load`.
struct JSONIndex: ~Copyable {
  /// The position of a value in the index.
  typealias Node = Int

  private struct Entry {
    var name: UnsafeRawBufferPointer
    var value: RawValue
    var children: Range<Node>?
  }

  static let depthMaximum = 64
  static let entriesMaximum = 100_000
  /// The node of every path that does not exist in the document.
  static let missing: Node = 0
  static let root: Node = 1

  /// The limits of the parser. Only the depth needs a limit, because the size of a record bounds everything
  /// else.
  static var limits: JSONLimits {
    JSONLimits(
      documentBytesMaximum: .max, depthMaximum: depthMaximum, stringBytesMaximum: .max, valuesMaximum: .max)
  }

  /// The name of the document in errors.
  private let subject: String
  private var entries: [Entry] = []
  /// The strings that had escapes. Each is decoded at most once and only gets shorter, so space for the
  /// document's size is reserved before the first string, and the strings never move.
  private var unescaped = ByteSink(capacity: 0)
  private var documentBytes = 0

  init(of subject: String) { self.subject = subject }

  static func isValid(_ document: UnsafeRawBufferPointer) -> Bool {
    let span = RawSpan(_unsafeBytes: document)
    do {
      var reader = try JSONReader(span, limits: limits)
      try reader.skipValue()
      try reader.finish()
      return true
    } catch {
      return false
    }
  }

  /// Replaces the document with a single value that is not parsed.
  mutating func load(_ value: RawValue) {
    entries.removeAll(keepingCapacity: true)
    entries.append(Entry(name: .empty, value: .missing))
    entries.append(Entry(name: .empty, value: value))
  }

  mutating func load(json document: UnsafeRawBufferPointer) throws(FieldError) {
    let prefix = RegistryPrefix(of: document)
    load(RawValue(.bytes, prefix?.payload ?? document))
    unescaped.truncate(to: 0)
    documentBytes = document.count
    do { _ = try expand(Self.root) } catch { throw prefix?.explaining(error) ?? error }
  }

  subscript(node: Node) -> RawValue { entries[node].value }

  func name(of node: Node) -> UnsafeRawBufferPointer { entries[node].name }

  /// The members or elements of a container.
  @inline(__always)
  mutating func children(of node: Node) throws(FieldError) -> Range<Node> {
    if let children = entries[node].children { return children }
    return try expand(node)
  }

  /// The last member of that name.
  mutating func member(_ name: UnsafeRawBufferPointer, of node: Node) throws(FieldError) -> Node {
    guard entries[node].value.kind == .object else { return Self.missing }
    for child in try children(of: node).reversed() where entries[child].name.equals(name) { return child }
    return Self.missing
  }

  mutating func element(_ index: Int, of node: Node) throws(FieldError) -> Node {
    guard entries[node].value.kind == .array else { return Self.missing }
    let children = try children(of: node)
    return index < children.count ? children.lowerBound + index : Self.missing
  }

  /// The members that a later member of the same name replaces.
  func replaced(among members: Range<Node>) -> Set<Node> {
    // Comparing all pairs is faster for a small object, since it allocates nothing.
    if members.count <= 32 {
      return Set(
        members.filter { member in
          (member + 1..<members.upperBound).contains { name(of: $0).equals(name(of: member)) }
        })
    }
    var names: Set<ByteBuffer> = []
    return Set(members.reversed().filter { !names.insert(ByteBuffer(copying: name(of: $0))).inserted })
  }

  // MARK: Parsing

  private mutating func expand(_ node: Node) throws(FieldError) -> Range<Node> {
    let first = entries.count
    do { try parse(node) } catch {
      let reason =
        error.reason == .tooDeep
        ? "it is nested more than \(Self.depthMaximum) levels deep" : "\(error.reason)"
      throw FieldError(
        .unreadable, "\(subject) is not valid JSON at byte \(error.position.offset): \(reason)")
    }
    guard entries.count <= Self.entriesMaximum else {
      throw FieldError(
        .limit,
        "the objects and arrays that are read from \(subject) have more than \(Self.entriesMaximum) elements")
    }
    entries[node].children = first..<entries.count
    return first..<entries.count
  }

  /// Adds entries for the children of a node, and stops when there are too many.
  private mutating func parse(_ node: Node) throws(JSONError) {
    let bytes = entries[node].value.written
    let span = RawSpan(_unsafeBytes: bytes)
    var reader = try JSONReader(span, limits: Self.limits)
    switch try reader.peek() {
    case .object:
      entries[node].value.kind = .object
      try reader.beginObject()
      while try reader.nextKey() {
        let name = text(of: reader, in: bytes)
        entries.append(Entry(name: name, value: try value(from: &reader, in: bytes)))
        if entries.count > Self.entriesMaximum { return }
      }
    case .array:
      entries[node].value.kind = .array
      try reader.beginArray()
      while try reader.nextElement() {
        entries.append(Entry(name: .empty, value: try value(from: &reader, in: bytes)))
        if entries.count > Self.entriesMaximum { return }
      }
    default: entries[node].value = try value(from: &reader, in: bytes)
    }
    try reader.finish()
  }

  @inline(__always)
  @_lifetime(reader: copy reader)
  private mutating func value(from reader: inout JSONReader, in bytes: UnsafeRawBufferPointer)
    throws(JSONError) -> RawValue
  {
    let kind: RawValue.Kind =
      switch try reader.peek() {
      case .null: .null
      case .bool: .boolean
      case .number: .number
      case .string: .string
      case .array: .array
      case .object: .object
      }
    let start = reader.offset
    if kind == .string { try reader.readText() } else { try reader.skipValue() }
    var value = RawValue(kind, UnsafeRawBufferPointer(rebasing: bytes[start..<reader.offset]))
    if kind == .string { value.text = text(of: reader, in: bytes) }
    return value
  }

  /// The reader's current text. It is copied if it lies in the reader's own buffer, which the next string overwrites.
  @inline(__always)
  private mutating func text(of reader: borrowing JSONReader, in bytes: UnsafeRawBufferPointer)
    -> UnsafeRawBufferPointer
  {
    reader.withText { text in
      let distance = Int(bitPattern: text.baseAddress) &- Int(bitPattern: bytes.baseAddress)
      if distance >= 0 && distance < bytes.count { return text }
      unescaped.reserve(documentBytes - unescaped.count)
      unescaped.append(text)
      return UnsafeRawBufferPointer(rebasing: unescaped.bytes.suffix(text.count))
    }
  }
}
