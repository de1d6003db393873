import Core
package import EventLog
package import Observability
package import Runtime

/// The events of a batch that belong to recorded traces. One write serves many requests, so each of their traces gets a span of its
/// own for that write. Without tracing the list stays empty.
package struct TracedEvents: Sendable {
  /// Consecutive events of one request.
  private struct Run {
    let trace: TraceParent
    let partition: PartitionID
    var offsets: ClosedRange<Int64>
  }

  private var runs: [Run] = []

  package init() {}

  /// - Parameter first: the offset of the first record.
  package init(_ records: [Record], from first: Int64, of partition: PartitionID) {
    guard Tracer.process.isStarted else { return }
    for (index, record) in records.enumerated() {
      let header = record.headers.first { $0.key == TraceParent.headerName }
      add(header?.value, at: first + Int64(index), of: partition)
    }
  }

  package mutating func add(_ record: borrowing RecordView, of partition: PartitionID) {
    guard Tracer.process.isStarted else { return }
    add(record.header(TraceParent.headerName), at: record.offset, of: partition)
  }

  private mutating func add(_ header: ByteBuffer?, at offset: Int64, of partition: PartitionID) {
    guard let trace = header?.withReadableBytes({ TraceParent($0) }), Tracer.process.samples(under: trace)
    else {
      return
    }
    if let last = runs.last, last.trace == trace, last.partition == partition,
      last.offsets.upperBound == offset - 1
    {
      runs[runs.count - 1].offsets = last.offsets.lowerBound...offset
    } else {
      runs.append(Run(trace: trace, partition: partition, offsets: offset...offset))
    }
  }

  /// Records that the log has made the events durable.
  package func recordAppend(since start: Timestamp?) {
    for run in runs {
      let span = Tracer.process.begin(.internal, "append \(run.partition.topic)", under: run.trace, at: start)
      span.add(Self.attributes(of: run))
      span.end()
    }
  }

  /// Records that the tables of a projection have committed some of the events.
  ///
  /// - Parameter isApplied: true for the offsets that the transaction had.
  package func recordProcessing(
    by projection: ProjectionName, since start: Timestamp?, where isApplied: (PartitionID, Int64) -> Bool
  ) {
    for run in runs where isApplied(run.partition, run.offsets.upperBound) {
      let span = Tracer.process.begin(
        .consumer, "process \(run.partition.topic)", under: run.trace, at: start)
      span.add(Self.attributes(of: run))
      span.add(Span.attributes(of: "process", type: "process", in: projection))
      span.end()
    }
  }

  private static func attributes(of run: Run) -> Span.Attributes {
    Span.attributes(of: run.partition).merging([
      "messaging.batch.message_count": .int(run.offsets.count),
      "varve.offset": .int(Int(run.offsets.lowerBound)),
    ]) { $1 }
  }
}

extension Span {
  /// Begins the span of a request's write, which lasts from its arrival in the queue to its reply. The events of the write
  /// get the context of this span.
  package static func beginCommit(
    to partition: PartitionID, through projection: ProjectionName, under parent: TraceParent?
  ) -> Span {
    let span = Tracer.process.begin(.producer, "commit \(partition.topic)", under: parent)
    span.add(attributes(of: partition))
    span.add(attributes(of: "commit", type: "send", in: projection))
    return span
  }

  fileprivate static func attributes(of partition: PartitionID) -> Attributes {
    [
      "messaging.system": "varve", "messaging.destination.name": .string(partition.topic.text),
      "messaging.destination.partition.id": "\(partition.index)",
    ]
  }

  fileprivate static func attributes(of operation: String, type: String, in projection: ProjectionName)
    -> Attributes
  {
    [
      "messaging.operation.name": .string(operation), "messaging.operation.type": .string(type),
      "varve.projection": .string(projection.text),
    ]
  }
}
