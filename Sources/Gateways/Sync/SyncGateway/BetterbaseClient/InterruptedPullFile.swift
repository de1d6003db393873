import Core
public import Disk
import JSON
public import Observability
public import Runtime
import Sync

/// Stores the interrupted pulls of all users, because an app may start again long after the server.
public final class InterruptedPullFile: Sendable {
  private static let interval = Duration.seconds(1)

  private let path: FilePath
  private let files: AsyncFileSystem
  private let hub: ConnectionHub
  private let logger: Logger
  /// The stored revision.
  private let revision = LockedValue(0)
  /// Held while the file is written, so that the last change is written last.
  private let mutex = AsyncMutex()

  public init(_ path: FilePath, files: AsyncFileSystem, for hub: ConnectionHub, logger: Logger) {
    self.path = path
    self.files = files
    self.hub = hub
    self.logger = logger
  }

  /// Restores the pulls, before the first connection. Without the file the server works as well.
  public func load() async {
    do {
      let document = try await files.contents(of: path, bytesMaximum: MissedChanges.documentBytesMaximum)
      let restored = try hub.workarounds.missedChanges.withLock { changes in
        try changes.restore(document.readable)
        return changes.revision
      }
      revision.withLock { $0 = restored }
    } catch let error as FileError where error.isNotFound {
      // There were none.
    } catch {
      logger.warning("interrupted pulls not restored", ["cause": .string("\(error)")])
    }
  }

  /// Stores changes until the task is cancelled.
  public func run(_ time: any TimeSource) async {
    await PeriodicJob("sync-interrupted-pulls", every: Self.interval, time: time).run { await store() }
  }

  /// Stores the pulls if they have changed.
  public func store() async {
    await mutex.lock()
    defer { mutex.unlock() }
    let stored = revision.withLock { $0 }
    let (current, document) = hub.workarounds.missedChanges.withLock { changes in
      (changes.revision, changes.revision == stored ? nil : changes.document)
    }
    guard let document else { return }
    // After a failure the next change is stored with all others.
    revision.withLock { $0 = current }
    do throws(FileError) {
      try await files.replace(atomically: path, with: document)
    } catch {
      logger.warning("interrupted pulls not stored", ["cause": .error(error)])
    }
  }
}

/// The stored form: docs/reference/formats/interrupted-pulls.md.
extension MissedChanges {
  static let documentBytesMaximum = 16 << 20

  struct MalformedDocument: Error, CustomStringConvertible {
    let description: String
  }

  /// The interrupted pulls.
  var document: ByteBuffer {
    let pulls = interruptedPulls.map { key, pull -> JSONValue in
      [
        "mailbox": .string(key.mailbox), "space": .string("\(key.space)"),
        "since": .integer(pull.lowerBound.value), "cursor": .integer(pull.upperBound.value),
      ]
    }
    let json: JSONValue = ["version": 1, "pulls": .array(pulls)]
    return ByteBuffer(json.text() + "\n")
  }

  /// Adds the interrupted pulls of a document.
  mutating func restore(_ document: RawSpan) throws {
    let json = try JSONValue(parsing: document, limits: JSONLimits(depthMaximum: 4))
    guard json["version"] == 1, let pulls = json["pulls"]?.array else {
      throw MalformedDocument(description: "\"version\" is not 1, or \"pulls\" is missing")
    }
    for pull in pulls {
      guard let mailbox = pull["mailbox"]?.string, let space = pull["space"]?.string,
        let since = pull["since"]?.number?.int64, let cursor = pull["cursor"]?.number?.int64
      else { throw MalformedDocument(description: "a pull is incomplete") }
      let key = Key(mailbox: mailbox, space: try SpaceID(parsing: space))
      interrupted(since: SpaceCursor(since), upTo: SpaceCursor(cursor), key)
    }
  }
}
