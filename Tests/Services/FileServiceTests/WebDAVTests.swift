import Core
import Disk
import FileInterface
import FileService
import Namespace
import Runtime
import Testing

private func path(_ text: String) -> PathLock.Path {
  text.split(separator: "/").map { ByteBuffer(String($0)) }
}

private func pathLock(
  _ root: String, isDeep: Bool = false, token: String = "token", user: String = "ann",
  expiry: MonotonicInstant = .never
) -> PathLock {
  PathLock(
    token: token, root: path(root), isDirectory: true, isExclusive: false, isDeep: isDeep, user: user,
    expiry: expiry)
}

@Suite("The rules of path locks") struct PathLocksTests {
  private let now = MonotonicInstant(nanoseconds: 1)
  private let expiry = MonotonicInstant(nanoseconds: 2)

  /// The lock is on /a/b. Columns: it is deep, the path, its content is protected, its name is protected.
  @Test(arguments: [
    (false, "/a/b", true, true), (false, "/a", false, true), (false, "/a/c", false, false),
    (false, "/a/b/c", false, true), (false, "/a/b/c/d", false, false), (false, "/a/bb", false, false),
    (true, "/a/b/c", true, true), (true, "/a/b/c/d", true, true), (true, "/a/c", false, false),
  ])
  func scope(isDeep: Bool, changed: String, protectsContent: Bool, protectsName: Bool) {
    var locks = PathLocks()
    _ = locks.add(pathLock("/a/b", isDeep: isDeep, expiry: expiry), at: now)
    #expect(locks.protecting(path(changed), changesName: false, at: now).isEmpty != protectsContent)
    #expect(locks.protecting(path(changed), changesName: true, at: now).isEmpty != protectsName)
    #expect(locks.protecting(path(changed), changesName: true, at: expiry).isEmpty)
  }

  @Test func aRefreshedLockBindsUntilItsNewExpiry() {
    var locks = PathLocks()
    var lock = pathLock("/a", expiry: expiry)
    _ = locks.add(lock, at: now)
    #expect(!locks.mayBind(at: expiry))
    lock.expiry = .never
    locks.refresh(lock)
    #expect(locks.mayBind(at: expiry))
  }

  @Test func limitsTheUnexpiredLocksOfEachUser() {
    var locks = PathLocks()
    func isGranted(_ number: Int, _ user: String, at time: MonotonicInstant) -> Bool {
      locks.add(pathLock("/", token: "\(number)", user: user, expiry: expiry), at: time) == nil
    }
    #expect((0..<PathLocks.perUserMaximum).filter { !isGranted($0, "ann", at: now) }.isEmpty)
    #expect(!isGranted(-1, "ann", at: now))
    #expect(isGranted(-2, "bob", at: now))
    #expect(isGranted(-3, "ann", at: expiry))
  }
}

@Suite("The operations for WebDAV") struct WebDAVTests {
  private static let gateway = PathLocks.gateway
  private static let mount = UUID(high: 0, low: 2)

  @Test func aWaitForARangeLockEndsWithThePathLock() async throws {
    try await FileServiceFixture().withService(creatingDisks: false) { service in
      let gateway = service.connect(as: Self.gateway)
      let mount = service.connect(as: Self.mount)
      let handle = try await mount.open(mount.make(.file, "/file"), .read, as: .root).handle
      #expect(try await gateway.lock(pathLock("/file")) == nil)
      let range = RangeLock(
        owner: LockOwner(client: mount.id, number: 1, isWholeFile: false), isExclusive: false, range: 0..<1,
        process: 1)
      async let waiting: Void = mount.lock(range, of: handle, waits: true)
      await #expect(throws: FileOperationError(.wouldBlock)) {
        try await mount.lock(range, of: handle, waits: false)
      }
      try await gateway.unlock([pathLock("/file")])
      try await waiting
    }
  }

  @Test func aClientThatReturnsAfterARestartReopensALockedFile() async throws {
    try await FileServiceFixture().withService(creatingDisks: false) { service in
      let gateway = service.connect(as: Self.gateway)
      let mount = service.connect(as: Self.mount)
      let file = try await mount.make(.file, "/file")
      #expect(try await gateway.lock(pathLock("/file")) == nil)
      await #expect(throws: FileOperationError.self) { try await mount.open(file, .write, as: .root) }
      _ = try await mount.open(file, [.write, .reopen], as: .root)
    }
  }

  /// /a/source is to replace /tree. Another client renames something before /tree/inner/member is removed.
  @Test(arguments: [
    ("/a", "/b", true), ("/a", "/tree/a", false), ("/a/source", "/tree/inner/member", false),
    ("/a/source", "/a/other", false), ("/tree/inner", "/a/inner", false), ("/tree", "/a/source/tree", false),
  ])
  func aReplacementRemovesNothingAfterAHarmfulRename(old: String, new: String, isRemoved: Bool) async throws {
    try await FileServiceFixture().withService(creatingDisks: false) { service in
      let files = service.connect(as: Self.gateway)
      var made: [InodeNumber] = []
      for name in ["/a", "/a/source", "/tree", "/tree/inner", "/tree/inner/member"] {
        made.append(try await files.make(.directory, name))
      }
      let replacement = Replacement(of: made[2], by: made[1], named: ByteBuffer("source"), in: made[0])
      let resolver = PathResolver(files: files, caller: .root)
      let from = try await resolver.entry(at: old)
      let to = try await resolver.entry(at: new)
      try await files.rename(
        from.name, in: from.directory, to: to.name, in: to.directory, .replace, as: .root)
      var failure: FileOperationError?
      do throws(FileOperationError) {
        try await files.remove(ByteBuffer("member"), in: made[3], for: replacement, as: .root)
      } catch {
        failure = error
      }
      #expect(failure == (isRemoved ? nil : Replacement.renamed))
      #expect(try await files.entries(of: made[3], after: 0, maximum: 1, as: .root).isEmpty == isRemoved)
    }
  }
}

extension LocalFileOperations {
  fileprivate func make(_ kind: InodeKind, _ path: String) async throws -> InodeNumber {
    let entry = try await PathResolver(files: self, caller: .root).entry(at: path)
    return try await create(NewNode(kind, mode: 0o755), as: entry.name, in: entry.directory, as: .root).inode
  }
}
