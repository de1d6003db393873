import Core
import Disk
import FileInterface
import FilesProtocol
import Namespace
import Runtime
import Synchronization

/// An open file of the client, which outlives the session in which it was opened.
final class RemoteFile: Sendable {
  /// A write or a truncation to zero since the last flush. The node may have it only in memory.
  struct Write: Sendable {
    let number: UInt64
    let offset: UInt64
    let bytes: ByteBuffer
    /// The size of the file before, as far as the client knows; `max` if a truncation did not learn it.
    var formerSize: UInt64
    /// The generation that the file had when the change was done, or an earlier one.
    var generation: UInt64
    var isDone: Bool

    var isTruncation: Bool { bytes.isEmpty }
    var keptBytes: Int { max(bytes.count, 1) }
    var end: UInt64 { offset + UInt64(bytes.count) }
  }

  private struct State {
    var session: NodeSession
    var handle: ByteBuffer
    var writes: [UInt64: Write] = [:]
    var lastWrite: UInt64 = 0
    var isPostponed = false
    /// The reason for which the file cannot be used any more.
    var failure: FileOperationError?
    /// The error of lost writes, for the next flush.
    var loss: FileOperationError?
    /// The error of all further changes and flushes, after changes could not be repeated.
    var refusal: FileOperationError?
    /// The end of the file, as far as this client knows.
    var end: UInt64
    /// The last generation that the node has reported.
    var generation: UInt64
    var version: ContentVersion
    var isVersionOutdated = false
    var reopened: FileAttributes?
  }

  let inode: InodeNumber
  /// Without emptying the file.
  let mode: OpenMode
  let caller: Caller
  /// Held while an operation opens the file in another session.
  let reopening = AsyncMutex()
  private let kept: KeptBytes
  private let state: LockedValue<State>

  init(
    _ attributes: FileAttributes, _ mode: OpenMode, _ caller: Caller, handle: ByteBuffer,
    in session: NodeSession,
    _ kept: KeptBytes
  ) {
    inode = attributes.inode
    self.mode = mode.subtracting([.truncate, .exclusive])
    self.caller = caller
    self.kept = kept
    state = LockedValue(
      State(
        session: session, handle: handle, end: attributes.size, generation: attributes.generation,
        version: ContentVersion(attributes)))
  }

  deinit { drop { _ in true } }

  // MARK: The handle

  /// The handle in a session; nil if the file is not open in it.
  func handle(in session: NodeSession) throws(CallError) -> ByteBuffer? {
    try state.withLock { (state) throws(CallError) in
      if let failure = state.failure { throw .failed(failure) }
      return state.session === session ? state.handle : nil
    }
  }

  /// Returns false if the node has to be told by a call.
  func post(_ notice: HandleNotice) -> Bool {
    state.withLock { $0.failure == nil && !$0.session.isAbandoned && $0.session.post(notice, of: $0.handle) }
  }

  func attach(_ opened: OpenFiles.Opened, in session: NodeSession) throws(CallError) {
    try state.withLock { (state) throws(CallError) in
      if session.isAbandoned { throw .sessionEnded }
      state.handle = opened.handle
      state.reopened = opened.attributes
      state.session = session
      if !state.writes.isEmpty { state.isVersionOutdated = true }
    }
  }

  /// The file as the former sessions have left it, before this client repeated its writes.
  var reopened: FileAttributes? { state.withLock { $0.reopened } }

  var lastSession: NodeSession { state.withLock { $0.session } }

  var hasFailed: Bool { state.withLock { $0.failure != nil } }

  /// Makes the file unusable.
  func fail(_ error: FileOperationError) {
    let losesWrites = state.withLock { state in
      state.failure = error
      return !state.writes.isEmpty
    }
    if losesWrites { lose(FileOperationError(.inputOutput, "writes were lost: \(error)")) }
  }

  // MARK: Writes

  var hasWrites: Bool { state.withLock { !$0.writes.isEmpty } }

  var hasOnlyTruncation: Bool { state.withLock { $0.writes.values.allSatisfy(\.isTruncation) } }

  /// The writes in their order.
  var writes: [Write] { state.withLock { $0.writes.values.sorted { $0.number < $1.number } } }

  var end: UInt64 {
    get { state.withLock { $0.end } }
    set { state.withLock { $0.end = newValue } }
  }

  /// The content as the node has last reported it to this client.
  var version: ContentVersion {
    get { state.withLock { $0.version } }
    set {
      state.withLock {
        $0.version = newValue
        $0.isVersionOutdated = false
      }
    }
  }

  /// True if this client has written since, without getting the attributes back.
  var isVersionOutdated: Bool { state.withLock { $0.isVersionOutdated } }

  /// Keeps a write, or without bytes a truncation, until the file is flushed.
  ///
  /// - Parameter generation: that of the node's response; nil if the write is not done yet.
  @discardableResult
  func keep(_ bytes: ByteBuffer, at offset: UInt64, formerSize: UInt64, doneIn generation: UInt64?) -> UInt64
  {
    state.withLock { state in
      state.lastWrite += 1
      state.generation = generation ?? state.generation
      let write = Write(
        number: state.lastWrite, offset: offset, bytes: bytes, formerSize: formerSize,
        generation: state.generation, isDone: generation != nil)
      kept.add(write.keptBytes)
      state.writes[write.number] = write
      return write.number
    }
  }

  /// Returns true if a periodic flush should leave the file out, which happens every other time while its content is being
  /// replaced. The flush might fall just after the truncation, and make an empty or partial file durable.
  func postponeFlush() -> Bool {
    state.withLock { state in
      state.isPostponed = !state.isPostponed && state.writes.values.contains(where: \.isTruncation)
      return state.isPostponed
    }
  }

  /// - Parameter attributes: those of the node's response, if it has any.
  func finish(_ number: UInt64, _ attributes: Wormfs_Attr?) {
    state.withLock { state in
      guard var write = state.writes[number] else { return }
      state.end = attributes?.size ?? max(state.end, write.end)
      if let attributes {
        write.generation = attributes.generation
        state.generation = attributes.generation
      } else {
        state.isVersionOutdated = true
      }
      write.formerSize = min(write.formerSize, state.end)
      write.isDone = true
      state.writes[number] = write
    }
  }

  /// Notes that a write is sent again.
  func resume(_ number: UInt64) { state.withLock { $0.writes[number]?.isDone = false } }

  /// Notes that the generation has risen by one because of a change that left the content alone.
  func advance(to generation: UInt64) {
    state.withLock { state in
      for number in Array(state.writes.keys) where state.writes[number]?.generation == generation &- 1 {
        state.writes[number]?.generation = generation
      }
      state.generation = generation
    }
  }

  /// The numbers of writes that a flush stores which begins now.
  var doneWrites: Set<UInt64> {
    state.withLock { state in Set(state.writes.values.lazy.filter(\.isDone).map(\.number)) }
  }

  /// Forgets writes.
  func drop(_ isDropped: (UInt64) -> Bool) {
    let bytes = state.withLock { state in
      var bytes = 0
      for (number, write) in state.writes where isDropped(number) {
        bytes += write.keptBytes
        state.writes[number] = nil
      }
      return bytes
    }
    kept.add(-bytes)
  }

  /// Forgets all writes, and has the next flush fail.
  func lose(_ error: FileOperationError) {
    drop { _ in true }
    state.withLock { $0.loss = $0.loss ?? error }
  }

  /// Forgets all writes, and has all further ones and all flushes fail. The file keeps its locks.
  func discard(_ error: FileOperationError) {
    state.withLock { $0.refusal = error }
    drop { _ in true }
  }

  func checkWritable() throws(CallError) {
    if let refusal = state.withLock({ $0.refusal }) { throw .failed(refusal) }
  }

  /// Throws the error of lost writes, once, or that of discarded ones.
  func reportLoss() throws(FileOperationError) {
    if let loss = state.withLock({ $0.loss.take() ?? $0.refusal }) { throw loss }
  }
}

/// The size of all writes that a client keeps.
final class KeptBytes: Sendable {
  let maximum: Int
  private let bytes = Atomic<Int>(0)

  init(maximum: Int) { self.maximum = maximum }

  var count: Int { bytes.load(ordering: .relaxed) }

  func add(_ count: Int) { bytes.wrappingAdd(count, ordering: .relaxed) }
}
