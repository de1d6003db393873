package import Core
package import EventLog
package import Runtime

/// The content of a stripe, a blob or a table that an event has named.
package struct NamedContent: Sendable {
  /// The next point takes a larger blob, since an increment is put together in memory.
  private static let bytesMaximum = 256 << 20

  let offset: Int64
  let key: BackupEntry.Key
  let version: String
  let bytes: Int
  let read: (@Sendable () async throws -> ByteBuffer?)?

  /// Names content that only a point can take.
  package init(at offset: Int64, forPoint key: BackupEntry.Key) {
    self.offset = offset
    self.key = key
    version = ""
    bytes = 0
    read = nil
  }

  /// - Parameter read: returns nil if the content has been removed since the event.
  package init(
    at offset: Int64, _ key: BackupEntry.Key, version: String, bytes: Int,
    read: @escaping @Sendable () async throws -> ByteBuffer?
  ) {
    self.offset = offset
    self.key = key
    self.version = version
    self.bytes = bytes
    self.read = bytes <= Self.bytesMaximum ? read : nil
  }
}

/// The part of a node that has the data beside the log.
package protocol ShippingSource: Sendable {
  /// True for a topic whose events name content.
  func namesContent(_ topic: TopicName) -> Bool
  /// A mutex that keeps replaced content readable.
  var removals: AsyncMutex? { get }
  /// Returns the content that the first events in a range name, and the offset of the next page; nil while its service is not running.
  func content(in offsets: Range<Int64>, of partition: Partition) async throws -> (
    content: [NamedContent], next: Int64
  )?
  /// Sets the fields of a manifest that do not concern the log.
  func describe(_ manifest: inout Manifest)
  /// Returns all files with keys if they have changed since `known`, and are fit to replace the keys in the backup; otherwise nil.
  func secrets(unless known: [String: ByteBuffer]?) async -> [String: ByteBuffer]?
}

/// Continues a backup from its head, one round at a time. After an error, a new session begins at the head again.
///
/// A round takes a cut of the log, and writes all records up to that cut. Content follows the events that name it, as fast as the
/// location allows. Its position is in each increment, so the next leader goes on where this one has stopped.
package struct ShippingSession {
  private static let readBytes = 1 << 20
  private static let contentBytesMaximum = 64 << 20
  private static let itemsMaximum = 8192
  /// The time after which a round reads no more content, so that slow disks do not hold up the records.
  private static let contentTime = Duration.milliseconds(250)
  /// The time for which content that cannot be read is tried again, since a disk or a node may return.
  private static let contentPatience = Duration.seconds(60)
  /// The number of rounds after which the location is checked for lost increments.
  private static let roundsPerCheck = 64

  private let log: EventLog
  private let source: any ShippingSource
  private var writer: IncrementWriter
  private var time: any TimeSource { writer.repository.loop.time }
  /// The content of the last page of events that has not been shipped yet, and the offset after that page.
  private var pages: [LogMoment.Key: (content: ArraySlice<NamedContent>, next: Int64)] = [:]
  private var secrets: [String: ByteBuffer]?
  private var changeCount: Int?
  private var rounds = 0
  /// The bytes of content that the next round may take, and their limit.
  private var contentBudget: (bytes: Int, maximum: Int)
  /// The time since which no content could be read.
  private var failingSince: MonotonicInstant?
  /// The reason why the last round has left some content to the next point.
  package private(set) var skippedContent: String?

  /// - Parameter bytesPerSecond: the limit for content.
  package init(
    after head: BackupHead, in repository: BackupRepository, log: EventLog, source: any ShippingSource,
    bytesPerSecond: Int
  ) {
    self.log = log
    self.source = source
    writer = IncrementWriter(after: head, in: repository)
    let bytes = min(
      Self.contentBytesMaximum, Int(Double(bytesPerSecond) * (LogShipper.interval / .seconds(1))))
    contentBudget = (min(bytes, IncrementWriter.fileBytes), bytes)
  }

  package var hasAllContent: Bool { writer.manifest.contentEnds.isEmpty && !hasSkippedContent }
  /// True if the backup lacks content that only a point can take, or if the increments have become many.
  package var wantsPoint: Bool { hasSkippedContent || writer.number >= writer.manifest.span.upperBound }
  private var hasSkippedContent: Bool { writer.manifest.skippedBefore > writer.manifest.span.lowerBound }
  /// A sentence for each partition that the last round could not read.
  package var omissions: [String] { writer.manifest.omissions }

  /// Notes a new point. Returns false if the point has begun another lineage, which this session does not continue.
  package mutating func note(_ point: Manifest) -> Bool {
    writer.note(point)
    return point.lineage == writer.manifest.lineage
  }

  /// Ships all that has been committed. It makes no request if nothing has changed.
  package mutating func runRound() async throws {
    let began = time.monotonic
    let count = log.changeCount
    skippedContent = nil
    if count == changeCount && writer.manifest.contentEnds.isEmpty && omissions.isEmpty { return }
    if rounds.isMultiple(of: Self.roundsPerCheck) { try await writer.requireIncrements() }
    rounds += 1
    // The moment tells this state from every other history. A full disk must not stop the backup, and the log reports the failure.
    try? await log.recordMoment()
    let cuts = try await cutWithContent()
    let hasContent = writer.bytes > 0
    if skippedContent != nil { writer.manifest.skippedBefore = writer.number + 1 }
    for (index, cut) in cuts.enumerated() { try await addRecords(of: cut, at: index) }
    if writer.hasChanges {
      await addSecrets()
      try await writer.write(isCut: true)
    }
    changeCount = count
    guard hasContent else { return }
    // The records wait for the upload of the content, so a slow location gets less content in each round.
    let bytes =
      time.monotonic.since(began) > LogShipper.interval ? contentBudget.bytes / 2 : contentBudget.bytes * 2
    contentBudget.bytes = min(max(bytes, Self.readBytes), contentBudget.maximum)
  }

  /// Takes a cut, and reads its content before anything can remove that content.
  private mutating func cutWithContent() async throws -> [PartitionCut] {
    try await log.awaitAcknowledged()
    let removals = source.removals
    await removals?.lock()
    defer { removals?.unlock() }
    let cuts = log.currentCut
    let shipped = Dictionary(writer.manifest.partitions.map { ($0.key, $0) }) { first, _ in first }
    let contentEnds = exchange(&writer.manifest.contentEnds, with: [:])
    // Taken after the cut, so that the cut has nothing from after its time.
    writer.manifest.time = time.wall.milliseconds
    writer.manifest.omissions = []
    try writer.manifest.describe(log, cuts)
    source.describe(&writer.manifest)
    writer.manifest.partitions = cuts.map {
      shipped[$0.key] ?? PartitionCut.Extent(topicID: $0.key.topicID, index: $0.key.index, first: 0, end: 0)
    }
    writer.manifest.lastDigests = writer.manifest.lastDigests.filter { shipped[$0.key] != nil }
    let deadline = time.monotonic.advanced(by: Self.contentTime)
    for cut in cuts where source.namesContent(cut.partition.id.topic) {
      let start = contentEnds[cut.key] ?? shipped[cut.key]?.end ?? 0
      let end = try await addContent(of: cut, from: start, until: deadline)
      if end < cut.end { writer.manifest.contentEnds[cut.key] = end }
    }
    return cuts
  }

  // MARK: Records

  private mutating func addRecords(of cut: PartitionCut, at index: Int) async throws {
    var extent: PartitionCut.Extent {
      get { writer.manifest.partitions[index] }
      set { writer.manifest.partitions[index] = newValue }
    }
    if cut.partition.openingFailure != nil || cut.end < extent.end { return }
    let shippedEnd = extent.end
    // Records that have expired since the point stay in the backup, because the snapshots of tables continue from there.
    defer { extent.first = min(extent.end, max(extent.first, cut.deletedBefore)) }
    while extent.end < cut.end && !cut.isDeleted {
      if case let first = min(cut.partition.extent().first.value, cut.end), first > extent.end {
        extent.first = first
        extent.end = first
        writer.manifest.lastDigests[cut.key] = nil
        continue
      }
      let read: (bytes: ByteBuffer, next: LogOffset)?
      do throws(LogError) {
        read = try await cut.partition.batches(
          from: LogOffset(extent.end), before: LogOffset(cut.end), bytesMaximum: Self.readBytes)
      } catch {
        if cut.isDeleted || cut.partition.extent().first.value > extent.end { continue }
        guard error.isDamage else { throw error }
        // One damaged partition must not keep all others from being shipped.
        return writer.manifest.omit(
          "\(cut.partition.id) cannot be read from offset \(extent.end) on: \(error)")
      }
      // The keys of those tombstones would stay in the backup. A compaction may run at any time, so the check follows the read.
      let progress = cut.partition.progress
      if extent.first < shippedEnd && extent.end < progress.purgedEnd && progress.purgedEnd <= progress.end {
        throw PointNeeded(
          "compaction has removed tombstones of \(cut.partition.id) that had not been shipped")
      }
      guard let read else { return }
      let first = try RecordBatchHeader(parsing: read.bytes.readable).baseOffset
      // A repair may have accepted this gap, and a restored log must know.
      if first > extent.end {
        extent.gaps = try await writer.repository.pool.blocking { try cut.extent().gaps }
      }
      writer.add(extent.segment(at: min(first, extent.end)), version: "\(read.next)", content: read.bytes)
      extent.end = read.next.value
      writer.manifest.lastDigests[cut.key] =
        extent.end < cut.end ? nil : try read.bytes.digest(at: extent.end - 1)
      if writer.bytes >= IncrementWriter.fileBytes + contentBudget.bytes {
        try await writer.write(isCut: false)
      }
    }
  }

  // MARK: Content

  /// Returns the offset before which the content of all events has been added.
  private mutating func addContent(of cut: PartitionCut, from start: Int64, until deadline: MonotonicInstant)
    async throws -> Int64
  {
    var page = pages.removeValue(forKey: cut.key) ?? ([], start)
    while takesMoreContent(until: deadline) {
      if !page.content.isEmpty {
        page.content = try await add(page.content, until: deadline)
        if page.content.isEmpty { continue } else { break }
      }
      guard page.next < cut.end, cut.partition.damage == nil else { break }
      if case let first = cut.partition.extent().first.value, first > page.next {
        skippedContent =
          "the history of \(cut.partition.id.topic) has been trimmed before its content was shipped"
        page.next = first
      }
      // Tables that fail report their failure themselves, and must not hold up the records.
      guard
        let (content, next) = try? await source.content(
          in: page.next..<max(page.next, cut.end), of: cut.partition)
      else { break }
      page = (content[...], next)
    }
    if !page.content.isEmpty { pages[cut.key] = page }
    return page.content.first?.offset ?? page.next
  }

  private func takesMoreContent(until deadline: MonotonicInstant) -> Bool {
    writer.bytes < contentBudget.bytes && writer.manifest.entries.count < Self.itemsMaximum
      && time.monotonic < deadline
  }

  /// Returns the content that has to wait for the next round.
  private mutating func add(_ content: ArraySlice<NamedContent>, until deadline: MonotonicInstant)
    async throws
    -> ArraySlice<NamedContent>
  {
    var freeBytes = contentBudget.bytes - writer.bytes
    let fitting = content.prefix { item in
      defer { freeBytes -= item.bytes }
      return freeBytes > 0
    }
    var rest = content
    try await forEach(Array(fitting), ahead: 8) { item in
      try await item.read?()
    } take: { item, outcome in
      switch outcome {
      case .success(let bytes?):
        failingSince = nil
        writer.add(item.key, version: item.version, content: bytes)
      case .success(nil):
        if item.read == nil { skippedContent = "an increment cannot take the \(item.key)" }
      case .failure(let error):
        let since = failingSince ?? time.monotonic
        failingSince = since
        if time.monotonic.since(since) < Self.contentPatience { return false }
        skippedContent = "the \(item.key) cannot be read: \(error)"
      }
      rest.removeFirst()
      return takesMoreContent(until: deadline)
    }
    return rest
  }

  private mutating func addSecrets() async {
    guard let changed = await source.secrets(unless: secrets) else { return }
    for (name, content) in changed {
      writer.add(BackupEntry.Key(.secret, name), version: "", content: content)
    }
    secrets = changed
  }
}
