import Core

/// State shared by the encoders of one value.
final class CBOREncodingState {
  var tree = CBOREncodingTree()

}

/// The items encoded so far: scalars and keys as bytes in one buffer, and nodes that arrange them.
///
/// A container's head holds its count, which is known only once the container is complete, and containers may
/// be filled in any order. So everything is written at the end.
struct CBOREncodingTree {
  /// One item, or a run of adjacent scalars of an array.
  struct Node {
    enum Kind: UInt8 { case empty, scalars, array, map }

    var kind: Kind = .empty
    /// The range of the key's bytes in `scratch`; empty for elements.
    var key = 0
    var keyCount = 0
    /// The range of the scalars' bytes in `scratch`.
    var content = 0
    var contentCount = 0
    /// Elements or pairs of a container.
    var count = 0
    var firstChild = 0
    var lastChild = 0
    /// The next child of the same container; 0, the root, for none.
    var sibling = 0
  }

  var nodes: [Node] = [Node()]
  var scratch = ByteBuffer(capacity: 256)

  init() { nodes.reserveCapacity(24) }

  // MARK: Collecting

  /// False when another kind of value was encoded in the node already.
  mutating func open(_ kind: Node.Kind, at index: Int) -> Bool {
    if nodes[index].kind == .empty { nodes[index].kind = kind }
    return nodes[index].kind == kind
  }

  /// Adds an empty node to a container.
  mutating func addChild(to parent: Int, key: Int, keyCount: Int) -> Int {
    let child = nodes.count
    nodes.append(Node(key: key, keyCount: keyCount))
    if nodes[parent].count == 0 {
      nodes[parent].firstChild = child
    } else {
      nodes[nodes[parent].lastChild].sibling = child
    }
    nodes[parent].lastChild = child
    nodes[parent].count += 1
    return child
  }

  /// Adds an item under a key to a map.
  @inline(__always)
  mutating func addPair(to parent: Int, key: some CodingKey) -> Int {
    let start = scratch.count
    scratch.appendCBOR(key.stringValue)
    return addChild(to: parent, key: start, keyCount: scratch.count - start)
  }

  /// Adds a scalar under a key to a map.
  @inline(__always)
  mutating func addPair(to parent: Int, key: some CodingKey, _ append: (inout ByteBuffer) -> Void) {
    let child = addPair(to: parent, key: key)
    let start = scratch.count
    append(&scratch)
    nodes[child].kind = .scalars
    nodes[child].content = start
    nodes[child].contentCount = scratch.count - start
  }

  /// Gives the node the scalar that `append` adds to the buffer; false when it had content already.
  @inline(__always)
  mutating func setScalar(at index: Int, _ append: (inout ByteBuffer) -> Void) -> Bool {
    guard nodes[index].kind == .empty else { return false }
    let start = scratch.count
    append(&scratch)
    nodes[index].kind = .scalars
    nodes[index].content = start
    nodes[index].contentCount = scratch.count - start
    return true
  }

  /// Adds a scalar to an array, as part of the run before it when their bytes are adjacent.
  @inline(__always)
  mutating func addElement(to parent: Int, _ append: (inout ByteBuffer) -> Void) {
    let start = scratch.count
    append(&scratch)
    let last = nodes[parent].lastChild
    if nodes[parent].count > 0, nodes[last].kind == .scalars,
      nodes[last].content + nodes[last].contentCount == start
    {
      nodes[last].contentCount += scratch.count - start
      nodes[parent].count += 1
      return
    }
    let child = addChild(to: parent, key: 0, keyCount: 0)
    nodes[child].kind = .scalars
    nodes[child].content = start
    nodes[child].contentCount = scratch.count - start
  }

  // MARK: Writing

  /// On an error `target` is unchanged.
  func write(into target: inout ByteBuffer) throws {
    let before = target.count
    // Besides the collected bytes only heads of containers are written.
    target.reserve(scratch.count + nodes.count)
    do {
      try scratch.withReadableBytes { source in
        try write(0, from: source, into: &target)
      }
    } catch {
      target.truncate(to: before)
      throw error
    }
  }

  private func write(
    _ index: Int, from source: UnsafeRawBufferPointer, into target: inout ByteBuffer
  ) throws {
    let node = nodes[index]
    switch node.kind {
    case .scalars: target.append(bytes(source, node.content, node.contentCount))
    case .array:
      target.appendCBORHead(4, UInt64(node.count))
      var child = node.firstChild
      while child != 0 {
        try write(child, from: source, into: &target)
        child = nodes[child].sibling
      }
    case .map:
      target.appendCBORHead(5, UInt64(node.count))
      if node.count <= Self.scannedMaximum {
        try checkKeys(of: node, source)
      } else {
        try checkManyKeys(of: node, source)
      }
      var child = node.firstChild
      while child != 0 {
        try writePair(child, from: source, into: &target)
        child = nodes[child].sibling
      }
    // A type that encodes nothing at all is a struct without fields.
    case .empty: target.appendCBORHead(5, 0)
    }
  }

  private func writePair(
    _ index: Int, from source: UnsafeRawBufferPointer, into target: inout ByteBuffer
  ) throws {
    let node = nodes[index]
    if node.kind == .scalars && node.content == node.key + node.keyCount {
      target.append(bytes(source, node.key, node.keyCount + node.contentCount))
    } else {
      target.append(bytes(source, node.key, node.keyCount))
      try write(index, from: source, into: &target)
    }
  }

  @inline(__always)
  private func bytes(_ source: UnsafeRawBufferPointer, _ start: Int, _ count: Int) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: source[start..<start + count])
  }

  /// Maps of up to this many keys are searched pair by pair.
  private static let scannedMaximum = 24

  private func checkKeys(of map: Node, _ source: UnsafeRawBufferPointer) throws {
    var left = map.firstChild
    while left != 0 {
      var right = nodes[left].sibling
      while right != 0 {
        if nodes[left].keyCount == nodes[right].keyCount && isSameKey(left, right, source) {
          throw duplicate(right, source)
        }
        right = nodes[right].sibling
      }
      left = nodes[left].sibling
    }
  }

  private func isSameKey(_ left: Int, _ right: Int, _ source: UnsafeRawBufferPointer) -> Bool {
    let count = nodes[left].keyCount
    return compareBytewise(bytes(source, nodes[left].key, count), bytes(source, nodes[right].key, count)) == 0
  }

  private func checkManyKeys(of map: Node, _ source: UnsafeRawBufferPointer) throws {
    var children: [Int] = []
    children.reserveCapacity(map.count)
    var child = map.firstChild
    while child != 0 {
      children.append(child)
      child = nodes[child].sibling
    }
    let key = { (child: Int) in bytes(source, nodes[child].key, nodes[child].keyCount) }
    let sorted = children.sorted { compareBytewise(key($0), key($1)) < 0 }
    for index in sorted.indices.dropFirst()
    where compareBytewise(key(sorted[index - 1]), key(sorted[index])) == 0 {
      throw duplicate(sorted[index], source)
    }
  }

  private func duplicate(_ child: Int, _ source: UnsafeRawBufferPointer) -> any Error {
    let encoded = ByteBuffer(copying: bytes(source, nodes[child].key, nodes[child].keyCount))
    do throws(CBORError) {
      var reader = try CBORReader(encoded)
      let key = try reader.readText()
      return EncodingError.invalidValue(
        key, EncodingError.Context(codingPath: [], debugDescription: "the key \(key) was encoded twice"))
    } catch {
      return error
    }
  }
}

extension ByteBuffer {
  /// Appends an integer with its head.
  @inline(__always)
  mutating func appendCBOR<Integer: FixedWidthInteger>(_ value: Integer) {
    if value < 0 {
      appendCBORHead(1, UInt64(truncatingIfNeeded: ~value))
    } else {
      appendCBORHead(0, UInt64(truncatingIfNeeded: value))
    }
  }

  /// Appends a byte string with its head.
  mutating func appendCBOR(_ bytes: ByteBuffer) {
    appendCBORHead(2, UInt64(bytes.count))
    append(bytes)
  }
}
