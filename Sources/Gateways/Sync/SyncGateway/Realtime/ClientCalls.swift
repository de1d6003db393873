import Core
public import Identity
import Observability
import Runtime
import Sync
public import SyncProtocol
import WebSocket

/// The handler of client calls.
public protocol ClientCalls: Sendable {
  /// Verifies an access token. May suspend while the keys of its issuer are fetched.
  func identity(of token: String) async throws(AccessTokenError) -> Identity

  /// True if the user has pushed keys to the personal space, and all of them came from current clients.
  func hasOnlyCurrentClients(_ identity: Identity) async -> Bool

  /// Handles a call on the loop of its connection, whose next call waits for this one.
  ///
  /// `SyncConnection` handles `token.refresh` itself, with `identity(of:)`.
  ///
  /// - Parameter chunks: sends the parts of the response that precede the result.
  /// - Returns: the result, of the type that belongs to the call.
  func respond(
    to call: ClientCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage
}

extension ClientCalls {
  public func hasOnlyCurrentClients(_ identity: Identity) async -> Bool { false }
}

/// The handler of calls and notifications of other servers.
public protocol PeerCalls: Sendable {
  /// Handles a call, as in `ClientCalls`.
  func respond(
    to call: PeerCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage

  /// Handles a notification about a space that may belong to the other server. `SyncConnection` handles
  /// `unsubscribe` itself.
  func handleNotification(_ notification: PeerNotification, from connection: SyncConnection) async
}

/// Sends the chunks of one response.
public struct ChunkWriter: Sendable {
  /// The id of the call.
  let id: String
  private let socket: WebSocket
  private let memory: MemoryBudget.Reservation?
  /// The size of the data that the caller keeps while it sends chunks, such as a page of records.
  var heldBytes = 0
  /// Number of chunks sent.
  public private(set) var count: Int32 = 0
  private(set) var byteCount = 0

  init(call id: String, on socket: WebSocket, memory: MemoryBudget.Reservation?) {
    self.id = id
    self.socket = socket
    self.memory = memory
  }

  /// Counts a frame that may have to wait for the client. Waiting for the budget instead of failing would keep the memory too.
  fileprivate func reserve(_ frame: ByteBuffer) throws(RPCError) {
    let needed = heldBytes + frame.count
    guard let memory, needed > max(memory.bytes, MemoryBudget.smallMessageBytes) else { return }
    guard memory.tryResize(to: needed) else { throw .unreadResponses }
  }

  /// Sends a chunk. Suspends while the client reads too slowly.
  ///
  /// - Throws: an error when the connection has ended or the memory for responses is used up, to be passed on.
  public mutating func send(_ chunk: some SyncChunk) async throws(RPCError) {
    try await send(frame: .chunk(id: id, chunk))
  }

  /// An empty buffer for records of a space, to be sent by this writer.
  public func recordFrames(in space: String) -> RecordFrames { RecordFrames(call: id, in: space) }

  public mutating func send(_ frames: RecordFrames) async throws(RPCError) {
    heldBytes = frames.byteCount
    for index in 0..<frames.count { try await send(frame: frames[index]) }
  }

  mutating func send(frame: ByteBuffer) async throws(RPCError) {
    try reserve(frame)
    do throws(WebSocketError) {
      try await socket.send(.binary(frame))
    } catch {
      throw RPCError(.internal, "the connection has ended")
    }
    count += 1
    byteCount += frame.count
  }
}

extension RPCError {
  static let unreadResponses = RPCError(.rateLimited, "too many responses are unread: try again later")
}

extension SyncConnection {
  /// Handles a call and sends the response.
  func respond(to id: String, _ method: String, _ parameters: ByteBuffer?) async {
    let began = loop.time.monotonic
    await workarounds.callBegan(id: id)
    var chunks = ChunkWriter(call: id, on: socket, memory: responseMemory)
    defer { responseMemory?.resize(to: 0) }
    var response: ByteBuffer
    var failure: RPCError?
    let span = Tracer.process.beginRequest("sync", from: Provenance.current.trace)
    defer { span.end(after: method, failure) }
    do throws(RPCError) {
      let result = try await Provenance(trace: span.context).bind { () throws(RPCError) in
        try await self.result(of: method, parameters, &chunks)
      }
      response = .response(id: id, result)
      // Clients ignore longer frames, and would wait for the response.
      if response.count > SyncLimits.frameBytesMaximum {
        throw RPCError(.payloadTooLarge, "the answer is too large")
      }
      chunks.heldBytes = 0
      try chunks.reserve(response)
    } catch {
      response = .response(id: id, error: error)
      failure = error
    }
    hub.metrics.recordCall(method, failure?.code, in: loop.time.monotonic.since(began))
    do throws(WebSocketError) {
      try await socket.send(.binary(response))
    } catch {
      // The connection has ended, which its reader notices.
      hub.logger.debug("sending response failed", ["method": .string(method), "cause": .error(error)])
    }
  }

  private func result(
    of method: String, _ parameters: ByteBuffer?, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage {
    switch remote {
    case .client(let calls):
      let call = try ClientCall(method: method, parameters: parameters)
      if case .refreshToken(let call) = call { return await refresh(call.token, calls) }
      workarounds.received(call)
      let result = try await calls.respond(to: call, from: self, &chunks)
      workarounds.callEnded(call, with: result)
      return result
    case .peer(_, let calls):
      let call = try PeerCall(method: method, parameters: parameters)
      return try await calls.respond(to: call, from: self, &chunks)
    }
  }

  func handleNotification(_ method: String, _ parameters: ByteBuffer?) async {
    guard case .peer(_, let calls) = remote else {
      return handleNotification(ClientNotification(method: method, parameters: parameters))
    }
    switch PeerNotification(method: method, parameters: parameters) {
    case .unsubscribe(let notification): unsubscribe(from: notification)
    case let notification?: await calls.handleNotification(notification, from: self)
    case nil: return
    }
  }

  /// Handles a notification of a client. Invalid ones are ignored, because notifications have no response.
  func handleNotification(_ notification: ClientNotification?) {
    switch notification {
    case .unsubscribe(let notification): unsubscribe(from: notification)
    case .setPresence(let notification):
      guard notification.isAcceptable, let space = subscribedSpace(notification.space) else { return }
      hub.setPresence(of: self, in: space, notification.data)
    case .clearPresence(let notification):
      guard let space = SpaceID(named: notification.space) else { return }
      hub.clearPresence(of: self, in: space)
    case .sendEvent(let notification):
      guard notification.isAcceptable, let space = subscribedSpace(notification.space) else { return }
      hub.broadcastEvent(in: space, from: self, notification.data)
    case nil: return
    }
  }

  private func unsubscribe(from notification: UnsubscribeNotification) {
    for text in notification.spaces {
      if let space = SpaceID(named: text) { unsubscribe(from: space) }
    }
  }

  /// Parses the id of a space; nil unless the connection is subscribed to it.
  private func subscribedSpace(_ text: String) -> SpaceID? {
    guard let space = SpaceID(named: text), isSubscribed(to: space) else { return nil }
    return hasExpiredGrant(for: space, now: loop.time.wall.seconds) ? nil : space
  }
}

extension Span {
  fileprivate func end(after method: String, _ failure: RPCError?) {
    // Clients can invent methods, which must not become names.
    if failure?.code != .methodNotFound {
      rename("sync/\(method)")
      add(["rpc.method": .string(method)])
    }
    add(["rpc.system": "betterbase", "rpc.service": "sync"])
    if let code = failure?.code {
      add(["varve.refusal": .string(code.rawValue)])
      if code == .internal { fail(code.rawValue) }
    }
    end()
  }
}
