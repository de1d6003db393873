import Core
import Identity
import Runtime
import Sync
import SyncProtocol
import TestKit

@testable import SyncGateway

/// Fake sync calls that keep only the cursor of each space, and allow everything except changes that expect a later cursor.
final class FakeSpaces: ClientCalls, PeerCalls {
  let issuer: UserTokenIssuer
  let hub: ConnectionHub
  private let time: any TimeSource
  private let cursors = LockedValue<[SpaceID: Int64]>([:])
  /// Blocks calls of `deks.get` until it is opened.
  let callLatch = Latch()
  /// Blocks the check of invalid tokens until it is opened.
  let authenticationLatch = Latch()
  /// The number of tokens whose check has begun.
  let checkedTokens = LockedValue(0)

  init(_ issuer: UserTokenIssuer, _ hub: ConnectionHub, time: any TimeSource) {
    self.issuer = issuer
    self.hub = hub
    self.time = time
  }

  func identity(of token: String) async throws(AccessTokenError) -> Identity {
    checkedTokens.withLock { $0 += 1 }
    if token == "nobody" { await authenticationLatch.wait() }
    return try issuer.identity(of: token, now: time.wall.nanoseconds / 1_000_000_000)
  }

  func respond(
    to call: ClientCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage {
    switch call {
    case .subscribe(let call): return try subscribe(call, connection)
    case .push(let call): return try push(call, connection)
    case .pull(let call): return try await pull(call, &chunks)
    case .createInvitation(let call):
      hub.announceInvitation(to: call.mailbox)
      return Invitation()
    case .listRecordKeys:
      await callLatch.wait()
      return EmptyResult()
    case .listMembers:
      // Larger than a frame, so no client decodes it as a list of members.
      return PulledRecord {
        $0.record.blob = .filled(SyncLimits.frameBytesMaximum)
      }
    default: throw .forbidden
    }
  }

  func respond(
    to call: PeerCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage {
    switch call {
    case .subscribe(let call): return try subscribe(call, connection)
    case .push(let call): return try push(call, connection)
    case .pull(let call): return try await pull(call, &chunks)
    case .forwardInvitation: return ForwardInvitationCall.Result()
    }
  }

  func handleNotification(_ notification: PeerNotification, from connection: SyncConnection) async {
    guard case .revocation(let notification) = notification,
      let space = try? SpaceID(parsing: notification.space)
    else {
      return
    }
    hub.broadcast(notification, in: space, except: connection.id)
  }

  private func subscribe(
    _ call: SubscribeCall, _ connection: SyncConnection
  ) throws(RPCError) -> SubscribeResult {
    try call.check()
    var spaces: [SpaceID] = []
    for entry in call.spaces { spaces.append(try SpaceID(parameter: entry.id)) }
    try connection.subscribe(to: spaces)
    return SubscribeResult { result in
      result.spaces = zip(call.spaces, spaces).map { entry, space in
        SubscribeResult.Space {
          $0.id = entry.id
          $0.cursor = SpaceCursor(cursors.withLock { $0[space] ?? 0 })
          if entry.presence == true { $0.peers = connection.peers(in: [space])[space] }
        }
      }
    }
  }

  private func push(_ call: PushCall, _ connection: SyncConnection) throws(RPCError) -> PushResult {
    let space = try SpaceID(parameter: call.space)
    if let change = call.changes.first, change.expectedCursor.value > cursors.withLock({ $0[space] ?? 0 }) {
      return PushResult { $0.error = .conflict }
    }
    // The notification is sent under the lock, so that subscribers receive cursors in order.
    let cursor = cursors.withLock { cursors in
      let cursor = SpaceCursor((cursors[space] ?? 0) + 1)
      cursors[space] = cursor.value
      let notification = RecordsNotification {
        $0.space = space.description
        $0.previous = SpaceCursor(cursor.value - 1)
        $0.cursor = cursor
        $0.records = call.changes.map { change in
          SyncRecord {
            $0.id = change.id
            $0.blob = change.blob
            $0.cursor = cursor
          }
        }
      }
      hub.broadcast(notification, in: space, except: connection.id)
      return cursor
    }
    return PushResult {
      $0.isOK = true
      $0.cursor = cursor
    }
  }

  /// Returns `since` records of a kilobyte each.
  private func pull(_ call: PullCall, _ chunks: inout ChunkWriter) async throws(RPCError) -> PullResult {
    for space in call.spaces {
      for number in 0..<space.since.value {
        try await chunks.send(
          PulledRecord {
            $0.space = space.id
            $0.record.id = "\(number)"
            $0.record.cursor = SpaceCursor(number)
            $0.record.blob = .filled(1000)
          })
      }
    }
    let count = chunks.count
    return PullResult { $0.chunks = count }
  }
}

/// A latch that blocks tasks until it is opened.
final class Latch: Sendable {
  private let state = LockedValue<(isOpen: Bool, waiters: [Waiter<Void>])>((false, []))

  /// The number of blocked tasks.
  var waiting: Int { state.withLock { $0.waiters.count } }

  func wait() async {
    await suspend { (waiter: Waiter<Void>) in
      let isOpen = state.withLock { state in
        if !state.isOpen { state.waiters.append(waiter) }
        return state.isOpen
      }
      if isOpen { waiter.resume() }
    }
  }

  func open() {
    let waiters = state.withLock { state in
      defer { state = (true, []) }
      return state.waiters
    }
    for waiter in waiters { waiter.resume() }
  }
}
