public import Core
public import Database
public import EventLog
public import Projections
public import Runtime

/// The namespace of the file system: inodes, names, extended attributes, and the location of contents.
public struct NamespaceDomain: Domain {
  public typealias Event = NamespaceEvent
  public typealias Command = NamespaceCommand
  public typealias Reply = Varve_Files_Api_V1_FilesReply
  public typealias DomainError = FileOperationError

  public let name: ProjectionName = "files"
  public let version = 1
  public let hasJournal = true
  /// The topic has a single partition, because a rename changes two directories at once.
  public let topic: TopicName
  public let schema = Schema("files", NamespaceMigrations.migrations, indexes: NamespaceMigrations.indexes)
  /// The clock for the times in events. Events contain their own time, since the timestamps of records have
  /// only milliseconds.
  public let clock: FileClock

  public static let topicText = "files"

  public init(time: any TimeSource = SystemTime()) throws(LogError) {
    topic = try TopicName(Self.topicText)
    clock = FileClock(time)
  }

  /// A start after a crash reads the last segment, so the segments are short.
  public var topicSettings: TopicSettings {
    var settings = TopicSettings()
    settings.segmentBytes = 32 << 20
    return settings
  }

  public func key(of command: NamespaceCommand) -> ByteBuffer {
    var key = ByteBuffer(capacity: 8)
    key.append(bigEndian: command.subject.rawValue)
    return key
  }

  public func attachments(of command: NamespaceCommand) -> [ByteBuffer] {
    switch command {
    case .write(let content), .storeFile(_, _, let content): content.journaled
    case .createFiles(let files): files.flatMap(\.journaled)
    default: []
    }
  }

  public func decide(
    _ command: NamespaceCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<NamespaceDomain> {
    let decider = NamespaceDecider(
      queries: NamespaceQueries(tables), now: clock.now(notBefore: context.now * 1_000_000),
      newIdentifier: context.newIdentifier)
    do {
      return try await decider.decide(command)
    } catch {
      switch error {
      case .refused(let error): return .refused(error)
      case .database(let error): throw error
      }
    }
  }
}

/// An error that ends the decision of a command early.
enum DecisionFailure: Error {
  case refused(FileOperationError)
  case database(DatabaseError)
}
