import Core
import Disk
import FileInterface
import FileService
import FilesClient
import FilesGateway
import FilesProtocol
import FilesTestKit
import GRPC
import Namespace
import Runtime
import TestKit
import Testing

/// Each test forces one order of events around a crash of the node.
@Suite("Locks and writes across a crash of the node") struct RecoveryTests {
  /// A client with a file, and a rival that uses the node's files directly.
  private struct Scene: Sendable {
    let node: NodeFixture
    /// The first loop connects, the second is free to be stalled.
    let group: EventLoopGroup
    let client: RemoteFileSystem
    let inode: InodeNumber

    var rival: ModelFileSystem { node.model.model }

    static func with(_ body: (Scene) async throws -> Void) async throws {
      // The client notices a crash only at its next call.
      try await NodeFixture.with({ $0.service.lifetime = .seconds(3600) }) { node in
        let group = try NodeFixture.loops("recovery")
        let client = try node.client(on: group)
        let result = await Result {
          let file = try await client.create(
            NewNode(.file, mode: 0o644), as: ByteBuffer("a"), in: .root, as: .root)
          try await body(Scene(node: node, group: group, client: client, inode: file.inode))
        }
        await client.close()
        await group.shutdown()
        try result.get()
      }
    }

    func open(_ mode: OpenMode = [.read, .write]) async throws -> FileHandle {
      try await client.open(inode, mode, as: .root).handle
    }

    func restart() async throws {
      try await node.crash()
      try await node.start()
    }

    func reconnect() async throws {
      _ = try await group.loops[0].run { () throws(FileOperationError) in
        try await client.attributes(of: inode)
      }
    }

    /// Takes a lock for the rival.
    func take(_ lock: RangeLock) async throws -> FileHandle {
      let handle = try await rival.open(inode, [.read, .write], as: .root).handle
      try await rival.lock(lock, of: handle, waits: false)
      return handle
    }

    func excludesRival() async throws -> Bool {
      let handle = try await rival.open(inode, [.read, .write], as: .root).handle
      return try await rival.conflict(with: RecoveryTests.lock(of: 2), of: handle) != nil
    }

    func content(of inode: InodeNumber) async throws -> ByteBuffer {
      try await rival.read(try await rival.open(inode, .read, as: .root).handle, at: 0, count: 100)
    }

    /// Runs a call whose response the client reads only after it has restored its files in the next session.
    func withLateResponse(
      to step: ModelFileSystem.Step, isDone: () async throws -> Bool,
      _ call: @escaping @Sendable () async throws(FileOperationError) -> Void,
      afterRestart: () async throws -> Void = {}
    ) async throws {
      let loop = group.loops[1]
      let resume = ThreadSemaphore()
      let isStalled = LockedValue(false)
      rival.hook.withLock {
        $0 = { current in
          guard current == step else { return }
          rival.hook.withLock { $0 = nil }
          await withCheckedContinuation { stalled in
            loop.post { _ in
              isStalled.withLock { $0 = true }
              stalled.resume()
              resume.wait()
            }
          }
        }
      }
      async let called: Void = loop.run(call)
      do {
        defer { resume.signal() }
        try await waitUntil { try await isStalled.withLock({ $0 }) ? isDone() : false }
        // The node sends the response before it responds to this.
        for loop in node.group.loops { await loop.run {} }
        try await reconnect()
        try await restart()
        try await afterRestart()
        try await reconnect()
      }
      try await called
    }
  }

  private static func lock(of owner: UInt64, isExclusive: Bool = true) -> RangeLock {
    RangeLock(
      owner: LockOwner(client: UUID(high: 0, low: owner), number: owner, isWholeFile: false),
      isExclusive: isExclusive, range: 0..<100, process: 0)
  }

  private let own = lock(of: 1)

  @Test func reclaimsLocksAndRepeatsWrites() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open()
      try await scene.client.lock(own, of: handle, waits: false)
      try await scene.client.write(ByteBuffer("kept"), to: handle, at: 0)
      try await scene.restart()
      #expect(try await scene.content(of: scene.inode).isEmpty)
      try await scene.reconnect()
      #expect(try await scene.excludesRival())
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("kept"))
    }
  }

  // MARK: Truncations

  private static let old = ByteBuffer("the old content")

  /// Gives the file content with a modification time, and lets the next crash undo truncations.
  private func prepareOld(_ scene: Scene, modified: AttributeChange.Time = .now) async throws {
    let handle = try await scene.open()
    try await scene.client.write(Self.old, to: handle, at: 0)
    try await scene.client.close(handle)
    _ = try await scene.client.setAttributes(
      AttributeChange(modified: modified), of: scene.inode, through: nil, as: .root)
    scene.node.model.losesTruncations = true
  }

  @Test(
    arguments: [[.write, .truncate], [.write, .truncate, .append], .write] as [OpenMode],
    [.now, .at(Timestamp(nanoseconds: 4_000_000_000_000_000_000))] as [AttributeChange.Time])
  func repeatsATruncationBeforeTheWrites(mode: OpenMode, modified: AttributeChange.Time) async throws {
    try await Scene.with { scene in
      try await prepareOld(scene, modified: modified)
      let handle = try await scene.open(mode)
      if !mode.contains(.truncate) {
        _ = try await scene.client.setAttributes(
          AttributeChange(size: 0), of: scene.inode, through: handle, as: .root)
      }
      try await scene.client.write(ByteBuffer("new"), to: handle, at: 0)
      try await scene.restart()
      if !mode.contains(.append) { #expect(try await scene.content(of: scene.inode) == Self.old) }
      try await scene.client.close(handle)
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("new"))
    }
  }

  @Test func doesNotRepeatATruncationThatAnotherClientHasSynced() async throws {
    try await Scene.with { scene in
      try await prepareOld(scene)
      let handle = try await scene.open([.write, .truncate])
      try await scene.node.withClient { other in
        let handle = try await other.open(scene.inode, .write, as: .root).handle
        try await other.write(ByteBuffer("synced"), to: handle, at: 0)
        try await other.sync(handle)
      }
      try await scene.restart()
      try await scene.client.close(handle)
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("synced"))
    }
  }

  @Test(arguments: [false, true]) func repeatsATruncationAfterALateResponse(isOpen: Bool) async throws {
    try await Scene.with { scene in
      try await prepareOld(scene)
      let handle = LockedValue(isOpen ? try await scene.open() : nil)
      try await scene.withLateResponse(
        to: isOpen ? .setAttributes : .open, isDone: { scene.node.model.hasUnflushedWrites },
        { () throws(FileOperationError) in
          if let open = handle.withLock({ $0 }) {
            _ = try await scene.client.setAttributes(
              AttributeChange(size: 0), of: scene.inode, through: open, as: .root)
          } else {
            let opened = try await scene.client.open(scene.inode, [.write, .truncate], as: .root)
            handle.withLock { $0 = opened.handle }
          }
        })
      let opened = try #require(handle.withLock { $0 })
      try await scene.client.write(ByteBuffer("new"), to: opened, at: 0)
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("new"))
    }
  }

  @Test func executesANumberedTruncationOnce() async throws {
    try await Scene.with { scene in
      let channel = try scene.node.channel()
      let other = try await scene.rival.open(scene.inode, .write, as: .root).handle
      var request = Wormfs_SetAttrRequest(AttributeChange(size: 0))
      request.ref.ino = scene.inode.rawValue
      request.request = 1
      for expected in ["", "theirs"] {
        try await scene.rival.write(ByteBuffer("theirs"), to: other, at: 0)
        _ = try await channel.unary(Wormfs_WormFSService.Methods.setAttr, request)
        #expect(try await scene.content(of: scene.inode) == ByteBuffer(expected))
      }
      await channel.close(within: .zero)
    }
  }

  @Test func executesAWriteOnceDuringWhichTheConnectionIsLost() async throws {
    try await Scene.with { scene in
      try await scene.node.withClient("admin", { $0.keepalive = .milliseconds(200) }) { client in
        let handle = try await client.open(scene.inode, .write, as: .root).handle
        let writes = LockedValue(0)
        let resume = ThreadSemaphore()
        scene.rival.hook.withLock {
          $0 = { step in
            guard step == .write else { return }
            writes.withLock { $0 += 1 }
            guard writes.withLock({ $0 }) == 1 else { return }
            for loop in scene.node.group.loops where loop !== EventLoop.current {
              loop.post { _ in resume.wait() }
            }
            resume.wait()
          }
        }
        async let written: Void = client.write(ByteBuffer("once"), to: handle, at: 0)
        do {
          defer { for _ in scene.node.group.loops { resume.signal() } }
          try await waitUntil { writes.withLock { $0 } > 0 }
          // The node hangs until a more patient client has given up.
          let other = try scene.node.client { $0.outageTimeout = .seconds(1) }
          _ = await errorNumber { () throws(FileOperationError) in try await other.attributes(of: .root) }
          await other.close()
        }
        try await written
        #expect(writes.withLock { $0 } == 1)
      }
    }
  }

  // MARK: Changes of other clients

  /// The content is "the old content" before. A write with the offset nil is a flush by another client, like a checkpoint.
  struct Case: Sendable {
    var mode: OpenMode
    var writes: [(UInt64?, String)]
    /// The write of another client after the restart. If it has no bytes, only the time is set.
    var other: (mode: OpenMode, offset: UInt64, bytes: String)?
    var result: String
    var fails = false
  }

  private static let cases = [
    Case(
      mode: .truncate, writes: [], other: (.truncate, 0, "a longer, new content"),
      result: "a longer, new content",
      fails: true),
    Case(mode: .truncate, writes: [(0, "mine")], other: (.truncate, 0, "new"), result: "new", fails: true),
    Case(mode: .truncate, writes: [(0, "mine")], other: ([], 0, ""), result: "the old content", fails: true),
    Case(mode: .truncate, writes: [(20, "mine")], other: ([], 0, ""), result: "the old content", fails: true),
    Case(
      mode: .append, writes: [(0, "mine")], other: (.append, 0, "!"), result: "the old content!", fails: true),
    Case(mode: .append, writes: [(0, "mine")], other: (.truncate, 0, "new"), result: "new", fails: true),
    Case(mode: [], writes: [(4, "own")], other: ([], 4, "new"), result: "the new content", fails: true),
    Case(mode: .append, writes: [(0, "!")], other: ([], 4, "new"), result: "the new content!"),
    Case(mode: [], writes: [(15, "1")], other: ([], 16, "2"), result: "the old content12"),
    Case(mode: [], writes: [(0, "THE"), (nil, ""), (2, "Y OLD")], result: "THY OLD content"),
    Case(mode: .append, writes: [(0, "1"), (nil, ""), (0, "2")], result: "the old content12"),
    Case(
      mode: .truncate, writes: [(0, "a longer, new text"), (nil, ""), (18, "!"), (0, "A")],
      result: "A longer, new text!"),
  ]

  @Test(arguments: cases) func repeatsOnlyWhatHarmsNobody(_ row: Case) async throws {
    try await Scene.with { scene in
      try await prepareOld(scene)
      let handle = try await scene.open(row.mode.union(.write))
      let other = scene.node.model.anotherClient()
      for (offset, bytes) in row.writes {
        if let offset {
          try await scene.client.write(ByteBuffer(bytes), to: handle, at: offset)
        } else {
          try await other.close(try await other.open(scene.inode, .write, as: .root).handle)
        }
      }
      try await scene.restart()
      if let (mode, offset, bytes) = row.other {
        let opened = try await other.open(scene.inode, mode.union(.write), as: .root).handle
        if !bytes.isEmpty { try await other.write(ByteBuffer(bytes), to: opened, at: offset) }
        try await other.close(opened)
        _ = try await other.setAttributes(
          AttributeChange(modified: .now), of: scene.inode, through: nil, as: .root)
      }
      let expected: ErrorNumber? = row.fails ? .inputOutput : nil
      if row.fails {
        let error = await errorNumber { () throws(FileOperationError) in
          try await scene.client.write(ByteBuffer("late"), to: handle, at: 50)
        }
        #expect(error == expected)
      }
      #expect(
        await errorNumber { () throws(FileOperationError) in try await scene.client.sync(handle) } == expected
      )
      #expect(
        await errorNumber { () throws(FileOperationError) in try await scene.client.close(handle) }
          == expected)
      #expect(try await scene.content(of: scene.inode) == ByteBuffer(row.result))
    }
  }

  /// Before its response is read, the node restarts, and another client may store something.
  @Test(arguments: [false, true], [nil, "the new content"])
  func sendsAChangeAgainOnlyIfThatHarmsNobody(truncates: Bool, theirs: String?) async throws {
    try await Scene.with { scene in
      try await prepareOld(scene)
      let client = scene.client
      let handle = try await scene.open()
      // The client has to learn the generation that its own flush gives the file.
      try await client.write(ByteBuffer("THE"), to: handle, at: 0)
      try await client.write(ByteBuffer("!"), to: handle, at: 15)
      try await client.sync(handle)
      let failure = LockedValue<ErrorNumber?>(nil)
      try await scene.withLateResponse(
        to: truncates ? .setAttributes : .write, isDone: { scene.node.model.hasUnflushedWrites },
        {
          let error = await errorNumber { () throws(FileOperationError) in
            guard truncates else { return try await client.write(ByteBuffer("own"), to: handle, at: 4) }
            _ = try await client.setAttributes(
              AttributeChange(size: 0), of: scene.inode, through: handle, as: .root)
          }
          failure.withLock { $0 = error }
        },
        afterRestart: {
          guard let theirs else { return }
          let other = scene.node.model.anotherClient()
          let opened = try await other.open(scene.inode, [.write, .truncate], as: .root).handle
          try await other.write(ByteBuffer(theirs), to: opened, at: 0)
          try await other.sync(opened)
        })
      #expect(failure.withLock { $0 } == (theirs == nil ? nil : .inputOutput))
      #expect(
        try await scene.content(of: scene.inode)
          == ByteBuffer(theirs ?? (truncates ? "" : "THE own content!")))
    }
  }

  @Test func repeatsATruncationAfterItsOwnChangeOfTheMode() async throws {
    try await Scene.with { scene in
      try await prepareOld(scene)
      let handle = try await scene.open([.write, .truncate])
      _ = try await scene.client.setAttributes(
        AttributeChange(mode: 0o600), of: scene.inode, through: nil, as: .root)
      try await scene.restart()
      try await scene.client.close(handle)
      #expect(try await scene.content(of: scene.inode).isEmpty)
    }
  }

  // MARK: Locks and appends

  @Test func acquiresAgainAfterALateGrant() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open()
      try await scene.withLateResponse(to: .lock, isDone: scene.excludesRival) {
        () throws(FileOperationError) in
        try await scene.client.lock(own, of: handle, waits: true)
      }
      #expect(try await scene.excludesRival())
    }
  }

  @Test func appendsAgainAfterALateResponse() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open([.write, .append])
      try await scene.withLateResponse(
        to: .write, isDone: { try await !scene.content(of: scene.inode).isEmpty },
        { () throws(FileOperationError) in try await scene.client.write(ByteBuffer("line"), to: handle, at: 0)
        })
      try await scene.client.sync(handle)
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("line"))
    }
  }

  @Test func appendsAgainBehindWhatTheLastHolderAppended() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open([.write, .append])
      let other = try await scene.rival.open(scene.inode, .write, as: .root).handle
      try await scene.rival.write(ByteBuffer("line"), to: other, at: 0)
      try await scene.client.lock(own, of: handle, waits: false)
      try await scene.withLateResponse(
        to: .write, isDone: { try await scene.content(of: scene.inode).count == 8 },
        { () throws(FileOperationError) in try await scene.client.write(ByteBuffer("line"), to: handle, at: 0)
        })
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("lineline"))
    }
  }

  @Test func forgetsALockThatWasReleasedThroughAnotherHandle() async throws {
    try await Scene.with { scene in
      let first = try await scene.open()
      let second = try await scene.open()
      try await scene.client.lock(own, of: first, waits: false)
      try await scene.client.unlock(own.range, of: own.owner, of: second)
      try await scene.restart()
      try await scene.reconnect()
      #expect(try await !scene.excludesRival())
    }
  }

  @Test func reclaimsTheWeakerLockDuringADowngrade() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open()
      try await scene.client.lock(own, of: handle, waits: false)
      let shared = Self.lock(of: 2, isExclusive: false)
      let probe = try await scene.rival.open(scene.inode, .read, as: .root).handle
      try await scene.withLateResponse(
        to: .lock,
        isDone: {
          await errorNumber { () throws(FileOperationError) in
            try await scene.rival.lock(shared, of: probe, waits: false)
          } == nil
        },
        { () throws(FileOperationError) in
          try await scene.client.lock(Self.lock(of: 1, isExclusive: false), of: handle, waits: false)
        })
      try await scene.client.sync(handle)
    }
  }

  @Test func doesNotRepeatWritesAfterAnUnlock() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open()
      try await scene.client.lock(own, of: handle, waits: false)
      try await scene.client.write(ByteBuffer("first"), to: handle, at: 0)
      try await scene.client.unlock(own.range, of: own.owner, of: handle)
      try await scene.restart()
      try await scene.rival.write(ByteBuffer("later"), to: try await scene.take(Self.lock(of: 2)), at: 0)
      try await scene.client.close(handle)
      #expect(try await scene.content(of: scene.inode) == ByteBuffer("later"))
    }
  }

  @Test(arguments: [false, true]) func aSyncFailsOnceIfFlushedWritesMayBeLost(reboots: Bool) async throws {
    try await Scene.with { scene in
      let handle = try await scene.open()
      try await scene.client.write(ByteBuffer("flushed"), to: handle, at: 0)
      try await scene.client.flush(handle)
      try await scene.node.crash()
      try await scene.node.start(bootID: reboots ? "next" : "")
      let error = await errorNumber { () throws(FileOperationError) in try await scene.client.sync(handle) }
      #expect(error == (reboots ? .inputOutput : nil))
      try await scene.client.sync(handle)
    }
  }

  @Test(.timeLimit(.minutes(10))) func flushesFilesThatStayOpen() async throws {
    try await Scene.with { scene in
      try await scene.node.withClient("admin", { $0.keptTime = .milliseconds(10) }) { client in
        let handle = try await client.open(scene.inode, .write, as: .root).handle
        try await client.write(ByteBuffer("old"), to: handle, at: 0)
        try await waitUntil { !scene.node.model.hasUnflushedWrites }
      }
    }
  }

  @Test func fencesWritersAfterTheLossOfALock() async throws {
    try await Scene.with { scene in
      let locked = try await scene.open()
      let data = try await scene.client.createAndOpen(
        NewNode(.file, mode: 0o644), as: ByteBuffer("data"), in: .root, .write, as: .root)
      let reader = try await scene.client.open(data.attributes.inode, .read, as: .root).handle
      try await scene.client.lock(own, of: locked, waits: false)
      for handle in [locked, data.handle] {
        try await scene.client.write(ByteBuffer("stale"), to: handle, at: 0)
      }
      try await scene.restart()
      _ = try await scene.take(Self.lock(of: 2))
      for handle in [locked, data.handle] {
        #expect(
          await errorNumber { () throws(FileOperationError) in try await scene.client.sync(handle) }
            == .inputOutput)
      }
      #expect(try await scene.content(of: scene.inode).isEmpty)
      #expect(try await scene.client.read(reader, at: 0, count: 10).isEmpty)
      try await scene.client.sync(try await scene.open())
    }
  }

  enum Change: CaseIterable { case truncate, open, openTruncating, createTruncating, unlink, rename }

  @Test(arguments: Change.allCases) func refusesAChangeDuringWhichLocksAreLost(_ change: Change) async throws
  {
    try await Scene.with { scene in
      let client = scene.client
      let name = ByteBuffer("data")
      let node = NewNode(.file, mode: 0o644)
      let data = try await scene.rival.createAndOpen(node, as: name, in: .root, .write, as: .root)
      let inode = data.attributes.inode
      func call() async throws(FileOperationError) {
        switch change {
        case .truncate:
          _ = try await client.setAttributes(AttributeChange(size: 0), of: inode, through: nil, as: .root)
        case .open: _ = try await client.open(inode, .write, as: .root)
        case .openTruncating: _ = try await client.open(inode, [.write, .truncate], as: .root)
        case .createTruncating:
          _ = try await client.createAndOpen(node, as: name, in: .root, [.write, .truncate], as: .root)
        case .unlink: try await client.unlink(name, in: .root, as: .root)
        case .rename:
          try await client.rename(ByteBuffer("a"), in: .root, to: name, in: .root, .replace, as: .root)
        }
      }
      try await client.lock(own, of: try await scene.open(), waits: false)
      try await scene.restart()
      _ = try await scene.take(Self.lock(of: 2))
      try await scene.rival.write(ByteBuffer("theirs"), to: data.handle, at: 0)
      // The first try is made in the session that has ended.
      #expect(await errorNumber(call) == .inputOutput)
      #expect(try await client.lookUp(name, in: .root, as: .root).inode == inode)
      #expect(try await scene.content(of: inode) == ByteBuffer("theirs"))
      try await call()
    }
  }

  @Test func refusesAFileThatWasHeldWhileLocksWereLost() async throws {
    try await Scene.with { scene in
      let client = scene.client
      let file = NewFile(
        InodeNumber(1000), NewInode(.file, mode: 0o644), name: ByteBuffer("held"), in: .root, as: .root,
        at: try await client.attributes(of: .root).created)
      func call() async throws(FileOperationError) {
        _ = try await client.store(file, content: ByteBuffer("ours"), .write)
      }
      try await client.lock(own, of: try await scene.open(), waits: false)
      try await scene.restart()
      _ = try await scene.take(Self.lock(of: 2))
      #expect(await errorNumber(call) == .inputOutput)
    }
  }

  @Test(.timeLimit(.minutes(10))) func aWaitForALockOutlastsAShutdownWithoutDelayingIt() async throws {
    try await Scene.with { scene in
      let handle = try await scene.open()
      let held = try await scene.take(Self.lock(of: 2))
      let isWaiting = LockedValue(false)
      scene.rival.hook.withLock { $0 = { step in if step == .lock { isWaiting.withLock { $0 = true } } } }
      async let granted: Void = scene.client.lock(own, of: handle, waits: true)
      try await waitUntil { isWaiting.withLock { $0 } }
      await scene.node.stop(deadline: SystemTime().monotonic.advanced(by: .seconds(600)))
      try await scene.node.start()
      try await scene.rival.close(held)
      try await granted
      #expect(try await scene.excludesRival())
    }
  }

  @Test func survivesACrashWhileFilesAreRestored() async throws {
    try await Scene.with { scene in
      var handles: [FileHandle] = []
      for _ in 0..<200 { handles.append(try await scene.open()) }
      try await scene.client.lock(own, of: handles[0], waits: false)
      try await scene.restart()
      let opened = LockedValue(0)
      scene.rival.hook.withLock { $0 = { step in if step == .open { opened.withLock { $0 += 1 } } } }
      async let reconnected: Void = scene.reconnect()
      try await waitUntil { opened.withLock({ $0 }) > 0 }
      try await scene.restart()
      try await reconnected
      for handle in handles { try await scene.client.sync(handle) }
      #expect(try await scene.excludesRival())
    }
  }
}
