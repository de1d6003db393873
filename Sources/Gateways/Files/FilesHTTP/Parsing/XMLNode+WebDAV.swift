package import Core
package import HTTP
package import XML

extension XMLName {
  static let davNamespace = "DAV:"
  static let xmlNamespace = "http://www.w3.org/XML/1998/namespace"
  static let language = XMLName(namespace: xmlNamespace, local: "lang")

  static func dav(_ local: String) -> XMLName { XMLName(namespace: davNamespace, local: local) }

  /// The prefix that every document of this module binds to the namespace.
  fileprivate var fixedPrefix: String? {
    namespace == Self.davNamespace ? "D:" : namespace == Self.xmlNamespace ? "xml:" : nil
  }
}

extension XMLNode {
  package enum Limit {
    package static let bytes = 128 << 10
    package static let depth = 32
    /// Elements and attributes.
    package static let names = 4096
    /// A name with its namespace, which a document declares once and may use in every element.
    package static let nameBytes = 1024
  }

  static func dav(_ local: String, _ children: [XMLNode] = []) -> XMLNode {
    XMLNode(name: .dav(local), content: children.map { .element($0) })
  }

  static func dav(_ local: String, text: String) -> XMLNode {
    XMLNode(name: .dav(local), content: [.text(text)])
  }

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
    let limits = Limits(depth: Limit.depth, names: Limit.names, nameBytes: Limit.nameBytes)
    do {
      try self.init(parsing: document, within: limits, resolvesNamespaces: true)
    } catch {
      throw .badRequest(code: "malformed_xml", "invalid XML: \(error.reason)")
    }
  }
}
