import CBOR
public import Core
public import Runtime
public import Sync

/// A notification that is not an event of the log, and that the nodes of a cluster therefore send to each other.
public enum HubMessage: Codable, Sendable {
  case presence(connection: UUID, space: SpaceID, data: ByteBuffer)
  case left(connection: UUID, space: SpaceID)
  case event(connection: UUID, space: SpaceID, data: ByteBuffer)
  case invitation(mailbox: String)
}

extension ConnectionHub {
  /// Passes a message to the clients of this node. Presence expires here by itself if the other node dies.
  public func deliver(_ message: HubMessage, on loop: EventLoop) {
    switch message {
    case .presence(let connection, let space, let data):
      setPresence(of: connection, in: space, data, on: loop)
    case .left(let connection, let space):
      if presence.withLock({ $0.registry.clear(connection, from: space) }) {
        broadcastLeft(connection, space)
      }
    case .event(let connection, let space, let data): broadcastEvent(in: space, from: connection, data)
    case .invitation(let mailbox): announceInvitationLocally(to: mailbox)
    }
  }
}
