public import Capture
public import Observability
public import Runtime

/// The progress of the capture of a source, for metrics, health and logs.
public final class CaptureProgress: Sendable {
  public enum Phase: Sendable, Equatable {
    case connecting
    /// Reads tables: the table, its rows so far, and the server's estimate of their number.
    case snapshot(table: String, rows: Int, estimate: Int)
    case streaming
    case paused
    case failed(String)
  }

  /// The last request to record that the log has all changes of the server.
  enum Completion: Equatable {
    case none, requested, recorded
    case refused(String)
  }

  public struct State: Sendable {
    public internal(set) var phase = Phase.connecting
    var completion = Completion.none
    /// Tables that a snapshot still has to read.
    public internal(set) var pendingTables = 0
    /// Tables whose rows cannot be read from the source.
    public internal(set) var failures: [TableFailure] = []
    /// Changed rows that were appended since the start.
    public internal(set) var rows = 0
    /// The time of the last change in the source, in milliseconds since 1970.
    public internal(set) var lastChange: Int64 = 0
    /// The delay between the last change and its event, in milliseconds.
    public internal(set) var delay: Int64 = 0
  }

  private let values = LockedValue(State())

  public var state: State { values.withLock { $0 } }

  public init(_ registry: MetricRegistry) {
    let values = values
    registry.counter("varve_canal_rows_total", help: "Changed rows appended to the topic canal.") {
      Double(values.withLock { $0.rows })
    }
    registry.gauge(
      "varve_canal_delay_seconds", help: "Time between the last change in the source and its event."
    ) {
      let state = values.withLock { $0 }
      return state.lastChange == 0 ? nil : Double(state.delay) / 1000
    }
    registry.gauge("varve_canal_pending_tables", help: "Tables that a snapshot has to read.") {
      Double(values.withLock { $0.pendingTables })
    }
    registry.gauge("varve_canal_streaming", help: "1 while the binlog is read, otherwise 0.") {
      values.withLock { $0.phase == .streaming } ? 1 : 0
    }
  }

  /// Has the capture reach the end of a read-only server's binlog, and record that. Returns the obstacle if it cannot.
  public func complete(time: any TimeSource) async throws -> String? {
    update { $0.completion = .requested }
    defer { update { if $0.completion == .requested { $0.completion = .none } } }
    while true {
      let state = state
      switch (state.completion, state.phase) {
      case (.recorded, _): return nil
      case (.refused(let cause), _), (_, .failed(let cause)): return cause
      case (.none, _): return "another request for the same was cancelled"
      case (_, .paused): return "the capture is paused"
      default: try await time.sleep(for: .milliseconds(50))
      }
    }
  }

  func update(_ body: (inout State) -> Void) { values.withLock(body) }
}
