import Core

/// One item of a message.
struct CBORNode {
  enum Kind: UInt8 {
    case unsigned, negative, bytes, text, chunkedBytes, chunkedText, array, map, tag, simple, float
  }

  /// The number, the length of the string, the count of elements or pairs, the tag, or a double's bits.
  var argument: UInt64
  /// Offset of the item in the message.
  let start: Int
  /// Index of the next node that is not inside this one.
  var next: Int32
  let kind: Kind
  /// Byte count of the item's head.
  let headCount: UInt8
}

/// A message as a flat array of nodes, parents before their children, for decoding in any order.
///
/// One strict pass over the bytes makes the nodes and finds everything that can be wrong with the message;
/// decoding then only has to check types.
///
/// `base` stays valid because `message` keeps its storage alive, and the bytes do not change because writing
/// to shared storage copies it first.
final class CBORTape {
  let message: ByteBuffer
  let base: UnsafeRawPointer
  let nodes: [CBORNode]
  let options: CBORReadingOptions

  init(_ message: ByteBuffer, for decoder: CBORDecoder) throws(CBORError) {
    self.message = message
    base = message.withReadableBytes { $0.baseAddress ?? UnsafeRawPointer(bitPattern: 16)! }
    options = decoder.options
    var reader = try CBORReader(message, options: decoder.options)
    var nodes: [CBORNode] = []
    // Most items have three bytes or more.
    nodes.reserveCapacity(min(message.count / 3 + 4, 1024))
    try reader.appendItem(to: &nodes)
    try reader.finish()
    self.nodes = nodes
  }

  /// The content of a string that is not in chunks.
  @inline(__always)
  func content(of node: CBORNode) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: base + node.start + Int(node.headCount), count: Int(node.argument))
  }

  /// The text at `node`; nil when it is something else.
  func text(at node: CBORNode) throws(CBORError) -> String? {
    switch node.kind {
    // Checked to be UTF-8 when the tape was made.
    case .text:
      try options.limits.checked(
        String(
          copying: UTF8Span(unchecked: content(of: node).bindMemory(to: UInt8.self).span, isKnownASCII: false)
        ), at: node.start)
    case .chunkedText: try read(at: node) { (reader) throws(CBORError) in try reader.readText() }
    default: nil
    }
  }

  /// The byte string at `node`; nil when it is something else.
  func bytes(at node: CBORNode) throws(CBORError) -> ByteBuffer? {
    switch node.kind {
    case .bytes:
      options.byteStrings == .shared
        ? message.slice(from: node.start + Int(node.headCount), count: Int(node.argument))
        : ByteBuffer(copying: content(of: node))
    case .chunkedBytes: try read(at: node) { (reader) throws(CBORError) in try reader.readBytes() }
    default: nil
    }
  }

  private func read<Result>(
    at node: CBORNode, _ body: (inout CBORReader) throws(CBORError) -> Result
  ) throws(CBORError) -> Result {
    let remainder = message.slice(from: node.start, count: message.count - node.start)
    var reader = try CBORReader(remainder, options: options)
    return try body(&reader)
  }
}

extension CBORReader {
  /// Reads one item and all that is in it.
  @_lifetime(self: copy self)
  fileprivate mutating func appendItem(to nodes: inout [CBORNode]) throws(CBORError) {
    let tagsBefore = pendingTags
    try startItem()
    let start = offset
    let head = try readHead()
    let index = nodes.count
    func node(_ kind: CBORNode.Kind, _ argument: UInt64, end: Int) -> CBORNode {
      CBORNode(
        argument: argument, start: start, next: Int32(truncatingIfNeeded: index &+ 1), kind: kind,
        headCount: UInt8(truncatingIfNeeded: end &- start))
    }
    switch head.major {
    case 0: nodes.append(node(.unsigned, head.argument, end: offset))
    case 1: nodes.append(node(.negative, head.argument, end: offset))
    case 2, 3:
      let content = offset
      let count = try skipString(head, at: start)
      let isText = head.major == 3
      let kind: CBORNode.Kind =
        head.isIndefinite ? (isText ? .chunkedText : .chunkedBytes) : isText ? .text : .bytes
      nodes.append(node(kind, UInt64(count), end: content))
    case 4, 5:
      nodes.append(node(head.major == 5 ? .map : .array, head.argument, end: offset))
      try openContainer(head, at: start)
      var items: UInt64 = 0
      while try hasNext() {
        try appendItem(to: &nodes)
        items &+= 1
      }
      nodes[index].argument = head.major == 5 ? items / 2 : items
      nodes[index].next = Int32(truncatingIfNeeded: nodes.count)
    case 6:
      try openTag(head, after: tagsBefore, at: start)
      nodes.append(node(.tag, head.argument, end: offset))
      try appendItem(to: &nodes)
      nodes[index].next = Int32(truncatingIfNeeded: nodes.count)
    default:
      if head.isIndefinite { throw breakError(at: start) }
      if head.info >= 25 {
        nodes.append(node(.float, Self.double(head).bitPattern, end: offset))
      } else {
        nodes.append(node(.simple, head.argument, end: offset))
      }
    }
  }
}
