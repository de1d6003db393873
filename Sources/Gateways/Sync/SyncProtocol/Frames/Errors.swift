public import Core
import JSON

/// The code of an error. Clients act on it; the message is for people.
public struct ErrorCode: RawRepresentable, Hashable, Codable, Error, Sendable {
  public let rawValue: String

  public init(rawValue: String) { self.rawValue = rawValue }

  /// The parameters do not decode as those of the method.
  public static let invalidParams = ErrorCode(rawValue: "invalid_params")
  /// A parameter has an invalid value.
  public static let badRequest = ErrorCode(rawValue: "bad_request")
  /// The caller lacks permission, or the space does not exist: clients cannot tell the two apart.
  public static let forbidden = ErrorCode(rawValue: "forbidden")
  public static let notFound = ErrorCode(rawValue: "not_found")
  /// A concurrent change came first.
  public static let conflict = ErrorCode(rawValue: "conflict")
  public static let rateLimited = ErrorCode(rawValue: "rate_limited")
  public static let payloadTooLarge = ErrorCode(rawValue: "payload_too_large")
  public static let methodNotFound = ErrorCode(rawValue: "method_not_found")
  public static let `internal` = ErrorCode(rawValue: "internal")
  /// The record's key is wrapped for an earlier epoch of the space's key.
  public static let epochStale = ErrorCode(rawValue: "epoch_stale")
  /// February's name of `epochStale`.
  public static let keyGenerationStale = ErrorCode(rawValue: "key_generation_stale")

  /// True for both names of `epochStale`.
  public var isStaleKey: Bool { self == .epochStale || self == .keyGenerationStale }
}

/// The error of a call.
public struct RPCError: SyncMessage, Codable, Error {
  public var code = ErrorCode.internal
  public var message = ""

  public init() {}

  public init(_ code: ErrorCode, _ message: String) {
    self.code = code
    self.message = message
  }

  public static let forbidden = RPCError(.forbidden, "forbidden")
  public static let `internal` = RPCError(.internal, "internal")
  public static let invalidSpaceID = RPCError(.badRequest, "invalid space id")

  public static func invalidParameters(of method: StaticString) -> RPCError {
    RPCError(.invalidParams, "invalid \(method) params")
  }

  public static func unknownMethod(_ method: String) -> RPCError {
    RPCError(.methodNotFound, "unknown method: \(method)")
  }
}

extension RPCError: CustomStringConvertible {
  public var description: String { "\(code.rawValue): \(message)" }
}

/// The JSON body of an HTTP error response.
public struct HTTPProblem: Error, Equatable, Sendable {
  public let error: String

  public init(_ error: String) { self.error = error }

  public var json: ByteBuffer {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("error")
    writer.string(error)
    writer.endObject()
    return writer.finish()
  }
}

/// The WebSocket close codes of the protocol. Clients reconnect or end the session depending on the code.
public enum CloseCode: UInt16, CaseIterable, Sendable {
  /// The client has to reconnect: for every reason that a new connection or a new token removes.
  case goingAway = 1001
  /// The access token is missing or invalid. Clients end the session of the user.
  case authenticationFailed = 4000
  /// The token or the lifetime of the connection has expired. Servers of betterbase-sync use it; this one does not, because
  /// clients end the session of the user.
  case expired = 4001
  /// The client lacks permission and must not reconnect.
  case forbidden = 4002
  case tooManyConnections = 4003
  case proofOfWorkRequired = 4004
  case protocolError = 4005
  case slowConsumer = 4006
  case rateLimited = 4007
}

/// A close code with its reason.
public struct CloseReason: Error, Hashable, Sendable {
  public let code: CloseCode
  /// A text that clients may display.
  public let reason: String

  public init(_ code: CloseCode, _ reason: String) {
    self.code = code
    self.reason = reason
  }

  // MARK: Before authentication

  public static let authenticationTimeout = CloseReason(.goingAway, "auth timeout")
  public static let unreadable = CloseReason(.goingAway, "failed to read auth frame")
  public static let closedEarly = CloseReason(.goingAway, "connection closed before auth")
  public static let expectedAuthentication = CloseReason(.authenticationFailed, "expected binary auth frame")
  public static let emptyAuthentication = CloseReason(.authenticationFailed, "empty auth frame")
  /// The first message is not a frame, or has no token.
  public static let invalidAuthentication = CloseReason(.authenticationFailed, "invalid auth frame")
  public static let authenticationNotFirst = CloseReason(
    .authenticationFailed, "first frame must be an auth notification")
  public static let emptyToken = CloseReason(.authenticationFailed, "empty auth token")
  public static let scopeRequired = CloseReason(.authenticationFailed, "sync scope required")

  // MARK: After authentication

  public static let lifetimeOver = CloseReason(.goingAway, "connection timeout")
  public static let tokenExpired = CloseReason(.goingAway, "token expired")
  /// The client uses another connection.
  public static let unused = CloseReason(.forbidden, "unused")
  public static let replacesUnused = CloseReason(.goingAway, "other connections were unused")
  /// A push was refused that can succeed after a pull.
  public static let pushRefused = CloseReason(.goingAway, "push again")
  public static let tooManyConnections = CloseReason(.tooManyConnections, "too many connections")
  public static let tooManyPeerConnections = CloseReason(
    .tooManyConnections, "too many federation connections")
  public static let emptyFrame = CloseReason(.protocolError, "empty binary frame")
  public static let invalidFrame = CloseReason(.protocolError, "invalid cbor frame")
  public static let textFrame = CloseReason(.protocolError, "expected binary rpc frame")
  /// The queue of outgoing notifications is full.
  public static let slowConsumer = CloseReason(.slowConsumer, "slow consumer")
  public static let tooManyFrames = CloseReason(.rateLimited, "too many frames")
  public static let idle = CloseReason(.goingAway, "idle")
  public static let shuttingDown = CloseReason(.goingAway, "server shutting down")
}
