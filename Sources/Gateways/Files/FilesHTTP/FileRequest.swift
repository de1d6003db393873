import Core
import Disk
import FileInterface
import FilesProtocol
import HTTP
import Namespace
import Runtime

/// A request of an authenticated user, as far as the request only reads.
protocol ReadingRequest: Sendable {
  associatedtype Server: FilesResponder

  var head: HTTPRequestHead { get }
  var path: ResourcePath { get }
  var user: FileUser { get }
  var caller: Caller { get }
  var server: Server { get }
  var ifHeader: IfHeader { get }
  var reader: any FileReading { get }
  func locks(on path: ResourcePath) -> [PathLock]
}

extension ReadingRequest {
  /// A new, empty reservation for the content that this request reads.
  func contentMemory() -> MemoryBudget.Reservation { .init(server.contentMemory, user: user.name) }

  /// The value of Depth; nil for infinity, which is the default.
  func depth(allowing allowed: [Int]) throws(HTTPError) -> Int? {
    guard let text = head.fields["depth"], text.lowercasedASCII != "infinity" else { return nil }
    guard let depth = allowed.first(where: { "\($0)" == text }) else {
      throw .badRequest(code: "invalid_depth", "\(head.method) does not allow this Depth")
    }
    return depth
  }

  /// Symbolic links are not followed, so that no path leads around a lock.
  func find(_ path: ResourcePath) async throws -> FileAttributes? {
    if path.isRoot { return try await reader.attributes(of: .root) }
    if path.isStaging { throw HTTPError.forbidden("the name is reserved for uploads") }
    var found: FileAttributes?
    for name in path.names {
      found = try await reader.find(name, in: found?.inode ?? .root, as: caller)
      if found == nil { break }
    }
    return found
  }

  /// The file or directory of the request.
  func resource() async throws -> FileAttributes {
    guard let found = try await find(path) else { throw HTTPError.notFound() }
    guard found.isServed else { throw HTTPError.forbidden("neither a file nor a directory") }
    return found
  }

  /// False for entries that no URL reaches.
  func isListed(_ name: ByteBuffer) -> Bool {
    String(validating: name) != nil && !(path.isRoot && name == StagingDirectory.name)
  }

  /// Evaluates If and the conditions of RFC 9110. Returns false for 304.
  @discardableResult
  func checkConditions(_ resource: FileAttributes?) async throws -> Bool {
    let now = server.time.wall
    let result = HTTPConditions(head, resource?.validators(at: now), now: now.seconds)
    if result == .failed { throw HTTPError.preconditionFailed }
    var holds = ifHeader.lists.isEmpty
    for list in ifHeader.lists where !holds { holds = try await evaluate(list, resource) }
    if !holds { throw HTTPError.preconditionFailed }
    return result == .hold
  }

  private func evaluate(_ list: IfHeader.List, _ resource: FileAttributes?) async throws -> Bool {
    var subject: ResourcePath? = path
    var tag: EntityTag? = resource?.entityTag
    if let reference = list.resource {
      subject = try ResourcePath(reference: reference, authority: head.authority)
      // A resource that the user cannot reach has no state (RFC 4918 section 10.4.4).
      do {
        tag = if let subject, !subject.isStaging { try await find(subject)?.entityTag } else { nil }
      } catch let error as FileOperationError where error.number == .accessDenied {
        tag = nil
      }
    }
    let tokens = subject.map { locks(on: $0).map(\.token) } ?? []
    return list.conditions.allSatisfy { condition in
      switch condition.subject {
      case .token(let token): tokens.contains(token) != condition.isNegated
      case .entityTag(let other): (tag?.matchesStrongly(other) == true) != condition.isNegated
      }
    }
  }
}

/// A request on the node that runs the file system, with the checks that all changes share.
struct FileRequest: ReadingRequest {
  /// A name in a directory, which need not exist.
  struct Entry {
    let path: ResourcePath
    let directory: FileAttributes
    let existing: FileAttributes?
  }

  let head: HTTPRequestHead
  let path: ResourcePath
  let user: FileUser
  let server: FilesHTTPHandler
  let ifHeader: IfHeader

  init(_ head: HTTPRequestHead, path: ResourcePath, user: FileUser, server: FilesHTTPHandler)
    throws(HTTPError)
  {
    self.head = head
    self.path = path
    self.user = user
    self.server = server
    let values = head.fields.values(of: "if")
    ifHeader = try IfHeader(parsing: values.isEmpty ? nil : values.joined(separator: " "))
  }

  var files: any WebDAVOperations { server.files }
  var reader: any FileReading { server.files }

  var caller: Caller {
    var caller = user.caller
    caller.needsCheck = server.configuration.checksPermissions
    return caller
  }

  /// - Throws: 409 without the parent directory, or 404 if the entry `mustExist`.
  func entry(at path: ResourcePath, mustExist: Bool = false) async throws -> Entry {
    if path.isRoot || path.isStaging { throw HTTPError.forbidden("the path cannot be changed") }
    guard let directory = try await find(path.parent), directory.isDirectory else {
      throw mustExist ? HTTPError.notFound() : HTTPError.conflict("the parent directory does not exist")
    }
    let existing = try await files.find(path.name, in: directory.inode, as: caller)
    return Entry(path: path, directory: directory, existing: existing)
  }

  // MARK: Checks

  /// Checks the permission to create, replace or remove an entry, before the first step of doing so.
  func checkChange(of entry: Entry) throws(FileOperationError) {
    // Otherwise a MOVE would fail only after its destination is gone, and a PUT after its upload.
    if (entry.existing ?? entry.directory).inode.isInSnapshot { throw .snapshotIsReadOnly }
    guard let existing = entry.existing else {
      return try Permissions.check(.changeNames, of: entry.directory, for: caller)
    }
    try Permissions.checkRemoval(of: existing, from: entry.directory, by: caller)
    try checkRangeLocks(of: existing)
  }

  /// A program that has locked a file would not notice that it was replaced or removed, and would go on writing to the old one.
  func checkRangeLocks(of file: FileAttributes) throws(FileOperationError) {
    if files.hasRangeLocks(file.inode) { throw FileOperationError(.busy, "a program has locked the file") }
  }

  func locks(on path: ResourcePath) -> [PathLock] {
    files.pathLocks.covering(path.names, at: server.time.monotonic)
  }

  /// Throws 423 unless the request has the tokens that a change of `path` needs.
  ///
  /// - Parameter changesName: true if the name is created or removed, which changes its parent and all below it.
  func checkLocks(_ path: ResourcePath, changesName: Bool) throws(HTTPError) {
    let tokens = ifHeader.tokens
    let missing = files.pathLocks.protecting(path.names, changesName: changesName, at: server.time.monotonic)
      .first { group in !group.contains { $0.user == user.name && tokens.contains($0.token) } }
    if let lock = missing?.first { throw HTTPError(423, condition: "lock-token-submitted", href: lock.href) }
  }
}
