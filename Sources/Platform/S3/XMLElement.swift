public import Core
public import XML

/// An XML element, for the small documents of S3 services.
public struct XMLElement: Hashable, Sendable {
  /// Without a namespace prefix.
  public var name: String
  /// The direct text content, without that of child elements.
  public var text: String
  public var elements: [XMLElement]

  public init(_ name: String, _ text: String = "", elements: [XMLElement] = []) {
    self.name = name
    self.text = text
    self.elements = elements
  }

  /// The text of the first child element with a name; empty without one.
  public subscript(name: String) -> String { elements.first { $0.name == name }?.text ?? "" }

  public func all(_ name: String) -> [XMLElement] { elements.filter { $0.name == name } }

  /// The serialized element.
  public var document: ByteBuffer {
    var buffer = ByteBuffer()
    write(to: &buffer)
    return buffer
  }

  private func write(to buffer: inout ByteBuffer) {
    buffer.append("<\(name)>")
    for scalar in text.unicodeScalars {
      switch scalar {
      case "&", "<", ">", "\0"..<" ", "\u{7f}": buffer.append("&#\(scalar.value);")
      default: buffer.append(String(scalar))
      }
    }
    for element in elements { element.write(to: &buffer) }
    buffer.append("</\(name)>")
  }
}

extension XMLElement {
  /// The maximum nesting of elements.
  public static let depthMaximum = 32
  /// The maximum number of elements and attributes.
  public static let countMaximum = 100_000
  /// The maximum length of a name.
  public static let nameBytesMaximum = 1024

  public init(parsing document: ByteBuffer) throws(XMLError) {
    // A service may send white space to keep the connection open during a long request. XML allows none before
    // the declaration.
    let start = document.withReadableBytes { $0.prefix { " \t\r\n".utf8.contains($0) }.count }
    let limits = XMLNode.Limits(
      depth: Self.depthMaximum, names: Self.countMaximum, nameBytes: Self.nameBytesMaximum)
    self.init(
      try XMLNode(
        parsing: document.slice(from: start, count: document.count - start), within: limits,
        resolvesNamespaces: false))
  }

  private init(_ node: XMLNode) {
    self.init(Self.withoutPrefix(node.name.local))
    for part in node.content {
      switch part {
      case .text(let more): text += more
      case .element(let child): elements.append(XMLElement(child))
      }
    }
  }

  /// A name such as `a:1` stays whole, because its last part alone is not a name.
  private static func withoutPrefix(_ name: String) -> String {
    guard let local = name.utf8.split(separator: UInt8(ascii: ":")).last, let first = local.first,
      (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(first | 0x20)
    else { return name }
    return String(decoding: local, as: UTF8.self)
  }
}
