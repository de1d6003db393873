/// The guarantee that an append waits for.
public enum Durability: Hashable, Sendable {
  /// The records are on stable storage. They survive a crash of the process and of the machine, and a power
  /// failure.
  case durable
  /// The records have offsets and are queued. A crash may lose the last records; the remaining records are a
  /// prefix. The caller waits only if the queue is full.
  case written
}

/// The behaviour of an append when the partition's queue is full.
public enum OverflowPolicy: Hashable, Sendable {
  case wait
  case refuse
}

/// Producer ID, epoch and sequence number of an idempotent append.
public struct ProducerSequence: Hashable, Sendable {
  /// The producer ID, which is not negative.
  public let id: Int64
  /// The producer epoch. A higher epoch fences lower epochs.
  public let epoch: Int16
  /// The sequence number of the append's first record.
  public let sequence: Int32

  public init(id: Int64, epoch: Int16 = 0, sequence: Int32) {
    precondition(id >= 0 && epoch >= 0 && sequence >= 0, "producer ID, epoch and sequence are not negative")
    self.id = id
    self.epoch = epoch
    self.sequence = sequence
  }
}

/// Durability, condition and producer of an append.
public struct AppendOptions: Hashable, Sendable {
  public var durability = Durability.durable
  public var whenFull = OverflowPolicy.wait
  /// The offset that the first record must get, or the append is refused. This proves that nothing else was
  /// appended since the caller last read.
  public var expectedNext: LogOffset?
  /// The producer of an idempotent append. A repeated append returns the offsets of the original append.
  public var producer: ProducerSequence?
  /// The projection whose handlers have accepted the records. It must equal the topic's `guardedBy`.
  public var acceptedBy: String?
  /// True if the records must not join the batch of an earlier append.
  public var beginsBatch = false

  /// By default, an append is durable and unconditional, and waits for queue capacity.
  public init(
    durability: Durability = .durable, whenFull: OverflowPolicy = .wait, expectedNext: LogOffset? = nil,
    producer: ProducerSequence? = nil
  ) {
    self.durability = durability
    self.whenFull = whenFull
    self.expectedNext = expectedNext
    self.producer = producer
  }

  /// An unconditional append that waits for queue capacity, and then until its records are durable.
  public static let durable = AppendOptions()
  /// An unconditional append that waits only for queue capacity.
  public static let written = AppendOptions(durability: .written)
}

/// The offsets of appended records.
public struct AppendReceipt: Hashable, Sendable {
  public let first: LogOffset
  public let count: Int
  /// True if the producer had appended the same records before.
  public let isDuplicate: Bool

  public init(first: LogOffset, count: Int, isDuplicate: Bool = false) {
    self.first = first
    self.count = count
    self.isDuplicate = isDuplicate
  }

  public var next: LogOffset { first.advanced(by: count) }
}
