package import Backup
import Core
import Disk
package import Node

/// The key files that a data directory has lost, and that its backup has.
package struct LostKeys: Sendable {
  private static let fileBytesMaximum = 8 << 20

  private let data: FilePath
  private var contents: [String: ByteBuffer] = [:]
  private let files = LocalFileSystem()

  /// The key files that only the backup has. They stay away, since the operator may have removed their users.
  package private(set) var absentUsers: [String] = []

  package var names: [String] { contents.keys.sorted() }

  package init(of configuration: NodeConfiguration, in source: RestoreSource) async throws {
    data = configuration.dataPath
    var hasReplacedKeys = false
    for entry in source.entries(of: .secret).values.compactMap(\.last) {
      let name = entry.key.name
      let copy = try await source.repository.content(of: entry)
      if let key = SharedKey.allCases.first(where: { $0.path == name }) {
        // A file that cannot be read counts as lost.
        let found = try? files.contents(of: data / name, bytesMaximum: Self.fileBytesMaximum)
        let chosen = key.choose(found: found, copy: copy) ?? copy
        let wanted = [.access, .federation].contains(key) ? Self.ring(chosen, adding: copy) : chosen
        if wanted != found { contents[name] = wanted }
        if key == .access && chosen != copy { hasReplacedKeys = true }
      } else if try !files.exists((data / name).parent) {
        contents[name] = copy
      } else if try !files.exists(data / name) {
        absentUsers.append(name)
      }
    }
    // The next start makes a new one.
    if hasReplacedKeys { contents[SharedKey.localUser.path] = nil }
  }

  /// A node that had lost such a file may have made a new key, so events can depend on the keys of both.
  private static func ring(_ own: ByteBuffer, adding other: ByteBuffer) -> ByteBuffer {
    func keys(_ ring: ByteBuffer) -> [Substring] {
      (String(validating: ring) ?? "").split(whereSeparator: \.isWhitespace)
    }
    let missing = keys(other).filter { !keys(own).contains($0) }
    return missing.isEmpty ? own : ByteBuffer((keys(own) + missing).map { "\($0)\n" }.joined())
  }

  package func restore() throws {
    for (name, content) in contents {
      try files.createDirectories((data / name).parent)
      // The file keeps its name until it is replaced, since a crash must not hide the keys that only this file has.
      if case let former = data / "\(name).former", try files.exists(data / name) {
        if try files.exists(former) { try files.remove(former) }
        try files.link(data / name, to: former)
      }
      try files.replace(atomically: data / name, with: content)
    }
  }
}
