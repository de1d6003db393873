package import AdminGateway
import CommandLine
import Configuration
import Core
import HTTP
import Log
import RecordStreams
import Runtime

/// The operations that move records into and out of the event log, or read all of them.
package enum RecordOperations {
  static let all: [AnyNodeOperation] = [append, read, export, `import`, statistics, verify]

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
    if case .remote = call.node.separateLog {
      // The other node checks this itself.
    } else if call.node.configuration.reservedNames.contains(topic: name.text) {
      throw CommandFailure(
        .usage, "only the node writes the topic \(name): a record that is not one of its events would stop it"
      )
    }
    let log = try await call.node.logWriter()
    let partitions = try await log.partitionCount(of: name)
    if let index = request.partition, !(0..<partitions).contains(index) {
      throw LogError.unknownPartition(try PartitionID(name, requested: index))
    }
    let memory = call.reserveMemory()
    defer { memory.release() }
    let records = try await records(of: call, in: memory)
    var appended = LogAPI.Appended(topic: name.text)
    if records.isEmpty {
      for index in 0..<partitions where !request.skipSync { try await log.sync(PartitionID(name, index)) }
      return appended
    }
    let keyless = Int((request.turn ?? 0).magnitude % UInt(partitions))
    for (index, batch) in request.partition.map({ [($0, records)] })
      ?? records.grouped(partitions: partitions, keyless: keyless)
    {
      let receipt = try await log.append(
        batch, to: PartitionID(name, index), request.skipSync ? .written : .durable)
      appended.records += receipt.count
      appended.partitions.append(
        .init(partition: index, firstOffset: receipt.first.value, nextOffset: receipt.next.value))
    }
    return appended
  }

  private static func records(of call: NodeCall, in memory: RequestMemory) async throws -> [Record] {
    var (records, headers, bytes) = ([Record](), 0, 0)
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
    let ranges = try await ranges(
      of: partitions, from: request.from, to: request.to, last: request.last, follows: request.follow, call)
    var lines = RecordLines(ranges, decodes: !request.undecoded, limit: request.limit ?? .max)
    try await write(&lines, to: call)
    while request.follow && lines.resume() {
      try await SystemTime().sleep(for: followInterval)
      try await write(&lines, to: call)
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
    var random = SystemRandomNumberGenerator()
    let settings = partitions.first?.settings.map { TopicChange($0).texts } ?? []
    let header = ExportHeader(
      id: UUID(version4: &random), topic: partitions.first?.id.topic ?? .metadata,
      partitions: (partitions.map(\.id.index).max() ?? 0) + 1, exportedAt: SystemTime().wall.milliseconds,
      settings: settings.map { ExportHeader.Setting(key: $0.key, value: $0.text) })
    try await write(.header(header), to: call)
    try await write(&lines, to: call)
    try await write(.end(records: lines.count, uncommitted: lines.uncommitted), to: call)
    return Nothing()
  }

  private static func ranges(
    of partitions: [PartitionInspector], from: String?, to: String?, last: Int? = nil, follows: Bool = false,
    _ call: NodeCall
  ) async throws -> [RecordLines.Range] {
    let now = SystemTime().wall
    let start = try from.map { try ReadBound($0, member: "from").start(now: now) }
    let end = try to.flatMap { try ReadBound($0, member: "to").readEnd(now: now) }
    return try await call.node.blocking {
      try partitions.map { partition in
        let extent = try partition.extent()
        let tail = last.map {
          ReadStart.offset(LogOffset(max(extent.first.value, extent.end.value - Int64($0))))
        }
        return RecordLines.Range(
          partition, from: start ?? tail ?? .beginning,
          ends: end.map { [$0] } ?? [], snapshot: follows ? nil : extent.end)
      }
    }
  }

  private static func write(_ lines: inout RecordLines, to call: NodeCall) async throws {
    while true {
      let block: ByteBuffer?
      (block, lines) = try await call.node.blocking { [lines] in
        var lines = lines
        return (try lines.next(), lines)
      }
      guard let block else { return }
      try await call.write(block)
    }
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
    example: LogAPI.Import(topic: "jobs", create: false, byKey: false), kind: .readsLines
  ) { request, call in
    let name = try TopicName(request.topic)
    if name.isInternal { throw LogError.internalTopic(name) }
    try call.node.requireStopped(toChange: name)
    var lines = ExportLines(call)
    guard case .header(let header) = try await lines.next() else {
      throw CommandFailure(.data, "the input is not an export: its first line is not a header")
    }
    let log = try await call.node.segments(mayCreate: request.create)
    if request.create && !log.hasTopic(name) {
      try await log.createTopic(name, try settings(of: header, for: name, call))
    }
    let topic = try log.topic(name)
    // The events of a node depend on those before them. Only the maps of volume servers are made to be merged.
    if call.node.configuration.reservedNames.contains(topic: name.text), name.text != "volumes",
      topic.partitions.contains(where: { $0.nextOffset.value > 0 })
    {
      throw CommandFailure(
        .usage, "only the node writes the topic \(name): records after the events that it has would stop it",
        hint: "import into a new data directory, or into another topic with --topic")
    }
    var records = try LogImport(of: header, into: topic, placement: request.byKey ? .byKey : .samePartition)
    if let denial = await call.caller.rights?.claim(producerID: records.producer, in: name) {
      throw CommandFailure(.permission, denial.description)
    }
    try await lines.add(to: &records)
    return LogAPI.Imported(
      topic: name.text, appended: records.summary.appended, alreadyThere: records.summary.duplicates)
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
    return try await inspect(request.topic, request.partition, "verify", call) { partition, progress in
      var options = PartitionVerification.Options()
      options.records = !request.batchesOnly
      return LogAPI.Verification(
        try PartitionVerification(partition, options: options).run(progress: progress))
    }
  }

  /// Reads partitions one after the other, each as a step of the job.
  private static func inspect<Report: Sendable>(
    _ topic: String?, _ index: Int?, _ label: String, _ call: NodeCall,
    _ body: @escaping @Sendable (PartitionInspector, @escaping (WorkProgress) -> Void) throws -> Report
  ) async throws -> [Report] {
    // A thread of its own, since the reads of clients would otherwise wait behind whole partitions.
    try await TemporaryEventLoop.with { loop in
      var reports: [Report] = []
      for partition in try await call.node.inspectors(of: topic, partition: index) {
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

/// Parses the lines of an export from a request.
private struct ExportLines {
  private let call: NodeCall
  private var pending = ByteBuffer()
  private var number = 0

  init(_ call: NodeCall) { self.call = call }

  mutating func next() async throws -> ExportLine? {
    if pending.isEmpty { pending = try await call.read() ?? ByteBuffer() }
    guard let line = pending.takeLine() else { return nil }
    number += 1
    return try ExportLine(parsing: line, line: number)
  }

  /// Imports all records, and validates the last line. Incomplete batches are appended only then: with other boundaries, a
  /// repeated import would not recognize the batches.
  mutating func add(to records: inout LogImport) async throws {
    var count = 0
    while let line = try await next() {
      switch line {
      case .record(let record):
        try await records.add(record)
        count += 1
      case .end(let expected, _):
        guard expected == count else { throw ExportError.wrongCount(expected: expected, got: count) }
        guard try await next() == nil else {
          throw ExportError.malformed(line: number, reason: "follows the last line of the export")
        }
        return try await records.finish()
      case .header: throw ExportError.malformed(line: number, reason: "is a second header")
      }
    }
    throw ExportError.endsEarly(records: count)
  }
}
