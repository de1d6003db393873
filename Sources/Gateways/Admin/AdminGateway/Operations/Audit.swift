import CommandLine
import Core
public import EventLog
import JSON
public import Runtime

/// A record of the audit topic. It names a change, and never has its contents.
public struct AuditEntry: Codable, Equatable, Sendable {
  public enum Outcome: String, Codable, CaseIterable, Sendable {
    /// The work is about to begin. Without a later entry for the request, the process has ended during it.
    case begun
    case succeeded, failed, stopped
    /// The caller lacks the right.
    case refused
  }

  public let time: Timestamp
  public let requestID: String
  public let actor: String
  public let right: String
  public let address: String
  public let operation: String
  public fileprivate(set) var subject: String
  public let outcome: Outcome
  /// The code of the problem. Its message is left out, because it may quote the request.
  public let code: String?
}

/// The topic `varve.audit` in a node's own log. docs/reference/formats/audit.md describes its records.
public enum AuditTopic {
  public static let text = "varve.audit"

  public static var partition: PartitionID {
    get throws { PartitionID(try TopicName(text), 0) }
  }

  /// Appends an entry durably. The first one creates the topic.
  public static func append(_ entry: AuditEntry, to log: EventLog) async throws {
    var settings = TopicSettings()
    settings.retentionAge = .seconds(400 * 86_400)
    settings.segmentAge = .seconds(30 * 86_400)
    let topic = try await log.topic(partition.topic, creating: settings)
    let value = ByteBuffer(try JSONValue(encoding: entry).text())
    try await topic.partitions[0].append(Record(key: nil, value: value, timestamp: entry.time.milliseconds))
  }

  /// Reads a page of entries, the newest first. It blocks.
  ///
  /// - Parameters:
  ///   - hidden: the operations whose subjects are left out, also for the filter.
  ///   - reader: opens the topic's partition at an offset within `extent`.
  public static func page(
    _ request: some PageRequest, of extent: OffsetRange, hidingSubjectsOf hidden: Set<String> = [],
    reader: (LogOffset) throws -> BatchReader
  ) throws -> Page<AuditEntry> {
    let first = extent.first.value
    let limit = try request.checkedLimit()
    guard let cursor = try request.lastKey().map({ Int64($0) }) ?? extent.end.value else {
      throw CommandFailure(.usage, "cursor is not the member next of an earlier page")
    }
    let end = max(first, min(cursor, extent.end.value))
    let start = max(first, end - Int64(limit))
    var records = RecordReader(
      try reader(LogOffset(start)), of: try partition, ends: [.offset(LogOffset(end))])
    var entries: [AuditEntry] = []
    while let stored = try records.next() {
      do {
        let value = stored.record.value ?? ByteBuffer()
        var entry = try JSONValue(parsing: value.readable).decoded(as: AuditEntry.self)
        if hidden.contains(entry.operation) { entry.subject = "" }
        entries.append(entry)
      } catch {
        throw CommandFailure(
          .data, "the record \(stored.offset) of \(text) is not an audit entry",
          hint: "`varve log cat \(text)` prints the records as they are")
      }
    }
    return try Page(
      part: entries.reversed(), request, lastKey: start > first ? "\(start)" : nil,
      total: Int(extent.end.value - first))
  }
}
