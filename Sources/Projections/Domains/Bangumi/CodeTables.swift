public import Core
import JSON

/// The names of numbers in Bangumi's database: platforms and staff positions of a type of subjects, and relations between subjects.
///
/// The names belong to the site, so they are read from the files of its own server. Without them, each code is shown as its number.
public struct CodeTables: Sendable {
  public enum File: String, CaseIterable, Sendable {
    case platforms = "platform.go.json"
    case staff = "staffs.go.json"
    case relations = "relations.go.json"

    /// The member of the file that has the table; nil if it is the whole file.
    fileprivate var member: String? { self == .platforms ? nil : self == .staff ? "staffs" : "relations" }
    /// The members of an entry that may have its name, in the order of preference.
    fileprivate var names: [String] { self == .platforms ? ["type_cn", "type"] : ["cn", "jp", "en", "rdf"] }
  }

  /// A file that does not have a table of codes.
  public struct FormatError: Error, Equatable, CustomStringConvertible {
    public let description: String
  }

  private struct Code: Hashable {
    let type: Int64
    let number: Int64
  }

  private static let subjectTypes: [Int64: String] = [1: "书籍", 2: "动画", 3: "音乐", 4: "游戏", 6: "三次元"]
  private static let roles: [Int64: String] = [1: "主角", 2: "配角", 3: "客串", 4: "闲角", 5: "旁白", 6: "声库"]

  private var tables: [File: [Code: String]] = [:]

  /// Tables without names.
  public init() {}

  /// Reads a file, whose table has the form `{"TYPE": {"CODE": {…}}}`.
  public mutating func read(_ file: File, from content: ByteBuffer) throws(FormatError) {
    let json: JSONValue
    do { json = try JSONValue(parsing: content.readable) } catch {
      throw FormatError(description: "it is not valid JSON: \(error)")
    }
    guard let types = (file.member.map { json[$0] } ?? json)?.object else {
      throw FormatError(description: "it has no object \(file.member ?? "at its top")")
    }
    var names: [Code: String] = [:]
    for entries in types.members {
      guard let type = Int64(entries.key), let codes = entries.value.object else {
        throw FormatError(description: "\"\(entries.key)\" is not a type of subjects with its codes")
      }
      for entry in codes.members {
        guard let number = Int64(entry.key), entry.value.object != nil else {
          throw FormatError(description: "\"\(entry.key)\" of type \(type) is not a code with its names")
        }
        names[Code(type: type, number: number)] =
          file.names.compactMap { entry.value[$0]?.string }.first { !$0.isEmpty } ?? ""
      }
    }
    tables[file] = names
  }

  /// Nil for a platform that the type does not have.
  public func platform(_ number: Int64, of type: Int64) -> String? {
    guard let names = tables[.platforms] else { return "\(number)" }
    return names[Code(type: type, number: number)]
  }

  /// The position of a person in making a subject.
  public func staff(_ number: Int64, of type: Int64) -> String {
    guard let names = tables[.staff] else { return "\(number)" }
    return names[Code(type: type, number: number)].flatMap { $0.isEmpty ? nil : $0 } ?? "unknown"
  }

  /// The relation of a subject to another one. An adaptation (1) and an unknown relation are named by the other one's type.
  ///
  /// - Parameter type: that of the other one.
  public func relation(_ number: Int64, to type: Int64) -> String {
    guard let names = tables[.relations] else { return "\(number)" }
    let name = names[Code(type: type, number: number)]
    if number == 1 || name == nil, let type = Self.subjectTypes[type] { return type }
    return name.flatMap { $0.isEmpty ? nil : $0 } ?? "unknown(\(number))"
  }

  /// The role of a character in a subject.
  public static func role(_ number: Int64) -> String { roles[number] ?? "" }
}
