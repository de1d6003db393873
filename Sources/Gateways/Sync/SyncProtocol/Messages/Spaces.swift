public import Core
import Crypto
public import Sync

/// Creates a space that can be shared.
public struct CreateSpaceCall: SyncCall, Codable {
  public static let method: StaticString = "space.create"

  /// Chosen by the caller.
  public var id = ""
  /// The root of all UCANs for the space: a compressed P-256 point.
  public var rootPublicKey = ByteBuffer()

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case id, rootPublicKey = "root_public_key"
  }

  public struct Result: SyncMessage, Codable {
    /// In canonical form.
    public var id = ""
    /// The epoch of the space's key.
    public var epoch: Int32 = 1 { didSet { keyGeneration = epoch } }
    private var keyGeneration: Int32 = 1

    public init() {}

    private enum CodingKeys: String, CodingKey {
      case id, epoch, keyGeneration = "key_generation"
    }
  }
}

/// Begins a new epoch of the space's key-encryption key. The caller then rewraps all keys.
public struct BeginEpochCall: SyncCall, Codable {
  public static let method: StaticString = "epoch.begin"

  public var space = ""
  public var ucan: String?
  /// The current epoch plus one.
  public var epoch: Int32 = 0
  /// Set to reject keys of earlier generations from now on.
  public var setsMinimum: Bool?
  /// February's name of `setsMinimum`.
  public var setsMinimumGeneration: Bool?

  public init() {}

  /// The version of the client, if the field names show it.
  public var version: ClientVersion? { ClientVersion(february: setsMinimumGeneration, current: setsMinimum) }

  private enum CodingKeys: String, CodingKey {
    case space, ucan, epoch, setsMinimum = "set_min_epoch", setsMinimumGeneration = "set_min_key_generation"
  }

  /// The new epoch, or a conflict, which has an `error`.
  public struct Result: SyncMessage, Codable {
    /// The `error` by which clients recognize a concurrent epoch.
    public static let conflictTag = "epoch_conflict"

    /// The epoch that has begun.
    public var epoch: Int32?
    /// `conflictTag`, or the text that an operator has configured instead.
    public var error: String?
    public var currentEpoch: Int32?
    /// The epoch that keys are being rewrapped for; nil when no rewrap is in progress.
    public var rewrapEpoch: Int32?
    /// The code for `error`.
    public var code: ErrorCode?

    public init() {}

    public init(conflictWith current: Int32, rewrapEpoch: Int32?, tag: String = Self.conflictTag) {
      error = tag
      currentEpoch = current
      self.rewrapEpoch = rewrapEpoch
      code = .conflict
    }

    private enum CodingKeys: String, CodingKey {
      case epoch, error, currentEpoch = "current_epoch", rewrapEpoch = "rewrap_epoch", code
    }
  }
}

/// Ends an epoch's rewrap: all keys are wrapped for it.
public struct CompleteEpochCall: SyncCall, Codable {
  public typealias Result = EmptyResult
  public static let method: StaticString = "epoch.complete"

  public var space = ""
  public var ucan: String?
  public var epoch: Int32 = 0

  public init() {}
}

/// A UUID namespace for the ids of personal spaces, which servers and clients derive independently.
public struct SpaceNamespace: Hashable, Sendable {
  public let uuid: UUID

  /// Derives the namespace from a domain name as a version 5 UUID.
  public init(domain: String) { uuid = UUID(version5: .domainNames, name: domain) }

  /// The namespace that clients use.
  public static let betterbase = SpaceNamespace(domain: "betterbase.dev")
  /// The namespace under the protocol's former name.
  public static let less = SpaceNamespace(domain: "less.so")

  /// The personal space of an issuer's user in an application. The issuer is not normalized.
  public func personalSpace(issuer: String, user: String, client: String) -> SpaceID {
    // None of the three contains a zero byte, so the name is unambiguous.
    SpaceID(UUID(version5: uuid, name: "\(issuer)\0\(user)\0\(client)"))
  }
}

extension SpaceID {
  /// The space that represents another server, whose `domain` is in canonical form.
  public init(ofPeer domain: String) {
    self.init(UUID(version5: .domainNames, name: "federation:\(domain)"))
  }
}
