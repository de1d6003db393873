package import AdminGateway
import CommandLine
import Core
import Database
import Disk
import EventLog
import Features
import FileInterface
import FileService
import FilesOnCluster
import HTTP
import Namespace
import Node
import Projections
import Runtime

/// The operations that browse and rearrange directories. Like `ContentOperations`, they bypass the files' permissions.
package enum TreeOperations {
  static let all: [AnyNodeOperation] = [
    list, show, layout, deletions, removals, createDirectory, rename, delete,
  ]

  private static let example = TreeAPI.Path("/videos")
  /// While stripes lack chunks, a request examines this many to find out which files are affected.
  private static let examinedStripesMaximum = 50_000
  private static let listedStripesMaximum = 20
  private static let versionsMaximum = 20
  private static let deletionsMaximum = 100
  /// In a cluster each removal waits for a sync, which these share.
  private static let removalsAtOnce = 64

  // MARK: Browsing

  package static let list = NodeOperation(
    "files directory list", .get, "/files/directory", right: .node,
    "List, search and sort the entries of a directory.",
    example: TreeAPI.Listing(path: "/"), subject: ["path"]
  ) { (request, call) -> TreeAPI.Directory in
    let limit = try ListRequest(limit: request.limit).checkedLimit()
    return try await call.withFiles(about: request.path) { files in
      let directory = try await files.attributes(at: request.path)
      guard directory.kind == .directory else { throw FileOperationError(.notDirectory) }
      let search = try DirectorySearch(request, in: directory.inode)
      let inspector = FileInspector(files.service)
      return try await inspector.read { queries throws(DatabaseError) in
        let found = try await queries.entries(search, maximum: limit + 1)
        var items: [TreeAPI.Entry] = []
        for (place, file) in found.prefix(limit) {
          items.append(try await entry(place.name, file, oneOf: found.count, inspector, queries))
        }
        let isWhole = search.last == nil && found.count <= limit
        return TreeAPI.Directory(
          items: items, next: found.count > limit ? found[limit - 1].place.cursor : nil,
          total: isWhole ? found.count : try await queries.count(search))
      }
    }
  }

  private static func entry(
    _ name: ByteBuffer, _ file: FileAttributes, oneOf count: Int, _ inspector: FileInspector,
    _ queries: NamespaceQueries
  ) async throws(DatabaseError) -> TreeAPI.Entry {
    var entry = TreeAPI.Entry(name, inspector.current(file))
    guard file.kind == .file && file.storedBytes > 0 else { return entry }
    let maximum = inspector.areAllStripesWhole ? 1 : examinedStripesMaximum / count
    let stripes = try await queries.stripes(of: file.inode, in: 0..<UInt64.max, maximum: maximum)
    entry.policy = stripes.first.map { "\($0.dataChunks)+\($0.parityChunks)" }
    let health = TreeAPI.Health(stripes, inspector)
    if inspector.areAllStripesWhole || stripes.count < maximum || health == .lost { entry.health = health }
    return entry
  }

  package static let show = NodeOperation(
    "files show", .get, "/files/entry", right: .node,
    "Get the attributes and the earlier versions of a path.",
    example: TreeAPI.Path("/"), subject: ["path"]
  ) { (request, call) -> TreeAPI.Details in
    try await call.withFiles(about: request.path) { files in
      let file = try await files.attributes(at: request.path)
      let inspector = FileInspector(files.service)
      let place: PathResolver.Entry =
        file.inode == .root ? (.root, ByteBuffer("/")) : try await files.paths.entry(at: request.path)
      return try await inspector.read { queries throws(DatabaseError) in
        let earlier = try await queries.deletedNames(place.name, in: place.directory).filter {
          $0.file.links == 0
        }
        let target = try await queries.target(ofLink: file.inode)
        return TreeAPI.Details(
          entry: try await entry(place.name, file, oneOf: 1, inspector, queries),
          handles: inspector.handles(of: file.inode),
          target: target.map { String(decoding: [UInt8]($0), as: UTF8.self) },
          versions: earlier.suffix(versionsMaximum).reversed().map { TreeAPI.Deletion($0, at: request.path) },
          deletedKeptSeconds: call.deletedKeptSeconds, isInSnapshot: file.inode.isInSnapshot)
      }
    }
  }

  package static let layout = NodeOperation(
    "files layout", .get, "/files/layout", right: .node,
    "List the stripes of a file with the disks of their chunks.",
    example: TreeAPI.LayoutRequest(path: "/videos/holiday.mp4", firstStripe: nil), subject: ["path"]
  ) { (request, call) -> TreeAPI.Layout in
    try await call.withFiles(about: request.path) { files in
      let file = try await files.attributes(at: request.path)
      let inspector = FileInspector(files.service)
      let stripes = try await inspector.read { queries throws(DatabaseError) in
        try await queries.stripes(
          of: file.inode, in: StripeIndex.ranges(from: request.firstStripe ?? 0)[0],
          maximum: listedStripesMaximum + 1)
      }
      return TreeAPI.Layout(
        stripes: stripes.prefix(listedStripesMaximum).map { TreeAPI.Stripe($0, inspector) },
        next: stripes.dropFirst(listedStripesMaximum).first?.index)
    }
  }

  package static let deletions = NodeOperation(
    "files deletions", .get, "/files/deletions", right: .node,
    "List the deleted files and trees that can be restored, the newest first.",
    example: TreeAPI.DeletionsRequest(cursor: nil)
  ) { (request, call) -> TreeAPI.Deletions in
    let last = try request.cursor.map { cursor -> (time: Timestamp, inode: InodeNumber) in
      let numbers = cursor.split(separator: ".")
      guard numbers.count == 2, let time = Int64(numbers[0]), let inode = UInt64(numbers[1]) else {
        throw CommandFailure.invalidCursor
      }
      return (Timestamp(nanoseconds: time), InodeNumber(inode))
    }
    return try await call.withFiles { files in
      try await FileInspector(files.service).read { queries throws(DatabaseError) in
        let names = try await queries.deletions(before: last, maximum: deletionsMaximum + 1)
        var items: [TreeAPI.Deletion] = []
        for name in names.prefix(deletionsMaximum) {
          let directory = try await queries.path(of: name.directory) ?? "/"
          items.append(TreeAPI.Deletion(name, at: FileName.path([name.name], below: directory)))
        }
        let next = items.last.map { "\($0.deleted.nanoseconds).\($0.entry.inode)" }
        return TreeAPI.Deletions(
          items: items, next: names.count > items.count ? next : nil, keptSeconds: call.deletedKeptSeconds)
      }
    }
  }

  package static let removals = NodeOperation(
    "files who-deleted", .get, "/files/removals", right: .node,
    "Find the principals that have deleted, moved or replaced a path or its directories, the newest first.",
    example: TreeAPI.RemovalsRequest(path: "/videos/holiday.mp4", limit: nil), subject: ["path"]
  ) { (request, call) -> TreeAPI.Removals in
    guard request.path.beginsWithSlash else { throw CommandFailure(.usage, "path must begin with /") }
    let limit = request.limit ?? 1
    guard (1...FileInspector.removalsMaximum).contains(limit) else {
      throw CommandFailure(.usage, "limit must be from 1 to \(FileInspector.removalsMaximum)")
    }
    return try await call.withFiles(about: request.path) { files in
      let topic = try await call.node.log().topic(TopicName(NamespaceDomain.topicText))
      let found = try await FileInspector(files.service).removals(
        of: request.path, in: topic.partitions[0], maximum: limit)
      return TreeAPI.Removals(items: found.map(TreeAPI.Removal.init))
    }
  }

  // MARK: Changes

  package static let createDirectory = NodeOperation(
    "files directory create", .post, "/files/directory", right: .node,
    "Create a directory in an existing one.",
    example: example, subject: ["path"]
  ) { (request, call) -> Nothing in
    try await call.withFiles(about: request.path) { files in
      let (directory, name) = try await files.changeableEntry(at: request.path)
      _ = try await files.client.create(.standard(.directory), as: name, in: directory, as: .administrator)
      try await files.client.syncDirectory(directory)
      return Nothing()
    }
  }

  package static let rename = NodeOperation(
    "files rename", .post, "/files/rename", right: .node,
    "Rename or move a file or directory, without replacing another.",
    example: TreeAPI.Rename(path: example.path, destination: "/films"), subject: ["path", "destination"]
  ) { (request, call) -> Nothing in
    guard request.destination.beginsWithSlash else {
      throw CommandFailure(.usage, "destination must begin with /")
    }
    let old = try await call.withFiles(about: request.path) { files -> PathResolver.Entry in
      _ = try await files.attributes(at: request.path)
      return try await files.changeableEntry(at: request.path)
    }
    return try await call.withFiles(about: request.destination) { files in
      let new = try await files.changeableEntry(at: request.destination)
      try await files.client.rename(
        old.name, in: old.directory, to: new.name, in: new.directory, .keep, as: .administrator)
      try await files.client.syncDirectory(new.directory)
      return Nothing()
    }
  }

  package static let delete = NodeOperation(
    "files directory delete", .delete, "/files/directory", right: .node,
    "Delete a directory with everything in it.",
    example: example, kind: .job, audit: .attempted, subject: ["path"]
  ) { (request, call) -> FilesAPI.ChangedFiles in
    let progress = call.progress(ProgressState("deleting", unit: .items("names"), total: nil))
    return try await call.withFiles(about: request.path) { files in
      let client = files.client
      var pending = [try await files.changeableEntry(at: request.path)]
      var count = 0
      while let (parent, name) = pending.last {
        try Task.checkCancellation()
        let directory = try await client.lookUp(name, in: parent, as: .administrator).inode
        let entries = try await client.entries(
          of: directory, after: 0, maximum: removalsAtOnce, keepsAccessTime: true, as: .administrator)
        if entries.isEmpty {
          try await client.removeDirectory(name, in: parent, as: .administrator)
          pending.removeLast()
          count += 1
        }
        for entry in entries where entry.attributes.kind == .directory {
          pending.append((directory, entry.name))
        }
        let leaves = entries.filter { $0.attributes.kind != .directory }
        try await withThrowingDiscardingTaskGroup { group in
          for leaf in leaves {
            group.addTask { try await client.unlink(leaf.name, in: directory, as: .administrator) }
          }
        }
        count += leaves.count
        progress.advance(to: count)
      }
      return FilesAPI.ChangedFiles(changed: count)
    }
  }
}

extension DirectorySearch {
  fileprivate init(_ request: TreeAPI.Listing, in directory: InodeNumber) throws {
    self.init(in: directory)
    text = request.search ?? ""
    guard text.utf8.count <= NamespaceLimits.nameBytesMaximum, !text.utf8.contains(0) else {
      throw CommandFailure(.usage, "search has at most \(NamespaceLimits.nameBytesMaximum) bytes, and no NUL")
    }
    let member = request.order ?? Order.name.rawValue
    isDescending = member.hasPrefix("-")
    guard let order = Order(rawValue: String(member.dropFirst(isDescending ? 1 : 0))) else {
      throw CommandFailure(.usage, "order must be name, size or modified, after - for the largest first")
    }
    self.order = order
    guard let parts = request.cursor?.split(separator: ".") else { return }
    // The kind of mistake in a cursor is of no use to the client.
    guard parts.count == 2, let value = Int64(parts[0]), let name = try? Base64.url.decode(String(parts[1]))
    else { throw CommandFailure.invalidCursor }
    last = Place(value: value, name: name)
  }
}

extension DirectorySearch.Place {
  fileprivate var cursor: String { "\(value).\(Base64.url.encode(name.readable))" }
}

extension NodeCall {
  fileprivate var deletedKeptSeconds: Int64 {
    node.configuration.effectiveFiles.deletedFilesKept.components.seconds
  }
}

extension FilesFeature.Running {
  /// A symbolic link at the end of the path is not followed.
  func attributes(at path: String) async throws -> FileAttributes {
    try await client.attributes(of: try await paths.inode(at: path, followsLast: false))
  }

  fileprivate func changeableEntry(at path: String) async throws -> PathResolver.Entry {
    if try PathResolver.names(of: path).first == FileName.staging {
      throw CommandFailure(.data, "/.uploads is reserved for unfinished uploads")
    }
    let entry = try await paths.entry(at: path)
    if entry.directory.isInSnapshot { throw FileOperationError.snapshotIsReadOnly }
    return entry
  }
}
