public import Core
public import Sync

/// Subscribes the connection to the changes of spaces. Earlier changes are pulled.
public struct SubscribeCall: SyncCall, Codable {
  public typealias Result = SubscribeResult
  public static let method: StaticString = "subscribe"

  /// At most `SyncLimits.subscribedSpacesMaximum`.
  public var spaces: [Space] = []

  public init() {}

  public struct Space: SyncMessage, Codable {
    public var id = ""
    /// The last change that the caller has. Servers ignore it.
    public var since: SpaceCursor = 0
    public var ucan: String?
    /// The token of an earlier subscription, which another server may send instead of a UCAN.
    public var token: String?
    /// Set to have the present peers returned.
    public var presence: Bool?

    public init() {}
  }
}

/// The result of a subscription: each space is in one of the lists.
public struct SubscribeResult: SyncMessage, Codable {
  public var spaces: [Space] = []
  /// The spaces that could not be subscribed to; nil when there are none.
  public var errors: [Refusal]?

  public init() {}

  /// The state of a space at the beginning of its subscription.
  public struct Space: SyncMessage, Codable {
    public var id = ""
    public var cursor: SpaceCursor = 0
    /// The epoch of the space's key.
    public var epoch: Int32 = 0
    /// The epoch for clients of February: the last one whose key they can derive.
    public var keyGeneration: Int32 = 0
    /// The epoch that keys are being rewrapped for; nil when no rewrap is in progress.
    public var rewrapEpoch: Int32?
    /// Lets another server subscribe again without a UCAN; nil for clients.
    public var token: String?
    /// The other present peers, if requested; nil when there are none.
    public var peers: [Peer]?

    public init() {}

    public init(from decoder: any Decoder) throws {
      let fields = try decoder.container(keyedBy: CodingKeys.self)
      id = try fields.decode(String.self, forKey: .id)
      cursor = try fields.decode(SpaceCursor.self, forKey: .cursor)
      epoch =
        try fields.decodeIfPresent(Int32.self, forKey: .epoch)
        ?? fields.decode(Int32.self, forKey: .keyGeneration)
      keyGeneration = try fields.decodeIfPresent(Int32.self, forKey: .keyGeneration) ?? epoch
      rewrapEpoch = try fields.decodeIfPresent(Int32.self, forKey: .rewrapEpoch)
      token = try fields.decodeIfPresent(String.self, forKey: .token)
      peers = try fields.decodeIfPresent([Peer].self, forKey: .peers)
    }

    private enum CodingKeys: String, CodingKey {
      case id, cursor, epoch, keyGeneration = "key_generation", rewrapEpoch = "rewrap_epoch", token, peers
    }
  }

  /// A peer that is present in a space.
  public struct Peer: SyncMessage, Codable {
    /// A pseudonym that is valid in this space only.
    public var peer = ""
    /// Encrypted.
    public var data = ByteBuffer()

    public init() {}
  }

  public struct Refusal: SyncMessage, Codable {
    public var space = ""
    public var error = ErrorCode.internal

    public init() {}
  }
}

/// Ends subscriptions.
public struct UnsubscribeNotification: SyncNotification, Codable {
  public static let method: StaticString = "unsubscribe"

  public var spaces: [String] = []

  public init() {}
}
