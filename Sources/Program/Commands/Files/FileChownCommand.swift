import CommandLine
import Configuration
import Core
import FilesProtocol
import GRPC
import Namespace
import Node
import Operations

/// Changes owners through the API, where the role admin is enough. In a mount only root can do that.
struct FileChownCommand: DataCommand {
  static let about = CommandDescription(
    "chown", "Change the owner and group of a file or directory.",
    purpose: """
      With a key of the role admin, it needs neither a mount nor root. Like chown(1), it clears the set-user-id bit \
      and the capabilities of programs.
      """,
    examples: [
      CommandExample("varve files chown 1000:1000 /alice", "Give a directory to a user."),
      CommandExample("varve files chown --recursive 1000:1000 /", "Give all files to a user."),
    ], exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var isRecursive = false
  var owner = ""
  var file = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("recursive", \.isRecursive, "Also change everything below a directory.")
    arguments.argument("UID:GID", \.owner, .string(bytes: 1...64), "Numbers of the user and the group.")
    arguments.argument("PATH", \.file, .string(bytes: 1...4095), "Path or id of the file or directory.")
  }

  func execute(_ console: Console) async throws {
    // 2^32 - 1 means "unchanged" in chown(2).
    let numbers = owner.split(separator: ":", omittingEmptySubsequences: false).map { UInt32($0) ?? .max }
    guard numbers.count == 2, !numbers.contains(.max) else {
      throw CommandFailure(
        .usage, "\(owner) is not a user and a group", hint: "use numbers, such as 1000:1000")
    }
    let request = FilesAPI.NewOwner(file: file, user: numbers[0], group: numbers[1], recursive: isRecursive)
    let result =
      options.node.hasURL
      ? try await options.node.call(ContentOperations.changeOwner, request, console)
      : try await change(to: numbers, console)
    if options.isJSON { return try console.printJSON(result) }
    try console.print("Files and directories changed: \(result.changed)")
  }

  /// Makes the changes through the gRPC API.
  private func change(to numbers: [UInt32], _ console: Console) async throws -> FilesAPI.ChangedFiles {
    try await options.connect(console, about: file) { client in
      var lookup = Wormfs_GetAttrRequest()
      lookup.ref = try Wormfs_Ref(naming: file)
      var (remaining, count) = ([try await client.getAttr(lookup).attr], 0)
      while let next = remaining.popLast() {
        if next.uid != numbers[0] || next.gid != numbers[1] {
          var request = Wormfs_SetAttrRequest(AttributeChange(user: numbers[0], group: numbers[1]))
          request.ref.ino = next.ino
          _ = try await client.setAttr(request)
          count += 1
        }
        if isRecursive && next.kind == .dir { remaining += try await Self.members(of: next.ino, client) }
      }
      return FilesAPI.ChangedFiles(changed: count)
    }
  }

  private static func members(
    of directory: UInt64, _ client: Wormfs_WormFSServiceClient
  ) async throws -> [Wormfs_Attr] {
    var request = Wormfs_ReadDirRequest()
    (request.ino, request.withAttrs) = (directory, true)
    let isRoot = directory == InodeNumber.root.rawValue
    var members: [Wormfs_Attr] = []
    for try await response in try await client.readDir(request) {
      for entry in response.entries where !isRoot || entry.name != FileName.staging {
        var lookup = Wormfs_GetAttrRequest()
        lookup.ref.ino = entry.ino
        // If the node withholds the attributes, its refusal says why.
        members.append(entry.hasAttr ? entry.attr : try await client.getAttr(lookup).attr)
      }
    }
    return members
  }
}
