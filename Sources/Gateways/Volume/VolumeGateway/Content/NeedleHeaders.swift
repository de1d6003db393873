import Core
import HTTP
import JSON
import Needles

/// The header fields `Seaweed-…` of an upload. The needle stores them as a JSON object, and every read
/// returns them.
enum NeedleHeaders {
  static let prefix: StaticString = "Seaweed-"

  /// Encodes the prefixed fields without their prefix, sorted by name, the first of each name. The result is
  /// empty when there are none, or when they exceed the limit of a needle.
  static func encode(_ fields: HTTPFields) -> ByteBuffer {
    var pairs: [String: String] = [:]
    fields.forEach { name, value in
      let count = prefix.utf8CodeUnitCount
      guard name.count > count,
        HTTPByte.equalIgnoringCase(UnsafeRawBufferPointer(rebasing: name[..<count]), prefix)
      else { return }
      let key = canonical(UnsafeRawBufferPointer(rebasing: name[count...]))
      if pairs[key] == nil { pairs[key] = String(decoding: value, as: UTF8.self) }
    }
    if pairs.isEmpty { return ByteBuffer() }
    var writer = JSONWriter()
    writer.beginObject()
    for (key, value) in pairs.sorted(by: { $0.key.utf8.lexicographicallyPrecedes($1.key.utf8) }) {
      writer.key(key)
      writer.string(value)
    }
    writer.endObject()
    let json = ResponseJSON.escapingMarkup(writer.finish())
    return json.count <= Needle.pairsBytesMaximum ? json : ByteBuffer()
  }

  /// The canonical form of a field name: `x-my-KEY` becomes `X-My-Key`.
  private static func canonical(_ name: UnsafeRawBufferPointer) -> String {
    var isFirst = true
    let bytes = name.map { byte in
      let lowercased = HTTPByte.lowercased(byte)
      defer { isFirst = byte == UInt8(ascii: "-") }
      return isFirst && lowercased &- UInt8(ascii: "a") < 26 ? lowercased & 0xdf : lowercased
    }
    return String(decoding: bytes, as: UTF8.self)
  }

  /// Decodes the fields of a needle; nil when they are not an object of strings. Members that are not valid
  /// field names are skipped.
  static func decode(_ json: ByteBuffer) -> [(name: HTTPFieldName, value: String)]? {
    let object: JSONObject?
    do {
      object = try JSONValue(parsing: json.readable, limits: JSONLimits(depthMaximum: 1)).object
    } catch {
      return nil
    }
    return object?.members.compactMap { member in
      guard let name = HTTPFieldName(member.key), let value = member.value.string else { return nil }
      return (name, value)
    }
  }
}

extension Needle {
  /// True when the needle can be sent as it is stored.
  var isPlain: Bool {
    size != 0 && pairs.isEmpty && flags.isDisjoint(with: [.isCompressed, .isChunkManifest])
  }

  /// Appends the header fields of a response with the whole needle. This is the fast path for `isPlain`
  /// needles; VolumeHTTPHandler+Response.swift has every other case.
  func describe(in fields: inout HTTPFields) {
    if lastModified != 0 {
      fields.append("Last-Modified") { HTTPDate.append(seconds: Int64(clamping: lastModified), to: &$0) }
    }
    fields.append("ETag") { appendETag(to: &$0) }
    fields.append("Accept-Ranges") { $0.append("bytes") }
    let type = "Content-Type" as StaticString
    let known = ReadFile.isKnown(mime) ? mime : MediaTypes.type(ofFileNamed: name).map { ByteBuffer($0) }
    if let known {
      // The type was uploaded and may have any bytes: this form of `append` validates them.
      known.withReadableBytes {
        fields.append(
          name: UnsafeRawBufferPointer(start: type.utf8Start, count: type.utf8CodeUnitCount), value: $0)
      }
    } else {
      let detected = data.withReadableBytes(ContentSniffer.type)
      fields.append(type) { $0.append(detected) }
    }
    if !name.isEmpty {
      fields.append("Content-Disposition") { buffer in
        name.withReadableBytes { ContentDisposition.append($0, isAttachment: false, to: &buffer) }
      }
    }
  }
}

extension Needle {
  /// Appends the ETag: the checksum in quotes.
  func appendETag(to buffer: inout ByteBuffer) {
    _ = buffer.withWritableBytes(minimum: 10) { bytes in
      bytes[0] = UInt8(ascii: "\"")
      for index in 0..<8 {
        let digit = UInt8(truncatingIfNeeded: checksum >> UInt32(28 - index * 4) & 15)
        bytes[index + 1] = digit < 10 ? 0x30 + digit : 0x57 + digit
      }
      bytes[9] = UInt8(ascii: "\"")
      return 10
    }
  }

  /// The ETag without quotes.
  var eTag: String { NeedleCookie(rawValue: checksum).description }
}

/// The formatting and parsing of Content-Disposition (RFC 6266).
enum ContentDisposition {
  /// Appends `inline` or `attachment` with the file name in the simplest possible form: a token, a quoted
  /// string, or escaped UTF-8 (RFC 8187).
  static func append(_ name: UnsafeRawBufferPointer, isAttachment: Bool, to buffer: inout ByteBuffer) {
    buffer.append(isAttachment ? "attachment; filename" : "inline; filename")
    if name.contains(where: { ($0 < 0x20 && $0 != 0x09) || $0 > 0x7e }) {
      buffer.append("*=utf-8''")
      appendEscaped(name, to: &buffer)
    } else if !name.isEmpty && name.allSatisfy(HTTPByte.isToken) {
      buffer.append("=")
      buffer.append(name)
    } else {
      buffer.append("=\"")
      for byte in name {
        if byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") { buffer.append(UInt8(ascii: "\\")) }
        buffer.append(byte)
      }
      buffer.append("\"")
    }
  }

  private static func appendEscaped(_ name: UnsafeRawBufferPointer, to buffer: inout ByteBuffer) {
    let digits: StaticString = "0123456789ABCDEF"
    for byte in name {
      let isMark = byte == UInt8(ascii: "*") || byte == UInt8(ascii: "'") || byte == UInt8(ascii: "%")
      if HTTPByte.isToken(byte) && !isMark {
        buffer.append(byte)
      } else {
        buffer.append("%")
        buffer.append(digits.utf8Start[Int(byte >> 4)])
        buffer.append(digits.utf8Start[Int(byte & 15)])
      }
    }
  }

  /// Parses the file name of a raw upload; nil when there is none, or the field is malformed.
  static func name(in field: String) -> String? {
    // Some clients leave out the disposition type.
    var scanner = FieldScanner(
      field.hasPrefix("inline") || field.hasPrefix("attachment") ? field : "attachment; " + field)
    guard scanner.token() != nil, let parameters = scanner.parameters(escapesAnything: false),
      scanner.isAtEnd,
      Set(parameters.map(\.name)).count == parameters.count
    else { return nil }
    let name = parameters.first { $0.name == "filename" } ?? parameters.first { $0.name == "name" }
    return name?.value
  }

  /// The last segment of a file path with slashes or backslashes.
  static func lastSegment(of path: String) -> String {
    var path = path
    return path.withUTF8 { lastSegment(of: UnsafeRawBufferPointer($0)) }
  }

  static func lastSegment(of path: UnsafeRawBufferPointer) -> String {
    let isSlash = { (byte: UInt8) in byte == UInt8(ascii: "/") || byte == UInt8(ascii: "\\") }
    guard let last = path.lastIndex(where: { !isSlash($0) }) else { return path.isEmpty ? "" : "/" }
    let start = path[..<last].lastIndex(where: isSlash).map { $0 + 1 } ?? 0
    return HTTPFields.text(UnsafeRawBufferPointer(rebasing: path[start...last]))
  }
}
