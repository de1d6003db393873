import Core
package import Files
import FilesProtocol
import Runtime

/// The keys of the file system's API on the node itself.
package enum FileIdentities {
  /// The user with whose key commands on the same machine connect. It is an administrator.
  package static let localUser = "local"

  package static func directory(data: FilePath) -> FilePath { data / "identities" }

  package static func file(of user: String, in directory: FilePath) -> FilePath {
    directory / (user + FileUser.fileExtension)
  }

  /// Creates the key of the local user, if it is missing.
  static func createLocal(in directory: FilePath) throws(FileError) {
    let files = LocalFileSystem()
    try files.createDirectories(directory)
    let path = file(of: localUser, in: directory)
    if try files.exists(path) { return }
    var key = ByteBuffer()
    key.append(repeating: 0, count: FileUser.Limit.keyBytes.lowerBound)
    key.withMutableReadableBytes { SystemRandom().fill($0) }
    let content = "\(Hex.encode(key.readable))\nuid=0\ngid=0\nrole=admin\n"
    try files.replace(atomically: path, with: ByteBuffer(content))
  }
}
