import Protobuf

/// Conversion of .proto names to Swift names. The rules are those of swift-protobuf, so that code written for one
/// generator compiles with the other.
enum SwiftNames {
  /// Words in capitals unless they begin a name.
  private static let initialisms: Set<String> = ["url", "http", "https", "id"]

  /// `user_id` becomes `userID`, `HTTPServer` becomes `httpServer`.
  static func lowerCamel(_ name: String) -> String {
    var result = ""
    for (index, word) in words(name).enumerated() {
      if index == 0 {
        result += word
      } else if initialisms.contains(word) {
        result += word.uppercased()
      } else {
        // Adjacent numbers need a separator.
        if let last = result.last, last.isNumber, let first = word.first, first.isNumber { result += "_" }
        result += word.prefix(1).uppercased() + word.dropFirst()
      }
    }
    return result
  }

  /// Splits a name into lowercase words: at underscores, before a capital that follows a lowercase letter or ends a
  /// run of capitals, and around numbers.
  private static func words(_ name: String) -> [String] {
    var words: [String] = []
    var word = ""
    let letters = Array(name)
    for (index, letter) in letters.enumerated() {
      if letter == "_" {
        if !word.isEmpty { words.append(word.lowercased()) }
        word = ""
        continue
      }
      if let last = word.last {
        let next = index + 1 < letters.count ? letters[index + 1] : "_"
        let startsWord =
          letter.isUppercase && (!last.isUppercase || next.isLowercase)
          || letter.isNumber != last.isNumber && !letter.isUppercase
        if startsWord {
          words.append(word.lowercased())
          word = ""
        }
      }
      word.append(letter)
    }
    if !word.isEmpty { words.append(word.lowercased()) }
    return words
  }

  /// `foo.bar_baz` becomes `Foo_BarBaz_`, the prefix of the package's types.
  static func typePrefix(package: String) -> String {
    if package.isEmpty { return "" }
    let parts = package.split(separator: ".").map { part in
      part.split(separator: "_").map { $0.prefix(1).uppercased() + $0.dropFirst() }.joined()
    }
    return parts.joined(separator: "_") + "_"
  }

  /// Appends `Message` to a name that is reserved in Swift or in generated code.
  static func message(_ name: String) -> String { reservedTypes.contains(name) ? name + "Message" : name }

  /// Appends `Enum` to a name that is reserved in Swift or in generated code.
  static func enumeration(_ name: String) -> String { reservedTypes.contains(name) ? name + "Enum" : name }

  static func service(_ name: String) -> String { name.hasSuffix("Service") ? name : name + "Service" }

  static func method(_ name: String) -> String {
    let camel = lowerCamel(name)
    if camel.isEmpty || camel.first?.isNumber == true { return "_" + camel }
    // Methods with these names can be declared but not called.
    return camel == "self" || camel == "init" ? camel + "_p" : camel
  }

  /// The property name before conflicts are resolved (see PropertyNames).
  static func property(_ name: String) -> String {
    let camel = lowerCamel(name)
    if camel.isEmpty || camel.first?.isNumber == true { return "_" + camel }
    return reservedProperties.contains(camel) ? camel + "_p" : camel
  }

  /// Adds backticks to keywords.
  static func escaped(_ name: String) -> String { keywords.contains(name) ? "`\(name)`" : name }

  /// The names of an enum's cases, without the enum's name as a prefix if all remaining names are valid.
  static func cases(of enumeration: String, values: [String]) -> [String] {
    let prefix = squeezed(enumeration)
    var used: Set<String> = ["UNRECOGNIZED"]
    return values.map { value in
      var name = lowerCamel(strip(prefix, from: value) ?? value)
      if name.isEmpty || name.first?.isNumber == true { name = lowerCamel(value) }
      if name.isEmpty || name.first?.isNumber == true { name = "_" + name }
      if reservedCases.contains(name) { name += "_" }
      while !used.insert(name).inserted { name += "_" }
      return name
    }
  }

  /// `COLOR_RED` without `color`; nil if the prefix differs or nothing remains.
  private static func strip(_ prefix: String, from value: String) -> String? {
    var rest = Substring(value)
    for letter in prefix {
      while rest.first == "_" { rest.removeFirst() }
      guard let first = rest.first, first.lowercased() == String(letter) else { return nil }
      rest.removeFirst()
    }
    // `COLORFUL` does not have the prefix `COLOR`.
    guard rest.first == "_" || rest.first?.isUppercase == true && value.contains(where: \.isLowercase) else {
      return nil
    }
    while rest.first == "_" { rest.removeFirst() }
    return rest.isEmpty ? nil : String(rest)
  }

  private static func squeezed(_ name: String) -> String { name.filter { $0 != "_" }.lowercased() }

  private static let keywords: Set<String> = [
    "as", "associatedtype", "break", "case", "catch", "class", "continue", "default", "defer", "deinit", "do",
    "else", "enum", "extension", "fallthrough", "false", "fileprivate", "for", "func", "guard", "if",
    "import",
    "in", "init", "inout", "internal", "is", "let", "nil", "operator", "precedencegroup", "private",
    "protocol",
    "public", "repeat", "rethrows", "return", "self", "static", "struct", "subscript", "super", "switch",
    "throw", "throws", "true", "try", "typealias", "var", "where", "while", "Any", "Self", "Type", "Protocol",
  ]

  /// Members of every message.
  private static let reservedProperties: Set<String> = [
    "self", "init", "unknownFields", "serializedSize", "hashValue", "description", "debugDescription",
    "protoMessageName", "layout", "dynamicType", "isInitialized",
  ]

  /// Members of every enum, and names that cannot be cases.
  private static let reservedCases: Set<String> = [
    "self", "init", "allCases", "number", "rawValue", "hashValue",
  ]

  /// Types that generated code or Swift itself refers to by these names.
  private static let reservedTypes: Set<String> = [
    "Any", "Type", "Self", "Protocol", "Swift", "Protobuf", "Core", "GRPC", "Message", "Enum", "Int", "Int32",
    "Int64", "UInt32", "UInt64", "Float", "Double", "Bool", "String", "ByteBuffer", "Array", "Dictionary",
    "Optional", "Set", "Never", "Void", "Error", "RawValue", "Hashable", "Equatable", "Sendable",
    "CaseIterable",
  ]
}

/// Unique Swift names of a message's fields and oneofs, which avoid conflicts with the derived names `hasX`, `clearX`
/// and `_x`.
struct PropertyNames {
  private(set) var fields: [String] = []
  private(set) var oneofs: [String] = []
  private var used: Set<String> = []

  init(_ message: Google_Protobuf_DescriptorProto) {
    for field in message.field {
      var name = SwiftNames.property(field.name)
      if !claim(name) {
        name += "_p\(field.number)"
        _ = claim(name)
      }
      fields.append(name)
    }
    for (index, oneof) in message.oneofDecl.enumerated() {
      var name = SwiftNames.property(oneof.name)
      if !claim(name) {
        name += "_o\(index)"
        _ = claim(name)
      }
      oneofs.append(name)
    }
  }

  /// Reserves the name and its derived names; returns false if one of them is in use.
  private mutating func claim(_ name: String) -> Bool {
    let capitalized = name.prefix(1).uppercased() + name.dropFirst()
    let all = [name, "_" + name, "has" + capitalized, "clear" + capitalized]
    if all.contains(where: used.contains) { return false }
    used.formUnion(all)
    return true
  }
}
