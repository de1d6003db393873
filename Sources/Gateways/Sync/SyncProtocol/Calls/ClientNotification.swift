public import Core
public import Sync

/// A notification of a client.
public enum ClientNotification: Equatable, Sendable {
  case unsubscribe(UnsubscribeNotification)
  case setPresence(SetPresenceNotification)
  case clearPresence(ClearPresenceNotification)
  case sendEvent(SendEventNotification)

  /// Decodes a notification; nil for an invalid one, which is ignored because notifications have no response.
  public init?(method: String, parameters: ByteBuffer?) {
    let notification: Self? =
      switch method {
      case "unsubscribe": read(parameters).map(Self.unsubscribe)
      case "presence.set": read(parameters).map(Self.setPresence)
      case "presence.clear": read(parameters).map(Self.clearPresence)
      case "event.send": read(parameters).map(Self.sendEvent)
      default: nil
      }
    guard let notification else { return nil }
    self = notification
  }
}

/// A notification of another server, to be relayed to the local subscribers.
public enum PeerNotification: Equatable, Sendable {
  case unsubscribe(UnsubscribeNotification)
  case records(RecordsNotification)
  case membership(MembershipNotification)
  case files(FilesNotification)
  case revocation(RevocationNotification)

  /// Decodes a notification; nil for an invalid one, which is ignored because notifications have no response.
  public init?(method: String, parameters: ByteBuffer?) {
    let notification: Self? =
      switch method {
      case "unsubscribe": read(parameters).map(Self.unsubscribe)
      case "sync": read(parameters).map(Self.records)
      case "membership": read(parameters).map(Self.membership)
      case "file": read(parameters).map(Self.files)
      case "revoked": read(parameters).map(Self.revocation)
      default: nil
      }
    guard let notification else { return nil }
    self = notification
  }
}

extension PeerNotification {
  public var space: String? {
    switch self {
    case .unsubscribe: nil
    case .records(let notification): notification.space
    case .membership(let notification): notification.space
    case .files(let notification): notification.space
    case .revocation(let notification): notification.space
    }
  }

  /// The cursor of the change, if it is one.
  public var cursor: SpaceCursor? {
    switch self {
    case .unsubscribe, .revocation: nil
    case .records(let notification): notification.cursor
    case .membership(let notification): notification.cursor
    case .files(let notification): notification.cursor
    }
  }
}

private func read<Notification: SyncNotification>(_ parameters: ByteBuffer?) -> Notification? {
  guard let parameters else { return nil }
  do {
    return try Notification(decoding: parameters)
  } catch {
    return nil  // dropped, as every notification that cannot be read
  }
}
