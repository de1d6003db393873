import Database
import EventLog
import Projections
import Runtime
import Sync
import SyncProtocol

/// Reads the changes of a space for a client that may be slow.
///
/// An open snapshot occupies one of the few readers of the database, so each page has its own, which ends before the
/// page is sent. The pull ends at the cursor that the space had at its beginning. A record that changes in the meantime
/// may be left out: it gets a later cursor, so the next pull has it.
struct PullCursor: Sendable {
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
    self.space = space
    self.since = since
    self.spaces = spaces
    self.loop = loop
    self.frames = frames
    self.repetition = repetition ?? MissedChanges.Repetition(since: since)
  }

  /// Starts to read. There are no pages for an unknown space. The receiver ends the channel.
  ///
  /// - Parameter known: the state of the space, if the same request has just read it. Most pulls find nothing new, and then
  ///   need no further query.
  func begin(knowing known: StoredSpace? = nil) -> AsyncChannel<Page> {
    let pages = AsyncChannel<Page>()
    let read = RequestBarrier.carry {
      if let known, repetition == MissedChanges.Repetition(since: known.cursor) {
        _ = await pages.send(.began(known))
      } else {
        do throws(QueryError) { try await send(to: pages) } catch { _ = await pages.send(.failed(error)) }
      }
      pages.end()
    }
    loop.spawn { await read() }
    return pages
  }

  /// Sends pages until the last one, or until the receiver ends the channel.
  private func send(to pages: AsyncChannel<Page>) async throws(QueryError) {
    guard let (end, first) = try await sendBeginning(to: pages) else { return }
    var position: EntryPosition? = first
    while let from = position {
      let (page, next) = try await spaces.read { tables throws(DatabaseError) in
        try await readPage(SyncQueries(tables), from: from, through: end)
      }
      if let page, await !pages.send(page) { return }
      position = next
    }
  }

  /// Sends the state of the space, the repeated records and the first page. That page is read together with the
  /// state, so that most pulls need only one snapshot.
  ///
  /// - Returns: the last change to include and the position of the second page; nil when there is no more to send.
  private func sendBeginning(
    to pages: AsyncChannel<Page>
  ) async throws(QueryError) -> (SpaceCursor, EntryPosition)? {
    let beginning = try await spaces.read {
      tables throws(DatabaseError) -> (StoredSpace, Page?, EntryPosition?)? in
      let view = SyncQueries(tables)
      guard let state = try await view.space(space) else { return nil }
      let (page, next) = try await readPage(view, from: .after(repetition.since), through: state.cursor)
      return (state, page, next)
    }
    guard let (state, page, next) = beginning, await pages.send(.began(state)) else { return nil }
    for id in repetition.records {
      let record = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).record(id, in: space)
      }
      guard let record, record.cursor <= repetition.since else { continue }
      guard await pages.send(.entries([.record(record)])) else { return nil }
    }
    if let page, await !pages.send(page) { return nil }
    return next.map { (state.cursor, $0) }
  }

  /// Returns a page, unless it is empty, and the position of the next one, unless it is the last.
  private func readPage(
    _ view: SyncQueries, from position: EntryPosition, through end: SpaceCursor
  ) async throws(DatabaseError) -> (Page?, EntryPosition?) {
    // A client without any data does not need deletions.
    let includesDeleted = since != 0
    if try await view.canScanRecords(of: space, from: position, includesDeleted: includesDeleted) {
      var frames = frames
      frames.reserve(Self.framesLimit.bytes * 3 / 2)
      let next = try view.scanRecords(
        of: space, from: position, through: end, includesDeleted: includesDeleted, limit: Self.framesLimit
      ) { id, cursor, content, key in frames.append(id, at: cursor, content, key: key) }
      return (frames.count > 0 ? .records(frames) : nil, next)
    }
    // Older and imported logs can have membership entries that no frame holds. They must not block the rest of the space.
    let page = try await view.entries(
      of: space, from: position, includesDeleted: includesDeleted,
      memberBytesMaximum: SyncLimits.frameBytesMaximum)
    let entries = page.entries.filter { $0.cursor <= end }
    return (entries.isEmpty ? nil : .entries(entries), entries.count == page.entries.count ? page.next : nil)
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
