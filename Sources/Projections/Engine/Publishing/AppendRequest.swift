import CBOR
public import Core

/// A client's request to append events atomically through a declared projection. Any node takes the request,
/// and the leader decides it.
public struct AppendRequest: Codable, Sendable {
  public struct Event: Codable, Sendable {
    public var key: ByteBuffer
    /// The number of events that the key must have had before this event.
    public var version: Int64?
    /// The event's type, for a topic that has the types of its events in a header.
    public var type: String?
    /// The value as JSON; nil for a tombstone.
    public var value: ByteBuffer?

    public init(key: ByteBuffer, version: Int64? = nil, type: String? = nil, value: ByteBuffer?) {
      self.key = key
      self.version = version
      self.type = type
      self.value = value
    }
  }

  public enum Outcome: Codable, Equatable, Sendable {
    /// The events were appended. Only the events of a guarded topic have versions.
    ///
    /// `decided` has a JSON object with the decided values of each event, and is nil if no event has such values.
    case appended(position: String, versions: [Int64], decided: [ByteBuffer]?, isRepeated: Bool)
    case refused(Refusal)
  }

  public struct Refusal: Error, Codable, Equatable, Sendable {
    public enum Code: String, CaseIterable, Codable, Sendable {
      case invalid = "invalid_request"
      case unauthenticated
      case forbidden
      case wrongVersion = "wrong_version"
      case rejected
      case keyReused = "idempotency_key_reused"
      case erased
      case tooLarge = "too_large"
      case busy = "too_many_requests"
      case overBudget = "over_budget"
      case full
      case stopped
      /// The outcome is unknown: the events may or may not have been appended.
      case unavailable
    }

    public let code: Code
    public let message: String
    /// The index of the event that is at fault.
    public let event: Int?
    /// The version that the event's key has.
    public let version: Int64?
    public let constraint: String?

    public init(
      _ code: Code, _ message: String, event: Int? = nil, version: Int64? = nil, constraint: String? = nil
    ) {
      self.code = code
      self.message = message
      self.event = event
      self.version = version
      self.constraint = constraint
    }
  }

  public static let eventsMaximum = 1000

  public let projection: String
  public let topic: String
  public let events: [Event]
  /// The parts of `caller` travel apart, because nodes of 0.1.0 send and expect only its name.
  private var callerName: String?
  private var claims: ByteBuffer?
  /// Nil if the client may append to the topic itself. Any other client has a budget under this name, and does not learn the
  /// versions of keys from refusals.
  public var endUser: String?
  /// The idempotency key. It begins with the name of the client, so the keys of two clients never collide.
  public var idempotencyKey: String?

  private enum CodingKeys: String, CodingKey {
    case projection, topic, events, callerName = "caller", claims, endUser, idempotencyKey
  }

  public var caller: CallerIdentity? {
    get { callerName.map { CallerIdentity($0, claims: claims) } }
    set {
      callerName = newValue?.name
      claims = newValue?.claims
    }
  }

  public init(_ events: [Event], to topic: String, of projection: String) {
    self.events = events
    self.topic = topic
    self.projection = projection
  }
}
