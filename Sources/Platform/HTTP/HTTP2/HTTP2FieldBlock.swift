import CNghttp2
import Core

/// A header or trailer section to send, pseudo-fields first. All names and values share one buffer, so that
/// their memory stays valid while nghttp2 encodes them.
public struct HTTP2FieldBlock: Sendable {
  private struct Entry {
    var start: Int
    var nameCount: Int
    var valueCount: Int
    var flags: UInt8
  }

  private var bytes = ByteBuffer()
  private var entries: ContiguousArray<Entry> = []

  public init() {}

  /// The size of the header list as RFC 9113 section 6.5.2 defines it: names, values and 32 bytes per field.
  public var listBytes: Int { bytes.count + 32 * entries.count }

  /// Appends the pseudo-fields and fields of a request.
  public mutating func append(_ head: HTTPRequestHead) {
    append(":method", head.method.name)
    head.fields.bytes.withReadableBytes { all in
      if head.method != .connect {
        append(":scheme", head.scheme.rawValue)
        append(":path", head.targetExtent.of(all))
      }
      if let authority = head.authorityExtent { append(":authority", authority.of(all)) }
    }
    append(head.fields, isResponse: false)
  }

  /// - Parameters:
  ///   - name: in lowercase.
  ///   - isTransient: the value is unlikely to repeat and is not added to the HPACK table.
  public mutating func append(
    _ name: StaticString, _ value: UnsafeRawBufferPointer, isTransient: Bool = false
  ) {
    append(
      UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount), value,
      flags: UInt8(isTransient ? NGHTTP2_NV_FLAG_NO_INDEX.rawValue : NGHTTP2_NV_FLAG_NONE.rawValue))
  }

  public mutating func append(_ name: StaticString, _ value: String) {
    var value = value
    value.withUTF8 { append(name, UnsafeRawBufferPointer($0)) }
  }

  public mutating func append(_ name: StaticString, _ value: Int) {
    precondition(value >= 0, "the number must not be negative")
    withUnsafeTemporaryAllocation(byteCount: 20, alignment: 1) { digits in
      var start = digits.count
      var remaining = value
      repeat {
        start -= 1
        digits[start] = UInt8(ascii: "0") + UInt8(remaining % 10)
        remaining /= 10
      } while remaining > 0
      append(name, UnsafeRawBufferPointer(rebasing: digits[start...]))
    }
  }

  /// Appends `fields` without connection-specific ones (RFC 9113 section 8.2.2).
  ///
  /// - Parameter isResponse: also omits the fields that the server writes itself, such as Date and
  ///   Content-Length.
  public mutating func append(_ fields: HTTPFields, isResponse: Bool) {
    fields.forEach { name, value in
      if Self.isConnectionSpecific(name) { return }
      // The only value that TE may have, in requests.
      if HTTPByte.equalIgnoringCase(name, "te")
        && (isResponse || !HTTPByte.equalIgnoringCase(value, "trailers"))
      {
        return
      }
      if isResponse && HTTPFields.framesMessage(name) { return }
      append(name, value, flags: 0)
    }
  }

  private mutating func append(
    _ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, flags: UInt8
  ) {
    let entry = Entry(start: bytes.count, nameCount: name.count, valueCount: value.count, flags: flags)
    bytes.append(name)
    bytes.append(value)
    entries.append(entry)
  }

  /// Removes all fields and keeps the memory.
  public mutating func removeAll() {
    bytes.clear()
    entries.removeAll(keepingCapacity: true)
  }

  /// RFC 9113 section 8.2.2.
  static func isConnectionSpecific(_ name: UnsafeRawBufferPointer) -> Bool {
    switch name.count {
    case 7: HTTPByte.equalIgnoringCase(name, "upgrade")
    case 10: HTTPByte.equalIgnoringCase(name, "connection") || HTTPByte.equalIgnoringCase(name, "keep-alive")
    case 16: HTTPByte.equalIgnoringCase(name, "proxy-connection")
    case 17: HTTPByte.equalIgnoringCase(name, "transfer-encoding")
    default: false
    }
  }

  /// Calls `body` with the fields for nghttp2, which copies them and converts names to lowercase.
  func withPairs<Result>(_ body: (UnsafePointer<nghttp2_nv>?, Int) -> Result) -> Result {
    bytes.withReadableBytes { all in
      withUnsafeTemporaryAllocation(of: nghttp2_nv.self, capacity: entries.count) { pairs in
        // nghttp2 does not write through these pointers.
        let base = all.baseAddress.map { UnsafeMutableRawPointer(mutating: $0) }
        for (index, entry) in entries.enumerated() {
          let name = base.map { ($0 + entry.start).assumingMemoryBound(to: UInt8.self) }
          let pair = nghttp2_nv(
            name: name, value: name.map { $0 + entry.nameCount }, namelen: entry.nameCount,
            valuelen: entry.valueCount, flags: entry.flags)
          pairs.initializeElement(at: index, to: pair)
        }
        return body(pairs.baseAddress, entries.count)
      }
    }
  }
}
