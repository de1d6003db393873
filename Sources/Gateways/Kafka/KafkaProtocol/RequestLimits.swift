import Core

/// The limits of a request, which the generated code applies to each field as soon as it is read. Schemas/kafka/calls.txt has those of
/// single fields. A request that exceeds one never reaches its handler.
struct RequestLimits {
  /// Limit of all strings and byte fields together, without records. Responses repeat them, and coordinators keep them.
  static let fieldBytesMaximum: Int64 = 8 << 20
  /// Limit of a string for which the schema has no other.
  static let nameBytesMaximum: Int64 = 2048
  /// Limit of all names that are not ASCII. Hashing or comparing one normalizes it, which is slow.
  static let unicodeBytesMaximum: Int64 = 128 << 10

  private var fieldBytes = 0
  private var unicodeBytes = 0

  func check(
    _ value: some BinaryInteger, _ subject: StaticString, _ allowed: ClosedRange<Int64>
  ) throws(MessageCodingError) {
    if allowed.contains(Int64(value)) { return }
    throw .outOfRange(subject: subject.description, found: Int64(value), allowed: allowed)
  }

  /// Counts a string before it is decoded. Kafka has the same limit for a single one.
  mutating func countString(bytes: Int) throws(MessageCodingError) {
    try check(bytes, "the length of a string", 0...Int64(Int16.max))
    try count(bytes)
  }

  private mutating func count(_ bytes: Int) throws(MessageCodingError) {
    fieldBytes += bytes
    try check(fieldBytes, "the length of all strings and byte fields", 0...Self.fieldBytesMaximum)
  }

  mutating func checkName(_ name: String?, _ subject: StaticString) throws(MessageCodingError) {
    guard let bytes = name?.utf8 else { return }
    try check(bytes.count, subject, 0...Self.nameBytesMaximum)
    if bytes.allSatisfy({ $0 < 0x80 }) { return }
    unicodeBytes += bytes.count
    try check(unicodeBytes, "the length of all names that are not ASCII", 0...Self.unicodeBytesMaximum)
  }

  /// Counts a byte field and copies it, because a slice would keep its whole request in memory for as long as a group has it.
  mutating func detach(_ field: inout ByteBuffer) throws(MessageCodingError) {
    try count(field.count)
    let slice = field
    field = ByteBuffer(copying: slice.readable)
  }
}

/// The identity of an element that has two identifying fields.
struct KeyPair<First: Hashable, Second: Hashable>: Hashable {
  let first: First
  let second: Second

  init(_ first: First, _ second: Second) {
    self.first = first
    self.second = second
  }
}

extension Array {
  /// Keeps one element for each key, at the position of the first.
  ///
  /// - Parameter merge: combines the kept element with a later one. By default the later one replaces it.
  mutating func dropRepeats<Key: Hashable>(
    by key: (Element) -> Key, merge: (inout Element, Element) -> Void = { $0 = $1 }
  ) {
    if count < 2 { return }
    var positions = [Key: Int](minimumCapacity: count)
    var kept = 0
    for index in indices {
      let element = self[index]
      let identity = key(element)
      if let position = positions[identity] {
        merge(&self[position], element)
      } else {
        positions[identity] = kept
        self[kept] = element
        kept += 1
      }
    }
    removeLast(count - kept)
  }
}
