package import Core
package import EventLog
package import Runtime

/// The records of a backup, as a copy from which a log heals.
package final class BackupRecords: BackupCopy {
  /// Opens the repository for one request.
  package typealias Opener =
    @Sendable (
      _ body: @escaping @Sendable (BackupRepository) async throws -> ByteBuffer
    ) async throws -> ByteBuffer

  /// The place at which the last response has ended, so that a long range does not read its segment from the beginning each time.
  private struct Position {
    let entry: BackupEntry
    var piece = 0
    var splitter = BatchSplitter()
    /// The offset after the last batch that was read.
    var offset: Int64
  }

  private struct State {
    /// The logs in the backup, the newest first.
    var copies: [Manifest] = []
    var loaded: MonotonicInstant?
    var position: Position?
  }

  private static let responseBytes = 8 << 20
  /// The time after which a request that the known copies cannot serve looks for newer increments.
  private static let reloadInterval = Duration.seconds(10)

  private let open: Opener
  private let time: any TimeSource
  private let state = LockedValue(State())

  package init(time: any TimeSource, open: @escaping Opener) {
    self.open = open
    self.time = time
  }

  /// Reads from the states that a recovery has opened.
  package convenience init(of source: RestoreSource, time: any TimeSource) {
    self.init(time: time) { try await $0(source.repository) }
    state.withLock { $0 = State(copies: source.manifests.reversed(), loaded: time.monotonic) }
  }

  package func batches(in range: Range<Int64>, of request: BackupRequest) async throws -> ByteBuffer {
    try await open { [self] repository in
      // Pruning may have removed the files of the known copies.
      let known = await Result { try await read(range, of: request, from: repository) }
      if case .success(let batches) = known, !batches.isEmpty { return batches }
      let age = state.withLock { $0.loaded.map(time.monotonic.since) }
      if let age, age < Self.reloadInterval { return try known.get() }
      try await load(from: repository)
      return try await read(range, of: request, from: repository)
    }
  }

  private func load(from repository: BackupRepository) async throws {
    defer { state.withLock { $0.loaded = time.monotonic } }
    var copies: [Manifest] = []
    if try await !repository.backups().isEmpty {
      copies = try await RestoreSource(allCopiesIn: repository).manifests.reversed()
    }
    for index in copies.indices { copies[index].entries = copies[index].entries(of: .segment) }
    state.withLock { $0.copies = copies }
  }

  private func read(_ range: Range<Int64>, of request: BackupRequest, from repository: BackupRepository)
    async throws -> ByteBuffer
  {
    var failure: BackupDamage?
    for copy in state.withLock({ $0.copies }) where copy.point.milliseconds >= request.outdatedBefore {
      guard let extent = copy.partitions.first(where: { $0.key == request.partition }) else { continue }
      var end = extent.end
      if let timeline = request.timeline,
        let origin = TopicTimeline.ID(value: copy.timelines[extent.topicID] ?? 0)
      {
        end = timeline.resumption(of: end, in: extent.index, from: origin)
      }
      let segments = copy.segments[extent.folder] ?? []
      guard range.lowerBound < end, let index = segments.lastIndex(where: { $0.base <= range.lowerBound })
      else {
        continue
      }
      end = min(end, segments.dropFirst(index + 1).first?.base ?? end)
      do {
        let batches = try await read(
          range.lowerBound..<end, wanted: range.upperBound, in: segments[index], repository)
        if !batches.isEmpty { return batches }
      } catch let damage as BackupDamage {
        failure = damage
      }
    }
    if let failure { throw failure }
    return ByteBuffer()
  }

  /// Returns the first intact batches within some offsets of a segment. A point has a damaged segment as the node had it.
  private func read(
    _ offsets: Range<Int64>, wanted: Int64, in segment: (base: Int64, entry: BackupEntry),
    _ repository: BackupRepository
  ) async throws -> ByteBuffer {
    var position = Position(entry: segment.entry, offset: segment.base)
    if let last = state.withLock({ $0.position }), last.entry == segment.entry,
      last.offset <= offsets.lowerBound
    {
      position = last
    }
    var batches = ByteBuffer()
    var rest = segment.entry
    rest.pieces.removeFirst(position.piece)
    do {
      try await repository.read(rest) { piece in
        var (bytes, headers) = try position.splitter.add(piece)
        position.piece += 1
        for header in headers {
          let batch = bytes.split(header.totalBytes)
          position.offset = header.nextOffset
          if offsets.lowerBound <= header.baseOffset && header.nextOffset <= offsets.upperBound {
            batches.append(batch)
          }
        }
        return batches.count < Self.responseBytes && position.offset < min(wanted, offsets.upperBound)
      }
    } catch is RecordError {
      return batches
    }
    state.withLock { $0.position = position }
    return batches
  }
}
