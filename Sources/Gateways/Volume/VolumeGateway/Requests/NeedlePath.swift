import HTTP
import Needles

/// The positions of volume, needle and file name in a decoded path. Every method and the check of
/// its token use this one grammar, so that a token cannot be checked for one needle and used for another.
///
/// `/3,01637037d6.jpg`, `/3/01637037d6.jpg` and `/3/01637037d6/holiday.jpg` name the same needle. In a path
/// with any other number of slashes only the last segment counts, which then must have both IDs.
public struct NeedlePath: Hashable, Sendable {
  /// The volume ID.
  public var volume: Range<Int>
  /// The needle's key and cookie; empty when the path names none.
  public var needle: Range<Int>
  /// The file name, which only a path with three segments has.
  public var fileName: Range<Int>?
  /// The extension with its dot; empty without one. It matters only for images.
  public var fileExtension: Range<Int>

  public init(_ path: UnsafeRawBufferPointer) {
    var slashes = 0
    var first = -1
    var second = -1
    var third = -1
    var last = -1
    var comma = -1
    var dot = -1
    for (index, byte) in path.enumerated() {
      switch byte {
      case UInt8(ascii: "/"):
        switch slashes {
        case 0: first = index
        case 1: second = index
        case 2: third = index
        default: break
        }
        slashes += 1
        last = index
        comma = -1
        dot = -1
      case UInt8(ascii: ","): comma = index
      case UInt8(ascii: "."): dot = index
      default: break
      }
    }
    let end = path.count
    switch slashes {
    case 3:
      volume = first + 1..<second
      needle = second + 1..<third
      fileName = third + 1..<end
      fileExtension = (dot < 0 ? end : dot)..<end
    case 2:
      volume = first + 1..<second
      // A leading dot does not start an extension.
      let cut = dot > second + 1 ? dot : end
      needle = second + 1..<cut
      fileExtension = cut..<end
    default:
      let cut = dot > comma ? dot : end
      // Deeper paths name no needle, nor do those whose only dot is in the volume ID.
      if comma < 0 || slashes > 1 || (dot >= 0 && dot < comma) {
        volume = last + 1..<end
        needle = end..<end
        fileExtension = end..<end
      } else {
        volume = last + 1..<comma
        needle = comma + 1..<cut
        fileExtension = cut..<end
      }
    }
  }
}

/// Parsers of the volume ID, needle ID and cookie in a path.
///
/// Almost every request has plain digits, which are parsed without creating a string. Everything else is left
/// to the parsers of `Needles`.
enum NeedleName {
  static func volume(_ text: UnsafeRawBufferPointer) throws(RequestError) -> VolumeID {
    if text.count > 0 && text.count <= 9 {
      var value: UInt32 = 0
      for byte in text {
        guard HTTPByte.isDigit(byte) else { throw malformedVolume(text) }
        value = value &* 10 &+ UInt32(byte &- 0x30)
      }
      return VolumeID(rawValue: value)
    }
    guard let id = VolumeID(parsing: String(decoding: text, as: UTF8.self)) else {
      throw malformedVolume(text)
    }
    return id
  }

  private static func malformedVolume(_ text: UnsafeRawBufferPointer) -> RequestError {
    let isNumber = !text.isEmpty && text.allSatisfy(HTTPByte.isDigit)
    let fault = isNumber ? "value out of range" : "invalid syntax"
    return RequestError("strconv.ParseUint: parsing \"\(String(decoding: text, as: UTF8.self))\": \(fault)")
  }

  static func needle(_ text: UnsafeRawBufferPointer) throws(RequestError) -> (NeedleID, NeedleCookie) {
    if let plain = plainNeedle(text) { return plain }
    do {
      return try FileID.needle(parsing: Substring(String(decoding: text, as: UTF8.self)))
    } catch {
      throw RequestError(error.description)
    }
  }

  /// Parses `text` when it has only hexadecimal digits, and not too many.
  static func plainNeedle(_ text: UnsafeRawBufferPointer) -> (NeedleID, NeedleCookie)? {
    guard text.count > 8 && text.count <= 24 else { return nil }
    var key: UInt64 = 0
    var word: UInt64 = 0
    for byte in text {
      guard let digit = HTTPByte.hexValue(byte) else { return nil }
      // The last eight digits end up in the lower half of `word`, those before them in `key`.
      key = key << 4 | (word >> 28 & 15)
      word = word << 4 | UInt64(digit)
    }
    return (NeedleID(rawValue: key), NeedleCookie(rawValue: UInt32(truncatingIfNeeded: word)))
  }
}

/// The normalization of paths with empty or dot segments, whose clients are redirected.
enum PathNormalizer {
  /// Returns false for a path with an empty segment before the last one, or with a segment of one or two
  /// dots.
  static func isClean(_ path: UnsafeRawBufferPointer) -> Bool {
    var index = 0
    var slash = true
    guard path.first == UInt8(ascii: "/") else { return false }
    while index + 1 < path.count {
      index += 1
      let byte = path[index]
      if slash {
        if byte == UInt8(ascii: "/") { return false }
        if byte == UInt8(ascii: "."), isDots(path, index) { return false }
      }
      slash = byte == UInt8(ascii: "/")
    }
    return true
  }

  /// Returns whether every percent escape has its two digits.
  static func hasGoodEscapes(_ path: UnsafeRawBufferPointer) -> Bool {
    for index in path.indices where path[index] == UInt8(ascii: "%") {
      guard index + 2 < path.count, HTTPByte.hexValue(path[index + 1]) != nil,
        HTTPByte.hexValue(path[index + 2]) != nil
      else { return false }
    }
    return true
  }

  private static func isDots(_ path: UnsafeRawBufferPointer, _ start: Int) -> Bool {
    var end = start
    while end < path.count, path[end] == UInt8(ascii: ".") { end += 1 }
    return end - start <= 2 && (end == path.count || path[end] == UInt8(ascii: "/"))
  }

  /// The normalized path. It begins with one slash, and ends with one if `path` does.
  static func cleaned(_ path: String) -> String {
    var kept: [Substring] = []
    // A slash and a combining mark after it are a single `Character`.
    for segment in path.utf8.split(separator: UInt8(ascii: "/")).map(Substring.init) {
      switch segment {
      case ".": break
      case "..": if !kept.isEmpty { kept.removeLast() }
      default: kept.append(segment)
      }
    }
    let joined = "/" + kept.joined(separator: "/")
    return path.utf8.last == UInt8(ascii: "/") && !kept.isEmpty ? joined + "/" : joined
  }
}
