import Core

/// The keys of the open maps, innermost map last, for finding duplicate keys.
///
/// Keys are compared by their bytes. An integer or a string with an irregularity (a long head, an indefinite
/// length) is compared in its shortest encoding instead. No message of ours has keys of other types.
/// Up to `scannedMaximum` keys are compared as they are read; those of a
/// larger map are sorted at its end, so that no map costs more than n log n.
struct CBORDuplicateKeyDetector {
  /// The range of a key's bytes, and the first eight of them, padded with zeros.
  struct Entry {
    let prefix: UInt64
    /// Offset in the message, or in `normalized`.
    let start: Int
    let count: Int
    let isNormalized: Bool
    /// The key's offset in the message, for errors.
    let position: Int
  }

  static let scannedMaximum = 24

  var entries: [Entry] = []
  /// The shortest encodings of irregular keys.
  var normalized = ByteBuffer()

  var count: Int { entries.count }
}

extension CBORReader {

  /// Called before each item of a map: records where a key begins, and the key when its value begins.
  @_lifetime(self: copy self)
  mutating func keyOrValueStarts() throws(CBORError) {
    guard options.checksKeys else { return }
    // The item is counted already, so an odd number left means that it is a key.
    if frame.remaining & 1 == 1 {
      frame.keyStart = offset
      frame.keyIrregularities = irregularities
    } else {
      try recordKey(from: frame.keyStart, to: offset)
    }
  }

  @_lifetime(self: copy self)
  private mutating func recordKey(from start: Int, to end: Int) throws(CBORError) {
    let entry: CBORDuplicateKeyDetector.Entry
    let isIntegerOrString = byte(at: start) >> 5 <= 3
    if irregularities == frame.keyIrregularities || !isIntegerOrString {
      entry = CBORDuplicateKeyDetector.Entry(
        prefix: prefix(from: start, to: end), start: start, count: end - start, isNormalized: false,
        position: start)
    } else {
      entry = try normalizedKey(from: start, to: end)
    }
    if keys.entries.isEmpty { keys.entries.reserveCapacity(16) }
    if keys.count - frame.firstKey < CBORDuplicateKeyDetector.scannedMaximum {
      for index in frame.firstKey..<keys.count {
        let other = keys.entries[index]
        if other.prefix == entry.prefix && other.count == entry.count && areEqual(other, entry) {
          throw .duplicateKey(at: start)
        }
      }
    }
    keys.entries.append(entry)
  }

  /// Called at the end of a map: finds duplicates among many keys, and drops its keys.
  @_lifetime(self: copy self)
  mutating func finishKeys() throws(CBORError) {
    guard options.checksKeys else { return }
    if keys.count - frame.firstKey > CBORDuplicateKeyDetector.scannedMaximum {
      var sorted = Array(keys.entries[frame.firstKey...])
      sorted.sort { left, right in
        left.prefix != right.prefix
          ? left.prefix < right.prefix : compare(left, right) < 0
      }
      for index in 1..<sorted.count where areEqual(sorted[index - 1], sorted[index]) {
        throw .duplicateKey(at: max(sorted[index - 1].position, sorted[index].position))
      }
    }
    keys.entries.removeSubrange(frame.firstKey...)
    if keys.entries.isEmpty { keys.normalized.clear() }
  }

  private func areEqual(_ left: CBORDuplicateKeyDetector.Entry, _ right: CBORDuplicateKeyDetector.Entry)
    -> Bool
  {
    if left.count != right.count || left.prefix != right.prefix { return false }
    return left.count <= 8 || compare(left, right) == 0
  }

  private func compare(
    _ left: CBORDuplicateKeyDetector.Entry, _ right: CBORDuplicateKeyDetector.Entry
  ) -> Int {
    keys.normalized.withReadableBytes { normalized in
      func bytes(of entry: CBORDuplicateKeyDetector.Entry) -> UnsafeRawBufferPointer {
        entry.isNormalized
          ? UnsafeRawBufferPointer(rebasing: normalized[entry.start..<entry.start + entry.count])
          : self.bytes(from: entry.start, to: entry.start + entry.count)
      }
      return compareBytewise(bytes(of: left), bytes(of: right))
    }
  }

  /// Up to eight bytes as a number that sorts as they do.
  @inline(__always)
  private func prefix(from start: Int, to end: Int) -> UInt64 {
    let count = end &- start
    if limit &- start >= 8 {
      let word = UInt64(bigEndian: (base + start).loadUnaligned(as: UInt64.self))
      return count >= 8 ? word : word & ~(UInt64.max >> UInt64(8 * count))
    }
    var word: UInt64 = 0
    for index in start..<min(end, start + 8) {
      word |= UInt64(byte(at: index)) << UInt64(56 - 8 * (index - start))
    }
    return word
  }

  @_lifetime(self: copy self)
  private mutating func normalizedKey(from start: Int, to end: Int) throws(CBORError)
    -> CBORDuplicateKeyDetector.Entry
  {
    var reader = try CBORReader(RawSpan(_unsafeBytes: bytes(from: start, to: end)), options: options)
    let head = try reader.readHead()
    var encoded = ByteBuffer()
    switch head.major {
    case 2: encoded.appendCBOR(try reader.takeBytes(head, at: 0))
    case 3: encoded.appendCBOR(try reader.takeText(head, at: 0))
    default: encoded.appendCBORHead(head.major, head.argument)
    }
    var prefix: UInt64 = 0
    for index in 0..<min(8, encoded.count) { prefix |= UInt64(encoded[index]) << UInt64(56 - 8 * index) }
    let entry = CBORDuplicateKeyDetector.Entry(
      prefix: prefix, start: keys.normalized.count, count: encoded.count, isNormalized: true, position: start)
    keys.normalized.append(encoded)
    return entry
  }
}
