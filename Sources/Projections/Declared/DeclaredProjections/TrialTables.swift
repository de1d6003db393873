public import Database
public import Declarations
public import EventLog
import Projections
import Runtime

/// The outcome of applying events on trial.
public struct TrialResult: Sendable {
  public var events = 0
  /// Their causes may quote values of the events.
  public var rejected: [RejectedEvent] = []
  /// The number of events that no handler took, by type. Events without a type have the empty one.
  public var unhandled: [String: Int] = [:]
  /// The number of updates that found no row.
  public var unmatchedUpdates = 0
}

/// The tables of a declaration in a store that is thrown away afterwards. A rejected event never stops a trial.
public final class TrialTables: Sendable {
  private let store: Store
  /// Used on the store's loop, by one call at a time.
  private let handlers: ThreadConfined<(HandlerDecoder, HandlerRunner)>

  public init(_ declaration: Declaration, in store: Store) async throws {
    self.store = store
    handlers = ThreadConfined((HandlerDecoder(declaration), HandlerRunner(declaration)))
    try await store.change { try await $0.create(declaration) }
  }

  /// Applies batches in their order, in as few transactions as a running projection would.
  ///
  /// - Parameter offsets: restricts the events of a partition.
  public func apply(_ batches: [(PartitionID, RecordBatch)], offsets: [PartitionID: Range<Int64>] = [:])
    async throws -> TrialResult
  {
    try await store.loop.run { [self] in
      var result = TrialResult()
      var decoded = DecodedEvents()
      for (partition, batch) in batches where !batch.header.attributes.isControl {
        var left = offsets[partition] ?? 0..<Int64.max
        while !left.isEmpty {
          left = try handlers.value.0.decode(batch, left, of: partition, into: &decoded)..<left.upperBound
          if decoded.isEnough { try await flush(&decoded, into: &result) }
        }
      }
      try await flush(&decoded, into: &result)
      return result
    }
  }

  private func flush(_ decoded: inout DecodedEvents, into result: inout TrialResult) async throws {
    let runner = handlers.value.1
    var range = decoded.events.indices
    while !range.isEmpty {
      do {
        let next = try await store.write { tables throws(DatabaseError) in
          try await runner.apply(&decoded, range, endingAt: .event, in: tables)
        }
        result.unmatchedUpdates += runner.writer.unmatchedUpdates
        range = next..<decoded.events.count
      } catch {
        _ = try runner.reject(after: error, in: &decoded)
      }
    }
    result.events += decoded.events.count
    for (index, fault) in decoded.faults.sorted(by: { $0.key < $1.key }) {
      result.rejected.append(
        decoded.rejected(index, because: fault.explanation + (fault.value.map { ": \($0)" } ?? "")))
    }
    for event in decoded.events where event.isUnknown {
      result.unhandled[decoded.types[event.type], default: 0] += 1
    }
    decoded = DecodedEvents()
  }
}
