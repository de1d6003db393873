import Database
import Projections
import Runtime
import Sync
import SyncProtocol

/// Reads the changes of a space for a client that may be slow.
///
/// The pages come from one snapshot, so that the records of a push stay together. An open snapshot occupies a
/// reader of the database and delays its cleanup: after some seconds the rest is read from a newer one.
/// Records that have changed since are left out, because their changes come after the end of this pull.
struct PullCursor: Sendable {
  /// Maximum age of a snapshot.
  static let snapshotLifetime = Duration.seconds(5)

  enum Page: Sendable {
    /// The state of the space: always the first page.
    case began(StoredSpace)
    case entries([SpaceEntry])
    /// Records only, encoded as frames.
    case records(RecordFrames)
    /// Always the last page.
    case failed(QueryError)
  }

  private let space: SpaceID
  private let since: SpaceCursor
  private let repetition: MissedChanges.Repetition
  private let spaces: DomainService<SyncDomain>
  private let loop: EventLoop
  private let frames: RecordFrames

  /// The limit of a page of encoded records, which are in one buffer of this size and one record.
  private static let framesLimit = PageLimit(count: 512, bytes: 256 << 10)

  /// - Parameters:
  ///   - since: the last change that the client knows.
  ///   - repetition: what it lacks nevertheless; nil for nothing.
  ///   - loop: the loop of the receiver.
  ///   - frames: an empty buffer for records.
  init(
    _ space: SpaceID, since: SpaceCursor, repeating repetition: MissedChanges.Repetition? = nil,
    in spaces: DomainService<SyncDomain>, on loop: EventLoop, frames: RecordFrames
  ) {
    (self.space, self.since, self.spaces, self.loop, self.frames) = (space, since, spaces, loop, frames)
    self.repetition = repetition ?? MissedChanges.Repetition(since: since)
  }

  /// Starts to read. There are no pages for an unknown space. The receiver ends the channel.
  func begin() -> AsyncChannel<Page> {
    let pages = AsyncChannel<Page>()
    loop.spawn {
      await read(into: pages)
      pages.end()
    }
    return pages
  }

  private func read(into pages: AsyncChannel<Page>) async {
    var (position, end): (EntryPosition?, SpaceCursor?) = (.after(repetition.since), nil)
    while let from = position {
      do throws(QueryError) {
        let bound = end
        (position, end) = try await spaces.read { tables throws(DatabaseError) in
          try await read(SyncQueries(tables), from: from, through: bound, into: pages)
        }
      } catch {
        _ = await pages.send(.failed(error))
        return
      }
    }
  }

  /// Reads from one snapshot until it is too old.
  ///
  /// - Parameter bound: the last change to include; nil for the current one.
  /// - Returns: the position to continue at, or nil at the end, and the last change to include.
  private func read(
    _ view: SyncQueries, from start: EntryPosition, through bound: SpaceCursor?,
    into pages: AsyncChannel<Page>
  ) async throws(DatabaseError) -> (EntryPosition?, SpaceCursor?) {
    let began = loop.time.monotonic
    var end = bound
    if end == nil {
      guard let state = try await view.space(space) else { return (nil, nil) }
      guard await pages.send(.began(state)) else { return (nil, nil) }
      end = state.cursor
      for id in repetition.records {
        guard let record = try await view.record(id, in: space), record.cursor <= repetition.since else {
          continue
        }
        guard await pages.send(.entries([.record(record)])) else { return (nil, nil) }
      }
    }
    guard let end else { return (nil, nil) }
    var position = start
    while true {
      guard let next = try await readPage(view, from: position, through: end, into: pages) else {
        return (nil, end)
      }
      if loop.time.monotonic.since(began) > Self.snapshotLifetime { return (next, end) }
      position = next
    }
  }

  /// Reads and sends a page.
  ///
  /// - Returns: the position of the next one; nil at the end, or when the receiver has ended the channel.
  private func readPage(
    _ view: SyncQueries, from position: EntryPosition, through end: SpaceCursor,
    into pages: AsyncChannel<Page>
  ) async throws(DatabaseError) -> EntryPosition? {
    // A client without any data does not need deletions.
    let includesDeleted = since != 0
    if try await view.canScanRecords(of: space, from: position, includesDeleted: includesDeleted) {
      var frames = frames
      frames.reserve(Self.framesLimit.bytes * 3 / 2)
      let next = try view.scanRecords(
        of: space, from: position, through: end, includesDeleted: includesDeleted, limit: Self.framesLimit
      ) { id, cursor, content, key in frames.append(id, at: cursor, content, key: key) }
      if frames.count > 0, await !pages.send(.records(frames)) { return nil }
      return next
    }
    // Older and imported logs can have membership entries that no frame holds. They must not block the rest of the space.
    let page = try await view.entries(
      of: space, from: position, includesDeleted: includesDeleted,
      memberBytesMaximum: SyncLimits.frameBytesMaximum)
    let entries = page.entries.filter { $0.cursor <= end }
    if !entries.isEmpty, await !pages.send(.entries(entries)) { return nil }
    return entries.count == page.entries.count ? page.next : nil
  }
}

extension SpaceEntry {
  fileprivate var cursor: SpaceCursor {
    switch self {
    case .record(let record): record.cursor
    case .member(let member): member.cursor
    case .file(let file): file.cursor
    }
  }
}
