package import Backup
import Core
import Disk
package import Node

/// The key files that a data directory has lost, and that its backup has. A key that the operator has replaced is not among them.
package struct LostKeys: Sendable {
  private static let fileBytesMaximum = 8 << 20

  private let data: FilePath
  private var contents: [String: ByteBuffer] = [:]
  private let files = LocalFileSystem()

  package var names: [String] { contents.keys.sorted() }

  package init(of configuration: NodeConfiguration, in source: RestoreSource) async throws {
    data = configuration.dataPath
    for entry in source.last.entries(of: .secret) {
      let (name, copy) = (entry.key.name, try await source.repository.content(of: entry))
      if let key = SharedKey.allCases.first(where: { $0.path == name }) {
        // A file that cannot be read counts as lost.
        let found = try? files.contents(of: data / name, bytesMaximum: Self.fileBytesMaximum)
        if key.choose(found: found, copy: copy) != found { contents[name] = copy }
      } else if try !files.exists((data / name).parent) {
        // If only this file were missing, the operator would have removed its user.
        contents[name] = copy
      }
    }
  }

  package func restore() throws {
    for (name, content) in contents {
      try files.createDirectories((data / name).parent)
      if try files.exists(data / name) { try files.rename(data / name, to: data / "\(name).damaged") }
      try files.replace(atomically: data / name, with: content)
    }
  }
}
