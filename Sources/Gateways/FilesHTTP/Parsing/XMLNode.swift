import CExpat
package import Core
package import HTTP

/// The name of an XML element or attribute.
package struct XMLName: Hashable, Sendable {
  static let davNamespace = "DAV:"
  static let xmlNamespace = "http://www.w3.org/XML/1998/namespace"
  static let language = XMLName(namespace: xmlNamespace, local: "lang")

  /// Empty for none.
  let namespace: String
  let local: String

  static func dav(_ local: String) -> XMLName { XMLName(namespace: davNamespace, local: local) }

  /// The prefix that every document of this module binds to the namespace.
  fileprivate var fixedPrefix: String? {
    namespace == Self.davNamespace ? "D:" : namespace == Self.xmlNamespace ? "xml:" : nil
  }
}

/// An XML element with all that WebDAV has to preserve of a property (RFC 4918 section 4.3).
package struct XMLNode: Equatable, Sendable {
  package enum Limit {
    package static let bytes = 128 << 10
    package static let depth = 32
    /// Elements and attributes.
    package static let names = 4096
    /// A name with its namespace, which a document declares once and may use in every element.
    package static let nameBytes = 1024
  }

  enum Content: Equatable, Sendable {
    case text(String)
    case element(XMLNode)
  }

  struct Attribute: Equatable, Sendable {
    let name: XMLName
    let value: String
  }

  let name: XMLName
  var attributes: [Attribute] = []
  var content: [Content] = []

  static func dav(_ local: String, _ children: [XMLNode] = []) -> XMLNode {
    XMLNode(name: .dav(local), content: children.map { .element($0) })
  }

  static func dav(_ local: String, text: String) -> XMLNode {
    XMLNode(name: .dav(local), content: [.text(text)])
  }

  var children: [XMLNode] { content.compactMap { if case .element(let child) = $0 { child } else { nil } } }

  /// The first child with a name in WebDAV's namespace.
  subscript(local: String) -> XMLNode? { children.first { $0.name == .dav(local) } }
}

// MARK: Writing

extension XMLNode {
  static let contentType = "application/xml; charset=utf-8"
  static let declaration = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n"

  package var document: ByteBuffer {
    var buffer = ByteBuffer(Self.declaration)
    write(to: &buffer, isRoot: true)
    return buffer
  }

  /// - Parameter inherited: the default namespace of the parent.
  func write(to buffer: inout ByteBuffer, isRoot: Bool = false, inherited: String = "") {
    let tag = (name.fixedPrefix ?? "") + name.local
    let namespace = name.fixedPrefix == nil ? name.namespace : inherited
    buffer.append("<" + tag)
    if isRoot { Self.write("xmlns:D", XMLName.davNamespace, to: &buffer) }
    if namespace != inherited { Self.write("xmlns", namespace, to: &buffer) }
    for (index, attribute) in attributes.enumerated() {
      var prefix = attribute.name.fixedPrefix ?? ""
      if prefix.isEmpty && !attribute.name.namespace.isEmpty {
        Self.write("xmlns:a\(index)", attribute.name.namespace, to: &buffer)
        prefix = "a\(index):"
      }
      Self.write(prefix + attribute.name.local, attribute.value, to: &buffer)
    }
    if content.isEmpty { return buffer.append("/>") }
    buffer.append(">")
    for part in content {
      switch part {
      case .text(let text): Self.escape(text, isAttribute: false, to: &buffer)
      case .element(let child): child.write(to: &buffer, inherited: namespace)
      }
    }
    buffer.append("</\(tag)>")
  }

  private static func write(_ attribute: String, _ value: String, to buffer: inout ByteBuffer) {
    buffer.append(" \(attribute)=\"")
    escape(value, isAttribute: true, to: &buffer)
    buffer.append("\"")
  }

  private static func escape(_ text: String, isAttribute: Bool, to buffer: inout ByteBuffer) {
    for byte in text.utf8 {
      switch Unicode.Scalar(byte) {
      case "&": buffer.append("&amp;")
      case "<": buffer.append("&lt;")
      case ">": buffer.append("&gt;")
      // Parsers normalize white space that is not escaped.
      case "\r": buffer.append("&#13;")
      case "\n" where isAttribute, "\t" where isAttribute, "\"" where isAttribute:
        buffer.append("&#\(byte);")
      default: buffer.append(byte)
      }
    }
  }
}

// MARK: Parsing

extension XMLNode {
  /// - Throws: 400 for malformed documents, those with a document type, and those beyond a `Limit`.
  package init(parsing document: ByteBuffer) throws(HTTPError) {
    if document.count > Limit.bytes { throw .bodyTooLarge(limit: Limit.bytes) }
    guard let parser = XML_ParserCreateNS(nil, XML_Char(TreeBuilder.separator)) else {
      throw .unavailable("no memory for an XML parser")
    }
    defer { XML_ParserFree(parser) }
    self = try TreeBuilder(parser).parse(document)
  }
}

/// The receiver of Expat's events. Expat calls it only during `parse`, with pointers that are valid for the call.
private final class TreeBuilder {
  /// Between the namespace and the local name. XML cannot contain this character.
  static let separator: UInt8 = 1

  private let parser: XML_Parser
  private var open: [XMLNode] = []
  private var root: XMLNode?
  private var text = ByteBuffer()
  private var names = 0
  private var refusal: String?

  init(_ parser: XML_Parser) { self.parser = parser }

  /// Nil after a refusal, since Expat may still deliver events then.
  private static func active(_ pointer: UnsafeMutableRawPointer?) -> TreeBuilder? {
    let builder = pointer.map { Unmanaged<TreeBuilder>.fromOpaque($0).takeUnretainedValue() }
    return builder?.refusal == nil ? builder : nil
  }

  func parse(_ document: ByteBuffer) throws(HTTPError) -> XMLNode {
    XML_SetUserData(parser, Unmanaged.passUnretained(self).toOpaque())
    XML_SetStartElementHandler(parser) { TreeBuilder.active($0)?.begin($1, attributes: $2) }
    XML_SetEndElementHandler(parser) { builder, _ in TreeBuilder.active(builder)?.end() }
    XML_SetCharacterDataHandler(parser) {
      TreeBuilder.active($0)?.text.append(UnsafeRawBufferPointer(start: $1, count: Int($2)))
    }
    // Only a document type can declare entities, which expand without limit or refer to files.
    XML_SetStartDoctypeDeclHandler(parser) { builder, _, _, _, _ in
      TreeBuilder.active(builder)?.refuse("document types are not supported")
    }
    let status = document.withReadableBytes {
      XML_Parse(parser, $0.baseAddress?.assumingMemoryBound(to: CChar.self), Int32($0.count), 1)
    }
    guard status == XML_STATUS_OK, refusal == nil, let root else {
      let reason = refusal ?? XML_ErrorString(XML_GetErrorCode(parser)).map { String(cString: $0) }
      throw .badRequest(code: "malformed_xml", "invalid XML: \(reason ?? "no element")")
    }
    return root
  }

  private func refuse(_ reason: String) {
    if refusal == nil { XML_StopParser(parser, 0) }
    refusal = reason
  }

  private func name(_ expanded: UnsafePointer<XML_Char>) -> XMLName {
    let bytes = String(cString: expanded).utf8
    names += 1
    if names > XMLNode.Limit.names { refuse("too many elements and attributes") }
    if bytes.count > XMLNode.Limit.nameBytes { refuse("a name is too long") }
    let parts = bytes.split(separator: Self.separator).map { String(decoding: $0, as: UTF8.self) }
    return XMLName(namespace: parts.count > 1 ? parts[0] : "", local: parts.last ?? "")
  }

  private func begin(
    _ expanded: UnsafePointer<XML_Char>?, attributes: UnsafeMutablePointer<UnsafePointer<XML_Char>?>?
  ) {
    guard let expanded, var pair = attributes else { return }
    if open.count == XMLNode.Limit.depth { return refuse("elements are nested too deeply") }
    endText()
    var node = XMLNode(name: name(expanded))
    while refusal == nil, let key = pair[0], let value = pair[1] {
      node.attributes.append(XMLNode.Attribute(name: name(key), value: String(cString: value)))
      pair += 2
    }
    open.append(node)
  }

  private func end() {
    endText()
    guard let node = open.popLast() else { return }
    if open.isEmpty { root = node } else { open[open.count - 1].content.append(.element(node)) }
  }

  private func endText() {
    if !text.isEmpty && !open.isEmpty { open[open.count - 1].content.append(.text(text.lossyText)) }
    text.clear()
  }
}
