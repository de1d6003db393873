import Database
public import EventLog
public import Observability
public import Projections
public import Runtime
public import Sync

/// Removes the contents of deleted files, and orphaned contents of interrupted uploads.
///
/// The tables list the contents to remove. A removal that fails, or cannot be recorded, is repeated on the
/// next run.
public struct BlobGarbageCollector: Sendable {
  private let spaces: DomainService<SyncDomain>
  public let files: any BlobStore
  private let logger: Logger
  /// Keeps the contents of deleted files, and their rows among the purges.
  public let deletions = Hold()

  public init(of spaces: DomainService<SyncDomain>, in files: any BlobStore, logger: Logger) {
    self.spaces = spaces
    self.files = files
    self.logger = logger
  }

  /// Age in nanoseconds at which a content without a file is an orphan. A younger one may belong to an upload
  /// in progress.
  private static let orphanAge: Int64 = 24 * 3600 * 1_000_000_000

  /// Schedules orphaned contents for removal.
  ///
  /// - Returns: their number.
  @discardableResult
  public func findOrphans(at now: Timestamp) async -> Int {
    let moment = Timestamp(nanoseconds: now.nanoseconds - Self.orphanAge)
    var next: String? = nil
    var count: Int = 0
    do {
      repeat {
        let page = try await files.list(storedBefore: moment, from: next)
        for (space, blobs) in Dictionary(grouping: page.blobs, by: \.space) {
          let reply = try await spaces.submit(.abandonFiles(SpaceID(space), blobs.map(\.file))).reply
          count += Int(reply.count)
        }
        next = page.next
      } while next != nil && !Task.isCancelled
    } catch {
      logger.warning("searching for orphaned blobs failed", ["cause": .string("\(error)")])
    }
    return count
  }

  /// Removes the contents that are scheduled for it.
  ///
  /// - Returns: their number.
  @discardableResult
  public func run(at now: Timestamp) async -> Int {
    let moment = now.milliseconds - PendingPurge.delayAfterClaim
    var last: PendingPurge? = nil
    var count: Int = 0
    while !Task.isCancelled {
      let previous = last
      do {
        let page = try await spaces.read { tables throws(DatabaseError) in
          try await SyncQueries(tables).purges(after: previous)
        }
        if page.isEmpty || deletions.isHeld { break }
        last = page.last
        for (space, purges) in Dictionary(grouping: page.filter { $0.claimedUntil < moment }, by: \.space) {
          for purge in purges { try await files.remove(BlobName(space: space.uuid, file: purge.file)) }
          try await spaces.submit(.recordPurged(space, files: purges.map(\.file)))
          count += purges.count
        }
      } catch {
        logger.warning("removing blobs of deleted files failed", ["cause": .string("\(error)")])
        break
      }
    }
    return count
  }
}
