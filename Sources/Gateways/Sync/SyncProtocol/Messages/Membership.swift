public import Core

/// An entry of a space's membership log, chained to the previous entry by its hash.
public struct MembershipEntry: SyncMessage, Codable {
  /// Position in the log, from 1.
  public var sequence: Int32 = 0
  /// The hash of the previous entry; nil for the first.
  public var previousHash: ByteBuffer?
  /// The SHA-256 of the payload.
  public var entryHash = ByteBuffer()
  /// Encrypted.
  public var payload = ByteBuffer()

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case sequence = "chain_seq", previousHash = "prev_hash", entryHash = "entry_hash", payload
  }
}

/// Appends an entry to the membership log.
public struct AppendMemberCall: SyncCall, Codable {
  public static let method: StaticString = "membership.append"

  public var space = ""
  public var ucan: String?
  /// Number of entries that the caller knows.
  public var expectedVersion: Int32 = 0
  /// The hash of the last of them; nil when there is none.
  public var previousHash: ByteBuffer?
  /// The SHA-256 of the payload.
  public var entryHash = ByteBuffer()
  /// Encrypted.
  public var payload = ByteBuffer()
  /// The caller's word on the meaning of the payload.
  public var kind: String?

  public init() {}

  /// True if an invited user accepts or declines, for which the right to read is enough.
  public var isInvitationReply: Bool { kind == "accept" || kind == "decline" }

  private enum CodingKeys: String, CodingKey {
    case space, ucan, expectedVersion = "expected_version", previousHash = "prev_hash", entryHash =
      "entry_hash"
    case payload, kind
  }

  public struct Result: SyncMessage, Codable {
    /// Position of the entry in the log.
    public var sequence: Int32 = 0
    /// Number of entries in the log.
    public var metadataVersion: Int32 = 0

    public init() {}

    private enum CodingKeys: String, CodingKey {
      case sequence = "chain_seq", metadataVersion = "metadata_version"
    }
  }
}

/// Lists entries of the membership log.
public struct ListMembersCall: SyncCall, Codable {
  public static let method: StaticString = "membership.list"

  public var space = ""
  public var ucan: String?
  /// The position of the last entry that the caller has.
  public var since: Int32?

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case space, ucan, since = "since_seq"
  }

  public struct Result: SyncMessage, Codable {
    public var entries: [MembershipEntry] = []
    /// Number of entries in the whole log.
    public var metadataVersion: Int32 = 0
    /// True when more entries follow; otherwise nil.
    public var hasMore: Bool?

    public init() {}

    private enum CodingKeys: String, CodingKey {
      case entries, metadataVersion = "metadata_version", hasMore = "more"
    }
  }
}

/// Revokes a UCAN and with it all UCANs that were delegated from it.
public struct RevokeCall: SyncCall, Codable {
  public typealias Result = EmptyResult
  public static let method: StaticString = "membership.revoke"

  public var space = ""
  public var ucan: String?
  /// The SHA-256 of the UCAN's text, in hexadecimal.
  public var tokenID = ""

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case space, ucan, tokenID = "ucan_cid"
  }
}

/// The result of calls that return nothing.
public struct EmptyResult: SyncMessage, Codable {
  public init() {}
}
