import Core
import KafkaProtocol
import Runtime

/// The requests that a connection has received and not yet answered, between the task that reads and the task that
/// responds.
///
/// `@unchecked Sendable`: used on the connection's event loop only.
final class RequestQueue: @unchecked Sendable {
  /// A request and the memory that it holds.
  struct Entry {
    let frame: RequestFrame
    let memory: RequestMemory.Permits?
  }

  /// Requests that are read ahead of the one being handled.
  static let entriesMaximum = 64

  private var entries: ContiguousArray<Entry> = []
  /// True once the client has closed the connection, or the server drains it.
  private(set) var isFinished = false
  /// Woken by new requests, completed appends, new records, and the end of the connection.
  let activity: AsyncCondition
  private let capacity: AsyncCondition
  /// True while a request is handled, so that an idle client is not waiting for its response.
  var isHandling = false

  init(_ loop: EventLoop) {
    activity = AsyncCondition(loop)
    capacity = AsyncCondition(loop)
  }

  var isBusy: Bool { isHandling || !entries.isEmpty }
  var first: Entry? { entries.first }

  /// Adds a request, after waiting until there are few enough.
  func append(_ entry: Entry) async {
    entries.append(entry)
    activity.wake()
    while entries.count >= Self.entriesMaximum && !isFinished {
      if await capacity.wait(until: .never) == .cancelled { return }
    }
  }

  func removeFirst() {
    entries.removeFirst()
    capacity.wake()
  }

  func finish() {
    isFinished = true
    activity.wake()
    capacity.wake()
  }
}
