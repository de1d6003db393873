import Core
import Disk
import FileInterface
import FilesTestKit
import Namespace
import Runtime

/// The model as a node has it that keeps written content in memory until it is flushed: `crash` undoes other writes.
final class CrashingFileSystem: FileOperations {
  /// The content that a write or a truncation to zero has replaced.
  private struct Undo {
    let inode: InodeNumber
    let size: UInt64
    let modified: Timestamp
    let offset: UInt64
    let bytes: ByteBuffer
  }

  private struct State {
    var undo: [Undo] = []
    var inodes: [FileHandle: InodeNumber] = [:]
    var isCrashing = false
    var losesTruncations = false
    var loss: Loss?
  }

  enum Loss: CaseIterable { case request, response }

  let model: ModelFileSystem
  private let state: LockedValue<State>
  /// The commits and changes of attributes of each file. The generations of the model also count unflushed writes.
  private let generations: LockedValue<[InodeNumber: UInt64]>
  /// Held during writes, so that what they replace is known.
  private let writing: AsyncMutex

  init() {
    model = ModelFileSystem()
    state = LockedValue(State())
    generations = LockedValue([:])
    writing = AsyncMutex()
  }

  private init(sharing other: CrashingFileSystem) {
    model = other.model.anotherClient()
    state = other.state
    generations = other.generations
    writing = other.writing
  }

  func anotherClient() -> CrashingFileSystem { CrashingFileSystem(sharing: self) }

  /// True if the next crash also undoes truncations to zero that were not flushed. Their old content is then read, which tests
  /// that compare access times or cut huge files cannot afford.
  var losesTruncations: Bool {
    get { state.withLock { $0.losesTruncations } }
    set { state.withLock { $0.losesTruncations = newValue } }
  }

  var hasUnflushedWrites: Bool { state.withLock { !$0.undo.isEmpty } }

  /// The message that the next change loses; nil once it has. The client is told that the call was interrupted.
  var loss: Loss? {
    get { state.withLock { $0.loss } }
    set { state.withLock { $0.loss = newValue } }
  }

  private func change<Output>(_ body: () async throws(FileOperationError) -> Output)
    async throws(FileOperationError) -> Output
  {
    guard let loss else { return try await body() }
    if loss == .response { _ = try await body() }
    self.loss = nil
    throw FileOperationError(.interrupted)
  }

  /// Loses the writes that were not flushed.
  ///
  /// - Parameter stop: ends the server, which closes all files. That stores nothing.
  func crash(_ stop: () async -> Void) async throws(FileOperationError) {
    state.withLock { $0.isCrashing = true }
    await stop()
    let undo = state.withLock { state in
      defer { state = State() }
      return state.undo.reversed()
    }
    for write in undo {
      do throws(FileOperationError) {
        let opened = try await model.open(write.inode, .write, as: .root)
        try await model.write(write.bytes, to: opened.handle, at: write.offset)
        _ = try await model.setAttributes(
          AttributeChange(size: write.size, modified: .at(write.modified)), of: write.inode, through: nil,
          as: .root)
        try await model.close(opened.handle)
      } catch {
        // The file was removed.
        if error.number.rawValue != 116 { throw error }
      }
    }
  }

  private func store(_ inode: InodeNumber?) {
    let commits = state.withLock { state in
      if state.isCrashing || !state.undo.contains(where: { $0.inode == inode }) { return false }
      state.undo.removeAll { $0.inode == inode }
      return true
    }
    if let inode, commits { raiseGeneration(of: inode) }
  }

  private func raiseGeneration(of inode: InodeNumber) { generations.withLock { $0[inode, default: 1] += 1 } }

  private func reported(_ attributes: FileAttributes) -> FileAttributes {
    var result = attributes
    result.generation = generations.withLock { $0[attributes.inode, default: 1] }
    return result
  }

  private func opened(_ file: OpenedFile) -> OpenedFile {
    state.withLock { $0.inodes[file.handle] = file.attributes.inode }
    return OpenedFile(handle: file.handle, attributes: reported(file.attributes))
  }

  // MARK: Content

  private func undo(of inode: InodeNumber, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> Undo
  {
    let attributes = try await model.attributes(of: inode)
    let reader = try await model.open(inode, .read, as: Caller(user: 0, group: 0, needsCheck: false))
    let old = try await model.read(reader.handle, at: offset, count: count)
    try await model.close(reader.handle)
    return Undo(
      inode: inode, size: attributes.size, modified: attributes.modified, offset: offset, bytes: old)
  }

  /// Runs an operation that empties a file through a handle for writing.
  private func emptying<Output>(
    _ inode: InodeNumber, _ body: () async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output {
    guard losesTruncations else {
      store(inode)
      return try await body()
    }
    let undo = try await undo(of: inode, at: 0, count: Int(try await model.attributes(of: inode).size))
    let output = try await body()
    state.withLock { $0.undo.append(undo) }
    return output
  }

  func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64) async throws(FileOperationError) {
    await writing.lock()
    defer { writing.unlock() }
    if let inode = state.withLock({ $0.inodes[handle] }) {
      let undo = try await undo(of: inode, at: offset, count: bytes.count)
      state.withLock { $0.undo.append(undo) }
    }
    try await model.write(bytes, to: handle, at: offset)
  }

  func settleWrites() {}

  func flush(_ handle: FileHandle) async throws(FileOperationError) {
    try await model.flush(handle)
    store(state.withLock { $0.inodes[handle] })
  }

  func sync(_ handle: FileHandle) async throws(FileOperationError) {
    try await model.sync(handle)
    store(state.withLock { $0.inodes[handle] })
  }

  func close(_ handle: FileHandle) async throws(FileOperationError) {
    try await model.close(handle)
    store(state.withLock { $0.inodes.removeValue(forKey: handle) })
  }

  func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  {
    try await model.share(count, at: offset, of: source, with: handle)
  }

  func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  {
    try await model.seek(handle, from: offset, toHole: toHole)
  }

  func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle) async throws(FileOperationError) {
    store(state.withLock { $0.inodes[handle] })
    try await change { () throws(FileOperationError) in
      try await model.allocate(range, mode: mode, of: handle)
    }
  }

  func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes {
    if change.size == 0 && handle != nil {
      return try await emptying(inode) { () throws(FileOperationError) in
        reported(try await model.setAttributes(change, of: inode, through: handle, as: caller))
      }
    }
    if change.size != nil { store(inode) }
    let attributes = try await self.change { () throws(FileOperationError) in
      try await model.setAttributes(change, of: inode, through: handle, as: caller)
    }
    if change != AttributeChange() { raiseGeneration(of: inode) }
    return reported(attributes)
  }

  func createAndOpen(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  ) async throws(FileOperationError) -> OpenedFile {
    let file = try await change { () throws(FileOperationError) in
      try await model.createAndOpen(node, as: name, in: directory, mode, as: caller)
    }
    if mode.contains(.truncate) { store(file.attributes.inode) }
    return opened(file)
  }

  func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    guard mode.contains(.truncate) else { return opened(try await model.open(inode, mode, as: caller)) }
    return try await emptying(inode) { () throws(FileOperationError) in
      opened(try await model.open(inode, mode, as: caller))
    }
  }

  // MARK: Everything else

  func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  { try await model.lookUp(name, in: directory, as: caller) }

  func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    reported(try await model.attributes(of: inode))
  }

  func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer {
    try await model.target(ofLink: inode)
  }

  func create(_ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await change { () throws(FileOperationError) in
      try await model.create(node, as: name, in: directory, as: caller)
    }
  }

  func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await change { () throws(FileOperationError) in
      try await model.link(inode, as: name, in: directory, as: caller)
    }
  }

  func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await change { () throws(FileOperationError) in
      try await model.unlink(name, in: directory, as: caller)
    }
  }

  func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await change { () throws(FileOperationError) in
      try await model.removeDirectory(name, in: directory, as: caller)
    }
  }

  func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller
  ) async throws(FileOperationError) {
    try await change { () throws(FileOperationError) in
      try await model.rename(name, in: directory, to: newName, in: newDirectory, mode, as: caller)
    }
  }

  func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [FileInterface.DirectoryEntry]
  {
    try await model.entries(
      of: directory, after: cookie, maximum: maximum, keepsAccessTime: keepsAccessTime, as: caller)
  }

  func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  {
    try await model.read(handle, at: offset, count: count)
  }

  func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError) {
    try await model.syncDirectory(inode)
  }

  func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  {
    try await model.extendedAttribute(name, of: inode)
  }

  func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer] {
    try await model.extendedAttributes(of: inode)
  }

  func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) {
    try await change { () throws(FileOperationError) in
      try await model.setExtendedAttribute(name, to: value, mode, of: inode, as: caller)
    }
  }

  func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await change { () throws(FileOperationError) in
      try await model.removeExtendedAttribute(name, of: inode, as: caller)
    }
  }

  func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError) -> RangeLock? {
    try await model.conflict(with: lock, of: handle)
  }

  func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    try await model.lock(lock, of: handle, waits: waits)
  }

  func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    try await model.unlock(range, of: owner, of: handle)
  }

  func statistics() async throws(FileOperationError) -> FileSystemStatistics { try await model.statistics() }

  func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void) async throws(FileOperationError)
  {
    try await model.watch(deliver)
  }
}
