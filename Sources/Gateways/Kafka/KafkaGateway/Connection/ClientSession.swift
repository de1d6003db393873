import Core
import EventLog
import KafkaProtocol
import Runtime

/// The state of a client's connection that the calls use.
///
/// `@unchecked Sendable`: used on the connection's event loop only.
final class ClientSession: @unchecked Sendable {
  let id = ProducerConnections.ID.random(in: .min ... .max)
  let loop: EventLoop
  let requests: RequestQueue
  /// The address of the client, as admin clients show it.
  let host: String
  /// The address that the client is told to connect to.
  let advertised: HostPort
  var clientID = ""
  /// The client's library, from its first ApiVersions request.
  var software: String?
  var authentication: AuthenticationState {
    didSet { responseMemory = MemoryBudget.Reservation(responseMemory.budget, user: rights.account) }
  }
  var hasLoggedDenial = false
  private(set) var responseMemory: MemoryBudget.Reservation
  var fetches: FetchSessionSlot
  let watches: RecordWatches
  var sendsFiles = false
  /// Those of the response that is about to be sent.
  var fileParts = FileParts()

  init(
    loop: EventLoop, requests: RequestQueue, memory: MemoryBudget, fetches: FetchSessionSlot, host: String,
    advertised: HostPort, authentication: AuthenticationState
  ) {
    self.fetches = fetches
    watches = RecordWatches(on: loop, requests: requests)
    self.loop = loop
    self.requests = requests
    responseMemory = MemoryBudget.Reservation(memory, user: authentication.rights.account)
    self.host = host
    self.advertised = advertised
    self.authentication = authentication
  }

  /// The user whose permissions apply.
  var rights: LogAccess.Rights { authentication.rights }

  /// Waits for the result of an operation, which may come on any thread. Nil if the client has disconnected before.
  func result<Output: Sendable>(
    of begin: (_ complete: @escaping @Sendable (Output) -> Void) -> Void
  ) async -> Output? {
    let result = LoopConfined<Output?>(nil)
    let loop = loop
    let activity = requests.activity
    begin { output in
      loop.post { _ in
        result.value = output
        activity.wake()
      }
    }
    while result.value == nil && !requests.isFinished {
      if await activity.wait(until: .never) == .cancelled { return nil }
    }
    return result.value
  }
}

/// A variable that several tasks of one event loop share.
///
/// `@unchecked Sendable`: used on that loop only.
final class LoopConfined<Value>: @unchecked Sendable {
  var value: Value

  init(_ value: Value) { self.value = value }
}
