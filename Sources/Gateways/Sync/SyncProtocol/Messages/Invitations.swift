/// Creates an invitation in the mailbox of a user, who need not share a space with the sender.
public struct CreateInvitationCall: SyncCall, Codable {
  public typealias Result = Invitation
  public static let method: StaticString = "invitation.create"

  /// 64 hexadecimal digits.
  public var mailbox = ""
  /// The encrypted content, as text.
  public var payload = ""
  /// The server of the mailbox; nil for this one.
  public var server: String?

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case mailbox = "mailbox_id", payload, server
  }
}

public struct Invitation: SyncMessage, Codable {
  /// The id of an invitation that another server stores.
  public static let forwardedID = "forwarded"

  public var id = ""
  /// The encrypted content, as text.
  public var payload = ""
  /// Time of creation (RFC 3339, UTC); empty when another server stores the invitation.
  public var created = ""
  /// Time of expiry, likewise.
  public var expires = ""

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case id, payload, created = "created_at", expires = "expires_at"
  }
}

/// Lists the invitations to the caller, oldest first.
public struct ListInvitationsCall: SyncCall, Codable {
  public static let method: StaticString = "invitation.list"

  /// The size of a page, within the bounds of `SyncLimits`.
  public var limit: Int32?
  /// The id of the last invitation on the previous page.
  public var after: String?

  public init() {}

  public struct Result: SyncMessage, Codable {
    public var invitations: [Invitation] = []

    public init() {}
  }
}

/// Returns one invitation to the caller.
public struct GetInvitationCall: SyncCall, Codable {
  public typealias Result = Invitation
  public static let method: StaticString = "invitation.get"

  public var id = ""

  public init() {}
}

/// Deletes an invitation to the caller.
public struct DeleteInvitationCall: SyncCall, Codable {
  public typealias Result = EmptyResult
  public static let method: StaticString = "invitation.delete"

  public var id = ""

  public init() {}
}

/// Notifies the owner of a mailbox of a new invitation, without its id.
public struct InvitationNotification: SyncNotification, Codable {
  public static let method: StaticString = "invitation"

  public init() {}
}

/// Creates an invitation on behalf of another server.
public struct ForwardInvitationCall: SyncCall, Codable {
  public static let method: StaticString = "fed.invitation"

  /// 64 hexadecimal digits.
  public var mailbox = ""
  /// The encrypted content, as text.
  public var payload = ""

  public init() {}

  private enum CodingKeys: String, CodingKey {
    case mailbox = "mailbox_id", payload
  }

  public struct Result: SyncMessage, Codable {
    public var isOK = false

    public init() {}

    private enum CodingKeys: String, CodingKey {
      case isOK = "ok"
    }
  }
}
