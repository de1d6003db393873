import Core
import EventLog
import KafkaProtocol
import Runtime

/// A Produce request whose records wait for the disk.
///
/// `@unchecked Sendable`: used on the connection's event loop only.
final class PendingProduce: @unchecked Sendable {
  let start: MonotonicInstant
  /// The time at which the client is told that its records may not be durable.
  let deadline: MonotonicInstant
  private let entry: RequestQueue.Entry
  private let session: ClientSession
  private let isAcknowledged: Bool
  private var message: ProduceResponse
  private var remaining: Int
  /// The size of the compressed records that were checked so far, after decompression.
  private(set) var decompressedBytes = 0

  /// Further compressed batches of a request are not checked. A few hundred bytes can expand to megabytes.
  static let decompressedBytesMaximum = 64 << 20

  /// Clients wait for at most as long as they say, and some say that they wait for ever.
  private static let timeoutMaximum = Duration.seconds(300)

  init(_ request: ProduceRequest, _ entry: RequestQueue.Entry, _ session: ClientSession) {
    self.entry = entry
    self.session = session
    isAcknowledged = request.acks != 0
    start = session.loop.now
    let timeout = Duration.milliseconds(Int64(max(0, request.timeoutMs)))
    deadline = start.advanced(by: min(timeout, Self.timeoutMaximum))
    message = ProduceResponse {
      $0.topics = request.topics.map { topic in
        ProduceResponse.Topic {
          $0.topicID = topic.topicID
          $0.name = topic.name
          $0.partitions = topic.partitions.map { partition in
            ProduceResponse.Topic.Partition {
              $0.partition = partition.partition
              $0.errorCode = .requestTimedOut
            }
          }
        }
      }
    }
    remaining = request.topics.reduce(0) { $0 + $1.partitions.count }
  }

  var isComplete: Bool { remaining == 0 }

  /// Counts checked records, and lets the loop's other connections run after each MiB.
  func countDecompressed(_ bytes: Int) async {
    let before = decompressedBytes
    // Setting up a decompressor costs about as much as 4 KiB of output.
    decompressedBytes += max(bytes, 4096)
    if decompressedBytes >> 20 > before >> 20 { await session.loop.yield() }
  }

  /// The position of a partition in the request.
  struct Position: Sendable {
    let topic: Int
    let partition: Int
  }

  func complete(_ position: Position, _ change: (inout ProduceResponse.Topic.Partition) -> Void) {
    // After the deadline nobody waits for the result.
    if isComplete { return }
    message.topics[position.topic].partitions[position.partition].errorCode = .none
    change(&message.topics[position.topic].partitions[position.partition])
    remaining -= 1
    if remaining == 0 { session.requests.activity.wake() }
  }

  /// Completes the request although records are not durable yet.
  func expire() { remaining = 0 }

  /// True if a request without acknowledgement failed: only the end of the connection tells the client.
  var mustClose: Bool {
    !isAcknowledged && message.topics.contains { $0.partitions.contains { $0.errorCode != .none } }
  }

  /// Nil for requests without acknowledgement.
  func response() -> [ByteBuffer]? {
    isAcknowledged ? entry.frame.response(to: ProduceRequest.self, message) : nil
  }
}
