/// The names of numbers in Bangumi's database: platforms and staff positions of a type of subjects, and relations between subjects.
public enum CodeTables {
  private struct Code: Hashable {
    let table: Substring
    let type: Int64
    let number: Int64
  }

  /// Lines of `Schemas/bangumi/codes.txt`: table, type of the subject, number, name.
  private static let names: [Code: String] = {
    var names: [Code: String] = [:]
    for line in CodeTableLines.text.split(separator: "\n") {
      let parts = line.split(separator: " ", maxSplits: 3)
      guard parts.count >= 3, let type = Int64(parts[1]), let number = Int64(parts[2]) else {
        preconditionFailure("a malformed line in codes.txt: \(line)")
      }
      names[Code(table: parts[0], type: type, number: number)] = parts.count > 3 ? String(parts[3]) : ""
    }
    return names
  }()

  /// Nil for a platform that the type does not have.
  public static func platform(_ number: Int64, of type: Int64) -> String? {
    names[Code(table: "platform", type: type, number: number)]
  }

  /// The position of a person in making a subject.
  public static func staff(_ number: Int64, of type: Int64) -> String {
    names[Code(table: "staff", type: type, number: number)] ?? "unknown"
  }

  /// The relation of a subject to another one.
  ///
  /// - Parameter type: that of the other one.
  public static func relation(_ number: Int64, to type: Int64) -> String {
    let types: [Int64: String] = [1: "书籍", 2: "动画", 3: "音乐", 4: "游戏", 6: "三次元"]
    if number == 1 || names[Code(table: "relation", type: type, number: number)] == nil,
      let name = types[type]
    {
      return name
    }
    let name = names[Code(table: "relation", type: type, number: number)] ?? ""
    return name.isEmpty ? "unknown(\(number))" : name
  }

  /// The role of a character in a subject.
  public static func role(_ number: Int64) -> String {
    [1: "主角", 2: "配角", 3: "客串", 4: "闲角", 5: "旁白", 6: "声库"][number] ?? ""
  }
}
