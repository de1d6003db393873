public import Core
import JSON

/// An action of a user, from a message of the topic `timeline`.
public struct TimelineAction: Hashable, Sendable {
  public enum Kind: Hashable, Sendable {
    /// - Parameter collection: the kind of the collection, from 1 to 5 (dropped).
    case subject(id: Int64, type: Int64, collection: Int64, collectionID: Int64, rate: Int64, comment: String)
    /// The user has cleared the comment on a subject, which earlier entries repeat.
    case clearedComment(subject: Int64)
    case episode(subject: Int64, subjectType: Int64, id: Int64, status: Int64)
    /// Nil: not changed.
    case progress(
      subject: Int64, subjectType: Int64, episodes: Int64, volumes: Int64, episodesUpdate: Int64?,
      volumesUpdate: Int64?)
    /// - Parameter id: of a user, a group or a place, which the type tells.
    case daily(type: Int64, id: Int64)
    case wiki(subject: Int64, subjectType: Int64)
    case signature(String)
    case post(String)
    case nickname(before: String, after: String)
    /// - Parameters:
    ///   - category: 1 for a character, 2 for a person.
    ///   - type: 1 if it was collected.
    case mono(category: Int64, type: Int64, id: Int64, name: String)
  }

  public let user: Int64
  /// Seconds since 1970.
  public let createdAt: Int64
  /// The program in which the user acted.
  public let source: Int64
  public let kind: Kind

  public init(user: Int64, createdAt: Int64, source: Int64, kind: Kind) {
    self.user = user
    self.createdAt = createdAt
    self.source = source
    self.kind = kind
  }
}

public enum TimelineMessageError: Error, Equatable, Sendable {
  case malformed(String)
  case missing(member: String)
  case outOfRange(member: String)
  /// An operation of a newer program, which is skipped.
  case unknownOperation(String)
}

extension TimelineMessageError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .malformed(let reason): "malformed message: \(reason)"
    case .missing(let member): "malformed message: no number \(member)"
    case .outOfRange(let member): "malformed message: \(member) is not a number from 0 to \(UInt32.max)"
    case .unknownOperation(let name): "unknown operation \(name)"
    }
  }
}

extension TimelineAction {
  /// The longest strings of a message are comments and posts of 380 characters.
  private static let limits = JSONLimits(documentBytesMaximum: 32 << 10, stringBytesMaximum: 8 << 10)

  /// Reads a message: `{"op":…,"message":{…}}`. All its numbers are from 0 to 2^32 - 1, as in Bangumi's columns.
  public init(parsing bytes: ByteBuffer) throws(TimelineMessageError) {
    let json: JSONValue
    do { json = try JSONValue(parsing: bytes.readable, limits: Self.limits) } catch {
      throw .malformed("\(error)")
    }
    guard let operation = json["op"]?.string, let message = json["message"] else {
      throw .malformed("no members op and message")
    }
    let reader = MessageReader(json: message)
    user = try reader.number("uid")
    createdAt = try reader.number("createdAt")
    source = try reader.optional("source") ?? 0
    kind = try Self.kind(operation, reader)
  }

  private static func kind(
    _ operation: String, _ message: MessageReader
  ) throws(TimelineMessageError) -> Kind {
    switch operation {
    case "subject":
      return .subject(
        id: try message.number("subject", "id"), type: try message.number("subject", "type"),
        collection: try message.number("collect", "type"), collectionID: try message.number("collect", "id"),
        rate: try message.optional("collect", "rate") ?? 0, comment: message.text("collect", "comment"))
    case "clearComment": return .clearedComment(subject: try message.number("subject", "id"))
    case "progressEpisode":
      return .episode(
        subject: try message.number("subject", "id"), subjectType: try message.number("subject", "type"),
        id: try message.number("episode", "id"), status: try message.number("episode", "status"))
    case "progressSubject":
      return .progress(
        subject: try message.number("subject", "id"), subjectType: try message.number("subject", "type"),
        episodes: try message.optional("subject", "eps") ?? 0,
        volumes: try message.optional("subject", "volumes") ?? 0,
        episodesUpdate: try message.optional("collect", "epsUpdate"),
        volumesUpdate: try message.optional("collect", "volsUpdate"))
    case "daily": return .daily(type: try message.number("type"), id: try message.optional("mid") ?? 0)
    case "wiki":
      return .wiki(
        subject: try message.number("subject", "id"), subjectType: try message.number("subject", "type"))
    case "statusSign": return .signature(message.text("sign"))
    case "statusTsukkomi": return .post(message.text("text"))
    case "statusNickname": return .nickname(before: message.text("before"), after: message.text("after"))
    case "mono":
      return .mono(
        category: try message.number("cat"), type: try message.number("type"), id: try message.number("id"),
        name: message.text("name"))
    default: throw .unknownOperation(operation)
    }
  }
}

private struct MessageReader {
  let json: JSONValue

  private func value(_ path: [String]) -> JSONValue? {
    var value: JSONValue? = json
    for name in path { value = value?[name] }
    return value
  }

  private func number(at path: [String]) throws(TimelineMessageError) -> Int64? {
    guard let value = value(path), value.kind != .null else { return nil }
    guard let number = value.number?.int64, UInt32(exactly: number) != nil else {
      throw .outOfRange(member: path.joined(separator: "."))
    }
    return number
  }

  func optional(_ path: String...) throws(TimelineMessageError) -> Int64? { try number(at: path) }

  func number(_ path: String...) throws(TimelineMessageError) -> Int64 {
    guard let number = try number(at: path) else { throw .missing(member: path.joined(separator: ".")) }
    return number
  }

  func text(_ path: String...) -> String { value(path)?.string ?? "" }
}
