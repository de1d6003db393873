public import Core

/// The first message of a client. A valid one has no response.
public struct AuthenticationNotification: SyncNotification, Codable {
  public static let method: StaticString = "auth"

  public var token = ""

  public init() {}

  /// Decodes the token in the first binary message of a connection.
  ///
  /// - Throws: the reason to close the connection with.
  public static func token(in message: ByteBuffer) throws(CloseReason) -> String {
    if message.isEmpty { throw .emptyAuthentication }
    let frame: Frame
    do {
      frame = try Frame(decoding: message)
    } catch {
      throw .invalidAuthentication
    }
    if frame == .keepalive { throw .invalidAuthentication }
    guard case .notification("auth", let parameters) = frame else { throw .authenticationNotFirst }
    guard let parameters else { throw .invalidAuthentication }
    let notification: AuthenticationNotification
    do {
      notification = try AuthenticationNotification(decoding: parameters)
    } catch {
      throw .invalidAuthentication
    }
    if notification.token.isEmpty { throw .emptyToken }
    return notification.token
  }
}

/// Replaces the access token of the connection.
public struct RefreshTokenCall: SyncCall, Codable {
  public static let method: StaticString = "token.refresh"

  /// An access token of the same user.
  public var token = ""

  public init() {}

  /// The result of a refresh. The older token stays valid when the new one is rejected.
  public struct Result: SyncMessage, Codable {
    public var isOK = true
    public var error: String?

    public init() {}

    public init(refusal: String) {
      isOK = false
      error = refusal
    }

    private enum CodingKeys: String, CodingKey {
      case isOK = "ok", error
    }
  }
}
