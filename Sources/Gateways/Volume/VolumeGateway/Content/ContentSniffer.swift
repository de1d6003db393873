/// Media type detection by the first bytes of a file, after the WHATWG's MIME Sniffing Standard (sections 6
/// and 7), with the signatures of SeaweedFS in its order.
enum ContentSniffer {
  /// The number of bytes that are examined.
  static let bytesMaximum = 512

  static func type(of bytes: UnsafeRawBufferPointer) -> StaticString {
    let bytes = UnsafeRawBufferPointer(rebasing: bytes.prefix(bytesMaximum))
    let text = UnsafeRawBufferPointer(rebasing: bytes.drop(while: isBlank))
    if text.first == UInt8(ascii: "<"), let type = markup(text) { return type }
    let candidates = bytes.first.map { signaturesByFirstByte[Int($0)] } ?? []
    if let signature = candidates.first(where: { $0.matches(bytes) }) { return signature.type }
    if bytes.count >= 36, bytes[34...].starts(with: "LP".utf8) { return "application/vnd.ms-fontobject" }
    if isVideo(bytes) { return "video/mp4" }
    return hasBinary(text) ? "application/octet-stream" : "text/plain; charset=utf-8"
  }

  private static func isBlank(_ byte: UInt8) -> Bool {
    byte == 0x20 || byte == 0x09 || byte == 0x0a || byte == 0x0c || byte == 0x0d
  }

  /// Control characters that do not occur in text.
  private static func isBinary(_ byte: UInt8) -> Bool {
    byte < 0x20 && !isBlank(byte) && byte != 0x1b
  }

  private static func hasBinary(_ text: UnsafeRawBufferPointer) -> Bool {
    var index = 0
    // Eight bytes at a time: only words with a byte below 0x20 are examined byte by byte.
    while index + 8 <= text.count {
      let word = text.loadUnaligned(fromByteOffset: index, as: UInt64.self)
      let below = (word &- 0x2020_2020_2020_2020) & ~word & 0x8080_8080_8080_8080
      if below != 0, text[index..<index + 8].contains(where: isBinary) { return true }
      index += 8
    }
    return text[index...].contains(where: isBinary)
  }

  // MARK: Markup

  private static let tags: [StaticString] = [
    "<!DOCTYPE HTML", "<HTML", "<HEAD", "<SCRIPT", "<IFRAME", "<H1", "<DIV", "<FONT", "<TABLE", "<A",
    "<STYLE",
    "<TITLE", "<B", "<BODY", "<BR", "<P", "<!--",
  ]

  private static func markup(_ text: UnsafeRawBufferPointer) -> StaticString? {
    for tag in tags where begins(text, with: tag) { return "text/html; charset=utf-8" }
    return text.starts(with: "<?xml".utf8) ? "text/xml; charset=utf-8" : nil
  }

  /// Compares without regard to case. A space or `>` must follow the tag.
  private static func begins(_ text: UnsafeRawBufferPointer, with tag: StaticString) -> Bool {
    let count = tag.utf8CodeUnitCount
    guard text.count > count, text[count] == 0x20 || text[count] == UInt8(ascii: ">") else { return false }
    for index in 0..<count {
      let byte = text[index]
      let expected = tag.utf8Start[index]
      let isLetter = expected &- UInt8(ascii: "A") < 26
      if (isLetter ? byte & 0xdf : byte) != expected { return false }
    }
    return true
  }

  // MARK: Signatures

  /// A byte sequence at the start of a file, and optionally a second one at `secondOffset`.
  private struct Signature {
    var bytes: [UInt8]
    var second: [UInt8] = []
    var secondOffset = 0
    var type: StaticString
    /// The minimum length of the file.
    var bytesMinimum = 0

    func matches(_ file: UnsafeRawBufferPointer) -> Bool {
      guard file.count >= max(bytesMinimum, secondOffset + second.count), file.starts(with: bytes) else {
        return false
      }
      return second.isEmpty || file[secondOffset...].starts(with: second)
    }
  }

  private static func text(_ text: String, _ type: StaticString) -> Signature {
    Signature(bytes: Array(text.utf8), type: type)
  }

  private static func container(_ outer: String, _ inner: String, _ type: StaticString) -> Signature {
    Signature(bytes: Array(outer.utf8), second: Array(inner.utf8), secondOffset: 8, type: type)
  }

  /// For most files the group of their first byte is empty, and nothing else is compared.
  private static let signaturesByFirstByte: [[Signature]] = {
    var groups = [[Signature]](repeating: [], count: 256)
    for signature in signatures { groups[Int(signature.bytes[0])].append(signature) }
    return groups
  }()

  private static let signatures: [Signature] = [
    text("%PDF-", "application/pdf"),
    text("%!PS-Adobe-", "application/postscript"),
    Signature(bytes: [0xfe, 0xff], type: "text/plain; charset=utf-16be", bytesMinimum: 4),
    Signature(bytes: [0xff, 0xfe], type: "text/plain; charset=utf-16le", bytesMinimum: 4),
    Signature(bytes: [0xef, 0xbb, 0xbf], type: "text/plain; charset=utf-8", bytesMinimum: 4),
    Signature(bytes: [0, 0, 1, 0], type: "image/x-icon"),
    Signature(bytes: [0, 0, 2, 0], type: "image/x-icon"),
    text("BM", "image/bmp"),
    text("GIF87a", "image/gif"),
    text("GIF89a", "image/gif"),
    container("RIFF", "WEBPVP", "image/webp"),
    Signature(bytes: [0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a], type: "image/png"),
    Signature(bytes: [0xff, 0xd8, 0xff], type: "image/jpeg"),
    container("FORM", "AIFF", "audio/aiff"),
    text("ID3", "audio/mpeg"),
    text("OggS\0", "application/ogg"),
    text("MThd\0\0\0\u{6}", "audio/midi"),
    container("RIFF", "AVI ", "video/avi"),
    container("RIFF", "WAVE", "audio/wave"),
    Signature(bytes: [0x1a, 0x45, 0xdf, 0xa3], type: "video/webm"),
    Signature(bytes: [0, 1, 0, 0], type: "font/ttf"),
    text("OTTO", "font/otf"),
    text("ttcf", "font/collection"),
    text("wOFF", "font/woff"),
    text("wOF2", "font/woff2"),
    Signature(bytes: [0x1f, 0x8b, 0x08], type: "application/x-gzip"),
    text("PK\u{3}\u{4}", "application/zip"),
    text("Rar!\u{1a}\u{7}\0", "application/x-rar-compressed"),
    text("Rar!\u{1a}\u{7}\u{1}\0", "application/x-rar-compressed"),
    text("\0asm", "application/wasm"),
  ]

  /// Returns whether the first box is an `ftyp` that lists a brand of MP4.
  private static func isVideo(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard bytes.count >= 12, bytes[4...].starts(with: "ftyp".utf8) else { return false }
    let boxSize = Int(UInt32(bigEndian: bytes.loadUnaligned(as: UInt32.self)))
    guard boxSize <= bytes.count, boxSize % 4 == 0 else { return false }
    // The four bytes after the major brand are its version.
    return stride(from: 8, to: boxSize, by: 4).contains { $0 != 12 && bytes[$0...].starts(with: "mp4".utf8) }
  }
}
