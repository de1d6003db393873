package import AdminGateway
import Capture
import CommandLine
import Configuration
import Core
import Disk
import EventFields
import EventLog
import Features
import HTTP
import JSON
import Node
import Projections
import RecordStreams
import Runtime

/// The operations that move records into and out of the event log, or read all of them.
package enum RecordOperations {
  static let all: [AnyNodeOperation] = [append, read, export, `import`, statistics, verify, dump]

  package static let appendedRecordsMaximum = 100_000
  package static let followedPartitionsMaximum = 256
  private static let followInterval = Duration.milliseconds(200)

  // MARK: Appending

  package static let append = NodeOperation(
    "log append", .post, "/topics/{topic}/records", right: .append,
    "Append records, as one batch for each partition. Without records, make the earlier ones durable.",
    example: LogAPI.Append(topic: "jobs"), kind: .readsLines, audit: .never, bodyBytesMaximum: 64 << 20
  ) { request, call in
    let name = try TopicName(request.topic)
    let (log, partitions) = try await writer(of: name, partition: request.partition, call)
    let memory = call.reserveMemory()
    defer { memory.release() }
    let records = try await records(of: call, in: memory)
    var appended = LogAPI.Appended(topic: name.text)
    var options = request.skipSync ? AppendOptions.written : .durable
    if let next = request.expectedNext {
      guard next >= 0, !records.isEmpty, partitions == 1 || request.partition != nil else {
        throw CommandFailure(
          .usage, "expected_next must not be negative, and needs records for a single partition")
      }
      options.expectedNext = LogOffset(next)
    }
    if records.isEmpty {
      for index in 0..<partitions where !request.skipSync {
        try await log.partition(PartitionID(name, index)).sync()
      }
      appended.batchBytesMaximum = try log.topic(name).settings.batchBytesMaximum
      return appended
    }
    let keyless = Int((request.turn ?? 0).magnitude % UInt(partitions))
    for (index, batch) in request.partition.map({ [($0, records)] })
      ?? records.grouped(partitions: partitions, keyless: keyless)
    {
      let receipt = try await log.partition(PartitionID(name, index)).append(
        batch, options)
      appended.records += receipt.count
      appended.partitions.append(
        .init(
          partition: index, firstOffset: receipt.first.value, nextOffset: receipt.next.value,
          position: ConsistencyToken(PartitionID(name, index), next: receipt.next).text(in: log)))
    }
    return appended
  }

  /// Returns the log and the number of the topic's partitions. Throws if clients may not append to it.
  static func writer(of name: TopicName, partition: Int?, _ call: NodeCall) async throws -> (
    EventLog, Int
  ) {
    if call.node.configuration.reservedNames.isWrittenByNode(name) {
      throw CommandFailure(
        .usage, "only the node writes the topic \(name): a record that is not one of its events would stop it"
      )
    }
    let log = try await call.node.segments()
    if call.node.startedLog?.changeSources(of: name.text) != nil {
      throw CommandFailure(.usage, "only the node writes the topic \(name), which has the changes of a table")
    }
    let partitions = try log.topic(name).partitions.count
    if let index = partition, !(0..<partitions).contains(index) {
      throw LogError.unknownPartition(try PartitionID(name, requested: index))
    }
    return (log, partitions)
  }

  private static func records(of call: NodeCall, in memory: RequestMemory) async throws -> [Record] {
    var records = [Record]()
    var headers = 0
    var bytes = 0
    while var lines = try await call.read() {
      bytes += lines.count
      while let line = lines.takeLine() {
        do { records.append(try Record(parsing: line, line: records.count + 1)) } catch {
          throw CommandFailure(.data, error.description, hint: "no record of this request was appended")
        }
        // A header takes three bytes in a request, and far more in memory.
        headers += records.last?.headers.count ?? 0
        guard records.count <= appendedRecordsMaximum, headers <= 10 * appendedRecordsMaximum else {
          throw CommandFailure(
            .usage, "a request has at most \(appendedRecordsMaximum) records, and ten times as many headers")
        }
      }
      try memory.resize(
        to: bytes + records.count * MemoryLayout<Record>.stride + headers * MemoryLayout<RecordHeader>.stride)
    }
    return records
  }

  // MARK: Reading

  package static let read = NodeOperation(
    "log cat", .get, "/topics/{topic}/records", right: .read,
    "Read the durable records of a topic, and wait for new ones with follow.",
    example: LogAPI.Selection(topic: "jobs"), kind: .writesLines
  ) { request, call in
    guard request.last ?? 0 >= 0, request.limit ?? 1 > 0 else {
      throw CommandFailure(.usage, "last must not be negative, and limit must be at least 1")
    }
    let partitions = try await call.node.inspectors(of: request.topic, partition: request.partition)
    if request.follow { try checkFollowed(partitions.count) }
    var lines = RecordLines([], decodes: false)
    try await call.withReadPlace {
      let ranges = try await ranges(
        of: partitions, from: request.from, to: request.to, last: request.last, follows: request.follow, call)
      lines = RecordLines(ranges, decodes: !request.undecoded, limit: request.limit ?? .max)
      if !request.undecoded, CaptureTopic(rawValue: request.topic) != nil {
        let source = DirectoryEventSource(try call.node.segmentFiles(), pool: call.node.loop.pool)
        lines.captured = try await CapturedJSON(of: TopicName(request.topic), in: source)
      }
      if let filter = request.filter {
        lines.search = try await call.node.blocking { [node = call.node] in
          (try RecordQuery(filter: filter), try node.configuration.projections.eventSchemas().payloads)
        }
      }
      try await write(&lines, of: request.topic, to: call)
    }
    // A follower that waits for new records holds none, and so needs no place meanwhile.
    while request.follow && lines.resume() {
      try await SystemTime().sleep(for: followInterval)
      try await call.withReadPlace(waits: true) { try await write(&lines, of: request.topic, to: call) }
    }
    return Nothing()
  }

  package static func checkFollowed(_ partitions: Int) throws {
    if partitions <= followedPartitionsMaximum { return }
    throw CommandFailure(
      .usage, "cannot follow \(partitions) partitions: the maximum is \(followedPartitionsMaximum)",
      hint: "select one with --partition")
  }

  package static let export = NodeOperation(
    "log export", .get, "/topics/{topic}/export", right: .read, "Export the durable records of a topic.",
    example: LogAPI.Export(topic: "jobs"), kind: .writesLines
  ) { request, call in
    let partitions = try await call.node.inspectors(of: request.topic, partition: request.partition)
    var lines = RecordLines(
      try await ranges(of: partitions, from: request.from, to: request.to, call), decodes: false)
    // A response carries its warnings before its first line.
    try await UnfinishedImport.warn(of: request.topic, call)
    for partition in partitions {
      let gaps = try await call.node.blocking { try KnownGaps.load(partition.directory).gaps.ranges }
      guard let first = gaps.first else { continue }
      call.warn(
        "\(partition.id) has lost records in a repair, the first at offset \(first.lowerBound); no export has them"
      )
    }
    let settings = partitions.first?.settings.map { TopicChange($0).texts } ?? []
    let header = ExportHeader(
      id: UUID.random(), topic: partitions.first?.id.topic ?? .metadata,
      partitions: (partitions.map(\.id.index).max() ?? 0) + 1, exportedAt: SystemTime().wall.milliseconds,
      settings: settings.map { ExportHeader.Setting(key: $0.key, value: $0.text) })
    try await call.withReadPlace {
      try await write(.header(header), to: call)
      try await write(&lines, of: request.topic, to: call)
      try await write(.end(records: lines.count, uncommitted: lines.uncommitted), to: call)
    }
    return Nothing()
  }

  private static func ranges(
    of partitions: [PartitionInspector], from: String?, to: String?, last: Int? = nil, follows: Bool = false,
    _ call: NodeCall
  ) async throws -> [RecordLines.Range] {
    let now = SystemTime().wall
    let start = try from.map { try ReadBound($0, member: "from").start(now: now) }
    let end = try to.flatMap { try ReadBound($0, member: "to").readEnd(now: now) }
    return try await call.node.readingRecords {
      try partitions.map { partition in
        let extent = try partition.extent()
        return RecordLines.Range(
          partition,
          from: start ?? last.map { .offset(partition.offset(ofLast: $0, in: extent)) } ?? .beginning,
          ends: end.map { [$0] } ?? [], snapshot: follows ? nil : extent.end)
      }
    }
  }

  private static func write(_ lines: inout RecordLines, of topic: String, to call: NodeCall) async throws {
    // If the pool got a copy, it would copy all unread records of a batch for each block.
    let shared = LockedValue(lines)
    let isPaced = lines.search != nil && call.caller.rights != nil
    let next: @Sendable () throws -> ByteBuffer? = { try shared.withLock { try $0.next() } }
    lines = RecordLines([], decodes: false)
    while let block = try await isPaced ? call.node.filteringRecords(next) : call.node.readingRecords(next) {
      try Task.checkCancellation()
      // A change topic closes to a reader when its projection gains a source that the reader may not read.
      try call.caller.require(.read, on: .topic(topic))
      try await call.write(block)
    }
    lines = shared.withLock { $0 }
  }

  private static func write(_ line: ExportLine, to call: NodeCall) async throws {
    var bytes = ByteBuffer()
    line.append(to: &bytes)
    try await call.write(bytes)
  }

  // MARK: Importing

  package static let `import` = NodeOperation(
    "log import", .post, "/topics/{topic}/import", right: .manage,
    "Import an export. Repeating it appends no record twice.",
    example: LogAPI.Import(topic: "jobs", create: false, byKey: false, acceptLoss: false), kind: .readsLines
  ) { request, call in
    let name = try TopicName(request.topic)
    if name.isInternal { throw LogError.internalTopic(name) }
    try call.node.requireStopped(toChange: name)
    var lines = ExportLines(from: call.read)
    guard case .header(let header) = try await lines.next() else {
      throw CommandFailure(.data, "the input is not an export: its first line is not a header")
    }
    if header.topic != name, Features.completeTopics.isSuperset(of: [header.topic.text, name.text]) {
      throw CommandFailure(
        .usage, "the events of \(header.topic) would stop the tables that are computed from \(name)",
        hint: "leave out --topic")
    }
    let log = try await call.node.segments(mayCreate: request.create)
    if !request.create { _ = try log.topic(name) }
    let export = try await SpooledExport(in: log.path, call.node)
    return try await withCleanup {
      let needsAll = Features.completeTopics.contains(name.text) && request.acceptLoss != true
      try await export.receive(lines, withoutGaps: needsAll)
      if request.create && !log.hasTopic(name) {
        try await log.createTopic(name, try settings(of: header, for: name, call))
      }
      var records = try await begin(header, into: log.topic(name), byKey: request.byKey, call)
      try await UnfinishedImport(of: header, into: name).marking(in: log) {
        try await export.add(to: &records)
      }
      if records.summary.duplicates > 0 { try await warnOfRemovedRecords(in: log.topic(name), call) }
      return LogAPI.Imported(
        topic: name.text, appended: records.summary.appended, alreadyThere: records.summary.duplicates)
    } cleanup: {
      try await export.close()
    }
  }

  /// Begins or resumes an import. A run is recognized by its producer, and skips as many records of each partition as the earlier
  /// ones have appended. So each way to place the records has a producer of its own, and does not continue another.
  private static func begin(_ header: ExportHeader, into topic: Topic, byKey: Bool, _ call: NodeCall)
    async throws -> LogImport
  {
    if let projection = topic.settings.guardedBy {
      throw LogError.notAllowed(
        "\(projection) guards the topic \(topic.name); import the events before the topic gets its guard")
    }
    func run(keyedOver partitions: Int) throws -> LogImport {
      var header = header
      header.id = UUID(high: header.id.high, low: header.id.low ^ UInt64(partitions) << 32)
      return try LogImport(of: header, into: topic, placement: byKey ? .byKey : .samePartition)
    }
    let records = try run(keyedOver: byKey ? topic.partitions.count : 0)
    let producers = topic.partitions.map(\.producers)
    let known = Set(producers.joined().map(\.producerID))
    for partitions in 0...topic.partitions.count {
      let other = try run(keyedOver: partitions).producer
      guard other != records.producer, known.contains(other) else { continue }
      let way = partitions == 0 ? "without --by-key" : "with --by-key over \(partitions.counted("partition"))"
      throw CommandFailure(
        .usage, "this export has been imported into \(topic.name) \(way), in whole or in part",
        hint: "resume it in the same way, or import into another topic with --topic")
    }
    // The events of a node depend on those before them. Only the maps of volume servers are made to be merged.
    if call.node.configuration.reservedNames.contains(topic: topic.name.text), topic.name.text != "volumes" {
      for (partition, producers) in zip(topic.partitions, producers) {
        let imported = producers.first { $0.producerID == records.producer }.map {
          Int64($0.lastSequence) + 1
        }
        if partition.nextOffset.value == imported ?? 0 { continue }
        throw CommandFailure(
          .usage,
          "only the node writes the topic \(topic.name): records after the events that it has would stop it",
          hint: "import into a new data directory, or into another topic with --topic")
      }
    }
    if let denial = await call.caller.rights?.claim(producerID: records.producer, in: topic.name) {
      throw CommandFailure(.permission, denial.description)
    }
    return records
  }

  /// A topic remembers that it has imported a record even after the record is gone. Without a warning, an operator might delete the
  /// export, which is then the last complete copy.
  private static func warnOfRemovedRecords(in topic: Topic, _ call: NodeCall) async throws {
    guard try await call.node.blocking({ try topic.partitions.contains { try $0.mayHaveRemovedRecords() } })
    else { return }
    call.warn(
      """
      \(topic.name) may lack records that were imported earlier, since a repair, retention or compaction has removed some of its \
      records. To get all of them, import into another topic with --topic
      """)
  }

  private static func settings(of header: ExportHeader, for name: TopicName, _ call: NodeCall) throws
    -> TopicSettings
  {
    var settings = TopicSettings()
    do {
      try TopicChange(texts: Dictionary(header.settings.map { ($0.key, $0.value) }) { _, last in last })
        .apply(to: &settings)
    } catch {
      throw CommandFailure(.data, "the topic settings of the export: a value \(error.phrase)")
    }
    settings.partitions = max(settings.partitions, header.partitions)
    if call.caller.rights != nil { try settings.validateGrowth(topic: name.text, from: 0) }
    return settings
  }

  // MARK: Inspection

  package static let statistics = NodeOperation(
    "log stat", .post, "/log/statistics", right: .manage, scope: .topic,
    "Count the records, keys, batches and bytes of partitions.",
    example: LogAPI.StatisticsRequest(topic: "jobs", partition: nil, segments: false, keys: false),
    kind: .job, audit: .never,
    subject: ["topic"]
  ) { request, call in
    let partitions = try await inspect(request.topic, request.partition, "stat", call) {
      partition, progress in
      var options = PartitionStatistics.Options()
      options.countsKeys = request.keys
      let counted = try PartitionStatistics.collect(partition, options: options, progress: progress)
      let segments = request.segments ? counted.segments : []
      return segments.map { LogAPI.Statistics($0.counts, of: partition.id, segment: $0.base) }
        + [LogAPI.Statistics(counted.total, of: partition.id, damage: counted.damage)]
    }
    return partitions.flatMap { $0 }
  }

  package static let verify = NodeOperation(
    "log verify", .post, "/log/verification", right: .manage, scope: .topic,
    "Verify the batches, records and indexes of partitions.",
    example: LogAPI.VerificationRequest(topic: "jobs", partition: nil, batchesOnly: false), kind: .job,
    audit: .never,
    subject: ["topic"]
  ) { request, call in
    if request.topic == nil {
      try await call.node.blocking { [node = call.node] in
        let log = try node.segmentFiles()
        // A running node may be creating or deleting a topic.
        if node.serving == nil, try log.holder() == nil { try log.checkDirectories() }
      }
    }
    try await UnfinishedImport.warn(of: request.topic, call)
    return try await inspect(request.topic, request.partition, "verify", call) { partition, progress in
      var options = PartitionVerification.Options()
      options.records = !request.batchesOnly
      return LogAPI.Verification(
        try PartitionVerification(partition, options: options).run(progress: progress))
    }
  }

  package static let dump = NodeOperation(
    "log dump", .get, "/topics/{topic}/dump", right: .read,
    "Dump the files of a topic's partitions field by field, even if they are invalid.",
    example: LogAPI.Dump(topic: "jobs"), kind: .writesLines
  ) { request, call in
    let partitions = try await call.node.inspectors(of: request.topic, partition: request.partition)
    var hasFiles = false
    try await call.withReadPlace {
      // A thread of its own, since it waits while the client is slow.
      hasFiles = try await TemporaryEventLoop.with { loop in
        try await loop.pool.perform { try partitions.count { try dump($0, request, call) } > 0 }
      }
    }
    if !hasFiles, let segment = request.segment {
      throw CommandFailure(
        .data, "there is no segment \(segment)", hint: "`varve log stat --segments` lists the segments")
    }
    return Nothing()
  }

  /// Sends the dump of a partition. It blocks.
  ///
  /// - Returns: false if the request selects none of its files.
  private static func dump(_ partition: PartitionInspector, _ request: LogAPI.Dump, _ call: NodeCall) throws
    -> Bool
  {
    // The right to read a topic covers neither the paths of the node's machine nor records that were deleted by a request.
    let first = call.caller.rights == nil ? nil : try partition.extent().first.value
    func select(_ row: DumpRow) -> DumpRow? {
      guard let first else { return row }
      switch row {
      case .file(let path, let bytes):
        return .file(FilePath(partition.id.directoryName) / path.name, bytes: bytes)
      case .record(let record) where record.offset < first: return nil
      default: return row
      }
    }
    let formatter = DumpFormatter(isJSON: !request.text, showsRecords: request.records, showsHex: request.hex)
    let paths = try PartitionDump(LocalFileSystem()).contents(
      of: partition.directory.path, base: request.segment)
    for path in paths {
      do {
        try formatter.dump(path, select: select) { lines in
          guard request.text else { return try call.writeBlocking(lines) }
          let part = LogAPI.DumpText(text: lines.withReadableBytes { String(decoding: $0, as: UTF8.self) })
          try call.writeBlocking(ByteBuffer(try JSONValue(encoding: part).text() + "\n"))
        }
      } catch let error as FileError where error.isNotFound {
        // A running node has removed the file since it was listed.
        continue
      }
    }
    return !paths.isEmpty
  }

  /// Reads partitions one after the other, each as a step of the job.
  private static func inspect<Report: Sendable>(
    _ topic: String?, _ index: Int?, _ label: String, _ call: NodeCall,
    _ body: @escaping @Sendable (PartitionInspector, @escaping (WorkProgress) -> Void) throws -> Report
  ) async throws -> [Report] {
    let partitions = try await call.node.inspectors(of: topic, partition: index)
    let partial = try await call.node.blocking { [node = call.node] () -> [PartitionID] in
      guard node.separateLog == nil, node.configuration.isInCluster else { return [] }
      // The inspection reports a partition that cannot be read.
      return (try? LogDirectory.partialPartitions(at: node.segmentFiles().path, files: LocalFileSystem()))
        ?? []
    }
    for id in partial where partitions.contains(where: { $0.id == id }) {
      call.warn("only the Kafka cluster has the older records of \(id), so they are left out")
    }
    // A thread of its own, since the reads of clients would otherwise wait behind whole partitions.
    return try await TemporaryEventLoop.with { loop in
      var reports: [Report] = []
      for partition in partitions {
        try Task.checkCancellation()
        let report = try await loop.pool.perform {
          var step: JobStep?
          return try body(partition) { progress in
            step =
              step
              ?? call.progress(
                ProgressState("\(label) \(partition.id)", unit: .bytes, total: progress.bytesTotal))
            step?.advance(to: progress.bytesDone)
          }
        }
        reports.append(report)
      }
      return reports
    }
  }
}

extension UnfinishedImport {
  /// Warns of the imports into a topic, or into all that the caller may see.
  static func warn(of topic: String?, _ call: NodeCall) async throws {
    if case .partition = call.node.separateLog { return }
    // The topic list must stay readable for a check of its own damage.
    if topic == TopicName.metadata.text { return }
    let positions = try await call.node.blocking { [node = call.node] in try node.segmentFiles().consumers() }
    for found in positions.compactMap(Self.init)
    where topic ?? found.topic.text == found.topic.text
      && call.caller.allows(.describe, on: .topic(found.topic.text))
    {
      call.warn("\(found.text): \(found.remedy)")
    }
  }
}
