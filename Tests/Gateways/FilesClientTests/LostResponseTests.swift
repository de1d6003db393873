import Core
import Disk
import FileInterface
import FilesClient
import FilesTestKit
import Namespace
import Runtime
import TestKit
import Testing

/// The root directory has the file `a`, with content and an extended attribute. A call is lost, and then the node restarts.
@Suite("Changes that are under way when the node is lost") struct LostResponseTests {
  enum Change: CaseIterable {
    case makeDirectory, create, createExclusively, link, unlink, rename, mode, setAttribute, removeAttribute,
      punch
  }

  private static let a = ByteBuffer("a")
  private static let b = ByteBuffer("b")
  private static let old = ByteBuffer("user.old")
  private static let new = ByteBuffer("user.new")

  private static func make(_ change: Change, of file: OpenedFile, in files: some FileOperations)
    async throws(FileOperationError)
  {
    let inode = file.attributes.inode
    switch change {
    case .makeDirectory:
      _ = try await files.create(NewNode(.directory, mode: 0o755), as: b, in: .root, as: .root)
    case .create, .createExclusively:
      let mode: OpenMode = change == .create ? .write : [.write, .exclusive]
      _ = try await files.createAndOpen(NewNode(.file, mode: 0o644), as: b, in: .root, mode, as: .root)
    case .link: _ = try await files.link(inode, as: b, in: .root, as: .root)
    case .unlink: try await files.unlink(b, in: .root, as: .root)
    case .rename: try await files.rename(a, in: .root, to: b, in: .root, .replace, as: .root)
    case .mode:
      _ = try await files.setAttributes(AttributeChange(mode: 0o666), of: inode, through: nil, as: .root)
    case .setAttribute:
      try await files.setExtendedAttribute(new, to: a, .createOrReplace, of: inode, as: .root)
    case .removeAttribute: try await files.removeExtendedAttribute(old, of: inode, as: .root)
    case .punch: try await files.allocate(0..<1, mode: 3, of: file.handle)
    }
  }

  private static func undo(_ change: Change, of inode: InodeNumber, in files: ModelFileSystem) async throws {
    switch change {
    case .makeDirectory: try await files.removeDirectory(b, in: .root, as: .root)
    case .create, .createExclusively, .link: try await files.unlink(b, in: .root, as: .root)
    case .unlink: _ = try await files.link(inode, as: b, in: .root, as: .root)
    case .rename: try await files.rename(b, in: .root, to: a, in: .root, .replace, as: .root)
    case .mode:
      _ = try await files.setAttributes(AttributeChange(mode: 0o644), of: inode, through: nil, as: .root)
    case .setAttribute: try await files.removeExtendedAttribute(new, of: inode, as: .root)
    case .removeAttribute:
      try await files.setExtendedAttribute(old, to: a, .createOrReplace, of: inode, as: .root)
    case .punch: try await files.write(a, to: try await files.open(inode, .write, as: .root).handle, at: 0)
    }
  }

  private static func state(of inode: InodeNumber, in files: ModelFileSystem) async throws -> [ByteBuffer] {
    let names = try await files.entries(of: .root, after: 0, maximum: 10, as: .root).map(\.name)
    let file = try await files.open(inode, .read, as: .root)
    let content = try await files.read(file.handle, at: 0, count: 10)
    return try await names + files.extendedAttributes(of: inode) + [
      content, ByteBuffer("\(file.attributes.mode)"),
    ]
  }

  /// Returns the error of the call, and whether the files are as before it.
  private func run(_ change: Change, losing loss: CrashingFileSystem.Loss, isUndone: Bool = false)
    async throws
    -> (error: ErrorNumber?, isAsBefore: Bool)
  {
    var outcome: (ErrorNumber?, Bool) = (nil, false)
    try await NodeFixture.with { node in
      try await node.withClient { client in
        let rival = node.model.model
        let file = try await client.createAndOpen(
          NewNode(.file, mode: 0o644), as: Self.a, in: .root, .write, as: .root)
        let inode = file.attributes.inode
        try await client.write(Self.a, to: file.handle, at: 0)
        try await client.sync(file.handle)
        try await client.setExtendedAttribute(Self.old, to: Self.a, .createOrReplace, of: inode, as: .root)
        if change == .unlink { _ = try await client.link(inode, as: Self.b, in: .root, as: .root) }
        // The kernel does this before a change.
        _ = try await client.lookUp(Self.a, in: .root, as: .root)
        let before = try await Self.state(of: inode, in: rival)

        node.model.loss = loss
        async let error = errorNumber { () throws(FileOperationError) in
          try await Self.make(change, of: file, in: client)
        }
        try await waitUntil { node.model.loss == nil }
        if isUndone { try await Self.undo(change, of: inode, in: rival) }
        try await node.crash()
        try await node.start()
        outcome = (await error, try await Self.state(of: inode, in: rival) == before)
      }
    }
    return outcome
  }

  @Test(arguments: Change.allCases) func isNotRepeatedAfterAnotherClientHasUndoneIt(_ change: Change)
    async throws
  {
    let (error, isAsBefore) = try await run(change, losing: .response, isUndone: true)
    #expect(error == .inputOutput && isAsBefore)
  }

  @Test func aTruncationSparesNewContentThatHasTheFormerTime() async throws {
    try await NodeFixture.with { node in
      try await node.withClient { client in
        let rival = node.model
        let file = try await client.createAndOpen(
          NewNode(.file, mode: 0o644), as: Self.a, in: .root, .write, as: .root)
        let inode = file.attributes.inode
        try await client.write(Self.old, to: file.handle, at: 0)
        try await client.sync(file.handle)
        var formerTime = AttributeChange()
        formerTime.modified = .at(try await rival.attributes(of: inode).modified)

        node.model.loss = .response
        async let error = errorNumber { () throws(FileOperationError) in
          _ = try await client.setAttributes(AttributeChange(size: 1), of: inode, through: nil, as: .root)
        }
        try await waitUntil { node.model.loss == nil }
        let handle = try await rival.open(inode, [.read, .write], as: .root).handle
        try await rival.write(Self.new, to: handle, at: 0)
        try await rival.sync(handle)
        _ = try await rival.setAttributes(formerTime, of: inode, through: nil, as: .root)
        try await node.crash()
        try await node.start()
        #expect(await error == .inputOutput)
        #expect(try await Self.state(of: inode, in: rival.model).contains(Self.new))
      }
    }
  }

  @Test(arguments: Change.allCases)
  func isSentAgainIfItWasNotExecuted(_ change: Change) async throws {
    let (error, isAsBefore) = try await run(change, losing: .request)
    #expect(error == nil && !isAsBefore)
  }

  @Test(arguments: [Change.makeDirectory, .create, .createExclusively, .link, .unlink, .rename, .mode])
  func succeedsIfItsResultIsThere(_ change: Change) async throws {
    let (error, isAsBefore) = try await run(change, losing: .response)
    #expect(error == nil && !isAsBefore)
  }
}
