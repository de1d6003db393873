import Core
public import EventLog

extension EventLog {
  /// Appends a record to each partition in one round, and returns the indexes of the partitions that have acknowledged their record.
  public func offerInOneRound(_ text: String, to partitions: [Partition]) async throws -> [Int] {
    let record = Record(key: ByteBuffer("key"), value: ByteBuffer(text))
    let batch = try await partitions[0].admit(
      RecordBatch(read: [StoredRecord(offset: 0, timestamp: 1, record: record)], before: 1))
    let (outcomes, sink) = AsyncStream.makeStream(of: Int?.self)
    inOneRound {
      for (index, partition) in partitions.enumerated() {
        let attempt = partition.enqueue(batch) { sink.yield((try? $0.get()) == nil ? nil : index) }
        if case .queued = attempt { continue }
        sink.yield(nil)
      }
    }
    return await outcomes.prefix(partitions.count).compactMap { $0 }.reduce(into: []) { $0.append($1) }
  }

  public func appendInOneRound(_ text: String, to partitions: [Partition]) async throws {
    let count = try await offerInOneRound(text, to: partitions).count
    if count < partitions.count {
      throw TestFailure("\(partitions.count - count) partitions refused a record")
    }
  }
}
