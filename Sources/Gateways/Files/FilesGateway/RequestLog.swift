import Disk
import EventLog
import FilesProtocol
import Namespace
import Observability
import Runtime

/// The numbered requests of a session. One that the client repeats, because it lost the response, gets the first response.
final class RequestLog: Sendable {
  /// Responses that are kept. A client has fewer requests in flight.
  static let responsesMaximum: UInt64 = 2048

  private enum Entry {
    /// With repetitions that wait for the response.
    case running([Waiter<Void>])
    case done(Result<any Sendable, FileOperationError>)
  }

  private struct State {
    var entries: [UInt64: Entry] = [:]
    var highest: UInt64 = 0
    /// Numbers up to this one are refused, because their responses are forgotten.
    var forgotten: UInt64 = 0

    mutating func forget() {
      forgotten = highest - min(highest, RequestLog.responsesMaximum)
      entries = entries.filter { [forgotten] number, entry in
        if case .running = entry { return true }
        return number > forgotten
      }
    }
  }

  private enum Claim {
    case new
    case repeated(Result<any Sendable, FileOperationError>)
    case waiting
    case forgotten
  }

  private let state = LockedValue(State())

  /// Returns the result of `body`, or that of the first request with this number. The client's disconnection does not cancel it.
  func once<Output: Sendable>(
    _ number: UInt64, on loop: EventLoop,
    _ body: @escaping @Sendable () async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output {
    while true {
      switch claim(number) {
      case .new:
        return try await suspend { waiter in
          let provenance = Provenance.current
          loop.spawn(
            RequestBarrier.carry {
              let result = await Result { () async throws(FileOperationError) in
                try await provenance.bind(body)
              }
              self.finish(number, result.map { $0 as any Sendable })
              waiter.resume(returning: result)
            })
        }.get()
      case .repeated(let result):
        guard let output = try result.get() as? Output else {
          throw FileOperationError(.invalid, "request \(number) was another call")
        }
        return output
      case .waiting: await wait(for: number)
      case .forgotten: throw .requestTooOld
      }
    }
  }

  private func claim(_ number: UInt64) -> Claim {
    state.withLock { state in
      switch state.entries[number] {
      case .done(let result): return .repeated(result)
      case .running: return .waiting
      case nil: break
      }
      if number <= state.forgotten { return .forgotten }
      state.entries[number] = .running([])
      state.highest = max(state.highest, number)
      return .new
    }
  }

  private func wait(for number: UInt64) async {
    await suspend { (waiter: Waiter<Void>) in
      let isRunning = state.withLock { state in
        guard case .running(let waiters) = state.entries[number] else { return false }
        state.entries[number] = .running(waiters + [waiter])
        return true
      }
      if !isRunning { waiter.resume() }
    }
  }

  private func finish(_ number: UInt64, _ result: Result<any Sendable, FileOperationError>) {
    let waiters = state.withLock { state -> [Waiter<Void>] in
      guard case .running(let waiters) = state.entries.updateValue(.done(result), forKey: number) else {
        preconditionFailure("a request ends once")
      }
      if state.entries.count > 2 * Int(Self.responsesMaximum) { state.forget() }
      return waiters
    }
    for waiter in waiters { waiter.resume() }
  }
}
