import Core
public import Protobuf

/// The name of an event type: `varve.log.TopicSet.v1` in the header `ce_type`, `varve.log.v1.TopicSet` in
/// protobuf. docs/reference/events.md explains the difference.
public struct EventTypeName: Hashable, Sendable, CustomStringConvertible {
  /// The domain, for example `varve.log`.
  public let domain: String
  /// The event, for example `TopicSet`.
  public let event: String
  /// The version, which starts at 1.
  public let version: Int

  public static let bytesMaximum = 255
  public static let versionMaximum = 9999

  public init(parsing type: String) throws(EventTypeNameError) {
    let parts = try Self.parts(of: type)
    try self.init(
      type, domain: parts.dropLast(2), event: parts[parts.count - 2], version: parts[parts.count - 1])
  }

  public init(messageName name: String) throws(EventTypeNameError) {
    let parts = try Self.parts(of: name)
    try self.init(
      name, domain: parts.dropLast(2), event: parts[parts.count - 1], version: parts[parts.count - 2])
  }

  public init(of message: (some Message).Type) throws(EventTypeNameError) {
    try self.init(messageName: message.protoMessageName)
  }

  private init(
    _ name: String, domain: ArraySlice<Substring>, event: Substring, version: Substring
  ) throws(EventTypeNameError) {
    for part in domain {
      guard let first = part.utf8.first, Self.lowercase.contains(first),
        part.utf8.allSatisfy({
          Self.lowercase.contains($0) || Self.digits.contains($0) || $0 == Self.underscore
        })
      else { throw .domain(String(part), in: name) }
    }
    guard let first = event.utf8.first, Self.uppercase.contains(first),
      event.utf8.allSatisfy({
        Self.lowercase.contains($0) || Self.uppercase.contains($0) || Self.digits.contains($0)
      })
    else { throw .event(String(event), in: name) }
    // Each number has one form: no sign, no leading zeros.
    guard version.utf8.first == UInt8(ascii: "v"), let number = Int(version.dropFirst()),
      (1...Self.versionMaximum).contains(number), version.dropFirst() == String(number)
    else { throw .version(String(version), in: name) }
    self.domain = domain.joined(separator: ".")
    self.event = String(event)
    self.version = number
  }

  public var description: String { "\(domain).\(event).v\(version)" }

  public var messageName: String { "\(domain).v\(version).\(event)" }

  private static func parts(of name: String) throws(EventTypeNameError) -> [Substring] {
    let count = name.utf8.count
    guard count <= bytesMaximum else { throw .tooLong(bytes: count, limit: bytesMaximum) }
    let parts = name.split(separator: ".", omittingEmptySubsequences: false)
    guard parts.count >= 3 else { throw .tooFewParts(name) }
    return parts
  }

  private static let lowercase = UInt8(ascii: "a")...UInt8(ascii: "z")
  private static let uppercase = UInt8(ascii: "A")...UInt8(ascii: "Z")
  private static let digits = UInt8(ascii: "0")...UInt8(ascii: "9")
  private static let underscore = UInt8(ascii: "_")
}

/// An invalid name of an event type.
public enum EventTypeNameError: Error, Equatable, Sendable {
  case tooLong(bytes: Int, limit: Int)
  /// A name needs a domain, an event and a version.
  case tooFewParts(String)
  /// Parts of the domain are lowercase letters, digits and underscores, a letter first.
  case domain(String, in: String)
  /// The event is letters and digits, an uppercase letter first.
  case event(String, in: String)
  /// The version is `v` and a number from 1, without leading zeros.
  case version(String, in: String)
}

extension EventTypeNameError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .tooLong(let bytes, let limit): "event type of \(bytes) bytes exceeds the maximum of \(limit)"
    case .tooFewParts(let name): "invalid event type '\(name)': expected a name like 'varve.log.TopicSet.v1'"
    case .domain(let part, let name):
      "invalid domain '\(part)' in event type '\(name)': expected a name like 'varve'"
    case .event(let part, let name):
      "invalid event '\(part)' in event type '\(name)': expected a name like 'TopicSet'"
    case .version(let part, let name):
      "invalid version '\(part)' in event type '\(name)': expected a version like 'v1'"
    }
  }
}

/// Descriptors of all event types, which tools use to print events.
public enum EventRegistry {
  /// The descriptors as a FileDescriptorSet.
  public static var base64: String { EventDescriptors.base64 }

  public static let descriptors: ProtobufDescriptors = {
    do {
      let set = try Base64.standard.decode(base64)
      return try ProtobufDescriptors(fileDescriptorSet: set.readable)
    } catch {
      // The text is generated and part of the program.
      preconditionFailure("EventDescriptors.swift is damaged: run scripts/schemas (\(error))")
    }
  }()
}
