import Core
import Runtime
import Sync
import SyncProtocol

/// The chunks of one space on their way from its home server to a client.
///
/// All users share the connection to the home server, so it never waits for a client. Chunks wait here instead, in the user's share of
/// the memory for responses, and the pull fails when that is used up.
///
/// `@unchecked Sendable`: used on the loop of the client's connection only.
final class ForwardedPull: @unchecked Sendable {
  /// The memory of a waiting frame besides its bytes.
  private static let frameOverhead = 128

  private let space: SpaceID
  private let entry: PullCall.Space
  private let callID: String
  private let workarounds: ClientWorkarounds
  private let memory: MemoryBudget.Reservation
  private let changed: AsyncCondition
  /// The waiting frames: the oldest are in `leaving`, in reverse order.
  private var arriving: [ByteBuffer] = []
  private var leaving: [ByteBuffer] = []
  private var bytes = 0
  private var isComplete = false
  /// Set when the client gets no more chunks.
  private(set) var failure: RPCError?

  init(of space: SpaceID, _ entry: PullCall.Space, call id: String, on connection: SyncConnection) {
    self.space = space
    self.entry = entry
    callID = id
    workarounds = connection.workarounds
    memory = MemoryBudget.Reservation(connection.hub.sendBudget, user: connection.responseMemory?.user)
    changed = AsyncCondition(connection.loop)
  }

  // MARK: From the home server

  /// Reads the response of the home server, however slow the client is.
  func receive(from server: HomeServer) async throws(PeerError) {
    defer {
      isComplete = true
      changed.wake()
    }
    try await server.pull(entry) { name, data throws(PeerError) in try add(frame(name, data)) }
  }

  private func add(_ frame: ByteBuffer) throws(PeerError) {
    if failure == nil, !memory.tryResize(to: bytes + Self.size(of: frame)) { fail(.unreadResponses) }
    guard failure == nil else { throw .unwanted }
    bytes += Self.size(of: frame)
    arriving.append(frame)
    changed.wake()
  }

  private func frame(_ name: String, _ data: ByteBuffer?) throws(PeerError) -> ByteBuffer {
    switch name {
    case "pull.begin": try frame(data, \PullBegin.space)
    case "pull.record": try frame(data, \PulledRecord.space)
    case "pull.membership": try frame(data, \PulledMembership.space)
    case "pull.file": try frame(data, \PulledFile.space)
    case "pull.commit": try frame(data, \PullCommit.space)
    default: throw .invalidChunk("its name is unknown")
    }
  }

  /// Clients store a chunk in the space that it names, so a home server may name only the one that it was asked for. The chunk is
  /// encoded again, because a client's decoder might find another space in the original bytes.
  private func frame<Chunk: SyncChunk>(
    _ data: ByteBuffer?, _ spaceField: WritableKeyPath<Chunk, String>
  ) throws(PeerError) -> ByteBuffer {
    var chunk: Chunk
    do { chunk = try Chunk(decoding: data ?? ByteBuffer()) } catch {
      throw .invalidChunk("\(Chunk.name) is malformed: \(error)")
    }
    guard SpaceID(named: chunk[keyPath: spaceField]) == space else {
      throw .invalidChunk("\(Chunk.name) names a space other than \(space)")
    }
    chunk[keyPath: spaceField] = entry.id
    if let commit = chunk as? PullCommit {
      workarounds.pullSends(space, since: entry.since, upTo: commit.cursor)
    }
    return .chunk(id: callID, chunk)
  }

  // MARK: To the client

  /// Sends the chunks as they arrive, until the home server has no more.
  func send(to chunks: inout ChunkWriter) async throws(RPCError) {
    while true {
      if let failure { throw failure }
      if let frame = takeFrame() {
        do { try await chunks.send(frame: frame) } catch { fail(error) }
      } else if isComplete {
        return
      } else if await changed.wait(until: .never) == .cancelled {
        fail(.internal)
      }
    }
  }

  private func takeFrame() -> ByteBuffer? {
    if leaving.isEmpty {
      leaving = arriving.reversed()
      arriving = []
    }
    guard let frame = leaving.popLast() else { return nil }
    bytes -= Self.size(of: frame)
    memory.resize(to: bytes)
    return frame
  }

  /// Frees the memory at once, since the client may never read again.
  private func fail(_ error: RPCError) {
    failure = error
    arriving = []
    leaving = []
    bytes = 0
    memory.resize(to: 0)
  }

  private static func size(of frame: ByteBuffer) -> Int { frame.capacity + frameOverhead }
}
