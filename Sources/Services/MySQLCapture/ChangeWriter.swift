import Capture
import Core
import EventLog
import MySQL
import Protobuf
import Runtime

/// Appends events to the topic `canal`. Each batch ends with the position after it, so that both are stored or neither.
///
/// While the log syncs a batch, the next ones are built and compressed. Each is appended when the one before is durable, so that the log
/// never has a gap.
final class ChangeWriter {
  /// A batch is appended when it has this size, even if the transaction has not ended.
  static let batchBytes = 2 << 20
  private static let compressedBytesMinimum = 32 << 10

  private let partition: Partition
  private let loop: EventLoop
  private var batch = RecordBatchBuilder(capacity: ChangeWriter.batchBytes + (64 << 10))
  /// An append in progress.
  private struct Append {
    let task: Task<Void, Never>
    let outcome: LockedValue<Result<AppendReceipt, LogError>>

    var value: Result<AppendReceipt, LogError> {
      get async {
        await task.value
        return outcome.withLock { $0 }
      }
    }
  }

  /// Batches that are being appended, with the offsets after them.
  private var appends: [(task: Append, next: LogOffset)] = []
  private static let appendsMaximum = 3
  /// The offset of the next append, unless someone else appends.
  private var next: LogOffset
  private var images = ByteSink(capacity: 64 << 10)
  /// The number of appended rows.
  private(set) var rows = 0
  /// A pause ends the session. The events that were not flushed are read again by the next one.
  var isPaused: @Sendable () -> Bool = { false }

  init(_ partition: Partition, from next: LogOffset, on loop: EventLoop) {
    self.partition = partition
    self.next = next
    self.loop = loop
  }

  var isEmpty: Bool { batch.isEmpty }
  var isFull: Bool { batch.byteCount >= Self.batchBytes }

  // MARK: Events

  /// The encoded headers of each event type, by its protobuf name.
  private static let headers: [String: ByteBuffer] = {
    let types: [any Message.Type] = [
      Varve_Canal_V1_TableDescribed.self, Varve_Canal_V1_TableTruncated.self,
      Varve_Canal_V1_TableDropped.self,
      Varve_Canal_V1_TransactionBegan.self, Varve_Canal_V1_RowChanged.self,
      Varve_Canal_V1_TableSnapshotBegan.self,
      Varve_Canal_V1_TableSnapshotEnded.self, Varve_Canal_V1_PositionReached.self,
    ]
    return Dictionary(uniqueKeysWithValues: types.map { ($0.protoMessageName, encodedHeaders($0)) })
  }()

  private static func encodedHeaders(_ type: any Message.Type) -> ByteBuffer {
    do throws(EventTypeNameError) {
      let name = try EventTypeName(messageName: type.protoMessageName).description
      return RecordBatchBuilder.encoded([RecordHeader(key: "ce_type", value: ByteBuffer(name))])
    } catch {
      preconditionFailure("\(error)")
    }
  }

  private static let rowHeaders = encodedHeaders(Varve_Canal_V1_RowChanged.self)

  func append<Event: Message>(_ event: Event, at time: Int64) throws(CaptureError) {
    let value: ByteBuffer
    do throws(ProtobufError) { value = try event.serializedBytes() } catch {
      throw .mysql(.malformed("\(error)"))
    }
    guard let headers = Self.headers[Event.protoMessageName] else {
      preconditionFailure("\(Event.protoMessageName) is not an event of this topic")
    }
    headers.withReadableBytes { headers in
      value.withReadableBytes { value in
        batch.append(valueBytes: value.count, headers: headers, timestamp: time) { $0.put(value) }
      }
    }
  }

  /// A row with its place in the binlog.
  struct Row {
    var table: UInt32
    var offset: UInt64
    var index: UInt32 = 0
    var destination: Varve_Canal_V1_Destination = .table
  }

  /// Appends rows of an event of the binlog until the batch is full, and advances `row` past them, also if it throws.
  ///
  /// - Parameters:
  ///   - row: the place of the next row.
  ///   - first: the index of the first row to append; those before it are only counted.
  /// - Returns: the error for the last row if it is too large. The rows after it can still be read.
  func append(
    _ rows: inout BinlogRows, at row: inout Row, from first: Int, time: Int64, undo: UndoLog
  ) throws(MySQLError) -> CaptureError? {
    let limit = rowBytesMaximum
    var next = row
    var appended = 0
    var refusal: CaptureError?
    // Properties of a class are checked at each access, which costs much for millions of rows.
    var batch = RecordBatchBuilder(capacity: 0)
    var images = ByteSink(capacity: 0)
    swap(&batch, &self.batch)
    swap(&images, &self.images)
    defer {
      swap(&batch, &self.batch)
      swap(&images, &self.images)
      self.rows += appended
      row = next
    }
    try rows.consume(into: &images, orThrow: { $0 }) { sizes, images throws(MySQLError) in
      defer { next.index += 1 }
      undo.add(images.bytes, beforeBytes: sizes.beforeBytes, of: next.table)
      if next.index < first { return true }
      do throws(CaptureError) {
        try Self.append(next, sizes.beforeBytes, images.bytes, time, limit: limit, to: &batch)
      } catch {
        refusal = error
        return false
      }
      appended += 1
      return batch.byteCount < Self.batchBytes
    }
    return refusal
  }

  /// A row shares its batch with the events before it, and with the position.
  private var rowBytesMaximum: Int {
    min(partition.settings.recordBytesMaximum, partition.settings.batchBytesMaximum - 2 * Self.batchBytes)
  }

  /// Appends a row that was read from its table.
  func append(_ row: Row, image: UnsafeRawBufferPointer, at time: Int64) throws(CaptureError) {
    try Self.append(row, 0, image, time, limit: rowBytesMaximum, to: &batch)
    rows += 1
  }

  /// Appends `RowChanged`, without making the message.
  ///
  /// - Parameter images: the image before the change, then that after it.
  private static func append(
    _ row: Row, _ beforeBytes: Int, _ images: UnsafeRawBufferPointer, _ time: Int64, limit: Int,
    to batch: inout RecordBatchBuilder
  ) throws(CaptureError) {
    let afterBytes = images.count - beforeBytes
    let destination = UInt64(row.destination.rawValue)
    func size(_ value: UInt64) -> Int { value == 0 ? 0 : 1 + varintBytes(value) }
    func size(ofImage bytes: Int) -> Int { bytes == 0 ? 0 : 1 + varintBytes(UInt64(bytes)) + bytes }
    let count =
      size(UInt64(row.table)) + size(ofImage: beforeBytes) + size(ofImage: afterBytes) + size(row.offset)
      + size(UInt64(row.index)) + size(destination)
    // The record has headers, too.
    if count > limit - 4096 { throw .log(.recordTooLarge(bytes: count, bytesMaximum: limit)) }
    rowHeaders.withReadableBytes { headers in
      batch.append(valueBytes: count, headers: headers, timestamp: time) { sink in
        func put(_ field: UInt8, _ value: UInt64) {
          if value == 0 { return }
          sink.put(field << 3)
          sink.put(varint: value)
        }
        func put(_ field: UInt8, _ bytes: UnsafeRawBufferPointer) {
          if bytes.isEmpty { return }
          sink.put(field << 3 | 2)
          sink.put(varint: UInt64(bytes.count))
          sink.put(bytes)
        }
        put(1, UInt64(row.table))
        put(2, UnsafeRawBufferPointer(rebasing: images[..<beforeBytes]))
        put(3, UnsafeRawBufferPointer(rebasing: images[beforeBytes...]))
        put(4, row.offset)
        put(5, UInt64(row.index))
        put(6, destination)
      }
    }
  }

  private static func varintBytes(_ value: UInt64) -> Int {
    ((64 - (value | 1).leadingZeroBitCount) * 9 + 64) >> 6
  }

  // MARK: Appending

  /// Appends the events so far, and the position after them. Waits only if too many batches are not durable yet.
  func flush(_ position: Varve_Canal_V1_PositionReached, at time: Int64) async throws(CaptureError) {
    if isPaused() { try await checkInterrupted() }
    try append(position, at: time)
    let batch = batch.finish()
    while appends.count >= Self.appendsMaximum { try await finishFirst() }
    next = LogOffset(next.value + Int64(batch.header.recordCount))
    appends.append((Self.append(batch, to: partition, after: appends.last?.task, on: loop), next))
  }

  private static func append(
    _ batch: RecordBatch, to partition: Partition, after previous: Append?, on loop: EventLoop
  ) -> Append {
    let outcome = LockedValue(Result<AppendReceipt, LogError>.failure(.cancelled))
    let task = loop.spawn {
      let compressed = await Result { () async throws(LogError) in
        await Self.compressed(try await partition.admit(batch), in: loop.pool)
      }
      let appended: Result<AppendReceipt, LogError>
      if case .failure(let error)? = await previous?.value {
        appended = .failure(error)
      } else {
        appended = await Result { () async throws(LogError) in try await partition.append(compressed.get()) }
      }
      outcome.withLock { $0 = appended }
    }
    return Append(task: task, outcome: outcome)
  }

  /// Rows resemble each other, so that disks have to write a third of the bytes.
  private static func compressed(_ batch: AdmittedBatch, in pool: BlockingPool) async -> AdmittedBatch {
    if batch.payloadBytes < compressedBytesMinimum { return batch }
    do throws(PoolError) {
      return try await pool.run { (try? batch.compressed(.lz4)) ?? batch }
    } catch {
      return batch
    }
  }

  /// Waits until everything that was flushed is durable.
  func awaitDurable() async throws(CaptureError) {
    while !appends.isEmpty { try await finishFirst() }
  }

  /// Waits for the end of the appends in progress, whatever their outcome.
  func abandon() async {
    for append in exchange(&appends, with: []) { _ = await append.task.value }
  }

  private func finishFirst() async throws(CaptureError) {
    let (task, next) = appends.removeFirst()
    switch await task.value {
    case .success(let receipt):
      // The batch is valid all the same, but the reader has to see the events of others.
      if receipt.next != next { throw .interrupted }
    case .failure(let error): throw .log(error)
    }
  }

  /// Checks whether others have appended events, such as a request for a snapshot, or have paused the capture.
  func checkInterrupted() async throws(CaptureError) {
    try await awaitDurable()
    if partition.nextOffset != next || isPaused() { throw .interrupted }
  }
}
