import Core
import Disk
import FileInterface
import HTTP
import HTTPServer
import Namespace
import Runtime
import XML

/// The members of a tree for which an operation failed.
private struct Failures {
  /// Further ones are counted, but not reported.
  static let reportedMaximum = 100

  private(set) var count = 0
  private var responses: [XMLNode] = []

  mutating func add(_ error: any Error, at path: ResourcePath, isDirectory: Bool) throws {
    let status = HTTPError(mapping: error).status
    // These failures concern all members, and end the request.
    if status.category == 5 || status == 401 || error as? FileOperationError == Replacement.renamed {
      throw error
    }
    count += 1
    if count > Self.reportedMaximum { return }
    responses.append(.response(path.href(isDirectory: isDirectory), [.status(status)]))
  }

  /// Nil without a failure.
  var response: HTTPResponse? { count == 0 ? nil : HTTPResponse(207, xml: .dav("multistatus", responses)) }
}

/// MKCOL, DELETE, COPY and MOVE.
extension FileRequest {
  func makeCollection(_ exchange: inout Exchange) async throws -> HTTPResponse {
    if try await exchange.nextChunk() != nil {
      throw HTTPError(415, code: "unsupported_media_type", "MKCOL takes no body")
    }
    return try await server.paths.withLock(path) {
      if try await find(path) != nil { throw FilesHTTPHandler.notAllowed(head.method) }
      let entry = try await entry(at: path)
      try await checkConditions(nil)
      try checkLocks(path, changesName: true)
      _ = try await files.create(
        .standard(.directory), as: path.name, in: entry.directory.inode, as: caller)
      return HTTPResponse(201)
    }
  }

  // MARK: Removing

  func delete() async throws -> HTTPResponse {
    try await server.paths.withLock(path) {
      let (entry, resource) = try await removableEntry()
      var failures = Failures()
      try await remove(resource, at: path, from: entry.directory.inode, &failures)
      return failures.response ?? HTTPResponse(204)
    }
  }

  /// The entry of the request, if it may be deleted or moved now.
  private func removableEntry() async throws -> (Entry, FileAttributes) {
    let entry = try await entry(at: path, mustExist: true)
    guard let resource = entry.existing else { throw HTTPError.notFound() }
    if resource.isDirectory { _ = try depth(allowing: []) }
    try checkChange(of: entry)
    try await checkConditions(resource)
    try checkLocks(path, changesName: true)
    return (entry, resource)
  }

  /// Removes a tree with its locks. Directories above a member that stays are not failures of their own.
  private func remove(
    _ resource: FileAttributes, at path: ResourcePath, from directory: InodeNumber,
    for replacement: Replacement? = nil, _ failures: inout Failures
  ) async throws {
    func removeName() async throws(FileOperationError) {
      if let replacement {
        try await files.remove(path.name, in: directory, for: replacement, as: caller)
      } else if resource.isDirectory {
        try await files.removeDirectory(path.name, in: directory, as: caller)
      } else {
        try await files.unlink(path.name, in: directory, as: caller)
      }
    }
    try checkRangeLocks(of: resource)
    // An empty directory need not be readable.
    do { try await removeName() } catch {
      guard error.number == .notEmpty && resource.isDirectory else { throw error }
      let before = failures.count
      try await forEachMember(of: resource, at: path, &failures) { member, failures in
        try await remove(
          member.attributes, at: path.appending(member.name), from: resource.inode, for: replacement,
          &failures)
      }
      if failures.count > before { return }
      try await removeName()
    }
    try await files.unlock(locks(on: path).filter { $0.root == path.names })
  }

  private func forEachMember(
    of directory: FileAttributes, at path: ResourcePath, _ failures: inout Failures,
    _ body: (FileInterface.DirectoryEntry, inout Failures) async throws -> Void
  ) async throws {
    if path.names.count > ResourcePath.depthMaximum { throw FileOperationError(.nameTooLong) }
    try Permissions.check([.read, .execute], of: directory, for: caller)
    try await files.forEachEntry(of: directory.inode, as: caller) { member in
      try server.checkNotRevoked(user)
      do { try await body(member, &failures) } catch {
        try failures.add(error, at: path.appending(member.name), isDirectory: member.attributes.isDirectory)
      }
    }
  }

  // MARK: Destinations

  private func destination() throws(HTTPError) -> ResourcePath {
    guard let reference = head.fields["destination"] else {
      throw .badRequest(code: "no_destination", "\(head.method) needs a Destination")
    }
    guard let destination = try ResourcePath(reference: reference, authority: head.authority) else {
      throw HTTPError(502, code: "foreign_destination", "the destination is on another server")
    }
    if path.contains(destination) || destination.contains(path) {
      throw .forbidden("the source and the destination overlap")
    }
    return destination
  }

  /// The entry of the destination, if it may be created or replaced now.
  private func replaceableEntry(at destination: ResourcePath) async throws -> Entry {
    let overwrite = head.fields["overwrite"]?.lowercasedASCII ?? "t"
    guard overwrite == "t" || overwrite == "f" else {
      throw HTTPError.badRequest(code: "invalid_overwrite", "Overwrite is T or F")
    }
    let entry = try await entry(at: destination)
    if entry.existing != nil && overwrite == "f" { throw HTTPError.preconditionFailed }
    try checkChange(of: entry)
    try checkLocks(destination, changesName: entry.existing?.kind != .file)
    return entry
  }

  /// Removes the destination, unless a rename can replace it in one step.
  ///
  /// - Parameter directory: has the source.
  private func clear(
    _ target: Entry, for source: FileAttributes, in directory: InodeNumber, _ failures: inout Failures
  ) async throws {
    guard let old = target.existing, old.isDirectory || source.isDirectory else { return }
    let replacement = Replacement(of: old.inode, by: source.inode, named: path.name, in: directory)
    try await remove(old, at: target.path, from: target.directory.inode, for: replacement, &failures)
  }

  // MARK: Moving

  func move() async throws -> HTTPResponse {
    let destination = try destination()
    return try await server.paths.withLock(path, destination) {
      let (source, resource) = try await removableEntry()
      let target = try await replaceableEntry(at: destination)
      if source.directory.inode == target.directory.inode && path.name == destination.name {
        throw Replacement.renamed
      }
      // The rename would fail after the destination is gone.
      if resource.isDirectory && source.directory.inode != target.directory.inode {
        try Permissions.check(.write, of: resource, for: caller)
      }
      // The source comes under the locks of its destination.
      if locks(on: destination).contains(where: \.isDeep) { try await checkLockable(resource, isDeep: true) }
      var failures = Failures()
      try await clear(target, for: resource, in: source.directory.inode, &failures)
      if let response = failures.response { return response }
      if target.existing?.inode == resource.inode {
        // A rename leaves both names of one file. The old name may go only while the file has the new one.
        let replacement = Replacement(
          of: resource.inode, by: resource.inode, named: destination.name, in: target.directory.inode)
        try await files.remove(path.name, in: source.directory.inode, for: replacement, as: caller)
      } else {
        try await files.rename(
          path.name, in: source.directory.inode, to: destination.name, in: target.directory.inode,
          target.existing == nil ? .keep : .replace, as: caller)
      }
      try await files.unlock(files.pathLocks.all(in: path.names))
      return HTTPResponse(target.existing == nil ? 201 : 204)
    }
  }

  // MARK: Copying

  func copy() async throws -> HTTPResponse {
    let destination = try destination()
    let isShallow = try depth(allowing: [0]) == 0
    return try await server.paths.withLock(destination) {
      let origin = try await entry(at: path, mustExist: true)
      guard let source = origin.existing else { throw HTTPError.notFound() }
      guard source.isServed else { throw HTTPError.forbidden("neither a file nor a directory") }
      try Permissions.check(source.isDirectory ? [.read, .execute] : .read, of: source, for: caller)
      try await checkConditions(source)
      let target = try await replaceableEntry(at: destination)
      var failures = Failures()
      if let old = target.existing, source.isDirectory ? !isShallow : old.isDirectory {
        try await checkSpace(forCopyOf: source, replacing: old)
      }
      try await clear(target, for: source, in: origin.directory.inode, &failures)
      if let response = failures.response { return response }
      if source.isDirectory {
        try await copy(
          source, to: destination, in: target.directory.inode, isShallow: isShallow, &failures)
        try await files.syncDirectory(target.directory.inode)
      } else {
        let file = try await files.open(source.inode, .read, as: caller)
        let node = NewNode(.file, mode: source.permissionsWithoutACL)
        try await files.closing(file) {
          try await stage(for: target, newAccess(of: node, in: target.directory)) {
            try await copyContent(of: file, to: $0)
          } then: { staged, inode in
            // Anything may have changed during the copy. A directory that it has removed took its lock tokens along.
            if target.existing?.isDirectory != true { try await checkConditions(source) }
            let current = try await replaceableEntry(at: destination)
            _ = try await publish(
              staged, inode, as: current, newAccess(of: node, in: current.directory),
              attributesOf: source.inode)
          }
        }
      }
      return failures.response ?? HTTPResponse(target.existing == nil ? 201 : 204)
    }
  }

  /// Throws ENOSPC unless a copy fits in the place of its destination, which would otherwise be deleted for good, and in vain.
  private func checkSpace(forCopyOf source: FileAttributes, replacing old: FileAttributes) async throws {
    let needed = try await total(\.size, of: source)
    let freed = try await total(\.storedBytes, of: old)
    guard needed > freed, try await needed - freed > files.statistics().freeBytes else { return }
    throw FileOperationError(.noSpace, "the copy needs \(needed) bytes")
  }

  /// Adds up a size of the files in a tree, as far as the caller can list it.
  private func total(_ size: (FileAttributes) -> UInt64, of node: FileAttributes, depth: Int = 0) async throws
    -> UInt64
  {
    guard node.isDirectory else { return size(node) }
    guard depth < ResourcePath.depthMaximum,
      (try? Permissions.check([.read, .execute], of: node, for: caller)) != nil
    else { return 0 }
    var sum: UInt64 = 0
    try await files.forEachEntry(of: node.inode, as: caller) { member in
      sum += min(try await total(size, of: member.attributes, depth: depth + 1), .max - sum)
    }
    return sum
  }

  /// Copies a tree to a new name. Its files are written in place, like those of cp(1).
  private func copy(
    _ source: FileAttributes, to path: ResourcePath, in directory: InodeNumber, isShallow: Bool = false,
    _ failures: inout Failures
  ) async throws {
    var node = NewNode(source.kind, mode: source.permissionsWithoutACL)
    switch source.kind {
    case .file:
      let file = try await files.open(source.inode, .read, as: caller)
      try await files.closing(file) {
        let copy = try await files.createAndOpen(
          node, as: path.name, in: directory, [.write, .exclusive], as: caller)
        try await files.closing(copy) { try await copyContent(of: file, to: copy) }
        try await copyAttributes(of: source.inode, to: copy.attributes.inode)
      }
    case .directory:
      try Permissions.check(.read, of: source, for: caller)
      node.mode |= 0o700
      let inode = try await files.create(node, as: path.name, in: directory, as: caller).inode
      try await copyAttributes(of: source.inode, to: inode)
      if isShallow { return }
      try await forEachMember(of: source, at: path, &failures) { member, failures in
        try checkLocks(path.appending(member.name), changesName: true)
        try await copy(member.attributes, to: path.appending(member.name), in: inode, &failures)
      }
    case .symbolicLink:
      node.target = try await files.target(ofLink: source.inode)
      _ = try await files.create(node, as: path.name, in: directory, as: caller)
    case .pipe, .socket, .characterDevice, .blockDevice: throw FileOperationError(.notSupported)
    }
  }

  private func copyContent(of source: OpenedFile, to copy: OpenedFile) async throws {
    let size = source.attributes.size
    var done: UInt64 = 0
    while done < size,
      case let shared = try await files.share(
        Int(size - done), at: done, of: source.handle, with: copy.handle), shared > 0
    {
      done += UInt64(shared)
    }
    if done == 0 { try await files.checkSpace(forUploadOf: size, to: copy.handle) }
    try await files.read(Int64(done)..<Int64(size), of: source, into: contentMemory()) {
      bytes, offset in
      try server.checkNotRevoked(user)
      try await files.write(bytes, to: copy.handle, at: offset)
    }
  }
}

extension KeyedMutex<ResourcePath> {
  /// Locks two different paths, always in the same order.
  fileprivate func withLock<Output>(
    _ one: ResourcePath, _ other: ResourcePath, _ body: () async throws -> Output
  ) async throws -> Output {
    let (first, second) = one.href() < other.href() ? (one, other) : (other, one)
    return try await withLock(first) { try await withLock(second, body) }
  }
}
