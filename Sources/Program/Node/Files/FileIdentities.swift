import Core
import Crypto
package import Disk
import FileService
import FilesOnCluster
import FilesProtocol
import Glibc
import Namespace
import Runtime

/// The keys of the file system's API on the node itself.
package enum FileIdentities {
  /// The user with whose key commands on the same machine connect. It is an administrator.
  package static let localUser = "local"

  package static func directory(data: FilePath) -> FilePath { data / "identities" }

  package static func file(of user: String, in directory: FilePath) -> FilePath {
    directory / (user + FileUser.fileExtension)
  }

  /// Creates the key of the local user, if it is missing. It has the user and groups of this process, so that files which
  /// commands store belong to the same user as those in the node's mounts.
  ///
  /// - Parameter shared: the key that all nodes of a cluster use, since a follower relays its commands to the leader.
  static func createLocal(in directory: FilePath, shared: SecretBytes? = nil) throws {
    let files = LocalFileSystem()
    try files.createDirectories(directory)
    let path = file(of: localUser, in: directory)
    if try files.exists(path) { return }
    let key = shared ?? SecretBytes(randomCount: FileUser.Limit.keyBytes.lowerBound)
    let user = Caller.process
    var content = "\(key.withBytes { Hex.encode($0) })\nuid=\(user.user)\ngid=\(user.group)\nrole=admin\n"
    let groups = user.groups.filter { $0 != user.group }.prefix(FileUser.Limit.groups)
    if !groups.isEmpty { content += "groups=\(groups.map { "\($0)" }.joined(separator: ","))\n" }
    try files.replace(atomically: path, with: ByteBuffer(content))
  }
}
