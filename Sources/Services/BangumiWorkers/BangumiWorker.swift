import EventLog

/// A worker of Bangumi.
public protocol BangumiWorker: Sendable {
  /// Processes messages until `stop`. Call it on the loop of the worker's clients.
  func run() async
  /// Ends `run` after the messages that are processed now.
  func stop()
}

/// An error of a worker.
enum WorkerError: ConsumerError, Hashable, CustomStringConvertible {
  /// A service does not respond, or refuses for now. The worker tries again.
  case unavailable(String)
  /// Another attempt would fail in the same way.
  case rejected(String)

  var isPermanent: Bool { if case .rejected = self { true } else { false } }

  var description: String {
    switch self {
    case .unavailable(let cause), .rejected(let cause): cause
    }
  }
}
