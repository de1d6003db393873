import Core
import Disk
import FileInterface
import FilesProtocol
import HTTP
import HTTPServer
import Namespace
import Runtime
import XML

/// LOCK and UNLOCK.
extension FileRequest {
  private static let ownerBytesMaximum = 2048
  private static let lockSecondsMaximum = 3600

  func lock(_ body: XMLNode?) async throws -> HTTPResponse {
    guard let body else { return try await refreshLock() }
    let isExclusive = body["lockscope"]?["exclusive"] != nil
    guard body.name == .dav("lockinfo"), body["locktype"]?["write"] != nil,
      isExclusive || body["lockscope"]?["shared"] != nil,
      body["owner"]?.document.count ?? 0 <= Self.ownerBytesMaximum
    else {
      throw HTTPError.badRequest(
        code: "invalid_lockinfo", "not a request for a write lock with a short owner")
    }
    let isDeep = try depth(allowing: [0]) == nil
    return try await server.paths.withLock(path) {
      let existing = try await find(path)
      var unmapped: Entry?
      if let existing {
        guard existing.isServed else { throw HTTPError.forbidden("neither a file nor a directory") }
        try Permissions.check(.write, of: existing, for: caller)
        try await checkLockable(existing, isDeep: isDeep)
        try await checkConditions(existing)
      } else {
        unmapped = try await writableEntry()
      }
      let now = server.time.monotonic
      let lock = PathLock(
        token: "urn:uuid:\(UUID.random())", root: path.names,
        isDirectory: existing?.isDirectory == true,
        isExclusive: isExclusive, isDeep: isDeep, user: user.name,
        owner: body["owner"]?.document ?? ByteBuffer(), expiry: now.advanced(by: timeout))
      if let refusal = try await files.lock(lock) { throw HTTPError(refusal, of: lock) }
      if let unmapped {
        do throws(FileOperationError) {
          _ = try await files.create(
            .standard(.file), as: path.name, in: unmapped.directory.inode, as: caller)
        } catch {
          try await uncancelled { try await files.unlock([lock]) }.get()
          throw error
        }
      }
      var response = HTTPResponse(
        unmapped == nil ? 200 : 201, xml: .dav("prop", [discovery([lock], at: now)]))
      response.fields.append("Lock-Token", "<\(lock.token)>")
      return response
    }
  }

  /// Throws 403 if a lock of the user would bind something that the user cannot change. The lock then keeps others from adding
  /// such a thing.
  func checkLockable(_ resource: FileAttributes, isDeep: Bool) async throws {
    if caller.user == 0 { return }
    var directories: [InodeNumber] = []
    func check(_ file: FileAttributes) throws {
      // An owner can change the mode. The sticky bit protects the names of others.
      if file.user != caller.user {
        try Permissions.check(file.isDirectory ? .changeNames : .write, of: file, for: caller)
        if file.isDirectory && file.mode & 0o1000 != 0 { throw FileOperationError(.accessDenied) }
      }
      if isDeep && file.isDirectory { directories.append(file.inode) }
    }
    do {
      try check(resource)
      while let directory = directories.popLast() {
        try await files.forEachEntry(of: directory, as: .root) { member in
          if directory != .root || member.name != StagingDirectory.name { try check(member.attributes) }
        }
      }
    } catch let error as FileOperationError where error.number == .accessDenied {
      throw HTTPError.forbidden("a lock must not cover files or directories that its user cannot change")
    }
  }

  private func refreshLock() async throws -> HTTPResponse {
    let tokens = ifHeader.tokens
    if tokens.isEmpty {
      throw HTTPError.badRequest(code: "no_lock_token", "a refresh needs a lock token in If")
    }
    try await checkConditions(try await find(path))
    guard var lock = locks(on: path).first(where: { $0.user == user.name && tokens.contains($0.token) })
    else {
      throw HTTPError(412, condition: "lock-token-matches-request-uri")
    }
    let now = server.time.monotonic
    lock.expiry = now.advanced(by: timeout)
    guard try await files.refresh(lock) else {
      throw HTTPError(412, condition: "lock-token-matches-request-uri")
    }
    return HTTPResponse(200, xml: .dav("prop", [discovery([lock], at: now)]))
  }

  func unlock() async throws -> HTTPResponse {
    guard let token = head.fields["lock-token"] else {
      throw HTTPError.badRequest(code: "no_lock_token", "UNLOCK needs a Lock-Token")
    }
    guard let lock = locks(on: path).first(where: { "<\($0.token)>" == token }) else {
      throw HTTPError(409, condition: "lock-token-matches-request-uri")
    }
    guard lock.user == user.name || user.role == .admin else {
      throw HTTPError.forbidden("the lock belongs to another user")
    }
    try await files.unlock([lock])
    return HTTPResponse(204)
  }

  /// The first value of Timeout, up to the maximum. Servers may choose any, so that a malformed one is no error.
  private var timeout: Duration {
    let first = head.fields["timeout"]?.lowercasedASCII.prefix { $0 != "," && $0 != " " } ?? ""
    let seconds = first.hasPrefix("second-") ? Int(first.dropFirst(7)) : nil
    return .seconds(max(1, min(seconds ?? .max, Self.lockSecondsMaximum)))
  }
}

extension ReadingRequest {
  /// The property `lockdiscovery`.
  func discovery(_ locks: [PathLock], at now: MonotonicInstant) -> XMLNode {
    let active = locks.map { lock in
      var parts = Self.lockKind(isExclusive: lock.isExclusive)
      parts.append(.dav("depth", text: lock.isDeep ? "infinity" : "0"))
      // An empty owner is no document.
      if let owner = try? XMLNode(parsing: lock.owner) { parts.append(owner) }
      parts.append(.dav("timeout", text: "Second-\(max(lock.expiry, now).since(now).components.seconds)"))
      parts.append(.dav("locktoken", [.dav("href", text: lock.token)]))
      parts.append(.dav("lockroot", [.dav("href", text: lock.href)]))
      return XMLNode.dav("activelock", parts)
    }
    return .dav("lockdiscovery", active)
  }

  static func lockKind(isExclusive: Bool) -> [XMLNode] {
    [.dav("lockscope", [.dav(isExclusive ? "exclusive" : "shared")]), .dav("locktype", [.dav("write")])]
  }
}

extension PathLock {
  var href: String { ResourcePath(names: root).href(isDirectory: isDirectory) }
}

extension HTTPError {
  fileprivate init(_ refusal: PathLocks.Refusal, of lock: PathLock) {
    switch refusal {
    case .conflict(let other): self.init(423, condition: "no-conflicting-lock", href: other.href)
    case .inUse: self.init(423, condition: "no-conflicting-lock", href: lock.href)
    case .tooMany: self.init(507, code: "too_many_locks", "a user may have \(PathLocks.perUserMaximum) locks")
    }
  }
}
