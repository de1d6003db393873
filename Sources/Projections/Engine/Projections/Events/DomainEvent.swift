import Core
public import EventLog
public import Protobuf

/// The events of one domain, as an enumeration of the messages under Schemas/events. Old versions of an event
/// are converted when they are read.
public protocol DomainEvent: Sendable {
  /// The readers of all event types in the domain's topic, including old versions.
  static var types: EventTypes<Self> { get }
  /// The stored message.
  var message: any Message { get }
}

/// The registry of a domain's event types.
public struct EventTypes<Event: Sendable>: Sendable {
  /// A decoder of one event type.
  public struct Reader: Sendable {
    let name: String
    let read: @Sendable (RawSpan, inout [Event]) throws(ProtobufError) -> Void

    /// Decodes messages of type `Stored`.
    ///
    /// - Parameter make: converts the message, possibly of an old version, to an event.
    @inlinable
    public init<Stored: Message>(_: Stored.Type, _ make: @escaping @Sendable (Stored) -> Event) {
      // Inlinable for specialization with the domain's types, as it runs for every event of a replay.
      self.init(named: Stored.protoMessageName) { span, events throws(ProtobufError) in
        events.append(make(try Stored(serializedBytes: span)))
      }
    }

    @usableFromInline
    init(
      named message: String,
      _ read: @escaping @Sendable (RawSpan, inout [Event]) throws(ProtobufError) -> Void
    ) {
      do throws(EventTypeNameError) {
        name = try EventTypeName(messageName: message).description
      } catch {
        preconditionFailure("\(message) is not an event: \(error)")
      }
      self.read = read
    }
  }

  private let readers: [String: Reader]

  /// - Parameter readers: one per message type that was ever stored.
  public init(_ readers: Reader...) {
    self.readers = Dictionary(uniqueKeysWithValues: readers.map { ($0.name, $0) })
  }

  /// The known values of `ce_type`, sorted.
  public var names: [String] { readers.keys.sorted() }

  func reader(_ name: String) -> Reader? { readers[name] }
}

/// The position and time of an event in the log.
@frozen
public struct EventPosition: Hashable, Sendable {
  public let partition: Int
  public let offset: Int64
  /// The time of the decision, in milliseconds since 1970.
  public let time: Int64

  @inlinable
  public init(partition: Int, offset: Int64, time: Int64) {
    self.partition = partition
    self.offset = offset
    self.time = time
  }
}

/// The record headers of the engine. `ce_type` is from CloudEvents; the other headers store command replies
/// as durably as the events.
enum EventHeader: String {
  case type = "ce_type"
  /// The id of the command that caused the event.
  case command = "varve_command"
  /// The command's reply, in its last event.
  case reply = "varve_reply"

  /// Returns nil for other headers.
  init?(_ name: RawSpan) {
    // Compares lengths first, as this runs for every header of every event.
    switch name.byteCount {
    case 7 where Self.isEqual(name, Self.typeBytes): self = .type
    case 11 where Self.isEqual(name, Self.replyBytes): self = .reply
    case 13 where Self.isEqual(name, Self.commandBytes): self = .command
    default: return nil
    }
  }

  private static let typeBytes = ByteBuffer(Self.type.rawValue)
  private static let replyBytes = ByteBuffer(Self.reply.rawValue)
  private static let commandBytes = ByteBuffer(Self.command.rawValue)

  private static func isEqual(_ name: RawSpan, _ bytes: ByteBuffer) -> Bool {
    name.withUnsafeBytes { left in bytes.withReadableBytes { $0.elementsEqual(left) } }
  }

  /// The event type of a command without events, whose record holds the reply.
  static let answeredType = "varve.projections.CommandAnswered.v1"
}

/// An invalid record in a domain's topic.
public struct EventError: Error, Equatable, Sendable {
  public enum Cause: Equatable, Sendable {
    /// The batch or record is corrupt.
    case record(RecordError)
    /// The header `ce_type` is missing.
    case noType
    /// The record has no value.
    case noValue
    /// An event type of another topic or of a newer program.
    case unknownType(String)
    /// The value is not a valid message of its type.
    case undecodable(type: String, ProtobufError)
  }

  public let partition: PartitionID
  public let offset: Int64
  public let cause: Cause

  init(_ partition: PartitionID, _ offset: Int64, _ cause: Cause) {
    self.partition = partition
    self.offset = offset
    self.cause = cause
  }
}

extension EventError: CustomStringConvertible {
  public var description: String { "\(partition) offset \(offset): \(cause)" }
}

extension EventError.Cause: CustomStringConvertible {
  public var description: String {
    switch self {
    case .record(let error): "\(error)"
    case .noType: "missing header ce_type"
    case .noValue: "missing value"
    case .unknownType(let name): "unknown event type \(name)"
    case .undecodable(let type, let error): "invalid \(type): \(error)"
    }
  }
}
