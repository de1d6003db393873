import CExpat
public import Core

/// The name of an XML element or attribute.
public struct XMLName: Hashable, Sendable {
  /// Empty for none.
  public let namespace: String
  public let local: String

  public init(namespace: String, local: String) {
    self.namespace = namespace
    self.local = local
  }
}

/// An XML element with its attributes, text and child elements, in the order of the document. Comments and
/// processing instructions are not kept.
public struct XMLNode: Equatable, Sendable {
  public enum Content: Equatable, Sendable {
    case text(String)
    case element(XMLNode)
  }

  public struct Attribute: Equatable, Sendable {
    public let name: XMLName
    public let value: String

    public init(name: XMLName, value: String) {
      self.name = name
      self.value = value
    }
  }

  public let name: XMLName
  public var attributes: [Attribute]
  public var content: [Content]

  public init(name: XMLName, attributes: [Attribute] = [], content: [Content] = []) {
    self.name = name
    self.attributes = attributes
    self.content = content
  }

  public var children: [XMLNode] {
    content.compactMap { if case .element(let child) = $0 { child } else { nil } }
  }
}

/// The reason why a document was refused.
public struct XMLError: Error, Hashable, Sendable, CustomStringConvertible {
  public let reason: String
  /// In bytes.
  public let offset: Int

  public init(reason: String, offset: Int) {
    self.reason = reason
    self.offset = offset
  }

  public var description: String { "\(reason), at byte \(offset)" }
}

// MARK: Parsing

extension XMLNode {
  /// The limits of a document. The caller limits its size while receiving it.
  public struct Limits: Sendable {
    let depth: Int
    let names: Int
    let nameBytes: Int

    /// - Parameters:
    ///   - names: the number of elements and attributes.
    ///   - nameBytes: the length of a name with its namespace.
    public init(depth: Int, names: Int, nameBytes: Int) {
      self.depth = depth
      self.names = names
      self.nameBytes = nameBytes
    }
  }

  /// Parses a well-formed document without a document type.
  ///
  /// - Parameter resolvesNamespaces: if false, a prefix stays part of the local name.
  public init(parsing document: ByteBuffer, within limits: Limits, resolvesNamespaces: Bool) throws(XMLError)
  {
    guard document.count <= Int32.max else { throw XMLError(reason: "the document is too large", offset: 0) }
    // Expat copies a namespace for each attribute of an element before it calls us, so a small document could take hundreds
    // of megabytes. A first pass that leaves the prefixes alone checks the limits before that work is done.
    if resolvesNamespaces { _ = try XMLNode(parsing: document, within: limits, resolvesNamespaces: false) }
    let parser =
      resolvesNamespaces ? XML_ParserCreateNS(nil, XML_Char(TreeBuilder.separator)) : XML_ParserCreate(nil)
    guard let parser else { throw XMLError(reason: "no memory for a parser", offset: 0) }
    defer { XML_ParserFree(parser) }
    self = try TreeBuilder(parser, limits).parse(document)
  }
}

/// The receiver of Expat's events. Expat calls it only during `parse`, with pointers that are valid for the call.
private final class TreeBuilder {
  /// Between the namespace and the local name. XML cannot contain this character.
  static let separator: UInt8 = 1

  private let parser: XML_Parser
  private let limits: XMLNode.Limits
  private var open: [XMLNode] = []
  private var root: XMLNode?
  private var text = ByteBuffer()
  private var names = 0
  private var refusal: String?

  init(_ parser: XML_Parser, _ limits: XMLNode.Limits) {
    self.parser = parser
    self.limits = limits
  }

  /// Nil after a refusal, since Expat may still deliver events then.
  private static func active(_ pointer: UnsafeMutableRawPointer?) -> TreeBuilder? {
    let builder = pointer.map { Unmanaged<TreeBuilder>.fromOpaque($0).takeUnretainedValue() }
    return builder?.refusal == nil ? builder : nil
  }

  func parse(_ document: ByteBuffer) throws(XMLError) -> XMLNode {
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
      throw XMLError(reason: reason ?? "no element", offset: max(0, cexpat_byte_index(parser)))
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
    if names > limits.names { refuse("too many elements and attributes") }
    if bytes.count > limits.nameBytes { refuse("a name is too long") }
    let parts = bytes.split(separator: Self.separator).map { String(decoding: $0, as: UTF8.self) }
    return XMLName(namespace: parts.count > 1 ? parts[0] : "", local: parts.last ?? "")
  }

  private func begin(
    _ expanded: UnsafePointer<XML_Char>?, attributes: UnsafeMutablePointer<UnsafePointer<XML_Char>?>?
  ) {
    guard let expanded, var pair = attributes else { return }
    if open.count == limits.depth { return refuse("elements are nested too deeply") }
    endText()
    var node = XMLNode(name: name(expanded))
    while refusal == nil, let key = pair[0], let value = pair[1] {
      let written = String(cString: key)
      let value = String(cString: value)
      if CombiningMarks.exceedLimit(in: written) { return refuse("a name has \(CombiningMarks.excess)") }
      if written == "xmlns" || written.hasPrefix("xmlns:") {
        // The declaration of a namespace is not an attribute. Expat reports it only if it does not resolve it.
        if value.utf8.count > limits.nameBytes { refuse("a name is too long") }
      } else {
        node.attributes.append(XMLNode.Attribute(name: name(key), value: value))
      }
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
    if !text.isEmpty && !open.isEmpty {
      let string = text.withReadableBytes { String(decoding: $0, as: UTF8.self) }
      open[open.count - 1].content.append(.text(string))
    }
    text.clear()
  }
}
