import Core
import Glibc

/// A converter of a MySQL character set to UTF-8.
///
/// `@unchecked Sendable`: each table has its own, and one task converts its rows.
final class CharacterSet: @unchecked Sendable {
  private enum Method {
    case utf8
    case latin1
    /// The C library's converter.
    case library(iconv_t)
  }

  private let method: Method
  private let name: String
  /// The column, if it belongs to a primary key.
  private var keyColumn: String?
  /// The converter from UTF-8, for a key whose characters the C library converts.
  private var inverse: iconv_t?

  /// A converter that refuses values of a primary key which may become the same text as others.
  convenience init(of column: MySQLColumn) throws(MySQLError) {
    try self.init(column.characterSet)
    guard column.keyPosition > 0 else { return }
    keyColumn = column.name
    if let other = Self.libraryNames[name] {
      inverse = try Self.converter(from: "UTF-8", to: other, for: name)
    }
  }

  /// - Parameter name: as in information_schema.
  init(_ name: String) throws(MySQLError) {
    self.name = name
    switch name {
    case "utf8", "utf8mb3", "utf8mb4", "ascii": method = .utf8
    case "latin1": method = .latin1
    default:
      guard let other = Self.libraryNames[name] else { throw .unsupported("character set \(name)") }
      method = .library(try Self.converter(from: other, to: "UTF-8", for: name))
    }
  }

  private static func converter(from source: String, to target: String, for name: String) throws(MySQLError)
    -> iconv_t
  {
    guard let converter = iconv_open(target, source), converter != iconv_t(bitPattern: -1) else {
      throw .unsupported("character set \(name)")
    }
    return converter
  }

  deinit {
    if case .library(let converter) = method { iconv_close(converter) }
    if let inverse { iconv_close(inverse) }
  }

  /// MySQL's character sets by the names that the C library has for them.
  private static let libraryNames = [
    "armscii8": "ARMSCII-8", "big5": "BIG5", "cp1250": "CP1250", "cp1251": "CP1251", "cp1256": "CP1256",
    "cp1257": "CP1257", "cp850": "CP850", "cp852": "CP852", "cp866": "CP866", "cp932": "CP932",
    "eucjpms": "EUC-JP-MS", "euckr": "CP949", "gb18030": "GB18030", "gb2312": "EUC-CN", "gbk": "CP936",
    "greek": "ISO-8859-7", "hebrew": "ISO-8859-8", "koi8r": "KOI8-R", "koi8u": "KOI8-U",
    "latin2": "ISO-8859-2",
    "latin5": "ISO-8859-9", "latin7": "ISO-8859-13", "macce": "MAC-CENTRALEUROPE", "macroman": "MACINTOSH",
    "sjis": "SJIS", "swe7": "SEN_850200_B", "tis620": "TIS-620", "ucs2": "UCS-2BE", "ujis": "EUC-JP",
    "utf16": "UTF-16BE", "utf16le": "UTF-16LE", "utf32": "UTF-32BE",
  ]

  /// Appends a CBOR text string.
  func append(_ text: UnsafeRawBufferPointer, to sink: inout ByteSink) throws(MySQLError) {
    if let keyColumn, try !isExact(text) { throw .inexactKey(column: keyColumn, characterSet: name) }
    switch method {
    case .utf8: sink.appendText(text)
    case .latin1 where text.isASCII: sink.appendText(text)
    case .latin1, .library: sink.appendText(try self.text(text))
    }
  }

  /// True if the bytes can be recovered from their text, also in a store that replaces U+0000.
  private func isExact(_ bytes: UnsafeRawBufferPointer) throws(MySQLError) -> Bool {
    guard let inverse else {
      if bytes.contains(0) { return false }
      if case .latin1 = method { return true }
      return bytes.isASCII || String(mysql: bytes).utf8.elementsEqual(bytes)
    }
    let converted = Array(try text(bytes).utf8)
    return !converted.contains(0)
      && converted.withUnsafeBytes { Self.convert($0, inverse) }?.elementsEqual(bytes) == true
  }

  /// Characters that UTF-8 cannot have become U+FFFD.
  func text(_ text: UnsafeRawBufferPointer) throws(MySQLError) -> String {
    switch method {
    case .utf8: String(mysql: text)
    case .latin1: String(String.UnicodeScalarView(text.map(Self.latin1)))
    case .library(let converter):
      if let converted = Self.convert(text, converter) {
        String(decoding: converted, as: UTF8.self)
      } else {
        throw .malformed("text that cannot be converted from \(name)")
      }
    }
  }

  /// MySQL's latin1 is Windows-1252, with control characters where that has gaps.
  private static func latin1(_ byte: UInt8) -> Unicode.Scalar {
    guard (0x80..<0xa0).contains(byte) else { return Unicode.Scalar(byte) }
    return Unicode.Scalar(windows1252[Int(byte) - 0x80]) ?? "\u{fffd}"
  }

  private static let windows1252: [UInt16] = [
    0x20ac, 0x0081, 0x201a, 0x0192, 0x201e, 0x2026, 0x2020, 0x2021, 0x02c6, 0x2030, 0x0160, 0x2039, 0x0152,
    0x008d,
    0x017d, 0x008f, 0x0090, 0x2018, 0x2019, 0x201c, 0x201d, 0x2022, 0x2013, 0x2014, 0x02dc, 0x2122, 0x0161,
    0x203a,
    0x0153, 0x009d, 0x017e, 0x0178,
  ]

  private static func convert(_ text: UnsafeRawBufferPointer, _ converter: iconv_t) -> [UInt8]? {
    var output = [CChar](repeating: 0, count: text.count * 4 + 16)
    let capacity = output.count
    var written = 0
    var isInvalid = false
    output.withUnsafeMutableBufferPointer { output in
      // The function takes a pointer to changeable bytes, but does not change them.
      var source = UnsafeMutablePointer(mutating: text.bindMemory(to: CChar.self).baseAddress)
      var remaining = text.count
      var target = output.baseAddress
      var space = capacity
      iconv(converter, nil, nil, nil, nil)
      while remaining > 0 && iconv(converter, &source, &remaining, &target, &space) == -1 {
        // Not enough space is impossible: no character takes more than four bytes.
        guard errno == EILSEQ || errno == EINVAL, space >= 3 else {
          isInvalid = true
          return
        }
        for byte in "\u{fffd}".utf8 {
          target?.pointee = CChar(bitPattern: byte)
          target = target?.successor()
        }
        space -= 3
        source = source?.successor()
        remaining -= 1
      }
      written = capacity - space
    }
    return isInvalid ? nil : output.prefix(written).map { UInt8(bitPattern: $0) }
  }
}

extension UnsafeRawBufferPointer {
  var isASCII: Bool {
    var index = 0
    while index + 8 <= count {
      if loadUnaligned(fromByteOffset: index, as: UInt64.self) & 0x8080_8080_8080_8080 != 0 { return false }
      index += 8
    }
    while index < count {
      if self[index] >= 0x80 { return false }
      index += 1
    }
    return true
  }
}
