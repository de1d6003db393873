import Protobuf

/// Generates a message: its properties and its layout.
struct MessageWriter {
  let message: MessageType
  let options: GeneratorOptions

  private var visible: String { options.visibility.modifier }
  private var wire: String { options.wire }

  func write(to text: inout SourceText) throws(GeneratorError) {
    let comment = message.file.comments.documentation(at: message.path)
    text.line(comment ?? "/// The message `\(message.fullName.dropFirst())`.")
    let name = SwiftNames.escaped(message.localName)
    try text.block("\(visible)struct \(name): \(wire)Message") { (text) throws(GeneratorError) in
      let properties = PropertyWriter(message: message, options: options)
      try properties.write(to: &text)
      text.line()
      text.line("\(visible)init() {}")
      for type in message.enums {
        text.line()
        EnumWriter(type: type, file: message.file, options: options).write(to: &text)
      }
      for nested in message.messages where !nested.isMapEntry {
        text.line()
        try MessageWriter(message: nested, options: options).write(to: &text)
      }
      text.line()
      writeLayout(to: &text)
    }
  }

  private func writeLayout(to text: inout SourceText) {
    let arguments = "Self.self, \"\(message.fullName.dropFirst())\""
    let call = "\(visible)static let layout = \(wire)ProtobufMessageLayout(\(arguments), ["
    if message.fields.isEmpty {
      text.line(call + "])")
      return
    }
    text.line(call)
    for field in message.fieldsByNumber {
      let property = SwiftNames.escaped(field.storedName)
      text.line("  .\(entry(field)), MemoryLayout<Self>.offset(of: \\.\(property))),")
    }
    text.line("])")
  }

  /// The field's layout entry without the offset.
  private func entry(_ field: Field) -> String {
    let type =
      switch field.kind {
      case .scalar(let scalar): "." + scalar.rawValue
      case .enumeration(let type): type.swiftName + ".self"
      case .message(let message): message.swiftName + ".self"
      }
    switch field.shape {
    case .plain: return "plain(\(field.number), \(type)"
    case .optional: return "\(field.isBoxed ? "boxed" : "optional")(\(field.number), \(type)"
    case .repeated(let packed): return "\(packed ? "packed" : "repeated")(\(field.number), \(type)"
    case .member(let oneof): return "member(\(field.tag), \(oneof.typeName).self"
    case .map(let key, let value):
      return "map(\(field.number), \(key.fieldType(wire)).self, \(value.fieldType(wire)).self"
    }
  }
}

/// Generates the properties of a message and the enums of its oneofs.
struct PropertyWriter {
  let message: MessageType
  let options: GeneratorOptions

  private var visible: String { options.visibility.modifier }
  private var comments: Comments { message.file.comments }

  func write(to text: inout SourceText) throws(GeneratorError) {
    text.line("\(visible)var unknownFields = \(options.wire)UnknownStorage()")
    var written: Set<String> = []
    for field in message.fields {
      if let oneof = field.oneof, written.insert(oneof.name).inserted { writeOneof(oneof, to: &text) }
      try write(field, to: &text)
    }
    let stored = message.fields.filter { $0.storedName != $0.name && $0.oneof == nil }
    if !stored.isEmpty { text.line() }
    for field in stored { writeStorage(field, to: &text) }
    for oneof in message.oneofs {
      text.line()
      writeOneofType(oneof, to: &text)
    }
  }

  private func write(_ field: Field, to text: inout SourceText) throws(GeneratorError) {
    let name = SwiftNames.escaped(field.name)
    text.line()
    if let comment = comments.documentation(at: field.path) { text.line(comment) }
    switch field.shape {
    case .plain:
      if field.isBytes {
        text.block("\(visible)var \(name): ByteBuffer") { text in
          text.line("get { self.\(field.storedName) ?? ByteBuffer() }")
          text.line("set { self.\(field.storedName) = newValue.isEmpty ? nil : newValue }")
        }
      } else {
        text.line("\(visible)var \(name): \(field.swiftType) = \(try field.defaultValue())")
      }
    case .optional:
      let stored = "self." + field.storedName
      let defaultValue = try field.defaultValue()
      text.block("\(visible)var \(name): \(field.swiftType)") { text in
        text.line("get { \(stored)\(field.isBoxed ? "?.value" : "") ?? \(defaultValue) }")
        text.line(
          "set { \(stored) = \(field.isBoxed ? "\(options.wire)ProtobufBox(newValue)" : "newValue") }")
      }
      text.line("\(visible)var has\(field.capitalized): Bool { \(stored) != nil }")
      text.line("\(visible)mutating func clear\(field.capitalized)() { \(stored) = nil }")
    case .member(let oneof):
      let property = "self." + SwiftNames.escaped(oneof.name)
      let defaultValue = try field.defaultValue()
      text.block("\(visible)var \(name): \(field.swiftType)") { text in
        text.line(
          "get { if case .\(field.name)(let value)? = \(property) { value } else { \(defaultValue) } }")
        text.line("set { \(property) = .\(field.name)(newValue) }")
      }
    case .repeated: text.line("\(visible)var \(name): [\(field.swiftType)] = []")
    case .map(let key, let value):
      text.line("\(visible)var \(name): [\(key.swiftType): \(value.swiftType)] = [:]")
    }
  }

  private func writeStorage(_ field: Field, to text: inout SourceText) {
    let type = field.isBoxed ? "\(options.wire)ProtobufBox<\(field.swiftType)>" : field.swiftType
    text.line("private var \(field.storedName): \(type)?")
  }

  private func writeOneof(_ oneof: Oneof, to text: inout SourceText) {
    text.line()
    if let comment = comments.documentation(at: oneof.path) { text.line(comment) }
    text.line("\(visible)var \(SwiftNames.escaped(oneof.name)): \(oneof.typeName)?")
  }

  private func writeOneofType(_ oneof: Oneof, to text: inout SourceText) {
    if let comment = comments.documentation(at: oneof.path) { text.line(comment) }
    text.block("\(visible)enum \(oneof.typeName): \(options.wire)ProtobufOneof") { text in
      for field in oneof.members {
        if let comment = comments.documentation(at: field.path) { text.line(comment) }
        let indirect = field.isBoxed ? "indirect " : ""
        text.line("\(indirect)case \(SwiftNames.escaped(field.name))(\(field.swiftType))")
      }
      writeDecode(oneof, to: &text)
      writeEncode(oneof, to: &text)
    }
  }

  private func writeDecode(_ oneof: Oneof, to text: inout SourceText) {
    let wire = options.wire
    let parameters = "_ tag: UInt32, into choice: inout Self?, from decoder: inout \(wire)ProtobufDecoder"
    text.line()
    text.block("\(visible)static func decode(\(parameters)) throws(\(wire)ProtobufError)") { text in
      text.line("switch tag {")
      for field in oneof.members {
        let name = SwiftNames.escaped(field.name)
        guard case .message(let nested) = field.kind else {
          text.line(
            "case \(field.tag): choice = .\(name)(try \(field.fieldType(wire)).decode(from: &decoder))")
          continue
        }
        text.line(
          """
          case \(field.tag):
            var value = if case .\(name)(let old)? = choice { old } else { \(nested.swiftName)() }
            choice = nil
            try decoder.readMember(&value)
            choice = .\(name)(value)
          """)
      }
      text.line("default: break")
      text.line("}")
    }
  }

  private func writeEncode(_ oneof: Oneof, to text: inout SourceText) {
    let wire = options.wire
    text.line()
    text.block("\(visible)func encode(_ tag: UInt32, into encoder: inout \(wire)ProtobufEncoder)") { text in
      text.line("switch self {")
      for field in oneof.members {
        let call = "\(field.fieldType(wire)).encodeField(present: value, tag: tag, into: &encoder)"
        text.line(
          "case .\(SwiftNames.escaped(field.name))(let value): if tag == \(field.tag) { \(call) }")
      }
      text.line("}")
    }
  }
}

/// Generates an enum.
struct EnumWriter {
  let type: EnumType
  let file: SchemaFile
  let options: GeneratorOptions

  /// The values with a case of their own: the first of each number. Others are aliases.
  private var cases: [(name: String, value: Google_Protobuf_EnumValueDescriptorProto, index: Int)] {
    var seen: Set<Int32> = []
    return zip(type.caseNames, type.descriptor.value).enumerated().compactMap { index, pair in
      seen.insert(pair.1.number).inserted ? (pair.0, pair.1, index) : nil
    }
  }

  func write(to text: inout SourceText) {
    let visible = options.visibility.modifier
    let comment = file.comments.documentation(at: type.path)
    text.line(comment ?? "/// The enum `\(type.fullName.dropFirst())`.")
    text.block("\(visible)enum \(SwiftNames.escaped(type.localName)): \(options.wire)Enum, CaseIterable") {
      text in
      text.line("\(visible)typealias RawValue = Int")
      writeCases(to: &text)
      text.line()
      text.line("\(visible)init() { self = .\(type.defaultCase) }")
      writeNumbers(to: &text)
      text.line()
      let all = cases.map { "." + $0.name }.joined(separator: ", ")
      text.line("\(visible)static var allCases: [Self] { [\(all)] }")
    }
  }

  private func writeCases(to text: inout SourceText) {
    for (index, value) in type.descriptor.value.enumerated() {
      let name = type.caseNames[index]
      if let comment = file.comments.documentation(at: type.path + [2, Int32(index)]) { text.line(comment) }
      if let first = cases.first(where: { $0.value.number == value.number }), first.index != index {
        text.line(
          "\(options.visibility.modifier)static var \(SwiftNames.escaped(name)): Self { .\(first.name) }")
      } else {
        text.line("case \(SwiftNames.escaped(name)) // = \(value.number)")
      }
    }
    text.line("case UNRECOGNIZED(Int)")
  }

  private func writeNumbers(to text: inout SourceText) {
    let visible = options.visibility.modifier
    text.line()
    text.block("\(visible)init(number: Int32)") { text in
      text.line("switch number {")
      for (name, value, _) in cases { text.line("case \(value.number): self = .\(name)") }
      text.line("default: self = .UNRECOGNIZED(Int(number))")
      text.line("}")
    }
    text.line()
    text.block("\(visible)var number: Int32") { text in
      text.line("switch self {")
      for (name, value, _) in cases { text.line("case .\(name): \(value.number)") }
      text.line("case .UNRECOGNIZED(let number): Int32(truncatingIfNeeded: number)")
      text.line("}")
    }
  }
}
