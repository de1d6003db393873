public import Core

/// Sets the sender's presence in a space, which expires unless it is repeated.
public struct SetPresenceNotification: SyncNotification, Codable {
  public static let method: StaticString = "presence.set"

  public var space = ""
  /// Encrypted.
  public var data = ByteBuffer()

  public init() {}
}

/// Clears the sender's presence in a space.
public struct ClearPresenceNotification: SyncNotification, Codable {
  public static let method: StaticString = "presence.clear"

  public var space = ""

  public init() {}
}

/// Broadcasts an ephemeral event to a space's subscribers.
public struct SendEventNotification: SyncNotification, Codable {
  public static let method: StaticString = "event.send"

  public var space = ""
  /// Encrypted.
  public var data = ByteBuffer()

  public init() {}
}

/// Notifies subscribers of a new or changed presence.
public struct PresenceNotification: SyncNotification, Codable {
  public static let method: StaticString = "presence"

  public var space = ""
  /// A pseudonym that is valid in this space only.
  public var peer = ""
  /// Encrypted.
  public var data = ByteBuffer()

  public init() {}
}

/// Notifies subscribers that a peer is no longer present.
public struct PresenceLeft: SyncNotification, Codable {
  public static let method: StaticString = "presence.leave"

  public var space = ""
  public var peer = ""

  public init() {}
}

/// Delivers an ephemeral event to subscribers.
public struct EventNotification: SyncNotification, Codable {
  public static let method: StaticString = "event"

  public var space = ""
  public var peer = ""
  /// Encrypted.
  public var data = ByteBuffer()

  public init() {}
}
