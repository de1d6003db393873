/// A POSIX path without repeated or trailing slashes.
public struct FilePath: Hashable, Comparable, Sendable {
  /// The path as passed to system calls.
  public let string: String

  /// The longest path in bytes (PATH_MAX without the terminator).
  public static let bytesMaximum = 4095
  /// The longest name of one entry, in bytes (NAME_MAX).
  public static let nameBytesMaximum = 255

  /// Removes repeated and trailing slashes.
  public init(_ string: String) {
    let utf8 = string.utf8
    if !utf8.isEmpty, utf8.last != UInt8(ascii: "/"), !Self.hasDoubledSlash(utf8) {
      self.string = string
      return
    }
    let parts = FilePath(unchecked: string).components.joined(separator: "/")
    self.string = utf8.first == UInt8(ascii: "/") ? "/" + parts : parts
  }

  private static func hasDoubledSlash(_ utf8: String.UTF8View) -> Bool {
    var previous: UInt8 = 0
    for byte in utf8 {
      if byte == UInt8(ascii: "/"), previous == byte { return true }
      previous = byte
    }
    return false
  }

  /// The path is split by bytes, because a slash and a combining mark after it are one `Character`.
  public var components: [Substring] { string.utf8.split(separator: UInt8(ascii: "/")).map(Substring.init) }

  /// The last component; empty for the root.
  public var name: String { components.last.map(String.init) ?? "" }

  /// The parent directory: `.` for a single component, the root for the root.
  public var parent: FilePath {
    guard let slash = string.utf8.lastIndex(of: UInt8(ascii: "/")) else { return FilePath(unchecked: ".") }
    if slash == string.startIndex { return FilePath(unchecked: "/") }
    return FilePath(unchecked: String(decoding: string.utf8[..<slash], as: UTF8.self))
  }

  public func appending(_ name: String) -> FilePath {
    string.isEmpty ? FilePath(name) : FilePath(string + "/" + name)
  }

  public static func / (directory: FilePath, name: String) -> FilePath { directory.appending(name) }

  public static func < (left: FilePath, right: FilePath) -> Bool { left.string < right.string }

  private init(unchecked string: String) { self.string = string }
}

extension FilePath: ExpressibleByStringLiteral, CustomStringConvertible {
  public init(stringLiteral value: String) { self.init(value) }

  public var description: String { string }
}
