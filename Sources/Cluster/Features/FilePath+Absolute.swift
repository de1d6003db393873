import CommandLine
import Disk
import Glibc
import Runtime

extension FilePath {
  /// Creates an absolute path without `.` and `..` components.
  package init(absolute path: String) throws {
    var text = path
    if !path.beginsWithSlash {
      guard let current = getcwd(nil, 0) else {
        throw CommandFailure(.inputOutput, "\(SystemError.last("getcwd"))")
      }
      defer { free(current) }
      text = "\(String(cString: current))/\(path)"
    }
    var names: [String] = []
    for name in text.pathNames {
      if name == ".." { _ = names.popLast() } else { names.append(name) }
    }
    self.init("/" + names.joined(separator: "/"))
  }
}

/// Paths are examined as bytes, because a slash and a combining mark after it are a single `Character`.
extension String {
  package var beginsWithSlash: Bool { utf8.first == UInt8(ascii: "/") }

  /// The names between the slashes, without `.`.
  package var pathNames: [String] {
    utf8.split(separator: UInt8(ascii: "/")).map { String(decoding: $0, as: UTF8.self) }.filter { $0 != "." }
  }
}
